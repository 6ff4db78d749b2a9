//! The state of a replica, for metrics, requests and tests.

use millrace_model::{BrokerId, LeaderEpoch, Offset, PartitionEpoch};

use super::{ActiveTime, Core, LogBounds, Progress, RoleState};

/// The role of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The replica has no assignment, or cannot take it up yet.
    Idle,
    /// The replica leads.
    Leader {
        /// Whether the replica takes requests.
        serving: bool,
    },
    /// The replica follows this broker; `None` while there is no leader.
    Follower(Option<BrokerId>),
    /// The replica's log directory has failed.
    Offline,
}

/// The state of a follower, on its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerState {
    /// Which broker.
    pub broker: BrokerId,
    /// Everything below is durable there; `None` before it has acknowledged anything.
    pub durable_end: Option<Offset>,
    /// The offsets between its durable end and the leader's log end.
    pub lag: i64,
    /// How long it has lacked records.
    pub behind_for: ActiveTime,
    /// Whether the follower is in the committed ISR.
    pub in_sync: bool,
}

/// The state of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaState {
    /// The replica's role.
    pub role: Role,
    /// The leader epoch; `NONE` without an assignment.
    pub leader_epoch: LeaderEpoch,
    /// The first offset of its log.
    pub log_start: Offset,
    /// The offset the next record gets.
    pub log_end: Offset,
    /// Everything below is durable here.
    pub durable_end: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset: `read_committed` consumers see no further.
    pub last_stable: Offset,
    /// On a leader: the partition epoch.
    pub partition_epoch: PartitionEpoch,
    /// On a leader: every replica.
    pub replicas: Vec<BrokerId>,
    /// On a leader: the committed ISR.
    pub isr: Vec<BrokerId>,
    /// On a leader: `min.insync.replicas` as resolved for the partition.
    pub min_isr: usize,
    /// On a leader: the followers.
    pub followers: Vec<FollowerState>,
}

impl Core {
    /// The whole state.
    pub fn snapshot(&self, now: ActiveTime, first_unstable: Option<Offset>) -> ReplicaState {
        let LogBounds { log_start, log_end, durable_end } = self.bounds;
        let leader = self.state.leader();
        let image = leader.map(|leader| leader.image.clone()).unwrap_or_default();
        let follower = |follower: &Progress| FollowerState {
            broker: follower.id,
            durable_end: follower.durable_end,
            lag: log_end.0 - follower.durable_end.map_or(0, Offset::get),
            behind_for: if follower.durable_end == Some(log_end) {
                ActiveTime::ZERO
            } else {
                now.saturating_sub(follower.caught_up)
            },
            in_sync: self.is_in_sync(follower.id),
        };
        ReplicaState {
            role: self.role(),
            leader_epoch: self.epoch(),
            log_start,
            log_end,
            durable_end,
            high_watermark: self.high_watermark,
            last_stable: self.last_stable(first_unstable),
            partition_epoch: leader.map_or(PartitionEpoch(-1), |_| image.partition_epoch),
            replicas: image.replicas,
            isr: image.isr,
            min_isr: image.min_isr,
            followers: leader.iter().flat_map(|leader| &leader.followers).map(follower).collect(),
        }
    }

    /// The replica's role.
    pub fn role(&self) -> Role {
        match &self.state {
            RoleState::Idle => Role::Idle,
            RoleState::Leader(_) => Role::Leader { serving: self.serving().is_some() },
            RoleState::Follower(follower) => Role::Follower(follower.image.leader),
            RoleState::Offline => Role::Offline,
        }
    }

    /// Whether this is a follower outside the ISR that has copied nothing yet. Its offsets say nothing
    /// about the partition.
    pub fn awaits_first_records(&self) -> bool {
        self.follows_from_outside() && self.bounds.log_start == self.bounds.log_end
    }

    /// Whether this is a follower whose log no other replica has confirmed. It may be from an old snapshot of the
    /// disk, and have records that were deleted since (REPL-26).
    pub fn may_follow_with_old_log(&self) -> bool {
        let RoleState::Follower(follower) = &self.state else { return false };
        let is_confirmed = follower.image.in_isr && follower.image.leader.is_some();
        !is_confirmed && !self.has_matched
    }

    /// Whether this is a follower outside ISR and ELR.
    pub fn follows_from_outside(&self) -> bool {
        matches!(&self.state, RoleState::Follower(follower) if !follower.image.in_isr_or_elr)
    }

    /// The last stable offset, if the oldest transaction without a committed marker begins at
    /// `first_unstable`.
    pub fn last_stable(&self, first_unstable: Option<Offset>) -> Offset {
        let first = first_unstable.unwrap_or(self.high_watermark);
        first.max(self.bounds.log_start).min(self.high_watermark)
    }

    /// On a leader: whether the high watermark has reached the start of the epoch. Earlier leaders
    /// may have shown consumers everything before that.
    pub fn is_settled(&self) -> bool {
        self.state.leader().is_none_or(|leader| self.high_watermark >= leader.epoch_start)
    }

    /// On a leader: the size of the committed ISR, and `min.insync.replicas`.
    pub fn isr_and_min(&self) -> (usize, usize) {
        self.state.leader().map_or((0, 0), |leader| (leader.image.isr.len(), leader.image.min_isr))
    }

    /// On a leader: whether this follower is in the committed ISR.
    pub fn is_in_sync(&self, follower: BrokerId) -> bool {
        self.state.leader().is_some_and(|leader| leader.image.isr.contains(&follower))
    }

    /// On a leader: the other members of the committed ISR.
    pub fn others_in_sync(&self) -> impl Iterator<Item = BrokerId> {
        let isr: &[BrokerId] = self.state.leader().map_or(&[], |leader| &leader.image.isr);
        isr.iter().copied().filter(|id| *id != self.me)
    }

    /// On a leader: the other members of the maximal ISR. The controller may have added the pending ones.
    pub fn others_maybe_in_sync(&self) -> impl Iterator<Item = BrokerId> {
        let members = self.state.leader().into_iter().flat_map(|leader| leader.maximal_isr());
        members.filter(|id| *id != self.me)
    }

    /// On a leader: whether another replica could be elected by its image (REPL-1).
    pub fn has_possible_successor(&self) -> bool {
        self.state.leader().is_some_and(|leader| leader.image.has_possible_successor(self.me))
    }
}
