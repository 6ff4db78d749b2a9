//! One replica between waking and falling asleep (REPL-17 to REPL-19).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use millrace_model::limits::WAKE_WAIT;
use millrace_model::{BrokerId, LeaderEpoch, PartitionEpoch, Planted};
use millrace_storage::{Log, Presence};
use tokio::time::{Instant, timeout_at};

use super::{Actions, LockedReplica, LogRef, Replica};
use crate::core::message::{Join, MessageToFollower};
use crate::core::{ActiveTime, Assignment, CarriedOver, Core, Effects, Role};
use crate::follower_stream::FollowerStream;
use crate::options::AssignedReplica;
use crate::shared::ReplicationContext;
use crate::waiting::Waiter;

/// Whether a replica is used. Using it costs no lock and no look at the clock.
pub(crate) struct Usage {
    is_used: AtomicBool,
    /// The uptime in milliseconds from which the replica may sleep.
    until_ms: AtomicU64,
}

/// What a replica that was dormant needs until it has taken up its role.
pub(super) struct Waking {
    since: Instant,
    /// The newest join of each follower, until the log is open.
    joins: Vec<(Arc<FollowerStream>, Join)>,
}

fn millis(time: ActiveTime) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Usage {
    pub(super) fn until(time: ActiveTime) -> Usage {
        Usage { is_used: AtomicBool::new(false), until_ms: AtomicU64::new(millis(time)) }
    }

    /// Records were written or read, or are about to be.
    pub(crate) fn note(&self) {
        self.is_used.store(true, Relaxed);
    }

    /// Keeps the replica awake until this uptime.
    pub(crate) fn postpone(&self, until: ActiveTime) {
        self.until_ms.store(millis(until), Relaxed);
    }

    /// From when the replica may sleep. `None` if it was used since the last call; its idle time
    /// then begins anew.
    pub(crate) fn awake_until(&self, now: ActiveTime, idle: Duration) -> Option<ActiveTime> {
        if self.is_used.swap(false, Relaxed) {
            self.postpone(now.saturating_add(idle));
            return None;
        }
        Some(Duration::from_millis(self.until_ms.load(Relaxed)))
    }
}

impl LockedReplica {
    /// Whether a follower has joined by a stream that is still open.
    pub(super) fn has_stream(&self, follower: BrokerId) -> bool {
        self.route(follower).is_some_and(|route| !route.stream.closed.is_cancelled())
    }

    fn may_sleep(&self, log: &LogRef<'_>) -> bool {
        !self.repairing && self.core.may_sleep(log, |follower| self.has_stream(follower))
    }

    /// Keeps a join until the log of a waking replica is open. False if it is open already.
    pub(super) fn defer_join(&mut self, by: &Arc<FollowerStream>, join: Join) -> bool {
        let Some(waking) = self.waking.as_mut().filter(|_| self.core.is_opening()) else {
            return false;
        };
        let is_replaced =
            |stream: &FollowerStream| stream.peer == by.peer && stream.key() <= by.key();
        waking.joins.retain(|(stream, _)| !is_replaced(stream));
        waking.joins.push((by.clone(), join));
        true
    }
}

impl Replica {
    /// A replica that was dormant. It stays awake for `stay` if it is not used.
    pub(crate) fn woken(
        assigned: AssignedReplica,
        shared: Arc<ReplicationContext>,
        memory: CarriedOver,
        stay: Duration,
    ) -> Arc<Replica> {
        let replica = Replica::new(&assigned, shared.clone(), stay);
        if let Assignment::Lead(lead) = &assigned.assignment {
            replica.assigned_leadership(lead.epoch);
        }
        let is_worth_a_wait =
            match shared.store.presence(assigned.id, &assigned.topic, assigned.directory) {
                Presence::Dormant(_) | Presence::Empty => true,
                Presence::Awake(_) => false,
                // A repair takes long. In a failed directory the replica is offline in a moment, and says so.
                Presence::Unavailable => assigned.directory.is_some_and(|wanted| {
                    let directories = shared.store.directories();
                    !directories.iter().any(|found| found.id == wanted && found.offline().is_none())
                }),
            };
        let view = shared.view.read().clone();
        let mut inner = replica.lock();
        inner.core =
            Core::woken(assigned.id, shared.node, shared.rules, view, assigned.assignment, memory);
        inner.core.set_tier(assigned.settings.tier, &mut Effects::default());
        inner.throttled = assigned.throttled;
        inner.adding = assigned.adding;
        inner.waking =
            is_worth_a_wait.then(|| Waking { since: shared.host.clock.now(), joins: Vec::new() });
        drop(inner);
        replica
    }

