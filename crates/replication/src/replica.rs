//! One replica: the core behind one short lock, its log, and its waiting callers.
//!
//! Decisions are taken under the lock. Their effects are collected in [`Actions`] and run after the
//! lock is released, and nothing awaits while it is held. The log's own lock may be taken inside.

mod actions;
mod append;
mod deleting;
mod dormancy;
mod erasure;
mod follower_routes;
mod jobs;
mod read;
mod readiness;
mod receive;
mod repair;
pub(crate) mod succession;
mod tenure;
mod tiers;
mod transactions;

use std::sync::{Arc, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Mutex;
use millrace_model::{
    BrokerId, DirectoryId, Durability, LeaderEpoch, Matched, Offset, PartitionId, TopicName,
};
use millrace_storage::{Bounds, Log, LogSettings, StorageError};
use tokio::time::Instant;

use crate::core::{ActiveTime, Core, Effects, LogBounds, LogView, ReplicaState, Survey};
use crate::leader_connection::LeaderConnection;
use crate::options::{AssignedReplica, ThrottledTraffic};
use crate::shared::ReplicationContext;
use crate::traffic::TopicTraffic;
use crate::waiting::{OffsetWaiters, Waiter, Wakeup};
pub(crate) use actions::Actions;
pub use append::Acks;
pub use deleting::DeleteFailure;
pub(crate) use follower_routes::{FollowerRoute, NextMessage, StreamKind};
pub(crate) use read::check_reader;
pub use read::{FetchIsolation, OffsetsView, ReadRequest, ReadResult};
pub(crate) use receive::handle_leader_message;
pub use tiers::TierBacklog;

/// One replica of one partition.
pub struct Replica {
    id: PartitionId,
    topic: TopicName,
    /// The recorded log directory.
    directory: Option<DirectoryId>,
    shared: Arc<ReplicationContext>,
    traffic: Arc<TopicTraffic>,
    pub(crate) usage: dormancy::Usage,
    log: OnceLock<Arc<Log>>,
    inner: Mutex<LockedReplica>,
}

/// The state behind the lock.
pub(crate) struct LockedReplica {
    pub(crate) core: Core,
    settings: LogSettings,
    /// Whether everything durable is synced to the disk. After a change to fsync that takes a
    /// while.
    synced: bool,
    /// One for each follower that has joined.
    follower_routes: Vec<FollowerRoute>,
    /// The traffic that is limited while followers are not in sync.
    pub(crate) throttled: ThrottledTraffic,
    /// The replicas that a reassignment adds.
    pub(crate) adding: Vec<BrokerId>,
    /// Callers that wait for the high watermark.
    commits: OffsetWaiters,
    /// Callers that wait for this replica's durable end.
    durables: OffsetWaiters,
    /// The leader epoch and the end of the newest batch that was acknowledged with acks=1.
    acknowledged_alone: Option<(LeaderEpoch, Offset)>,
    /// See [`Replica::refuse_appends_in`].
    closed_epoch: Option<LeaderEpoch>,
    watchers: Vec<Weak<Wakeup>>,
    /// The connection to the leader that it follows.
    connection: Option<Arc<LeaderConnection>>,
    /// Joins without success since the last one that succeeded.
    failed_joins: u32,
    /// The leader's batches in which the log begins, until the job that restarts it takes them.
    first_batches: Option<Bytes>,
    /// Whether the replica gets regular ticks.
    in_tick_list: bool,
    /// Whether a task repairs its damaged log.
    repairing: bool,
    /// The newest leader epoch that was assigned to it, and when.
    assigned_leadership: Option<(LeaderEpoch, Instant)>,
    tenures: tenure::Tenures,
    /// Set if the replica was dormant.
    waking: Option<dormancy::Waking>,
}

/// The log as the core sees it: empty before it is open.
pub(crate) struct LogRef<'a> {
    pub(crate) log: Option<&'a Arc<Log>>,
    synced: bool,
}

impl LogRef<'_> {
    /// The size of this many records of average size.
    fn bytes_of(&self, records: u64) -> u64 {
        let Some(log) = self.log.filter(|_| records > 0) else { return 0 };
        let Bounds { log_start, log_end, .. } = log.bounds();
        log.size_bytes() / log_end.0.abs_diff(log_start.0).max(1) * records
    }
}

