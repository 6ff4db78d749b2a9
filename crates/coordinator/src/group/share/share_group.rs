//! The replicated state of a share group, and its records of the types 10 to 14.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::{Offset, Timestamp, TopicId};
use millrace_protocol::messages::{
    share_group_current_member_assignment_value as current,
    share_group_target_assignment_member_value as target,
};

use super::partitions::{self, Partitions};
use crate::counts;
use crate::group::state::{Group, ReplicatedState, SoftState};
use crate::group::{GroupId, GroupStateCounts, MemberId, Record};
use crate::wire;

/// Partitions by topic, in ascending order.
pub(super) type Assignment = BTreeMap<TopicId, Vec<i32>>;

/// A share group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ShareGroup {
    /// Grows with each change of what the targets depend on.
    pub(super) epoch: i32,
    /// A hash of the partitions that can be assigned in `epoch`.
    pub(super) metadata_hash: i64,
    /// The epoch for which the members' targets were computed.
    pub(super) assignment_epoch: i32,
    pub(super) assigned_at: Timestamp,
    pub(super) members: BTreeMap<MemberId, Arc<Member>>,
    /// The number of subscribers of each topic.
    pub(super) topics: BTreeMap<String, u32>,
    pub(super) partitions: Arc<Partitions>,
}

/// A member of a share group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Member {
    /// Its topics are sorted and distinct.
    pub metadata: wire::ShareGroupMemberMetadataValue,
    pub epoch: i32,
    pub previous_epoch: i32,
    /// The partitions that the member was told last.
    pub assigned: Assignment,
    /// The partitions that the member gets with its next heartbeat.
    pub target: Assignment,
}

impl ShareGroup {
    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The name of the group's state.
    pub fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// Counts the group among the groups of its state.
    pub fn count(&self, states: &mut GroupStateCounts) {
        states.share_empty += u64::from(self.is_empty());
        states.share_stable += u64::from(!self.is_empty());
    }

    /// The records that delete a group without members.
    pub fn tombstones(id: &str) -> Vec<Record> {
        let group_id = || id.to_owned();
        vec![
            Record::ShareGroupStatePartitionMetadata(partitions::key(id), None),
            Record::ShareGroupTargetAssignmentMetadata(
                wire::ShareGroupTargetAssignmentMetadataKey { group_id: group_id() },
                None,
            ),
            Record::ShareGroupMetadata(wire::ShareGroupMetadataKey { group_id: group_id() }, None),
        ]
    }

    /// Applies a record of this group, except the tombstone that ends it. Compaction may leave the
    /// records of a member in any order.
    pub(super) fn apply(&mut self, record: &Record, offset: Offset) {
        match record {
            Record::ShareGroupMetadata(_, Some(value)) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            Record::ShareGroupTargetAssignmentMetadata(_, value) => {
                let value = value.clone().unwrap_or_default();
                self.assignment_epoch = value.assignment_epoch;
                self.assigned_at = Timestamp(value.assignment_timestamp);
            }
            Record::ShareGroupStatePartitionMetadata(_, value) => {
                let read = value.as_ref().map(|value| Partitions::of_record(value, offset));
                self.partitions = Arc::new(read.unwrap_or_default());
            }
            Record::ShareGroupMemberMetadata(key, value) => self.subscribe(&key.member_id, value),
            Record::ShareGroupTargetAssignmentMember(key, Some(value)) => {
                let topics = value.topic_partitions.iter();
                self.member(&key.member_id).target =
                    topics.map(|topic| (topic.topic_id.into(), topic.partitions.clone())).collect();
            }
            Record::ShareGroupCurrentMemberAssignment(key, Some(value)) => {
                let topics = value.assigned_partitions.iter();
                let member = self.member(&key.member_id);
                member.epoch = value.member_epoch;
                member.previous_epoch = value.previous_member_epoch;
                member.assigned =
                    topics.map(|topic| (topic.topic_id.into(), topic.partitions.clone())).collect();
            }
            // A member ends with the tombstone of its metadata, which follows its other tombstones.
            _ => {}
        }
    }

    fn subscribe(&mut self, id: &str, metadata: &Option<wire::ShareGroupMemberMetadataValue>) {
        for name in self.members.get(id).iter().flat_map(|old| &old.metadata.subscribed_topic_names)
        {
            counts::decrease(&mut self.topics, name);
        }
        let Some(metadata) = metadata else {
            self.members.remove(id);
            return;
        };
        for name in &metadata.subscribed_topic_names {
            counts::increase(&mut self.topics, name.clone());
        }
        self.member(id).metadata = metadata.clone();
    }

