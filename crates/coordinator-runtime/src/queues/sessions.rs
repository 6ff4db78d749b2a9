//! Share sessions, and the acknowledgements in them (QUEUE-10, QUEUE-17 and QUEUE-18).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use futures::future::join_all;
use millrace_config::broker;
use millrace_host::{Budget, Mutex, Reservation};
use millrace_model::limits::{OWN_BYTES, SESSION_PARTITION_BYTES};
use millrace_model::{ErrorCode, PartitionId, Planted, TopicId, Uuid};
use millrace_queue::{Acknowledgement, CLOSING_EPOCH, Refusal, Session};
use tokio::time::Instant;

use super::partition::{Live, Loaded, SharePartition};
use super::{Queues, SessionPartition};

const NOT_LEADER: Refusal =
    (ErrorCode::NotLeaderOrFollower, "This broker does not lead the partition.");
const NO_LOCKS: Refusal =
    (ErrorCode::InvalidRecordState, "The locks have ended with the last leader.");
const NOT_SAVED: Refusal =
    (ErrorCode::CoordinatorNotAvailable, "The acknowledgement was not committed in time.");

/// The session of one member with this broker.
pub struct ShareSession {
    queues: Arc<Queues>,
    group: Arc<str>,
    pub(super) member: Arc<str>,
    is_open: AtomicBool,
    state: Mutex<Session<Option<Arc<SessionPartition>>>>,
    /// What the partitions take beyond [`OWN_BYTES`]. It is locked after `state`.
    memory: Mutex<Reservation>,
}

/// The sessions that a connection has opened. They are closed when this is dropped.
#[derive(Default)]
pub struct ConnectionSessions(Mutex<Vec<Arc<ShareSession>>>);

/// An acknowledgement that a window has taken.
pub struct Confirmation {
    partition: Arc<SharePartition>,
    version: u64,
    deadline: Instant,
}

impl Queues {
    /// Opens a session on a connection. It replaces the member's earlier one, and keeps its locks. Its
    /// partitions count in `memory`.
    ///
    /// # Errors
    /// SHARE_SESSION_LIMIT_REACHED.
    pub fn open_session(
        self: &Arc<Self>,
        group: &str,
        member: &str,
        connection: &ConnectionSessions,
        memory: &Arc<Budget>,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let limit: usize = self.config.read().settings.get(broker::GROUP_SHARE_MAX_SHARE_SESSIONS);
        let session = Arc::new(ShareSession {
            queues: self.clone(),
            group: group.into(),
            member: member.into(),
            is_open: true.into(),
            state: Mutex::default(),
            memory: Mutex::new(Reservation::empty(memory)),
        });
        let mut sessions = self.sessions.lock();
        if sessions.len() >= limit && !sessions.contains_key(&session.key()) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        let replaced = sessions.insert(session.key(), Arc::downgrade(&session));
        if let Some(replaced) = replaced.as_ref().and_then(Weak::upgrade) {
            replaced.end();
        }
        let mut owned = connection.0.lock();
        owned.retain(|session| session.is_open());
        owned.push(session.clone());
        Ok(session)
    }

    /// The session for a request with this epoch, which does not open one.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND; INVALID_SHARE_SESSION_EPOCH.
    pub fn continue_session(
        &self,
        group: &str,
        member: &str,
        epoch: i32,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let key = (Arc::from(group), Arc::from(member));
        let session = self.sessions.lock().get(&key).and_then(Weak::upgrade);
        let session = session.ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != CLOSING_EPOCH {
            session.state.lock().advance(epoch)?;
        }
        Ok(session)
    }
}

