//! The records of a consumer group (Kafka class `GroupCoordinatorRecordHelpers`).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::Timestamp;

use super::consumer_group::ConsumerGroup;
use super::member::ConsumerGroupMember;
use crate::assignor::Partitions;
use crate::group::Record;
use crate::wire;
use crate::wire::consumer_group_target_assignment_member_value::TopicPartition;

/// A member's data and subscription.
pub(super) fn member_metadata(group: &str, id: &str, member: &ConsumerGroupMember) -> Record {
    let names = member.topic_names.iter().map(|name| name.to_string());
    let value = wire::ConsumerGroupMemberMetadataValue {
        instance_id: member.instance.as_deref().map(str::to_owned),
        rack_id: member.rack.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: names.collect(),
        subscribed_topic_regex: Some(member.expression.to_string()),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        server_assignor: member.assignor.clone(),
        classic_member_metadata: member.classic.as_ref().map(|classic| classic.to_record()),
        ..Default::default()
    };
    Record::ConsumerGroupMemberMetadata(member_key(group, id), Some(value))
}

/// A member's partitions.
pub(super) fn current_assignment(group: &str, id: &str, member: &ConsumerGroupMember) -> Record {
    let value = wire::ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: member.epoch,
        previous_member_epoch: member.previous_epoch,
        state: member.state as i8,
        assigned_partitions: member.assigned.to_record(),
        partitions_pending_revocation: member.pending_revocation.to_record(),
        ..Default::default()
    };
    Record::ConsumerGroupCurrentMemberAssignment(current_key(group, id), Some(value))
}

/// A member's target assignment.
pub(super) fn target_assignment(group: &str, id: &str, partitions: &Partitions) -> Record {
    let topics = partitions.0.iter().map(|(topic, partitions)| TopicPartition {
        topic_id: topic.0,
        partitions: partitions.clone(),
        ..Default::default()
    });
    let value = wire::ConsumerGroupTargetAssignmentMemberValue {
        topic_partitions: topics.collect(),
        ..Default::default()
    };
    Record::ConsumerGroupTargetAssignmentMember(target_key(group, id), Some(value))
}

/// The epoch of all target assignments.
pub(super) fn target_assignment_epoch(group: &str, epoch: i32, computed: Timestamp) -> Record {
    let value = wire::ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch: epoch,
        assignment_timestamp: computed.get(),
        ..Default::default()
    };
    Record::ConsumerGroupTargetAssignmentMetadata(target_epoch_key(group), Some(value))
}

/// The group's epoch and the hash of its topics.
pub(super) fn group_epoch(group: &str, epoch: i32, metadata_hash: i64) -> Record {
    let value = wire::ConsumerGroupMetadataValue { epoch, metadata_hash, ..Default::default() };
    Record::ConsumerGroupMetadata(epoch_key(group), Some(value))
}

/// The topics that match an expression.
pub(super) fn regular_expression(
    group: &str,
    expression: &str,
    topics: &BTreeSet<Arc<str>>,
    version: u64,
    resolved: Timestamp,
) -> Record {
    let value = wire::ConsumerGroupRegularExpressionValue {
        topics: topics.iter().map(|topic| topic.to_string()).collect(),
        version: i64::try_from(version).unwrap_or(i64::MAX),
        timestamp: resolved.get(),
        ..Default::default()
    };
    Record::ConsumerGroupRegularExpression(expression_key(group, expression), Some(value))
}

/// Removes an expression without subscribers.
pub(super) fn expression_tombstone(group: &str, expression: &str) -> Record {
    Record::ConsumerGroupRegularExpression(expression_key(group, expression), None)
}

/// Removes the partition metadata that Kafka before 4.1 wrote.
pub(super) fn partition_metadata_tombstone(group: &str) -> Record {
    let key = wire::ConsumerGroupPartitionMetadataKey { group_id: group.into() };
    Record::ConsumerGroupPartitionMetadata(key, None)
}

/// Removes a member. In this order no record of it is left after a partial append.
pub(super) fn member_tombstones(group: &str, id: &str) -> [Record; 3] {
    [
        Record::ConsumerGroupCurrentMemberAssignment(current_key(group, id), None),
        Record::ConsumerGroupTargetAssignmentMember(target_key(group, id), None),
        Record::ConsumerGroupMemberMetadata(member_key(group, id), None),
    ]
}

impl ConsumerGroup {
    /// The tombstones of the group, members first.
    pub fn tombstones(&self, group: &str) -> Vec<Record> {
        let mut records = Vec::new();
        let mut targets = Vec::new();
        let mut members = Vec::new();
        for id in self.members.keys() {
            let [current, target, member] = member_tombstones(group, id);
            records.push(current);
            targets.push(target);
            members.push(member);
        }
        records.extend(targets);
        // A target without its member is left where a log was cut between the two.
        for id in self.target.keys().filter(|id| !self.members.contains_key(*id)) {
            records.push(Record::ConsumerGroupTargetAssignmentMember(target_key(group, id), None));
        }
        records.push(Record::ConsumerGroupTargetAssignmentMetadata(target_epoch_key(group), None));
        records.extend(members);
        records.extend(self.expressions.keys().map(|text| expression_tombstone(group, text)));
        records.push(partition_metadata_tombstone(group));
        records.push(Record::ConsumerGroupMetadata(epoch_key(group), None));
        records
    }
}

fn member_key(group: &str, id: &str) -> wire::ConsumerGroupMemberMetadataKey {
    wire::ConsumerGroupMemberMetadataKey { group_id: group.into(), member_id: id.into() }
}

fn current_key(group: &str, id: &str) -> wire::ConsumerGroupCurrentMemberAssignmentKey {
    wire::ConsumerGroupCurrentMemberAssignmentKey { group_id: group.into(), member_id: id.into() }
}

fn target_key(group: &str, id: &str) -> wire::ConsumerGroupTargetAssignmentMemberKey {
    wire::ConsumerGroupTargetAssignmentMemberKey { group_id: group.into(), member_id: id.into() }
}

fn target_epoch_key(group: &str) -> wire::ConsumerGroupTargetAssignmentMetadataKey {
    wire::ConsumerGroupTargetAssignmentMetadataKey { group_id: group.into() }
}

fn epoch_key(group: &str) -> wire::ConsumerGroupMetadataKey {
    wire::ConsumerGroupMetadataKey { group_id: group.into() }
}

fn expression_key(group: &str, expression: &str) -> wire::ConsumerGroupRegularExpressionKey {
    wire::ConsumerGroupRegularExpressionKey {
        group_id: group.into(),
        regular_expression: expression.to_owned(),
    }
}
