//! Incremental fetch sessions (KIP-227; Kafka class `FetchSession`).
//!
//! A session remembers which partitions a client fetches and what it was last sent. Requests then
//! name only partitions that changed, and answers hold only changed partitions. Each broker has its
//! own sessions, at most `max.incremental.fetch.session.cache.slots`. A client whose session is
//! gone begins a new one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Mutex, Random};
use millrace_metadata::Image;
use millrace_model::{ErrorCode, PartitionId, TopicId};
use millrace_protocol::messages::fetch_response::PartitionData;
use tokio::time::Instant;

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

/// A request after its session was looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionFetch {
    /// Which partitions the answer must hold.
    pub context: FetchContext,
    /// Every partition to be read, in the order to read them.
    pub requested: Vec<FetchPartition>,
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
    slots: usize,
    random: Random,
    sessions: Mutex<Sessions>,
}

/// Fetch sessions by id.
type Sessions = BTreeMap<i32, FetchSession>;

struct FetchSession {
    epoch: i32,
    uses_topic_ids: bool,
    created: Instant,
    last_used: Instant,
    /// In the order of reading. Partitions that had records go to the end, so that each gets its
    /// turn.
    partitions: BTreeMap<u64, CachedPartition>,
    places: BTreeMap<(TopicRef, i32), u64>,
    next_place: u64,
}

struct CachedPartition {
    requested: FetchPartition,
    last_sent_high_watermark: i64,
    last_sent_log_start: i64,
}

impl FetchSessionCache {
    /// A cache of at most `slots` sessions.
    pub fn new(slots: usize, random: Random) -> FetchSessionCache {
        FetchSessionCache { slots, random, sessions: Mutex::new(BTreeMap::new()) }
    }

    /// Finds the request's session, adds `requested` to it and removes `forgotten`.
    ///
    /// # Errors
    /// If there is no such session, or its epoch differs. The client begins a new one.
    pub fn open(
        &self,
        request: SessionRequest,
        requested: Vec<FetchPartition>,
        forgotten: &[(TopicRef, i32)],
        now: Instant,
    ) -> Result<SessionFetch, ErrorCode> {
        let mut sessions = self.sessions.lock();
        if request.epoch == BEGIN || request.epoch == END {
            sessions.remove(&request.id);
            let uses_topic_ids = request.uses_topic_ids;
            let context = match request.epoch {
                BEGIN => FetchContext::Full { uses_topic_ids },
                _ => FetchContext::Sessionless,
            };
            return Ok(SessionFetch { context, requested });
        }
        let session = session_at(&mut sessions, request.id, request.epoch)?;
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        session.forget(forgotten);
        for requested in requested {
            session.add_partition(requested);
        }
        if session.partitions.is_empty() {
            sessions.remove(&request.id);
            return Ok(SessionFetch { context: FetchContext::Sessionless, requested: Vec::new() });
        }
        session.last_used = now;
        session.epoch = next_epoch(session.epoch);
        Ok(SessionFetch {
            context: FetchContext::Incremental { id: request.id, next_epoch: session.epoch },
            requested: session.partitions.values().map(|cached| cached.requested.clone()).collect(),
        })
    }

    /// Keeps only the results that the answer must hold, and remembers what is sent. Returns the
    /// session id for the answer.
    ///
    /// # Errors
    /// If the session was evicted or used by another request meanwhile.
    pub fn answer(
        &self,
        context: FetchContext,
        results: &mut Vec<(FetchPartition, PartitionData)>,
        now: Instant,
    ) -> Result<i32, ErrorCode> {
        match context {
            FetchContext::Sessionless => Ok(NO_SESSION),
            FetchContext::Full { uses_topic_ids } => Ok(self.begin(uses_topic_ids, results, now)),
            FetchContext::Incremental { id, next_epoch } => {
                let mut sessions = self.sessions.lock();
                let session = session_at(&mut sessions, id, next_epoch)?;
                results.retain(|(requested, data)| session.record_response(requested, data));
                Ok(id)
            }
        }
    }

