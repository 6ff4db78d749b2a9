//! Members of the classic protocol in a consumer group: Heartbeat and SyncGroup.
//! REBALANCE_IN_PROGRESS tells them of a new target; they join again and fetch their new
//! assignment. The coordinator acts as their leader.

use millrace_model::ErrorCode;

use super::consumer_group::ConsumerGroup;
use super::member::{ClassicMemberInfo, ConsumerGroupMember, MemberState};
use super::{consumer_protocol, lookup};
use crate::group::classic::CONSUMER_PROTOCOL_TYPE;
use crate::group::decision::{Decision, Outcome};
use crate::group::state::Timer;
use crate::group::sync::check_protocol;
use crate::wire::{HeartbeatRequest, HeartbeatResponse, SyncGroupRequest, SyncGroupResponse};

/// Heartbeat (Kafka method `classicGroupHeartbeatToConsumerGroup`).
pub(crate) fn heartbeat(
    shard: &mut Decision<'_>,
    state: &ConsumerGroup,
    request: &HeartbeatRequest,
) -> Outcome<HeartbeatResponse> {
    let group = request.group_id.as_str();
    let instance = request.group_instance_id.as_deref();
    let (id, member) = lookup::find_existing(state, group, &request.member_id, instance)?;
    let classic = classic_info(member, request.generation_id)?;
    let timers = &mut shard.soft.group(group).timers;
    let now = shard.context.now;
    timers.start(Timer::Session(id.clone()), now, classic.session_timeout_ms);
    if must_rejoin(state, id, member) {
        timers.start_if_unset(Timer::ClassicJoin(id.clone()), now, member.rebalance_timeout_ms);
        return Err(ErrorCode::RebalanceInProgress);
    }
    Ok(Some(HeartbeatResponse::default()))
}

/// Whether the member must join again: for a new target, to revoke partitions, or to get released
/// ones.
fn must_rejoin(state: &ConsumerGroup, id: &str, member: &ConsumerGroupMember) -> bool {
    member.epoch < state.assignment_epoch
        || member.state == MemberState::UnrevokedPartitions
        || (member.state == MemberState::UnreleasedPartitions && !is_still_held(state, id, member))
}

/// Whether another member still holds a partition of this member's target.
fn is_still_held(state: &ConsumerGroup, id: &str, member: &ConsumerGroupMember) -> bool {
    state.target_of(id).iter().any(|(topic, partition)| {
        !member.assigned.contains(topic, partition) && state.is_partition_held(topic, partition)
    })
}

/// SyncGroup (Kafka method `classicGroupSyncToConsumerGroup`).
pub(crate) fn sync(
    shard: &mut Decision<'_>,
    state: &ConsumerGroup,
    request: &SyncGroupRequest,
) -> Outcome<SyncGroupResponse> {
    let group = request.group_id.as_str();
    let instance = request.group_instance_id.as_deref();
    let (id, member) = lookup::find_existing(state, group, &request.member_id, instance)?;
    let classic = classic_info(member, request.generation_id)?;
    let (name, subscription) = classic.protocols.0.first().ok_or(ErrorCode::UnknownMemberId)?;
    check_protocol(request.protocol_type.as_deref(), Some(CONSUMER_PROTOCOL_TYPE))?;
    check_protocol(request.protocol_name.as_deref(), Some(name))?;
    let timers = &mut shard.soft.group(group).timers;
    let now = shard.context.now;
    if state.assignment_epoch > member.epoch && member.state != MemberState::UnrevokedPartitions {
        timers.start_if_unset(Timer::ClassicJoin(id.clone()), now, member.rebalance_timeout_ms);
        return Err(ErrorCode::RebalanceInProgress);
    }
    timers.cancel(&Timer::ClassicSync(id.clone()));
    timers.start(Timer::Session(id.clone()), now, classic.session_timeout_ms);
    let assigned = member.assigned.by_topic();
    let topics = shard.context.topics;
    Ok(Some(SyncGroupResponse {
        protocol_type: request.protocol_type.clone(),
        protocol_name: request.protocol_name.clone(),
        assignment: consumer_protocol::write_assignment(assigned, subscription, topics),
        ..Default::default()
    }))
}

/// The data of the member's JoinGroup, if it uses the classic protocol and is in this epoch.
fn classic_info(member: &ConsumerGroupMember, epoch: i32) -> Result<&ClassicMemberInfo, ErrorCode> {
    let classic = member.classic.as_ref().ok_or(ErrorCode::UnknownMemberId)?;
    if member.epoch == epoch { Ok(classic) } else { Err(ErrorCode::IllegalGeneration) }
}
