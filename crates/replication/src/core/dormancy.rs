//! Dormant replicas: REPL-17 to REPL-21.
//!
//! A dormant replica has no core. To its peers it is a replica that answers late, so the other rules
//! hold as they are. This file decides when a core may be dropped, and what the next one must know.

use std::sync::Arc;

use millrace_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionId, Planted,
};

use super::leader::Leader;
use super::{
    Assignment, Core, Follower, IsrChange, Job, Leadership, LogMatch, LogView, Progress, RoleState,
    Rules, Stage, View,
};

/// The log of a dormant replica. All of it is durable and committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DormantLog {
    /// The first offset.
    pub log_start: Offset,
    /// The offset the next record gets.
    pub log_end: Offset,
    /// The epoch of the last record; `NONE` if there is none.
    pub last_epoch: LeaderEpoch,
}

/// Follower: "I am outside the ISR at this partition epoch, and this is my log."
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerRow {
    /// The follower.
    pub broker: BrokerId,
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The partition epoch in the follower's image.
    pub partition_epoch: PartitionEpoch,
    /// `None` if the follower is awake.
    pub log: Option<DormantLog>,
}

/// The brokers whose addition to the ISR a dormant leader has requested (REPL-20).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingAdditions {
    partition_epoch: PartitionEpoch,
    brokers: Vec<BrokerId>,
}

/// What a dormant leader does about a [`FollowerRow`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The follower cannot be added now. It sends its row again later.
    Wait,
    /// The logs differ, or the follower is awake. The leader wakes, and the follower joins.
    Wake,
    /// The logs are equal. The leader notes the addition, and then sends this request.
    Add(IsrChange),
}

/// What the core of a waking replica takes over from the time before.
#[derive(Clone, Debug, Default)]
pub struct CarriedOver {
    /// No earlier join of this process had a larger round.
    pub rounds: u32,
    /// The additions that were requested while the replica was dormant.
    pub additions: Option<PendingAdditions>,
}

impl PendingAdditions {
    /// Notes a request that adds `broker`.
    pub fn note(&mut self, request: &IsrChange, broker: BrokerId) {
        if self.partition_epoch != request.partition_epoch {
            self.partition_epoch = request.partition_epoch;
            self.brokers.clear();
        }
        if !self.brokers.contains(&broker) {
            self.brokers.push(broker);
        }
    }

    /// The brokers that may still be added, by an image with this partition epoch (REPL-3).
    pub fn at(&self, partition_epoch: PartitionEpoch) -> &[BrokerId] {
        if partition_epoch > self.partition_epoch { &[] } else { &self.brokers }
    }
}

impl Leadership {
    /// Compares the log of this dormant leader, `me`, with that of a follower (REPL-20).
    pub fn compare(
        &self,
        id: PartitionId,
        me: BrokerId,
        view: &View,
        own: DormantLog,
        row: &FollowerRow,
    ) -> Comparison {
        let is_wanted = view.brokers.get(&row.broker).is_some_and(|peer| {
            let is_live = !peer.fenced && !peer.shutting_down;
            peer.epoch == row.broker_epoch
                && is_live
                && (!self.is_slow(row.broker, view) || self.needs(row.broker, view))
        });
        let is_outside = self.replicas.contains(&row.broker) && !self.isr.contains(&row.broker);
        if row.partition_epoch != self.partition_epoch
            || !view.shows(me)
            || !is_outside
            || !is_wanted
            || !self.admits(row.broker)
        {
            return Comparison::Wait;
        }
        let is_equal = |log: DormantLog| {
            let has_records = log.log_end == own.log_end && log.last_epoch == own.last_epoch;
            // An unverified leader wakes to take a later start over (REPL-29).
            let has_missed_deletion = self.is_unverified && log.log_start > own.log_start;
            has_records && log.log_start >= own.log_start && !has_missed_deletion
        };
        let mut are_equal = row.log.is_some_and(is_equal);
        if Planted::RowsNotCompared.is_here() {
            are_equal = row.log.is_some();
        }
        if !are_equal {
            return Comparison::Wake;
        }
        let with_epoch = |broker: &BrokerId| {
            (*broker, view.brokers.get(broker).map_or(BrokerEpoch(-1), |peer| peer.epoch))
        };
        Comparison::Add(IsrChange {
            id,
            leader_epoch: self.epoch,
            partition_epoch: self.partition_epoch,
            isr: self.isr.iter().chain([&row.broker]).map(with_epoch).collect(),
            confirms_fsync: false,
        })
    }
}