impl ShareSession {
    /// Whether the session is neither closed nor replaced.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Adds and forgets partitions, and returns all. Each request begins with another one.
    ///
    /// # Errors
    /// INVALID_REQUEST if there are too many. SHARE_SESSION_LIMIT_REACHED if the budget has no room for
    /// them; the session is closed then.
    pub fn update(
        &self,
        added: &[PartitionId],
        forgotten: &[PartitionId],
    ) -> Result<Vec<PartitionId>, ErrorCode> {
        let mut state = self.state.lock();
        if !self.is_open() {
            return Ok(Vec::new());
        }
        state.update(added, forgotten)?;
        let bytes = (state.partitions.len() * SESSION_PARTITION_BYTES).saturating_sub(OWN_BYTES);
        if !self.memory.lock().try_resize(bytes) {
            drop(state);
            self.close();
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        Ok(state.rotated())
    }

    /// The windows of partitions of this session. Those that are new to it are loaded together, after
    /// their replicas have woken. A window keeps its replica awake.
    pub async fn windows(
        &self,
        ids: &[PartitionId],
    ) -> Vec<Result<Arc<SessionPartition>, ErrorCode>> {
        let new = self.without_window(ids).into_iter();
        let _awake = join_all(new.map(|id| self.queues.replicas.awake(id))).await;
        let mut state = self.state.lock();
        let mut to_load = Vec::new();
        let windows = ids.iter().map(|id| {
            let place = state.partitions.get_mut(id).filter(|_| self.is_open());
            let place = place.ok_or(ErrorCode::NotLeaderOrFollower)?;
            if let Some(used) = place.as_ref().filter(|used| used.is_live()) {
                return Ok(used.clone());
            }
            *place = None;
            let (partition, arrival) = self.queues.arrive(&self.group, *id)?;
            if partition.if_live(Live::begin_sync) == Some(true) {
                to_load.push(partition.clone());
            }
            Ok(place.insert(Arc::new(SessionPartition { partition, arrival })).clone())
        });
        let windows = windows.collect();
        self.queues.sync(to_load);
        windows
    }

    fn without_window(&self, ids: &[PartitionId]) -> Vec<PartitionId> {
        let state = self.state.lock();
        let has_window =
            |id| matches!(state.partitions.get(id), Some(Some(used)) if used.is_live());
        ids.iter().filter(|id| !has_window(*id)).copied().collect()
    }

    /// Applies acknowledgements, and begins to save them together. `is_renewal` is the request's
    /// IsRenewAck. A partition without acknowledgements needs no lock and no confirmation, so it
    /// succeeds also while its window is being loaded.
    pub fn acknowledge(
        &self,
        partitions: &[(PartitionId, Vec<Acknowledgement>)],
        is_renewal: bool,
    ) -> Vec<Result<Option<Confirmation>, Refusal>> {
        let queues = &self.queues;
        let settings = queues.settings_of(&self.group);
        let now = queues.now();
        let deadline = queues.host.clock.now() + queues.write_timeout;
        let mut to_save = Vec::new();
        let results = partitions.iter().map(|(id, batches)| {
            if batches.is_empty() {
                return Ok(None);
            }
            let without_window = || queues.led_replica(*id).map_or(NOT_LEADER, |_| NO_LOCKS);
            let partition = queues.partition(&self.group, *id).ok_or_else(without_window)?;
            let version = partition.if_live(|live| {
                let Loaded { window, .. } = live.loaded.as_mut().ok_or(NO_LOCKS)?;
                let before = window.version();
                let counts =
                    window.acknowledge(&self.member, batches, is_renewal, &settings.rules, now)?;
                for (counter, count) in queues.counters.acknowledged.iter().zip(counts) {
                    counter.fetch_add(count, Ordering::Relaxed);
                }
                let version = window.version();
                if partition.has_changed(window) && live.begin_sync() {
                    to_save.push(partition.clone());
                }
                partition.follow_deadline(live);
                partition.offer(live, &settings);
                if Planted::AckBeforeSave.is_here() {
                    return Ok(0);
                }
                if Planted::RepeatedAckAnsweredAtOnce.is_here() && version == before {
                    return Ok(0);
                }
                Ok(version)
            });
            let version = version.unwrap_or_else(|| Err(without_window()))?;
            Ok(Some(Confirmation { partition, version, deadline }))
        });
        let results = results.collect();
        queues.sync(to_save);
        results
    }

    /// Ends the session, and releases all locks of its member on this broker.
    pub fn close(&self) {
        let queues = &self.queues;
        // Under this lock no successor of the session can begin, and lose its own locks here.
        let mut sessions = queues.sessions.lock();
        if !self.end() {
            return;
        }
        sessions.remove(&self.key());
        if Planted::CloseKeepsLocks.is_here() {
            return;
        }
        let rules = queues.settings_of(&self.group).rules;
        let first =
            (self.group.clone(), PartitionId { topic: TopicId(Uuid::ZERO), index: i32::MIN });
        let partitions = queues.partitions.lock();
        let of_group = partitions.range(first..).take_while(|((group, _), _)| *group == self.group);
        for partition in of_group.filter_map(|(_, partition)| partition.upgrade()) {
            let release = |live: &mut Live| {
                Some(live.loaded.as_mut()?.window.release(&self.member, &rules, queues.now()))
            };
            if let Some(Some(1..)) = partition.if_live(release) {
                partition.wakeup.notify_one();
            }
        }
    }

    /// Lets go of the session's windows. Returns whether it was open.
    fn end(&self) -> bool {
        let was_open = self.is_open.swap(false, Ordering::AcqRel);
        self.state.lock().partitions.clear();
        self.memory.lock().shrink_to(0);
        was_open
    }

    fn key(&self) -> (Arc<str>, Arc<str>) {
        (self.group.clone(), self.member.clone())
    }
}

impl Confirmation {
    /// Waits until a snapshot that covers the acknowledgement is committed.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER; COORDINATOR_NOT_AVAILABLE after `share.coordinator.write.timeout.ms`.
    /// The acknowledgement may count all the same.
    pub async fn committed(self) -> Result<(), Refusal> {
        let saved = self.partition.wait_until_saved(self.version);
        let saved = tokio::time::timeout_at(self.deadline, saved).await.map_err(|_| NOT_SAVED)?;
        saved.map_err(|_| NOT_LEADER)
    }
}

impl Drop for ConnectionSessions {
    fn drop(&mut self) {
        let sessions = std::mem::take(&mut *self.0.lock());
        sessions.iter().for_each(|session| session.close());
    }
}
