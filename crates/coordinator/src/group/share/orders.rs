//! The requests that give orders to the state shard, and that complete them (QUEUE-5 and QUEUE-6).
//!
//! A request is answered when its order is committed. The broker then waits until
//! [`ListSharePartitions`] shows that the order is complete.

use std::borrow::Cow;
use std::collections::BTreeMap;

use millrace_model::{ErrorCode, Offset, PartitionId, map_of};
use millrace_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use millrace_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use millrace_queue::limits::MAX_SHARE_PARTITIONS;

use super::partitions::{Action, Order, Partitions};
use super::share_group::{ShareGroup, epoch_record};
use crate::group::decision::{Caller, Decision, Outcome};
use crate::group::{GroupId, GroupRequest};
use crate::wire::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
};

/// An error for the client, with its message.
pub(super) type Refusal = (ErrorCode, String);

const NO_TOPIC: &str = "This server does not host this topic-partition.";

/// Reports actions of an [`Order`] as done. The others remain as a new order.
#[derive(Clone, Debug, PartialEq)]
pub struct CompleteOrder {
    /// The group.
    pub group: GroupId,
    /// The order's number. An order that was replaced gets FENCED_STATE_EPOCH.
    pub number: Offset,
    /// The partitions whose actions the state shard has committed.
    pub done: Vec<PartitionId>,
}

/// Asks for the partitions of the share group with this id. Another id has none.
#[derive(Clone, Debug, PartialEq)]
pub struct ListSharePartitions(pub String);

/// The answer to [`ListSharePartitions`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SharePartitions {
    /// The partitions that have a state.
    pub ready: Vec<PartitionId>,
    /// The partitions whose state is about to be made or deleted.
    pub ordered: Vec<PartitionId>,
    /// Those of them that were given a start offset, with that offset.
    pub ordered_starts: Vec<(PartitionId, Offset)>,
}

/// The share group with this id; a new one if there is no group and `may_create` is set.
pub(super) fn find<'a>(
    shard: &Decision<'a>,
    id: &str,
    may_create: bool,
) -> Result<Cow<'a, ShareGroup>, Refusal> {
    if !shard.context.settings.share.is_enabled {
        let message = "Share groups are not enabled. Upgrade the feature share.version.";
        return Err((ErrorCode::UnsupportedVersion, message.to_owned()));
    }
    let message = match shard.replicated.share(id) {
        Some(group) => return Ok(Cow::Borrowed(group)),
        None if shard.find(id).is_some() => format!("Group {id} is not a share group."),
        None if may_create => return Ok(Cow::Owned(ShareGroup::default())),
        None => format!("Group {id} not found."),
    };
    Err((ErrorCode::GroupIdNotFound, message))
}

fn find_empty<'a>(
    shard: &Decision<'a>,
    id: &str,
    may_create: bool,
) -> Result<Cow<'a, ShareGroup>, Refusal> {
    if id.is_empty() {
        return Err((ErrorCode::InvalidGroupId, "The group id is invalid.".to_owned()));
    }
    let group = find(shard, id, may_create)?;
    if !group.is_empty() {
        return Err((ErrorCode::NonEmptyGroup, "The group is not empty.".to_owned()));
    }
    Ok(group)
}

/// Records a group's partitions. If no order is left of a group that is being deleted, it ends.
fn record(shard: &mut Decision<'_>, id: &str, group: &ShareGroup, mut partitions: Partitions) {
    let topics = shard.context.topics;
    partitions.ordered.retain(|id, _| topics.name_of(id.topic).is_some());
    if partitions.deletes_group && partitions.ordered.is_empty() && group.is_empty() {
        shard.effects.records.extend(ShareGroup::tombstones(id));
    } else {
        partitions.deletes_group &= !partitions.ordered.is_empty();
        shard.effects.records.push(partitions.record(id, topics));
    }
}

/// Deletes a group without members, once the state of its partitions is deleted.
pub(crate) fn delete_group(shard: &mut Decision<'_>, id: &str, group: &ShareGroup) -> ErrorCode {
    if !group.is_empty() {
        return ErrorCode::NonEmptyGroup;
    }
    let partitions =
        group.partitions.with(group.partitions.all_ids().map(|id| (id, Action::Delete)));
    record(shard, id, group, Partitions { deletes_group: true, ..partitions });
    ErrorCode::None
}

/// Hands the orders that were recorded or loaded to the broker. An order's number is known only
/// after its record is applied, so this is a decision of its own.
pub(crate) fn send_orders(shard: &mut Decision<'_>) {
    for id in std::mem::take(&mut shard.soft.unsent_orders) {
        if let Some(ShareGroup { partitions, .. }) = shard.replicated.share(&id) {
            let actions = partitions.ordered.clone();
            shard.effects.push_after_commit(Order {
                group: id,
                number: partitions.number,
                actions,
            });
        }
    }
}

impl GroupRequest for CompleteOrder {
    type Response = ErrorCode;

    fn group(&self) -> Option<&str> {
        Some(&self.group)
    }

    fn refuse(&self, error: ErrorCode) -> ErrorCode {
        error
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<ErrorCode> {
        let group = shard.replicated.share(&self.group);
        let group = group.filter(|group| group.partitions.number == self.number);
        let group = group.ok_or(ErrorCode::FencedStateEpoch)?;
        if !self.done.is_empty() {
            let mut partitions = Partitions::clone(&group.partitions);
            for id in &self.done {
                if partitions.ordered.remove(id).is_some_and(|action| action != Action::Delete) {
                    partitions.ready.entry(id.topic).or_default().insert(id.index);
                }
            }
            record(shard, &self.group, group, partitions);
        }
        Ok(Some(ErrorCode::None))
    }
}

impl GroupRequest for ListSharePartitions {
    type Response = Result<SharePartitions, ErrorCode>;

