//! Applies the records of consumer groups (Kafka's `GroupMetadataManager.replay`).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::{Timestamp, TopicId};

use super::consumer_group::{ConsumerGroup, ResolvedExpression};
use super::member::{ClassicMemberInfo, ConsumerGroupMember, MemberState, OwnedPartitions};
use crate::assignor::Partitions;
use crate::group::state::Group;
use crate::group::{GroupId, InstanceId, MemberId, Record};
use crate::wire;

/// Applies a `ConsumerGroup*` record.
pub(crate) fn replay(groups: &mut BTreeMap<GroupId, Group>, record: &Record) {
    let (id, is_value) = group_of_record(record);
    if let Some(Group::Consumer(state)) = groups.get_mut(id) {
        state.apply(record);
        if matches!(record, Record::ConsumerGroupMetadata(_, None)) {
            groups.remove(id);
        }
    } else if is_value {
        // The group is new, or only committed offsets before. A classic group with members was
        // deleted before the first record of the consumer group.
        let mut state = ConsumerGroup::default();
        state.apply(record);
        groups.insert(GroupId::from(id), Group::Consumer(Box::new(state)));
    }
}

/// The record's group, and whether the record has a value.
fn group_of_record(record: &Record) -> (&str, bool) {
    match record {
        Record::ConsumerGroupMetadata(key, value) => (&key.group_id, value.is_some()),
        Record::ConsumerGroupPartitionMetadata(key, value) => (&key.group_id, value.is_some()),
        Record::ConsumerGroupMemberMetadata(key, value) => (&key.group_id, value.is_some()),
        Record::ConsumerGroupTargetAssignmentMetadata(key, value) => {
            (&key.group_id, value.is_some())
        }
        Record::ConsumerGroupTargetAssignmentMember(key, value) => (&key.group_id, value.is_some()),
        Record::ConsumerGroupCurrentMemberAssignment(key, value) => {
            (&key.group_id, value.is_some())
        }
        Record::ConsumerGroupRegularExpression(key, value) => (&key.group_id, value.is_some()),
        _ => unreachable!("the shard gives each type of group only its own records"),
    }
}

impl ConsumerGroup {
    /// Applies a record of this group. Only this function changes the state.
    pub fn apply(&mut self, record: &Record) {
        match record {
            Record::ConsumerGroupMetadata(_, Some(value)) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            Record::ConsumerGroupPartitionMetadata(_, value) => {
                self.has_partition_metadata = value.is_some();
            }
            Record::ConsumerGroupMemberMetadata(key, Some(value)) => {
                self.apply_member(&key.member_id, value);
            }
            Record::ConsumerGroupMemberMetadata(key, None) => {
                self.take_member(&key.member_id);
            }
            Record::ConsumerGroupTargetAssignmentMetadata(_, value) => {
                let value = value.as_ref();
                self.assignment_epoch = value.map_or(-1, |value| value.assignment_epoch);
                let time = value.map_or(0, |value| value.assignment_timestamp);
                self.assignment_time = Timestamp(time);
            }
            Record::ConsumerGroupTargetAssignmentMember(key, Some(value)) => {
                let topics = value.topic_partitions.iter();
                let topics = topics.map(|each| (TopicId(each.topic_id), each.partitions.clone()));
                let id = MemberId::from(key.member_id.as_str());
                self.target.insert(id, Arc::new(Partitions::from_unsorted(topics)));
            }
            Record::ConsumerGroupTargetAssignmentMember(key, None) => {
                self.target.remove(key.member_id.as_str());
            }
            Record::ConsumerGroupCurrentMemberAssignment(key, value) => {
                self.apply_current_assignment(&key.member_id, value.as_ref());
            }
            Record::ConsumerGroupRegularExpression(key, value) => {
                self.apply_expression(&key.regular_expression, value.as_ref());
            }
            _ => {}
        }
    }

    /// Removes a member from the group and its indexes.
    fn take_member(&mut self, id: &str) -> Option<(MemberId, Arc<ConsumerGroupMember>)> {
        let (id, member) = self.members.remove_entry(id)?;
        self.indexes.remove_member(&id, &member);
        Some((id, member))
    }

    fn apply_member(&mut self, id: &str, value: &wire::ConsumerGroupMemberMetadataValue) {
        let names = self.indexes.intern_names(&value.subscribed_topic_names);
        let expression = value.subscribed_topic_regex.as_deref().unwrap_or_default();
        let expression = self.indexes.intern_expression(expression);
        // In records older than `classic_member_metadata`, that field is present and empty.
        let classic = value.classic_member_metadata.as_ref().filter(|classic| {
            classic.session_timeout_ms != 0 || !classic.supported_protocols.is_empty()
        });
        let (id, mut shared) = self.take_member(id).unwrap_or_else(|| (id.into(), Arc::default()));
        let member = Arc::make_mut(&mut shared);
        member.instance = value.instance_id.as_deref().map(InstanceId::from);
        member.rack = value.rack_id.clone();
        member.client_id = value.client_id.clone();
        member.client_host = value.client_host.clone();
        member.topic_names = names;
        member.expression = expression;
        member.rebalance_timeout_ms = value.rebalance_timeout_ms;
        member.assignor = value.server_assignor.clone();
        member.classic = classic.map(|classic| Arc::new(ClassicMemberInfo::from_record(classic)));
        self.indexes.add_member(&id, member);
        self.members.insert(id, shared);
    }

    /// Sets the epoch and the partitions of a member; after a tombstone it owns none.
    fn apply_current_assignment(
        &mut self,
        id: &str,
        value: Option<&wire::ConsumerGroupCurrentMemberAssignmentValue>,
    ) {
        if value.is_some() && !self.members.contains_key(id) {
            let id = MemberId::from(id);
            let member = ConsumerGroupMember::default();
            self.indexes.add_member(&id, &member);
            self.members.insert(id, Arc::new(member));
        }
        let Some(member) = self.members.get_mut(id).map(Arc::make_mut) else { return };
        self.indexes.remove_held_partitions(member);
        let Some(value) = value else {
            member.epoch = -1;
            member.previous_epoch = -1;
            member.assigned = Arc::default();
            member.pending_revocation = Arc::default();
            return;
        };
        let held = |recorded| Arc::new(OwnedPartitions::from_record(recorded, value.member_epoch));
        member.epoch = value.member_epoch;
        member.previous_epoch = value.previous_member_epoch;
        member.state = MemberState::from_code(value.state);
        member.assigned = held(&value.assigned_partitions);
        member.pending_revocation = held(&value.partitions_pending_revocation);
        self.indexes.add_held_partitions(member);
    }

    fn apply_expression(
        &mut self,
        expression: &str,
        value: Option<&wire::ConsumerGroupRegularExpressionValue>,
    ) {
        if let Some(old) = self.expressions.remove(expression) {
            self.indexes.remove_topics(old.topics.iter());
        }
        let Some(value) = value else {
            return;
        };
        let topics = value.topics.iter().map(|topic| self.indexes.intern_name(topic));
        let resolved = ResolvedExpression {
            topics: Arc::new(topics.collect()),
            version: value.version,
            time: Timestamp(value.timestamp),
        };
        self.indexes.add_topics(resolved.topics.iter());
        self.expressions.insert(self.indexes.intern_expression(expression), resolved);
    }
}
