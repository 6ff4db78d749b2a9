//! Incremental fetch sessions (KIP-227; Kafka class `FetchSession`).
//!
//! A session remembers which partitions a client fetches and what it was last sent. Requests then
//! name only partitions that changed, and answers hold only changed partitions. Each broker has its
//! own sessions, at most `max.incremental.fetch.session.cache.slots`. A client whose session is
//! gone begins a new one. Sessions also need room in the budget `sessions`; without it, a client goes on
//! without a session.
//!
//! A session watches its partitions between requests, and a request reads only those that are due
//! (`session`). So its cost follows the partitions that are active. Each session has a lock of its
//! own, which is taken after those of the `table`.

mod session;
mod table;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Budget, Random, Reservation};
use millrace_metadata::Image;
use millrace_model::{ErrorCode, ImageVersion, PartitionId, Principal, TopicId};
use millrace_protocol::messages::fetch_response::PartitionData;
use millrace_replication::{PartitionWatcher, Watchers};
use tokio::time::Instant;

use session::SessionPartitions;
use table::{SessionTable, SharedSession};

/// A topic as the request names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicRef {
    /// Fetch names topics by name up to version 12.
    Name(Arc<str>),
    /// Fetch names topics by id from version 13 on.
    Id(TopicId),
}

/// A partition that a client fetches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    /// The partition's topic.
    pub topic: TopicRef,
    /// The partition's number within its topic.
    pub index: i32,
    /// The first offset to read.
    pub offset: i64,
    /// The leader epoch that the client knows; -1 for none.
    pub current_leader_epoch: i32,
    /// The leader epoch of the record before `offset`; -1 for none.
    pub last_fetched_epoch: i32,
    /// `max.partition.fetch.bytes`.
    pub max_bytes: i32,
}

impl FetchPartition {
    /// The partition's id; `None` if the topic is unknown. The index is not checked.
    pub fn id(&self, image: &Image) -> Option<PartitionId> {
        let topic = match &self.topic {
            TopicRef::Name(name) => image.topic_named(name)?,
            TopicRef::Id(id) => image.topic(*id)?,
        };
        Some(PartitionId { topic: topic.id, index: self.index })
    }
}

/// The session part of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    /// The session's id; 0 if the client has no session yet.
    pub id: i32,
    /// The number of the request in its session. 0 begins a session; -1 ends it or asks for none.
    pub epoch: i32,
    /// Whether topics are named by id.
    pub uses_topic_ids: bool,
}

/// What the result of a read depends on, besides the partition and its replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadBasis {
    /// The image, which has the topics, their leaders and the ACLs.
    pub image: ImageVersion,
    /// The client. Any connection can go on with a session.
    pub client: (Principal, SocketAddr),
    /// The request's replica id.
    pub replica_id: i32,
    /// Whether records of open and aborted transactions are left out.
    pub read_committed: bool,
    /// The client's rack.
    pub rack: Option<String>,
}

/// The cluster as a request sees it.
pub struct SessionView<'a> {
    /// `None` if results can change at any time, so that all partitions must be read.
    pub basis: Option<ReadBasis>,
    /// Finds a partition in the image of the basis.
    pub locate: &'a (dyn Fn(&FetchPartition) -> Option<Located> + Sync),
}

/// A partition that exists.
#[derive(Clone, Copy, Debug)]
pub struct Located {
    /// The partition's id.
    pub id: PartitionId,
    /// Whether this broker is in the ISR. Outside of it, a replica may stop following unannounced.
    pub is_in_sync: bool,
}

/// A request after its session was looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionFetch {
    /// Which partitions the answer must hold.
    pub context: FetchContext,
    /// Every partition to be read, in the order to read them.
    pub requested: Vec<FetchPartition>,
    /// Whether the session has further partitions, which need no read until they move.
    pub has_idle: bool,
}

/// How the answer to a request is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchContext {
    /// There is no session, and the answer holds every partition.
    Sessionless,
    /// The answer holds every partition. A session begins if the cache has room.
    Full {
        /// Whether topics are named by id.
        uses_topic_ids: bool,
    },
    /// The answer holds only the partitions that changed.
    Incremental {
        /// The session's id.
        id: i32,
        /// The session epoch of the next request.
        next_epoch: i32,
    },
}

const NO_SESSION: i32 = 0;
const BEGIN: i32 = 0;
const END: i32 = -1;

/// How long a session may not be evicted for another one (Kafka's `EVICTION_MS`).
const SAFE_FROM_EVICTION: Duration = Duration::from_secs(120);

/// The sessions of one broker.
pub struct FetchSessionCache {
    watchers: Arc<Watchers>,
    sessions: SessionTable,
}

struct FetchSession {
    epoch: i32,
    uses_topic_ids: bool,
    created: Instant,
    last_used: Instant,
    partitions: SessionPartitions,
    memory: Reservation,
}

impl FetchSessionCache {
    /// A cache of at most `slots` sessions.
    pub fn new(slots: usize, random: Random, watchers: Arc<Watchers>) -> FetchSessionCache {
        FetchSessionCache { watchers, sessions: SessionTable::new(slots, random) }
    }