    fn group(&self) -> Option<&str> {
        Some(&self.0)
    }

    fn refuse(&self, error: ErrorCode) -> Self::Response {
        Err(error)
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        let listed = shard.replicated.share(&self.0).map(|group| SharePartitions {
            ready: group.partitions.ready_ids().collect(),
            ordered: group.partitions.ordered.keys().copied().collect(),
            ordered_starts: Vec::from_iter(group.partitions.ordered.iter().filter_map(
                |(id, action)| match action {
                    Action::StartAt(start) => Some((*id, *start)),
                    _ => None,
                },
            )),
        });
        Ok(Some(Ok(listed.unwrap_or_default())))
    }
}

impl GroupRequest for AlterShareGroupOffsetsRequest {
    type Response = AlterShareGroupOffsetsResponse;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> AlterShareGroupOffsetsResponse {
        AlterShareGroupOffsetsResponse { error_code: error.code(), ..Default::default() }
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        Ok(Some(alter(shard, self).unwrap_or_else(|(error, message)| {
            AlterShareGroupOffsetsResponse { error_message: Some(message), ..self.refuse(error) }
        })))
    }
}

/// Orders new start offsets. A topic's other partitions get their first state with them, or they
/// would count as added later, and begin at their log start.
fn alter(
    shard: &mut Decision<'_>,
    request: &AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, Refusal> {
    let id = request.group_id.as_str();
    let group = find_empty(shard, id, true)?;
    let mut actions = BTreeMap::new();
    let mut topics = BTreeMap::new();
    let mut response = AlterShareGroupOffsetsResponse::default();
    for wanted in &request.topics {
        let topic = shard.context.topics.by_name(&wanted.topic_name);
        let partitions = wanted.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let (error, message) =
                match topic.filter(|topic| (0..topic.partitions).contains(&index)) {
                    None => (ErrorCode::UnknownTopicOrPartition, Some(NO_TOPIC)),
                    Some(_) if partition.start_offset < -1 => {
                        (ErrorCode::InvalidRequest, Some("The start offset cannot be negative."))
                    }
                    Some(topic) => {
                        let action = match partition.start_offset {
                            -1 => Action::StartAsConfigured,
                            offset => Action::StartAt(Offset(offset)),
                        };
                        topics.insert(topic.id, topic);
                        actions.insert(PartitionId { topic: topic.id, index }, action);
                        (ErrorCode::None, None)
                    }
                };
            let message = message.map(str::to_owned);
            AlterShareGroupOffsetsResponsePartition::new(index, error.code(), message)
        });
        let topic_id = topic.map(|topic| topic.id.0).unwrap_or_default();
        let name = wanted.topic_name.clone();
        response.responses.push(AlterShareGroupOffsetsResponseTopic::new(
            name,
            topic_id,
            partitions.collect(),
        ));
    }
    if actions.is_empty() {
        return Ok(response);
    }
    let missing = topics.into_values().flat_map(|topic| group.partitions.missing(topic));
    let partitions = group.partitions.with(missing.chain(actions));
    if partitions.all_ids().count() > MAX_SHARE_PARTITIONS {
        let message = format!("A share group can have {MAX_SHARE_PARTITIONS} partitions.");
        return Err((ErrorCode::InvalidRequest, message));
    }
    if group.epoch == 0 {
        shard.effects.records.push(epoch_record(id, 1, 0));
    }
    record(shard, id, &group, partitions);
    Ok(response)
}

impl GroupRequest for DeleteShareGroupOffsetsRequest {
    type Response = DeleteShareGroupOffsetsResponse;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> DeleteShareGroupOffsetsResponse {
        DeleteShareGroupOffsetsResponse { error_code: error.code(), ..Default::default() }
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        Ok(Some(delete(shard, self).unwrap_or_else(|(error, message)| {
            DeleteShareGroupOffsetsResponse { error_message: Some(message), ..self.refuse(error) }
        })))
    }
}

fn delete(
    shard: &mut Decision<'_>,
    request: &DeleteShareGroupOffsetsRequest,
) -> Result<DeleteShareGroupOffsetsResponse, Refusal> {
    let group = find_empty(shard, &request.group_id, false)?;
    let mut is_deleted = map_of(group.partitions.all_ids().map(|id| (id.topic, false)));
    let mut response = DeleteShareGroupOffsetsResponse::default();
    for wanted in &request.topics {
        let topic = shard.context.topics.by_name(&wanted.topic_name).map(|topic| topic.id);
        let message = match topic.map(|topic| is_deleted.get_mut(&topic)) {
            None => Some(NO_TOPIC),
            Some(None) => Some("There is no offset information to delete."),
            Some(Some(is_deleted)) => {
                *is_deleted = true;
                None
            }
        };
        response.responses.push(DeleteShareGroupOffsetsResponseTopic {
            topic_name: wanted.topic_name.clone(),
            topic_id: topic.map(|topic| topic.0).unwrap_or_default(),
            error_code: message.map_or(0, |_| ErrorCode::UnknownTopicOrPartition.code()),
            error_message: message.map(str::to_owned),
            ..Default::default()
        });
    }
    if is_deleted.values().any(|is_deleted| *is_deleted) {
        let deleted = group.partitions.all_ids().filter(|id| is_deleted[&id.topic]);
        let partitions = group.partitions.with(deleted.map(|id| (id, Action::Delete)));
        record(shard, &request.group_id, &group, partitions);
    }
    Ok(response)
}