    /// Handles the joins that came before the log was open.
    pub(super) fn handle_deferred_joins(self: &Arc<Self>) {
        let joins = self.lock().waking.as_mut().map(|waking| std::mem::take(&mut waking.joins));
        let mut actions = Actions::default();
        for (stream, join) in joins.into_iter().flatten() {
            self.handle_join(&stream, join, &mut actions);
        }
        actions.run(&self.shared);
    }

    /// If the replica is waking, waits until it has taken up its role. The wait ends
    /// [`WAKE_WAIT`] after the replica began to wake.
    pub(crate) async fn wait_until_awake(&self) {
        let Some(until) = self.waking_until() else { return };
        let waiter = Waiter::new();
        self.watch(&waiter);
        while self.waking_until().is_some() {
            // At the timeout the replica no longer counts as waking.
            let _ = timeout_at(until, waiter.woken()).await;
        }
    }

    fn waking_until(&self) -> Option<Instant> {
        let inner = self.lock();
        let is_preparing = inner.core.role() == Role::Leader { serving: false };
        let waking = inner.waking.as_ref().filter(|_| is_preparing || inner.core.is_opening())?;
        let is_offline = inner.core.role() == Role::Offline;
        let until = waking.since + WAKE_WAIT;
        (!is_offline && self.shared.host.clock.now() < until).then_some(until)
    }

    /// On a leader: sends `Wake` to the followers that have not joined by an open stream (REPL-19).
    pub(crate) fn wake_followers(&self, inner: &LockedReplica, actions: &mut Actions) {
        if Planted::WakeNotSent.is_here() {
            return;
        }
        let followers = inner.core.followers_to_wake(|follower| inner.has_stream(follower));
        let wake = |follower| (follower, self.id, MessageToFollower::Wake(inner.core.epoch()));
        actions.replies.extend(followers.filter(|_| self.shared.dormancy.is_allowed()).map(wake));
    }

    /// Applies a `Wake`. A follower whose join was refused does not wait for its next attempt.
    pub(crate) fn leader_woke(
        self: &Arc<Self>,
        leader: BrokerId,
        epoch: LeaderEpoch,
        actions: &mut Actions,
    ) {
        self.decide(actions, |inner, log, _, fx| {
            if inner.failed_joins > 0 && inner.core.following() == Some((leader, epoch)) {
                inner.core.retry_join(log, fx);
            }
            inner.core.leader_woke(leader, epoch, log, fx);
        });
    }

    /// Whether the replica has nothing left to do with its peers.
    pub(crate) fn is_at_rest(&self) -> bool {
        let inner = self.lock();
        let log = LogRef { log: self.log.get(), synced: inner.synced };
        inner.may_sleep(&log) || inner.core.role() == Role::Offline
    }

    /// The log, if the replica may fall asleep now. `self` must be the reference of the shard, whose
    /// lock the caller holds. `newest` is the partition epoch in the newest image.
    pub(crate) fn idle_log(
        self: &Arc<Self>,
        inner: &LockedReplica,
        newest: PartitionEpoch,
    ) -> Option<&Arc<Log>> {
        let is_held = Arc::strong_count(self) > 1 + usize::from(inner.in_tick_list);
        let is_needed = is_held || self.usage.is_used.load(Relaxed);
        let log = LogRef { log: self.log.get(), synced: inner.synced };
        let is_idle = !is_needed && inner.core.partition_epoch() == newest && inner.may_sleep(&log);
        let log = log.log.filter(|_| is_idle)?;
        log.note_high_watermark(inner.core.high_watermark());
        Some(log)
    }

    /// Ends the replica and closes its log, if both may sleep. Returns the round of its last join. The
    /// conditions are those of [`Replica::idle_log`].
    pub(crate) fn fall_asleep(
        self: &Arc<Self>,
        newest: PartitionEpoch,
        actions: &mut Actions,
    ) -> Option<u32> {
        self.decide(actions, |inner, _, _, fx| {
            self.shared.store.try_sleep(self.idle_log(inner, newest)?).ok()?;
            inner.core.stop(fx);
            Some(inner.core.rounds())
        })
    }
}
