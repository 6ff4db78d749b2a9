//! The state of one partition's groups. Replicated state is rebuilt from the log; soft state is
//! lost when the leader changes. Handlers get replicated state read-only, so only records change
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::Timestamp;
use millrace_model::limits::{ACTIVE_GROUP_BYTES, CLASSIC_MEMBER_BYTES};

use super::classic::{ClassicGroup, ClassicGroupState, RecordedGroup};
use super::offsets::Offsets;
use super::share::{Order, ShareGroup};
use super::streaks::Streaks;
use super::streams::{StreamsGroup, StreamsSoftState};
use super::timers::Timers;
use super::topic_hash::TopicHashes;
use super::{GroupCounters, GroupId, MemberId, Record, Response};
use crate::consumer;

/// The records and responses of a decision about groups.
pub(crate) type Effects = crate::shard::Effects<Record, Response, Order>;

/// The replicated state: a function of the log's records.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ReplicatedState {
    pub groups: BTreeMap<GroupId, Group>,
    /// Offsets outlive their group's other records, and may come before them.
    pub offsets: Offsets,
}

/// A group, as the log has it. A group that only commits offsets is a classic one without members.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Group {
    /// A group whose members agree on an assignment among themselves.
    Classic(RecordedGroup),
    /// A group whose members share partitions (KIP-932).
    Share(Box<ShareGroup>),
    /// A group whose assignment the coordinator computes (KIP-848).
    Consumer(Box<consumer::ConsumerGroup>),
    /// A Kafka Streams application whose tasks the coordinator assigns (KIP-1071).
    Streams(Box<StreamsGroup>),
}

impl ReplicatedState {
    /// The group, if it is a consumer group.
    pub fn consumer(&self, id: &str) -> Option<&consumer::ConsumerGroup> {
        match self.groups.get(id) {
            Some(Group::Consumer(state)) => Some(state),
            _ => None,
        }
    }

    /// The group, if it is a share group.
    pub fn share(&self, id: &str) -> Option<&ShareGroup> {
        match self.groups.get(id) {
            Some(Group::Share(group)) => Some(group),
            _ => None,
        }
    }

    /// The group, if it is a streams group.
    pub fn streams(&self, id: &str) -> Option<&StreamsGroup> {
        match self.groups.get(id) {
            Some(Group::Streams(state)) => Some(state),
            _ => None,
        }
    }

    /// The group, if it is a classic group that has a record.
    pub fn classic(&self, id: &str) -> Option<&RecordedGroup> {
        match self.groups.get(id) {
            Some(Group::Classic(recorded)) => Some(recorded),
            _ => None,
        }
    }
}

/// State that is not in the log: timers, waiting callers, rebalances under way.
#[derive(Debug, Default)]
pub(crate) struct SoftState {
    pub groups: BTreeMap<GroupId, GroupSoftState>,
    /// For each group, a time no later than its earliest timer.
    pub deadlines: Timers<GroupId>,
    pub counters: GroupCounters,
    pub streaks: Streaks,
    /// Share groups with an order that the broker has not been given.
    pub unsent_orders: BTreeSet<GroupId>,
    /// Cached hashes of topics; a changed hash starts a new epoch of a consumer group.
    pub topic_hashes: TopicHashes,
    /// The sum of [`GroupSoftState::counted_bytes`].
    pub bytes: usize,
}

/// One group's soft state.
#[derive(Debug, Default)]
pub(crate) struct GroupSoftState {
    pub timers: Timers<Timer>,
    /// The members and the rebalance of a classic group; `None` if it is unused.
    pub classic: Option<ClassicGroup>,
    /// What a streams group has beside its records and timers.
    pub streams: Option<Box<StreamsSoftState>>,
    /// Consumer groups: the version of the cluster's topics that an epoch reflects, and that epoch.
    /// If the group has a lower epoch, the record of the epoch was not appended.
    pub epoch_topics_version: Option<(u64, i32)>,
    /// Consumer groups: the version against which expressions were last resolved, and when.
    pub last_resolved: Option<(u64, Timestamp)>,
    /// Consumer groups: what expressions matched when they were last resolved.
    pub matches: BTreeMap<Arc<str>, Matches>,
    /// The estimate of its memory when it was last rescheduled.
    counted_bytes: usize,
}