    fn begin(
        &self,
        uses_topic_ids: bool,
        results: &[(FetchPartition, PartitionData)],
        now: Instant,
    ) -> i32 {
        let mut sessions = self.sessions.lock();
        if results.is_empty() || !make_room(&mut sessions, self.slots, results.len(), now) {
            return NO_SESSION;
        }
        let mut session = FetchSession {
            epoch: next_epoch(BEGIN),
            uses_topic_ids,
            created: now,
            last_used: now,
            partitions: BTreeMap::new(),
            places: BTreeMap::new(),
            next_place: 0,
        };
        for (requested, data) in results {
            session.add_partition(requested.clone());
            session.record_response(requested, data);
        }
        loop {
            let drawn = self.random.range(1..u64::from(i32::MAX.unsigned_abs()));
            let id = i32::try_from(drawn).unwrap_or(1);
            if let std::collections::btree_map::Entry::Vacant(slot) = sessions.entry(id) {
                slot.insert(session);
                return id;
            }
        }
    }
}

/// The session `id`, which must be at `epoch`.
fn session_at(
    sessions: &mut Sessions,
    id: i32,
    epoch: i32,
) -> Result<&mut FetchSession, ErrorCode> {
    let session = sessions.get_mut(&id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
    if session.epoch == epoch { Ok(session) } else { Err(ErrorCode::InvalidFetchSessionEpoch) }
}

/// Makes room for a session with `partitions` partitions. Evicts the least recently used session if
/// it was idle for `SAFE_FROM_EVICTION`. Otherwise evicts the smallest session older than that, if
/// it is smaller than the new one.
fn make_room(sessions: &mut Sessions, slots: usize, partitions: usize, now: Instant) -> bool {
    if sessions.len() < slots {
        return true;
    }
    let stalest = sessions.iter().min_by_key(|(_, session)| session.last_used);
    let smallest = sessions
        .iter()
        .filter(|(_, session)| now - session.created > SAFE_FROM_EVICTION)
        .min_by_key(|(_, session)| session.partitions.len());
    let victim = match (stalest, smallest) {
        (Some((id, stalest)), _) if now - stalest.last_used > SAFE_FROM_EVICTION => Some(*id),
        (_, Some((id, smallest))) if smallest.partitions.len() < partitions => Some(*id),
        _ => None,
    };
    victim.is_some_and(|id| sessions.remove(&id).is_some())
}

/// The number of the request that follows request `epoch`.
fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

impl FetchSession {
    fn add_partition(&mut self, requested: FetchPartition) {
        let key = (requested.topic.clone(), requested.index);
        if let Some(cached) = self.places.get(&key).and_then(|at| self.partitions.get_mut(at)) {
            cached.requested = requested;
            return;
        }
        self.places.insert(key, self.next_place);
        let cached =
            CachedPartition { requested, last_sent_high_watermark: -1, last_sent_log_start: -1 };
        self.partitions.insert(self.next_place, cached);
        self.next_place += 1;
    }

    fn forget(&mut self, forgotten: &[(TopicRef, i32)]) {
        for key in forgotten {
            if let Some(place) = self.places.remove(key) {
                self.partitions.remove(&place);
            }
        }
    }

    /// Remembers what is sent to the client. Returns false if it is nothing new.
    fn record_response(&mut self, requested: &FetchPartition, data: &PartitionData) -> bool {
        let key = (requested.topic.clone(), requested.index);
        let Some(place) = self.places.get_mut(&key) else {
            return true;
        };
        let Some(mut cached) = self.partitions.remove(place) else {
            return true;
        };
        let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
        let failed = data.error_code != 0;
        let has_changed = has_records
            || failed
            || cached.last_sent_high_watermark != data.high_watermark
            || cached.last_sent_log_start != data.log_start_offset
            || data.preferred_read_replica >= 0
            || data.diverging_epoch.epoch >= 0;
        // After an error, the next response must include the partition, to clear the error.
        cached.last_sent_high_watermark = if failed { -1 } else { data.high_watermark };
        cached.last_sent_log_start = data.log_start_offset;
        if has_records {
            *place = self.next_place;
            self.next_place += 1;
        }
        self.partitions.insert(*place, cached);
        has_changed
    }
}

#[cfg(test)]
mod tests;
