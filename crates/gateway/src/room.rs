//! How much of their process the gateways may take. `docs/reference/budgets.md` gives the reasons.

use std::sync::Arc;

use millrace_client::ReadMemory;
use millrace_host::{Budget, Capacity};

use crate::limits::{FILES_PER_SESSION, MAX_SESSIONS, MIN_SESSIONS};

/// The files and the memory of both gateways.
#[derive(Clone)]
pub struct Room {
    /// Sockets of callers and to brokers. One to a broker in the same process counts twice.
    pub files: usize,
    /// Bytes of records on their way to callers.
    pub readers: Arc<Budget>,
    /// Bytes of records on their way to brokers, in each gateway.
    pub writer_bytes: usize,
}

/// The parts of [`Room::readers`].
#[derive(Clone)]
pub struct ReaderMemory {
    consumers: ReadMemory,
    /// Answers with records that callers have not taken yet.
    pub answers: Arc<Budget>,
}

impl Room {
    /// The room in a process that runs only the gateways.
    pub fn of_whole(capacity: Capacity) -> Room {
        Room {
            files: capacity.open_files - capacity.open_files / 16,
            readers: Budget::new(capacity.memory_bytes / 4),
            writer_bytes: capacity.memory_bytes / 8,
        }
    }

    /// The most credentials with connections to the brokers, in one gateway.
    pub(crate) fn sessions(&self) -> usize {
        (self.files / 2 / FILES_PER_SESSION).clamp(MIN_SESSIONS, MAX_SESSIONS)
    }
}

impl ReaderMemory {
    /// Divides the budget of all readers.
    pub fn new(all: &Arc<Budget>) -> ReaderMemory {
        let eighths = |count| all.part(all.limit() / 8 * count);
        ReaderMemory {
            consumers: ReadMemory { fetched: eighths(3), decoded: eighths(3) },
            answers: eighths(2),
        }
    }

    /// Whether half of any part is in use.
    pub fn is_short(&self) -> bool {
        self.consumers.fetched.is_short()
            || self.consumers.decoded.is_short()
            || self.answers.is_short()
    }

    /// What the consumers of one principal share.
    pub fn of_consumers(&self, owner: &str) -> ReadMemory {
        let ReadMemory { fetched, decoded } = &self.consumers;
        ReadMemory { fetched: fetched.share_of(owner), decoded: decoded.share_of(owner) }
    }
}
