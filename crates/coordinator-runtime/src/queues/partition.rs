//! One group's window on a partition that this broker leads without a break (QUEUE-8).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_coordinator::share_state::ShareState;
use millrace_host::Mutex;
use millrace_model::{ErrorCode, LeaderEpoch, Offset, PartitionId, Timestamp};
use millrace_queue::Window;
use millrace_replication::{Replica, Waiter};
use tokio::sync::Notify;

use super::fetch::ReadSizes;
use super::{QueueSettings, Queues};

/// A share partition. It loads one window, and ends with that.
pub(super) struct SharePartition {
    pub queues: Arc<Queues>,
    pub group: Arc<str>,
    pub id: PartitionId,
    /// After the end, the error for clients.
    state: Mutex<Result<Live, ErrorCode>>,
    /// The newest version of the window that is committed.
    pub saved_version: AtomicU64,
    /// Notified when a snapshot is committed, and at the end.
    pub saved: Notify,
    /// Has the partition's task look at it.
    pub wakeup: Notify,
}

/// A share partition that has not ended.
pub(super) struct Live {
    pub replica: Arc<Replica>,
    /// The newest leader epoch in which the window has seen its replica lead.
    pub epoch: LeaderEpoch,
    /// `None` until the state shard has answered.
    pub loaded: Option<Loaded>,
    /// The sessions that fetch the partition.
    pub sessions: usize,
    /// Counts the sessions that have come. Each waits until the state shard confirms the window.
    pub arrivals: u64,
    /// The arrivals for which the window is confirmed.
    pub confirmed_arrivals: u64,
    /// Whether a task loads or saves the window.
    pub is_syncing: bool,
    /// Whether a task writes the window's dead letters.
    pub is_writing_letters: bool,
    /// The fetches that wait for records, oldest first.
    pub waiting: VecDeque<Arc<Notify>>,
    /// When the partition's task ends the next lock or delay.
    pub wakes_at: Option<Timestamp>,
    pub read_sizes: ReadSizes,
}

/// A window, and the last state that the state shard has committed for it.
pub(super) struct Loaded {
    pub window: Window,
    pub stored: ShareState,
}

impl Queues {
    /// The share partition, if this broker has one.
    pub(super) fn partition(
        &self,
        group: &Arc<str>,
        id: PartitionId,
    ) -> Option<Arc<SharePartition>> {
        self.partitions.lock().get(&(group.clone(), id))?.upgrade()
    }

    /// Adds a session to a share partition, which is begun if need be. Returns the number of the
    /// session's arrival.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER.
    pub(super) fn arrive(
        self: &Arc<Self>,
        group: &Arc<str>,
        id: PartitionId,
    ) -> Result<(Arc<SharePartition>, u64), ErrorCode> {
        let (replica, epoch) = self.led_replica(id)?;
        let mut partitions = self.partitions.lock();
        let key = (group.clone(), id);
        if let Some(known) = partitions.get(&key).and_then(Weak::upgrade) {
            let arrival = known.with(|live| {
                live.offsets()?;
                live.sessions += 1;
                live.arrivals += 1;
                Ok(live.arrivals)
            });
            if let Ok(arrival) = arrival {
                return Ok((known, arrival));
            }
        }
        let partition = Arc::new(SharePartition {
            queues: self.clone(),
            group: group.clone(),
            id,
            state: Mutex::new(Ok(Live::new(replica, epoch))),
            saved_version: AtomicU64::new(0),
            saved: Notify::new(),
            wakeup: Notify::new(),
        });
        partitions.insert(key, Arc::downgrade(&partition));
        self.spawn(partition.clone().run());
        Ok((partition, 1))
    }

    /// The replica of a partition that this broker leads, and its leader epoch.
    pub(super) fn led_replica(
        &self,
        id: PartitionId,
    ) -> Result<(Arc<Replica>, LeaderEpoch), ErrorCode> {
        let replica = self.replicas.get(id).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let view = replica.offsets(None, false).map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        Ok((replica, view.leader_epoch))
    }
}

impl SharePartition {
    /// Runs `action` under the partition's lock. If it fails, the partition ends with its error.
    ///
    /// # Errors
    /// The error with which the partition has ended.
    pub fn with<T>(
        &self,
        action: impl FnOnce(&mut Live) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        let mut state = self.state.lock();
        let live = state.as_mut().map_err(|error| *error)?;
        let result = action(live);
        if let Err(error) = result {
            live.waiting.iter().for_each(|fetch| fetch.notify_one());
            *state = Err(error);
            self.saved.notify_waiters();
            self.wakeup.notify_one();
        }
        result
    }

    /// Runs `action` under the partition's lock, unless the partition has ended.
    pub fn if_live<T>(&self, action: impl FnOnce(&mut Live) -> T) -> Option<T> {
        self.with(|live| Ok(action(live))).ok()
    }

    /// Waits until a version of the window is committed.
    ///
    /// # Errors
    /// If the partition ends first. The version may be committed all the same.
    pub async fn wait_until_saved(&self, version: u64) -> Result<(), ErrorCode> {
        loop {
            let saved = self.saved.notified();
            let alive = self.with(|_| Ok(()));
            if self.saved_version.load(Ordering::Acquire) >= version {
                return Ok(());
            }
            alive?;
            saved.await;
        }
    }