impl GroupSoftState {
    fn bytes(&self) -> usize {
        let of_classic = self.classic.as_ref().map_or(0, |group| {
            let members = group.members.len() + group.pending_members.len();
            group.subscription_bytes + members * CLASSIC_MEMBER_BYTES
        });
        ACTIVE_GROUP_BYTES + of_classic
    }
}

/// The topics that match a regular expression.
#[derive(Debug)]
pub(crate) struct Matches {
    /// The version of the cluster's topics.
    pub version: u64,
    /// The topics, including those that the members may not describe.
    pub names: BTreeSet<Arc<str>>,
    /// How many of the topics the members may not describe.
    pub hidden: usize,
}

/// The timeouts of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The members of a classic group have had time to join.
    Join,
    /// The members of a classic group have had time to fetch their assignment.
    Sync,
    /// A member's session ends, or the time in which a member id must be used.
    Session(MemberId),
    /// A member has had time to revoke partitions or tasks.
    Revocation(MemberId),
    /// A consumer group's member that joined by the classic protocol has had time to join again.
    ClassicJoin(MemberId),
    /// A consumer group's member that joined by the classic protocol has had time to fetch its
    /// assignment.
    ClassicSync(MemberId),
}

impl SoftState {
    /// The group's soft state, created if it is missing.
    pub fn group(&mut self, id: &str) -> &mut GroupSoftState {
        if !self.groups.contains_key(id) {
            self.groups.insert(GroupId::from(id), GroupSoftState::default());
        }
        self.groups.get_mut(id).expect("just made")
    }

    /// The soft state of this group, if it is a classic group in use.
    pub fn classic(&self, id: &str) -> Option<&ClassicGroup> {
        self.groups.get(id)?.classic.as_ref()
    }

    /// Counts the rebalance of a classic group, if one is under way.
    pub fn note_classic_rebalance(&mut self, id: &str, now: Timestamp) {
        let Some(group) = self.classic(id) else { return };
        let generation = match group.state {
            ClassicGroupState::PreparingRebalance { .. } => group.generation.saturating_add(1),
            ClassicGroupState::CompletingRebalance => group.generation,
            ClassicGroupState::Empty | ClassicGroupState::Stable => return,
        };
        let members = group.members.len();
        self.streaks.note(id, generation, members, now);
    }

    /// Makes the shard wake up for the group's timers and counts its memory, or forgets the group if
    /// nothing is left of it.
    pub fn reschedule(&mut self, id: &str) {
        if let Some(group) = self.groups.get_mut(id) {
            let stays = group.timers.next().is_some() || group.classic.is_some();
            let bytes = if stays { group.bytes() } else { 0 };
            self.bytes = self.bytes + bytes - std::mem::replace(&mut group.counted_bytes, bytes);
        }
        let Some((known, group)) = self.groups.get_key_value(id) else {
            return;
        };
        match group.timers.next() {
            Some(due) => self.deadlines.set(known.clone(), due),
            None => {
                self.deadlines.cancel(id);
                if group.classic.is_none() {
                    self.groups.remove(id);
                }
            }
        }
    }
}

impl Timers<Timer> {
    /// Sets a timer to `ms` milliseconds from `now`; a negative span counts as zero.
    pub fn start(&mut self, timer: Timer, now: Timestamp, ms: i32) {
        self.set(timer, Timestamp(now.get().saturating_add(ms.max(0).into())));
    }

    /// Starts a timer unless it is running.
    pub fn start_if_unset(&mut self, timer: Timer, now: Timestamp, ms: i32) {
        if !self.is_set(&timer) {
            self.start(timer, now, ms);
        }
    }

    /// Cancels all timers of a consumer group's member except its session.
    pub fn cancel_rebalance(&mut self, member: &MemberId) {
        self.cancel(&Timer::Revocation(member.clone()));
        self.cancel(&Timer::ClassicJoin(member.clone()));
        self.cancel(&Timer::ClassicSync(member.clone()));
    }
}