    /// Finds the request's session, adds `requested` to it and removes `forgotten`.
    ///
    /// # Errors
    /// If there is no such session, its epoch differs, or it has outgrown its budget. The client begins a new one.
    pub fn open(
        &self,
        request: SessionRequest,
        requested: Vec<FetchPartition>,
        forgotten: &[(TopicRef, i32)],
        view: &SessionView<'_>,
        now: Instant,
    ) -> Result<SessionFetch, ErrorCode> {
        if request.epoch == BEGIN || request.epoch == END {
            self.end(request.id);
            let uses_topic_ids = request.uses_topic_ids;
            let context = match request.epoch {
                BEGIN => FetchContext::Full { uses_topic_ids },
                _ => FetchContext::Sessionless,
            };
            return Ok(SessionFetch { context, requested, has_idle: false });
        }
        let shared = self.find(request.id)?;
        let mut session = shared.lock();
        session.check_epoch(request.epoch)?;
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        session.last_used = now;
        session.epoch = next_epoch(session.epoch);
        session.partitions.forget(forgotten);
        for requested in requested {
            session.partitions.add(requested);
        }
        let bytes = session.partitions.bytes();
        if !session.memory.try_resize(bytes) {
            drop(session);
            self.end(request.id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        if session.partitions.len() == 0 {
            drop(session);
            self.end(request.id);
            let context = FetchContext::Sessionless;
            return Ok(SessionFetch { context, requested: Vec::new(), has_idle: false });
        }
        session.partitions.look_through(view);
        let requested = session.partitions.due();
        Ok(SessionFetch {
            context: FetchContext::Incremental { id: request.id, next_epoch: session.epoch },
            has_idle: requested.len() < session.partitions.len(),
            requested,
        })
    }

    /// The watcher of a session's partitions. Only the session may take the moved ones from it.
    ///
    /// # Errors
    /// If the session was evicted.
    pub fn watcher(&self, id: i32) -> Result<Arc<PartitionWatcher>, ErrorCode> {
        Ok(self.find(id)?.lock().partitions.watcher.clone())
    }

    /// The partitions that a waiting request must read now: those that it had, in the same order,
    /// and among them those that have moved. The request must read all before it answers.
    ///
    /// # Errors
    /// If the session was evicted or used by another request meanwhile.
    pub fn due(&self, id: i32, next_epoch: i32) -> Result<Vec<FetchPartition>, ErrorCode> {
        let shared = self.find(id)?;
        let mut session = shared.lock();
        session.check_epoch(next_epoch)?;
        Ok(session.partitions.due())
    }

    /// Keeps only the results that the answer must hold, and remembers what is sent. Returns the
    /// session id for the answer. A new session takes its bytes of `memory`.
    ///
    /// # Errors
    /// If the session was evicted or used by another request meanwhile.
    pub fn answer(
        &self,
        context: FetchContext,
        results: &mut Vec<(FetchPartition, PartitionData)>,
        memory: &Arc<Budget>,
        now: Instant,
    ) -> Result<i32, ErrorCode> {
        match context {
            FetchContext::Sessionless => Ok(NO_SESSION),
            FetchContext::Full { uses_topic_ids } => {
                Ok(self.begin(uses_topic_ids, results, memory, now))
            }
            FetchContext::Incremental { id, next_epoch } => {
                let shared = self.find(id)?;
                let mut session = shared.lock();
                session.check_epoch(next_epoch)?;
                let partitions = &mut session.partitions;
                results.retain(|(requested, data)| partitions.record_response(requested, data));
                Ok(id)
            }
        }
    }

    fn find(&self, id: i32) -> Result<SharedSession, ErrorCode> {
        self.sessions.get(id).ok_or(ErrorCode::FetchSessionIdNotFound)
    }

    fn end(&self, id: i32) {
        if id != NO_SESSION {
            self.sessions.remove(id);
        }
    }

    /// Begins a session. Its partitions are watched from its next request on, which reads them all.
    fn begin(
        &self,
        uses_topic_ids: bool,
        results: &[(FetchPartition, PartitionData)],
        memory: &Arc<Budget>,
        now: Instant,
    ) -> i32 {
        if results.is_empty() || !self.sessions.has_room(results.len(), now) {
            return NO_SESSION;
        }
        let bytes = results.iter().map(|(requested, _)| session::bytes_of(&requested.topic)).sum();
        if bytes > memory.free() {
            self.sessions.remove_stale(now);
        }
        let Some(memory) = memory.try_take(bytes) else { return NO_SESSION };
        let mut partitions = SessionPartitions::new(self.watchers.watcher());
        for (requested, data) in results {
            partitions.add(requested.clone());
            partitions.record_response(requested, data);
        }
        let epoch = next_epoch(BEGIN);
        let session = FetchSession {
            epoch,
            uses_topic_ids,
            created: now,
            last_used: now,
            partitions,
            memory,
        };
        self.sessions.add(session, now).unwrap_or(NO_SESSION)
    }
}

impl FetchSession {
    fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        if self.epoch == epoch { Ok(()) } else { Err(ErrorCode::InvalidFetchSessionEpoch) }
    }
}

/// The number of the request that follows request `epoch`.
fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests;