impl Core {
    /// A replica that was dormant, and whose log is not open yet (REPL-18).
    pub fn woken(
        id: PartitionId,
        me: BrokerId,
        rules: Rules,
        view: Arc<View>,
        assignment: Assignment,
        memory: CarriedOver,
    ) -> Core {
        let mut core = Core::new(id, me, rules, view);
        core.rounds = memory.rounds;
        if !Planted::WakeForgetsAddition.is_here() {
            core.additions = memory.additions;
        }
        core.woke_in = assignment.epoch();
        core.waiting = Some(assignment);
        core
    }

    /// The round of the newest join.
    pub fn rounds(&self) -> u32 {
        self.rounds
    }

    /// The partition epoch of the assignment that the replica has taken up.
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.state.epochs().1
    }

    /// Whether the log is not open yet.
    pub fn is_opening(&self) -> bool {
        self.job == Some(Job::Open)
    }

    /// Whether the replica knows the brokers as `view` shows them.
    pub fn has_view(&self, view: &Arc<View>) -> bool {
        Arc::ptr_eq(&self.view, view)
    }

    /// Whether the replica may become dormant (REPL-17). `has_stream` tells whether the stream by
    /// which a follower joined is still open.
    pub fn may_sleep(&self, log: &dyn LogView, has_stream: impl Fn(BrokerId) -> bool) -> bool {
        let bounds = log.bounds();
        let mut is_committed = self.high_watermark == bounds.log_end;
        is_committed |= Planted::SleepsUncommitted.is_here();
        let is_at_rest = self.job.is_none()
            && self.waiting.is_none()
            && is_committed
            && bounds.durable_end == bounds.log_end
            && log.damaged_from().is_none();
        is_at_rest
            && match &self.state {
                RoleState::Leader(leader) => self.leader_may_sleep(leader, has_stream),
                RoleState::Follower(follower) => follower.may_sleep(log),
                RoleState::Idle | RoleState::Offline => false,
            }
    }

    fn leader_may_sleep(&self, leader: &Leader, has_stream: impl Fn(BrokerId) -> bool) -> bool {
        let is_served = |follower: &&Progress| {
            leader.image.isr.contains(&follower.id)
                || (follower.is_known() && has_stream(follower.id))
        };
        let lacks_nothing = |follower: &Progress| {
            matches!(follower.state, LogMatch::Known { answered: true, .. })
                && follower.durable_end == Some(self.bounds.log_end)
                && follower.log_start >= Some(self.log_start())
                && follower.last_sent == Some(self.offsets())
        };
        let mut all_served = leader.followers.iter().filter(is_served).all(lacks_nothing);
        all_served |= Planted::SleepsUncommitted.is_here();
        self.is_prepared()
            && leader.pending.is_empty()
            && leader.request.is_none()
            && leader.unconfirmed.is_none()
            && all_served
    }

    /// On a leader: the followers that may be dormant and would miss new batches (REPL-19).
    /// `has_stream` is as for [`Core::may_sleep`].
    pub fn followers_to_wake(
        &self,
        has_stream: impl Fn(BrokerId) -> bool,
    ) -> impl Iterator<Item = BrokerId> {
        let followers = self.state.leader().into_iter().flat_map(|leader| {
            leader.followers.iter().filter(|follower| leader.image.admits(follower.id))
        });
        let unjoined = followers.filter(move |one| !one.is_known() || !has_stream(one.id));
        unjoined.map(|follower| follower.id)
    }

    /// Whether a change of these other brokers concerns this replica.
    pub fn depends_on(&self, brokers: &[BrokerId]) -> bool {
        let is_replica = |lead: &Leadership| lead.replicas.iter().any(|id| brokers.contains(id));
        let will_lead = matches!(&self.waiting, Some(Assignment::Lead(lead)) if is_replica(lead));
        will_lead || self.state.leader().is_some_and(|leader| is_replica(&leader.image))
    }
}

impl Follower {
    fn may_sleep(&self, log: &dyn LogView) -> bool {
        match self.stage {
            Stage::Detached => true,
            Stage::Joining { .. } | Stage::Truncating { .. } => false,
            Stage::Following { acked, .. } => {
                let bounds = log.bounds();
                let has_reported = acked.is_some_and(|(end, _, start)| {
                    end == bounds.log_end && start == bounds.log_start
                });
                has_reported && !self.is_behind
            }
        }
    }
}