    fn member(&mut self, id: &str) -> &mut Member {
        Arc::make_mut(self.members.entry(id.into()).or_default())
    }
}

/// Applies a record of a share group.
pub(crate) fn replay(
    replicated: &mut ReplicatedState,
    soft: &mut SoftState,
    record: &Record,
    offset: Offset,
) {
    let (id, has_value) = match record {
        Record::ShareGroupMetadata(key, value) => (&key.group_id, value.is_some()),
        Record::ShareGroupMemberMetadata(key, value) => (&key.group_id, value.is_some()),
        Record::ShareGroupTargetAssignmentMetadata(key, value) => (&key.group_id, value.is_some()),
        Record::ShareGroupTargetAssignmentMember(key, value) => (&key.group_id, value.is_some()),
        Record::ShareGroupCurrentMemberAssignment(key, value) => (&key.group_id, value.is_some()),
        Record::ShareGroupStatePartitionMetadata(key, value) => (&key.group_id, value.is_some()),
        _ => return,
    };
    let id = id.as_str();
    if has_value && replicated.share(id).is_none() {
        replicated.groups.insert(GroupId::from(id), Group::Share(Box::default()));
    }
    let Some(Group::Share(group)) = replicated.groups.get_mut(id) else { return };
    group.apply(record, offset);
    match record {
        Record::ShareGroupMetadata(_, None) => _ = replicated.groups.remove(id),
        Record::ShareGroupStatePartitionMetadata(..) if group.partitions.ordered.is_empty() => {
            soft.unsent_orders.remove(id);
        }
        Record::ShareGroupStatePartitionMetadata(..) => _ = soft.unsent_orders.insert(id.into()),
        _ => {}
    }
}

pub(super) fn epoch_record(group: &str, epoch: i32, metadata_hash: i64) -> Record {
    let value = wire::ShareGroupMetadataValue { epoch, metadata_hash, ..Default::default() };
    Record::ShareGroupMetadata(wire::ShareGroupMetadataKey { group_id: group.into() }, Some(value))
}

pub(super) fn assignment_epoch_record(group: &str, epoch: i32, now: Timestamp) -> Record {
    let key = wire::ShareGroupTargetAssignmentMetadataKey { group_id: group.into() };
    let value = wire::ShareGroupTargetAssignmentMetadataValue {
        assignment_epoch: epoch,
        assignment_timestamp: now.get(),
        ..Default::default()
    };
    Record::ShareGroupTargetAssignmentMetadata(key, Some(value))
}

pub(super) fn metadata_record(
    group: &str,
    member: &str,
    value: Option<wire::ShareGroupMemberMetadataValue>,
) -> Record {
    let key =
        wire::ShareGroupMemberMetadataKey { group_id: group.into(), member_id: member.into() };
    Record::ShareGroupMemberMetadata(key, value)
}

pub(super) fn target_record(group: &str, member: &str, target: Option<&Assignment>) -> Record {
    let group_id = group.to_owned();
    let key = wire::ShareGroupTargetAssignmentMemberKey { group_id, member_id: member.into() };
    let value = target.map(|target| {
        let topics = target.iter();
        let topics = topics.map(|(id, indexes)| target::TopicPartition::new(id.0, indexes.clone()));
        let topic_partitions = topics.collect();
        wire::ShareGroupTargetAssignmentMemberValue { topic_partitions, ..Default::default() }
    });
    Record::ShareGroupTargetAssignmentMember(key, value)
}

/// The record of a member that reaches its target in an epoch, or its tombstone.
pub(super) fn current_record(group: &str, id: &str, reached: Option<(&Member, i32)>) -> Record {
    let group_id = group.to_owned();
    let key = wire::ShareGroupCurrentMemberAssignmentKey { group_id, member_id: id.into() };
    let value = reached.map(|(member, epoch)| {
        let topics = member.target.iter();
        let topics =
            topics.map(|(id, indexes)| current::TopicPartitions::new(id.0, indexes.clone()));
        wire::ShareGroupCurrentMemberAssignmentValue {
            member_epoch: epoch,
            previous_member_epoch: member.epoch,
            assigned_partitions: topics.collect(),
            ..Default::default()
        }
    });
    Record::ShareGroupCurrentMemberAssignment(key, value)
}