impl LogView for LogRef<'_> {
    fn bounds(&self) -> LogBounds {
        let Some(log) = self.log else {
            return LogBounds::default();
        };
        let Bounds { log_start, log_end, durable_end } = log.bounds();
        LogBounds { log_start, log_end, durable_end }
    }

    fn last_epoch(&self) -> LeaderEpoch {
        // The newest epoch is noted when a leadership begins, and may have no record yet.
        let LogBounds { log_start, log_end, .. } = self.bounds();
        match self.log {
            Some(log) if log_start < log_end => log.epoch_at(log_end.plus(-1)),
            _ => LeaderEpoch::NONE,
        }
    }

    fn end_offset_for(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let none = (LeaderEpoch::NONE, Offset::ZERO);
        self.log.map_or(none, |log| log.end_offset_for(epoch))
    }

    fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        self.log.map_or(LeaderEpoch::NONE, |log| log.epoch_at(offset))
    }

    fn synced(&self) -> bool {
        self.synced
    }

    fn durable_log_start(&self) -> Offset {
        self.log.map_or(Offset::ZERO, |log| log.durable_log_start())
    }

    fn matched(&self) -> Option<Matched> {
        self.log.and_then(|log| log.matched())
    }

    fn damaged_from(&self) -> Option<Offset> {
        self.log.and_then(|log| log.damaged_from())
    }

    fn repair_from(&self) -> Option<Offset> {
        self.log.and_then(|log| log.first_damaged_segment())
    }

    fn compacted_end(&self) -> Offset {
        self.log.map_or(Offset::ZERO, |log| log.compacted_end())
    }
}

impl Replica {
    /// A replica that stays awake for `stay` if it is not used.
    pub(crate) fn new(
        assigned: &AssignedReplica,
        shared: Arc<ReplicationContext>,
        stay: Duration,
    ) -> Arc<Replica> {
        let mut core =
            Core::new(assigned.id, shared.node, shared.rules, shared.view.read().clone());
        core.set_tier(assigned.settings.tier.clone(), &mut Effects::default());
        let inner = LockedReplica {
            core,
            settings: assigned.settings.clone(),
            synced: false,
            follower_routes: Vec::new(),
            throttled: ThrottledTraffic::default(),
            adding: Vec::new(),
            commits: OffsetWaiters::default(),
            durables: OffsetWaiters::default(),
            acknowledged_alone: None,
            closed_epoch: None,
            watchers: Vec::new(),
            connection: None,
            failed_joins: 0,
            first_batches: None,
            in_tick_list: false,
            repairing: false,
            assigned_leadership: None,
            tenures: tenure::Tenures::default(),
            waking: None,
        };
        let traffic = shared.traffic.lock().add_replica(assigned.id.topic, &assigned.topic);
        Arc::new(Replica {
            id: assigned.id,
            topic: assigned.topic.clone(),
            directory: assigned.directory,
            usage: dormancy::Usage::until(shared.uptime().saturating_add(stay)),
            shared,
            traffic,
            log: OnceLock::new(),
            inner: Mutex::new(inner),
        })
    }

    /// The partition.
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// The topic's name.
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// Counts what clients write and read of the topic.
    pub fn traffic(&self) -> &TopicTraffic {
        &self.traffic
    }

    /// The log, once it is open; a replica that leads or follows has one.
    pub fn open_log(&self) -> Option<&Arc<Log>> {
        self.log.get()
    }

    /// The log of a replica that leads or follows.
    ///
    /// # Panics
    /// If it is not open yet: ask [`Replica::offsets`] or [`Replica::state`] first.
    pub fn log(&self) -> &Arc<Log> {
        self.log.get().expect("a replica in use has its log open")
    }

    /// The replica's state.
    pub fn state(&self) -> ReplicaState {
        let now = self.shared.clock.now();
        self.lock().core.snapshot(now, self.first_unstable())
    }

