//! Finds the group and the member of a request, and checks the member's epoch.

use std::sync::Arc;

use millrace_model::ErrorCode;

use super::consumer_group::ConsumerGroup;
use super::draft::{ApiError, GroupDraft};
use super::member::{ConsumerGroupMember, JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use super::records;
use crate::group::MemberId;
use crate::group::decision::Decision;
use crate::wire::consumer_group_heartbeat_request::TopicPartitions;

/// The member that a request claims to come from.
#[derive(Clone, Copy)]
pub(super) struct MemberClaim<'a> {
    pub member: &'a str,
    pub instance: Option<&'a str>,
    /// The epoch in the request; `None` for the classic protocol, whose generation is checked
    /// elsewhere.
    pub epoch: Option<i32>,
    /// The partitions that the member reports as owned; `None` if the request omits them.
    pub owned: Option<&'a [TopicPartitions]>,
    /// Whether the member may be created. Its epoch is then `JOIN_EPOCH` or `None`.
    pub is_joining: bool,
}

/// Finds the member, or creates it if it joins. A static member that returns with another id
/// replaces the one that left.
pub(super) fn find_or_create(
    draft: &mut GroupDraft<'_>,
    claim: MemberClaim<'_>,
) -> Result<Arc<ConsumerGroupMember>, ApiError> {
    let state = &draft.state;
    if !claim.is_joining {
        let (_, member) = find_existing(state, draft.id, claim.member, claim.instance)?;
        check_epoch(member, claim)?;
        return Ok(member.clone());
    }
    let known = claim.instance.and_then(|instance| state.static_member(instance));
    let Some((instance, (id, member))) = claim.instance.zip(known) else {
        return Ok(state.members.get(claim.member).cloned().unwrap_or_default());
    };
    let id = id.clone();
    let member = member.clone();
    if claim.epoch.is_some() && !member.is_classic() && member.epoch != STATIC_LEAVE_EPOCH {
        let new = claim.member;
        if *id == *new {
            // The answer to its first attempt was lost. Kafka refuses the member until its session
            // ends.
            return Ok(member);
        }
        return ApiError::err(
            ErrorCode::UnreleasedInstanceId,
            format!(
                "Static member {new} with instance id {instance} cannot join the group because \
                 the instance id is owned by {id} member."
            ),
        );
    }
    Ok(replace_static_member(draft, &id, &member, claim.member))
}

/// Replaces a static member by its new incarnation.
fn replace_static_member(
    draft: &mut GroupDraft<'_>,
    old_id: &str,
    old: &ConsumerGroupMember,
    new_id: &str,
) -> Arc<ConsumerGroupMember> {
    let new = ConsumerGroupMember { epoch: JOIN_EPOCH, previous_epoch: JOIN_EPOCH, ..old.clone() };
    let target = draft.state.target.get(old_id).cloned().unwrap_or_default();
    draft.is_atomic = true;
    draft.remove_member(old_id);
    draft.add_record(records::member_metadata(draft.id, new_id, &new));
    draft.add_record(records::target_assignment(draft.id, new_id, &target));
    draft.add_record(records::current_assignment(draft.id, new_id, &new));
    draft.state.members[new_id].clone()
}

/// Checks the epoch of a request: the member's current one, or the previous one if the last answer
/// may be lost.
fn check_epoch(member: &ConsumerGroupMember, claim: MemberClaim<'_>) -> Result<(), ApiError> {
    let Some(received) = claim.epoch else {
        return Ok(());
    };
    let known = member.epoch;
    let is_retry = received == member.previous_epoch && owns_only_assigned(claim.owned, member);
    if received == JOIN_EPOCH || received == known || (received < known && is_retry) {
        return Ok(());
    }
    let what = if received > known { "greater" } else { "smaller" };
    ApiError::err(
        ErrorCode::FencedMemberEpoch,
        format!(
            "The consumer group member has a {what} member epoch ({received}) than the one known \
             by the group coordinator ({known}). The member must abandon all its partitions and \
             rejoin."
        ),
    )
}

fn owns_only_assigned(owned: Option<&[TopicPartitions]>, member: &ConsumerGroupMember) -> bool {
    owned.is_some_and(|owned| {
        owned.iter().all(|topic| {
            let id = topic.topic_id.into();
            let mut partitions = topic.partitions.iter();
            partitions.all(|partition| member.assigned.contains(id, *partition))
                && member.assigned.0.contains_key(&id)
        })
    })
}

/// Finds a member that must exist. An older incarnation of a static member is fenced.
pub(super) fn find_existing<'s>(
    state: &'s ConsumerGroup,
    group: &str,
    member: &str,
    instance: Option<&str>,
) -> Result<(&'s MemberId, &'s Arc<ConsumerGroupMember>), ApiError> {
    let unknown = |message| ApiError { code: ErrorCode::UnknownMemberId, message };
    let Some(instance) = instance else {
        let message = || format!("Member {member} is not a member of group {group}.");
        return state.members.get_key_value(member).ok_or_else(|| unknown(message()));
    };
    match state.static_member(instance) {
        Some((id, found)) if **id == *member => Ok((id, found)),
        Some((id, _)) => ApiError::err(
            ErrorCode::FencedInstanceId,
            format!(
                "Static member {member} with instance id {instance} was fenced by member {id}."
            ),
        ),
        None => Err(unknown(format!("Instance id {instance} is unknown."))),
    }
}

/// Refuses a new member if the group is full.
pub(super) fn check_group_size(draft: &GroupDraft<'_>, member: &str) -> Result<(), ApiError> {
    let max = draft.context.settings.consumer_max_size;
    if draft.state.members.len() < max || draft.state.members.contains_key(member) {
        return Ok(());
    }
    let message = format!("The consumer group has reached its maximum capacity of {max} members.");
    ApiError::err(ErrorCode::GroupMaxSizeReached, message)
}

/// The error for a group that does not exist or is a classic group.
pub(super) fn group_not_found<T>(shard: &Decision<'_>, group: &str) -> Result<T, ApiError> {
    let message = match shard.find(group) {
        Some(_) => format!("Group {group} is not a consumer group."),
        None => format!("Consumer group {group} not found."),
    };
    ApiError::err(ErrorCode::GroupIdNotFound, message)
}

/// The member's id, shared with the group's if it is there.
pub(super) fn member_id(state: &ConsumerGroup, member: &str) -> MemberId {
    state.members.get_key_value(member).map_or_else(|| member.into(), |(known, _)| known.clone())
}
