//! The shard of all groups of one partition of `__consumer_offsets`: dispatches inputs and applies
//! records.

use millrace_model::{Timestamp, dev_assert};

use crate::consumer;
use crate::group::classic::{ClassicGroupState, RecordedGroup};
use crate::group::decision::{Caller, Decision};
use crate::group::expire::{self, OffsetSweeper};
use crate::group::state::{Effects, Group, ReplicatedState, SoftState};
use crate::group::topics::Context;
use crate::group::{
    ClusterView, CommittedOffset, Event, GroupCounters, GroupId, GroupStateCounts, Record, Request,
    Response, list, share, streams,
};
use crate::shard::{Input, Now, RecordOrigin, Shard, TransactionMarker};

/// The groups of one partition.
#[derive(Debug, Default)]
pub struct GroupShard {
    replicated: ReplicatedState,
    soft: SoftState,
    offset_sweeper: OffsetSweeper,
}

impl Shard for GroupShard {
    type Request = Request;
    type Response = Response;
    type Record = Record;
    type Event = Event;
    type Work = share::Order;
    type ClusterView<'a> = ClusterView<'a>;

    fn handle(&mut self, input: Input<Request, Event>, now: Now, view: ClusterView<'_>) -> Effects {
        let ClusterView { topics, settings } = view;
        let mut shard = Decision {
            replicated: &self.replicated,
            soft: &mut self.soft,
            context: Context {
                now: now.steady,
                wall: now.wall,
                trusted: now.trusted,
                topics,
                settings,
            },
            effects: Effects::default(),
        };
        match input {
            Input::Request { reply_to, request: Request { client, call } } => {
                call.handle(&mut shard, &Caller { reply_to, client });
                if let Some(group) = call.group() {
                    shard.soft.note_classic_rebalance(group, now.steady);
                    shard.soft.reschedule(group);
                }
            }
            Input::Event(Event::TopicsDeleted(topics)) => {
                self.offset_sweeper.add_deleted_topics(topics);
                self.offset_sweeper.step(&mut shard);
            }
            Input::Loaded => {
                self.offset_sweeper.schedule_next_sweep(shard.context);
                resume_groups(&mut shard);
            }
            Input::Tick if !shard.soft.unsent_orders.is_empty() => share::send_orders(&mut shard),
            Input::Tick => {
                expire::expire_timers(&mut shard);
                // The records of a sweep may be split over batches, those of a rebalance may not.
                if shard.effects.records.is_empty() {
                    self.offset_sweeper.step(&mut shard);
                }
            }
        }
        shard.effects
    }

    fn replay(&mut self, record: Record, origin: RecordOrigin) {
        match record {
            Record::OffsetCommit(key, value) => {
                if value.is_some() && !self.replicated.groups.contains_key(key.group.as_str()) {
                    let simple = Group::Classic(RecordedGroup::default());
                    self.replicated.groups.insert(GroupId::from(key.group.as_str()), simple);
                }
                self.replicated.offsets.replay(key, value, origin);
            }
            Record::GroupMetadata(key, Some(value)) => {
                let id = GroupId::from(key.group);
                let recorded = RecordedGroup(value);
                self.apply_classic_record(&id, &recorded);
                self.replicated.groups.insert(id, Group::Classic(recorded));
            }
            Record::GroupMetadata(key, None) => self.remove_classic_group(&key.group),
            Record::ShareGroupMemberMetadata(..)
            | Record::ShareGroupMetadata(..)
            | Record::ShareGroupTargetAssignmentMetadata(..)
            | Record::ShareGroupTargetAssignmentMember(..)
            | Record::ShareGroupCurrentMemberAssignment(..)
            | Record::ShareGroupStatePartitionMetadata(..) => {
                share::replay(&mut self.replicated, &mut self.soft, &record, origin.offset);
            }
            Record::ConsumerGroupMetadata(..)
            | Record::ConsumerGroupPartitionMetadata(..)
            | Record::ConsumerGroupMemberMetadata(..)
            | Record::ConsumerGroupTargetAssignmentMetadata(..)
            | Record::ConsumerGroupTargetAssignmentMember(..)
            | Record::ConsumerGroupCurrentMemberAssignment(..)
            | Record::ConsumerGroupRegularExpression(..) => {
                consumer::replay(&mut self.replicated.groups, &record);
            }
            Record::StreamsGroupMetadata(..)
            | Record::StreamsGroupMemberMetadata(..)
            | Record::StreamsGroupTargetAssignmentMetadata(..)
            | Record::StreamsGroupTargetAssignmentMember(..)
            | Record::StreamsGroupCurrentMemberAssignment(..)
            | Record::StreamsGroupTopology(..) => {
                streams::replay(&mut self.replicated.groups, &record);
            }
        }
    }