    /// Wakes the waiter whenever the high watermark, the role or the leader epoch changes, until
    /// the waiter is dropped.
    pub fn watch(&self, waiter: &Waiter) {
        let watchers = &mut self.lock().watchers;
        watchers.retain(|watcher| watcher.strong_count() > 0);
        watchers.push(Arc::downgrade(&waiter.0));
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LockedReplica> {
        self.inner.lock()
    }

    /// Takes a decision under the lock, and adds its effects to `actions`.
    pub(crate) fn decide<T>(
        self: &Arc<Self>,
        actions: &mut Actions,
        decision: impl FnOnce(&mut LockedReplica, &LogRef<'_>, ActiveTime, &mut Effects) -> T,
    ) -> T {
        let now = self.shared.clock.now();
        let mut fx = Effects::default();
        let mut inner = self.lock();
        let log = LogRef { log: self.log.get(), synced: inner.synced };
        let value = decision(&mut inner, &log, now, &mut fx);
        self.collect_effects(&mut inner, &mut fx, actions);
        if !inner.in_tick_list && inner.core.needs_tick(now) {
            inner.in_tick_list = true;
            // The receiver is gone only when replication has stopped.
            let _ = self.shared.tick_list.send(self.clone());
        }
        value
    }

    /// A regular tick. False if the replica needs no further ones.
    pub(crate) fn tick(
        self: &Arc<Self>,
        survey: &mut Survey,
        repeats_wakes: bool,
        actions: &mut Actions,
    ) -> bool {
        if repeats_wakes {
            self.wake_followers(&self.lock(), actions);
        }
        self.decide(actions, |inner, log, now, fx| {
            inner.core.survey_followers(survey, |records| log.bytes_of(records), now, fx);
            inner.core.ask_for_isr(now, fx);
            inner.commits.drop_cancelled();
            inner.durables.drop_cancelled();
            let has_waiters = !inner.commits.is_empty() || !inner.durables.is_empty();
            inner.in_tick_list = inner.core.needs_tick(now) || has_waiters;
            inner.in_tick_list
        })
    }

    /// Takes a decision under the lock, and then runs its effects.
    pub(crate) fn act<T>(
        self: &Arc<Self>,
        decision: impl FnOnce(&mut LockedReplica, &LogRef<'_>, ActiveTime, &mut Effects) -> T,
    ) -> T {
        let mut actions = Actions::default();
        let value = self.decide(&mut actions, decision);
        actions.run(&self.shared);
        value
    }

    /// Moves the replica from the connection to its former leader to that to its current one.
    pub(crate) fn update_leader_connection(self: &Arc<Self>) {
        let mut inner = self.lock();
        let wanted = inner.core.following().map(|(leader, _)| leader);
        if let Some(old) = inner.connection.take_if(|old| Some(old.leader) != wanted) {
            // If this replica has fallen asleep, the entry may be that of the next one already.
            let mut followed = old.followed.lock();
            if followed.get(&self.id).is_some_and(|known| known.as_ptr() == Arc::as_ptr(self)) {
                followed.remove(&self.id);
            }
        }
        let Some(leader) = wanted else {
            return;
        };
        let connection = Arc::clone(inner.connection.get_or_insert_with(|| {
            let connection = self.shared.leader_connection(leader);
            connection.followed.lock().insert(self.id, Arc::downgrade(self));
            connection
        }));
        drop(inner);
        connection.needs_check.notify_one();
        let stream = *connection.stream.lock();
        if let Some(stream) = stream {
            self.act(|inner, log, _, fx| inner.core.attach(leader, stream, log, fx));
        }
    }

    /// Applies settings to the log.
    pub(crate) fn reconfigure(self: &Arc<Self>, settings: &LogSettings) {
        // The core must know a pointer before the log deletes by it.
        if self.lock().settings.tier != settings.tier {
            self.act(|inner, _, _, fx| inner.core.set_tier(settings.tier.clone(), fx));
        }
        let mut inner = self.lock();
        if inner.settings == *settings {
            return;
        }
        let was = inner.settings.durability;
        inner.settings = settings.clone();
        let Some(log) = self.log.get() else {
            return;
        };
        log.reconfigure(settings.clone());
        if was != settings.durability {
            inner.synced = false;
            drop(inner);
            self.make_synced();
        }
    }

    /// Under fsync, syncs what was written before the partition was changed to fsync.
    fn make_synced(self: &Arc<Self>) {
        let Some(log) = self.log.get().cloned() else {
            return;
        };
        if log.durability() != Durability::Fsync {
            return;
        }
        let replica = self.clone();
        self.shared.host.tasks.spawn(async move {
            loop {
                match log.make_durable().await {
                    Ok(()) => break,
                    // The log is being truncated or moved, or waits for space.
                    Err(StorageError::Busy | StorageError::NoSpace) => {
                        tokio::time::sleep(jobs::RETRY).await;
                    }
                    Err(StorageError::Deleted) => return,
                    // A broker that stops closes its store under this task.
                    Err(_) if replica.shared.stopping.is_cancelled() => return,
                    Err(error) => {
                        tracing::warn!(partition = %replica.id, %error, "cannot sync the log after a change to fsync; check the disk");
                        return;
                    }
                }
            }
            replica.lock().synced = log.durability() == Durability::Fsync;
            replica.act(|inner, log, now, fx| inner.core.log_moved(log, now, fx));
        });
    }
}