    /// Maintains the partition until it ends.
    async fn run(self: Arc<Self>) {
        let waiter = Waiter::new();
        self.if_live(|live| live.replica.watch(&waiter));
        while let Ok(wakes_at) = self.with(|live| self.maintain(live)) {
            let since_start = wakes_at.map_or(0, |time| time.get().unsigned_abs());
            let wakes = self.queues.started_at + Duration::from_millis(since_start);
            tokio::select! {
                biased;
                () = waiter.woken() => {}
                () = self.wakeup.notified() => {}
                () = tokio::time::sleep_until(wakes), if wakes_at.is_some() => {}
            }
        }
        let key = (self.group.clone(), self.id);
        let mut partitions = self.queues.partitions.lock();
        if partitions.get(&key).is_some_and(|known| known.as_ptr() == Arc::as_ptr(&self)) {
            partitions.remove(&key);
        }
    }

    /// Ends locks, begins what the window needs, and returns when the next lock ends. It ends a
    /// partition that is no longer led, or no longer needed.
    fn maintain(self: &Arc<Self>, live: &mut Live) -> Result<Option<Timestamp>, ErrorCode> {
        let queues = &self.queues;
        let settings = queues.settings_of(&self.group);
        let offsets = live.offsets()?;
        let mut is_needed = live.sessions > 0;
        if let Some(Loaded { window, .. }) = &mut live.loaded {
            let timed_out = window.expire(&settings.rules, queues.now());
            queues.counters.timed_out.fetch_add(timed_out, Ordering::Relaxed);
            let expired = offsets.map_or(0, |offsets| window.follow_log_start(offsets.log_start));
            queues.counters.expired.fetch_add(expired, Ordering::Relaxed);
            live.wakes_at = window.next_deadline();
            let is_saved = !self.has_changed(window);
            let has_letters = window.dead_letters().next().is_some();
            is_needed |= live.wakes_at.is_some() || has_letters || !is_saved;
            if has_letters && !std::mem::replace(&mut live.is_writing_letters, true) {
                queues.spawn(self.clone().write_dead_letters());
            }
            if !is_saved && live.begin_sync() {
                queues.sync(vec![self.clone()]);
            }
        }
        self.offer(live, &settings);
        if is_needed { Ok(live.wakes_at) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// Wakes the partition's task if a lock or a delay ends before the task would wake up.
    pub fn follow_deadline(&self, live: &Live) {
        let deadline = live.loaded.as_ref().and_then(|loaded| loaded.window.next_deadline());
        if deadline.is_some_and(|due| live.wakes_at.is_none_or(|wakes| due < wakes)) {
            self.wakeup.notify_one();
        }
    }

    /// Whether the window differs from its committed snapshot.
    pub fn has_changed(&self, window: &Window) -> bool {
        window.version() > self.saved_version.load(Ordering::Acquire)
    }

    /// Wakes the oldest waiting fetch if there are records for it (QUEUE-13). It passes the turn on
    /// when it leaves.
    pub fn offer(&self, live: &mut Live, settings: &QueueSettings) {
        if !live.waiting.is_empty()
            && let Some(loaded) = &live.loaded
            && let Some(next) = loaded.window.next_available(&settings.rules)
            && let Ok(Some(offsets)) = live.offsets()
            && next < offsets.end(settings)
        {
            live.waiting[0].notify_one();
        }
    }
}

/// The offsets of a partition's log.
pub(super) struct LogOffsets {
    pub log_start: Offset,
    high_watermark: Offset,
    last_stable: Offset,
}

impl LogOffsets {
    /// The offset before which a group may read.
    pub fn end(&self, settings: &QueueSettings) -> Offset {
        if settings.read_committed { self.last_stable } else { self.high_watermark }
    }
}

impl Live {
    fn new(replica: Arc<Replica>, epoch: LeaderEpoch) -> Live {
        Live {
            replica,
            epoch,
            loaded: None,
            sessions: 1,
            arrivals: 1,
            confirmed_arrivals: 0,
            is_syncing: false,
            is_writing_letters: false,
            waiting: VecDeque::new(),
            wakes_at: None,
            read_sizes: ReadSizes::default(),
        }
    }

    /// The offsets of the log. If the replica leads in the very next epoch too, no other broker has led in
    /// between, so a loaded window goes on there with its locks. `None` while the replica prepares for that epoch.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER if this broker no longer leads, or may have had a break.
    pub fn offsets(&mut self) -> Result<Option<LogOffsets>, ErrorCode> {
        let is_next =
            |epoch: LeaderEpoch| self.loaded.is_some() && epoch.get() - 1 == self.epoch.get();
        match self.replica.offsets(None, false) {
            Ok(view) if view.leader_epoch == self.epoch || is_next(view.leader_epoch) => {
                self.epoch = view.leader_epoch;
                Ok(Some(LogOffsets {
                    log_start: view.log_start,
                    high_watermark: view.high_watermark,
                    last_stable: view.last_stable,
                }))
            }
            Err(_) if self.replica.leads_in().is_some_and(is_next) => Ok(None),
            _ => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Whether the caller must now pass the partition to [`Queues::sync`], since no task syncs it.
    pub fn begin_sync(&mut self) -> bool {
        !std::mem::replace(&mut self.is_syncing, true)
    }
}