    fn replay_marker(&mut self, marker: TransactionMarker) {
        self.replicated.offsets.replay_marker(marker);
    }

    fn next_deadline(&self) -> Option<Timestamp> {
        if !self.soft.unsent_orders.is_empty() {
            return Some(Timestamp(0));
        }
        let timers = self.soft.deadlines.next();
        timers.into_iter().chain(self.offset_sweeper.next()).min()
    }
}

impl GroupShard {
    /// The replicated state. It is equal in shards that have applied the same records.
    pub fn replicated(&self) -> impl PartialEq + std::fmt::Debug + Clone + use<> {
        self.replicated.clone()
    }

    /// The replicated state, for tests in this crate.
    #[cfg(test)]
    pub(crate) fn state(&self) -> &ReplicatedState {
        &self.replicated
    }

    /// The soft state, for tests in this crate.
    #[cfg(test)]
    pub(crate) fn soft(&self) -> &SoftState {
        &self.soft
    }

    /// An estimate of the memory of timers, of the members of classic groups, and of the topics of offsets.
    pub fn unrecorded_bytes(&self) -> usize {
        self.soft.bytes + self.replicated.offsets.topic_bytes()
    }

    /// Counters since the shard was created.
    pub fn counters(&self) -> GroupCounters {
        self.soft.counters
    }

    /// The number of groups in each state, and of offsets. Goes through all groups.
    pub fn states(&self) -> GroupStateCounts {
        list::states(&self.replicated, &self.soft)
    }

    /// All committed offsets by group, topic and partition, for the lag metrics.
    pub fn offsets(&self) -> impl Iterator<Item = (&str, &str, i32, &CommittedOffset)> {
        let groups = self.replicated.offsets.groups();
        groups.flat_map(|(group, topics)| {
            topics.iter().flat_map(move |(topic, partitions)| {
                let partitions = partitions.iter();
                partitions.map(move |(index, offset)| (&**group, &**topic, *index, &**offset))
            })
        })
    }

    /// Applies a classic group's record to its soft state.
    fn apply_classic_record(&mut self, id: &GroupId, recorded: &RecordedGroup) {
        let Some(soft) = self.soft.groups.get_mut(id) else { return };
        let Some(group) = &mut soft.classic else { return };
        if recorded.0.generation != group.generation {
            return;
        }
        if group.state == ClassicGroupState::CompletingRebalance {
            group.apply_assignment(recorded);
            self.soft.counters.classic_rebalances += 1;
        } else if group.is_unused() {
            soft.classic = None;
            self.soft.reschedule(id);
        }
    }

    fn remove_classic_group(&mut self, id: &str) {
        if let Some(Group::Classic(_)) = self.replicated.groups.get(id) {
            self.replicated.groups.remove(id);
        }
        if let Some(group) = self.soft.groups.get_mut(id) {
            group.classic = None;
        }
        self.soft.reschedule(id);
    }
}

/// Starts the sessions of all members after the log was loaded. If a classic group has more members
/// than allowed, they must join again, and the last ones are refused.
fn resume_groups(shard: &mut Decision<'_>) {
    for (id, group) in &shard.replicated.groups {
        match group {
            Group::Share(group) => share::start_timers(shard, id, group),
            Group::Consumer(group) => consumer::start_timers(shard, id, group),
            Group::Streams(group) => streams::start_timers(shard, id, group),
            Group::Classic(recorded) if recorded.0.members.is_empty() => {}
            Group::Classic(_) => {
                let mut active = shard.activate_classic(id);
                dev_assert!(active.group.state == ClassicGroupState::Stable);
                active.group.renew_all_sessions(active.timers, active.context.now);
                if active.group.members.len() > active.context.settings.max_size {
                    active.prepare_rebalance();
                }
            }
        }
        shard.soft.reschedule(id);
    }
}
