//! The memory of readers in a process that serves others, such as a gateway.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::{Budget, Reservation};

/// What a reader may hold without a part of a budget, of decompressed and of returned records each.
/// So small records flow, whatever other readers hold.
pub(crate) const OWN_BYTES: usize = 64 << 10;
/// The same for an answer of a broker.
pub(crate) const OWN_ANSWER_BYTES: usize = 16 << 10;
/// The most that a reader with a budget decompresses ahead.
pub(crate) const MAX_WINDOW_BYTES: usize = 8 << 20;
/// How many copies of a record exist until a caller has sent it on as text.
pub(crate) const COPIES_OF_RECORD: usize = 4;
/// The pause of a reader that lacks memory.
pub(crate) const MEMORY_PAUSE: Duration = Duration::from_millis(20);

/// The budgets of a client's consumers. A consumer waits while they are used up. They are two, so that
/// answers which wait to be decoded cannot take the room for that.
#[derive(Clone)]
pub struct ReadMemory {
    /// Answers of brokers, in bytes.
    pub fetched: Arc<Budget>,
    /// Decompressed and returned records, in bytes.
    pub decoded: Arc<Budget>,
}

struct ChargedBytes {
    bytes: Vec<u8>,
    _memory: Reservation,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Bytes that hold `memory` until their last part is dropped.
pub fn charged_bytes(bytes: Vec<u8>, memory: Reservation) -> Bytes {
    Bytes::from_owner(ChargedBytes { bytes, _memory: memory })
}
