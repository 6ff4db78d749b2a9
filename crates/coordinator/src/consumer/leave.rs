//! Members leave: for good, temporarily, or because a timer expired.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::ErrorCode;

use super::consumer_group::ConsumerGroup;
use super::draft::{ApiError, GroupDraft};
use super::member::{ConsumerGroupMember, OwnedPartitions, STATIC_LEAVE_EPOCH};
use super::{downgrade, lookup, records};
use crate::group::MemberId;
use crate::group::decision::Decision;
use crate::group::state::Timer;
use crate::wire::leave_group_request::MemberIdentity;
use crate::wire::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

/// A leaving member is checked again after this long: if it is still there, its tombstone could not
/// be appended.
pub(crate) const LEAVE_RETRY_MS: i32 = 5_000;

/// ConsumerGroupHeartbeat with epoch -1 or -2 (Kafka method `consumerGroupLeave`).
pub(super) fn leave_by_heartbeat(
    shard: &mut Decision<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
    let group = request.group_id.as_str();
    let instance = request.instance_id.as_deref();
    let Some(state) = shard.replicated.consumer(group) else {
        return lookup::group_not_found(shard, group);
    };
    let (id, member) = lookup::find_existing(state, group, &request.member_id, instance)?;
    if instance.is_some() && request.member_epoch == STATIC_LEAVE_EPOCH {
        // A static member restarts: its partitions are kept until its session ends.
        let mut away = ConsumerGroupMember::clone(member);
        away.epoch = STATIC_LEAVE_EPOCH;
        away.pending_revocation = Arc::default();
        // The next incarnation begins with epoch 0, and may commit in any epoch from there.
        away.assigned = Arc::new(OwnedPartitions::since(0, member.assigned.by_topic()));
        shard.soft.group(group).timers.cancel(&Timer::Revocation(id.clone()));
        shard.effects.records.push(records::current_assignment(group, id, &away));
    } else {
        fence_members(GroupDraft::new(shard, group, Some(state)), &BTreeSet::from([id.clone()]));
    }
    let member_id = Some(request.member_id.clone());
    let member_epoch = request.member_epoch;
    Ok(ConsumerGroupHeartbeatResponse { member_id, member_epoch, ..Default::default() })
}

/// LeaveGroup to a consumer group, by members of either protocol. Returns a code for each.
pub(crate) fn leave(
    shard: &mut Decision<'_>,
    group: &str,
    state: &ConsumerGroup,
    members: &[MemberIdentity],
) -> Vec<ErrorCode> {
    let mut leaving = BTreeSet::new();
    let mut codes = Vec::with_capacity(members.len());
    for member in members {
        let instance = member.group_instance_id.as_deref();
        let found = match instance.and_then(|instance| state.static_member(instance)) {
            // Administrators name a static member by its instance id alone.
            Some(found) if member.member_id.is_empty() => Ok(found),
            _ => lookup::find_existing(state, group, &member.member_id, instance),
        };
        codes.push(found.as_ref().err().map_or(ErrorCode::None, |error| error.code));
        leaving.extend(found.ok().map(|(id, _)| id.clone()));
    }
    fence_members(GroupDraft::new(shard, group, Some(state)), &leaving);
    codes
}

/// Removes members and the expressions that only they used (Kafka method
/// `consumerGroupFenceMembers`). Where only members of the classic protocol remain, the group
/// becomes a classic one.
pub(super) fn fence_members(mut draft: GroupDraft<'_>, leaving: &BTreeSet<MemberId>) {
    if leaving.is_empty() {
        return;
    }
    let timers = &mut draft.soft.group(draft.id).timers;
    for member in leaving {
        timers.cancel_rebalance(member);
        timers.start(Timer::Session(member.clone()), draft.context.now, LEAVE_RETRY_MS);
    }
    if downgrade::is_due_without(&draft, leaving) {
        return downgrade::downgrade(draft, leaving, true);
    }
    for member in leaving {
        draft.remove_member(member);
    }
    draft.drop_unused_expressions();
    draft.bump_epoch_if_needed(true);
    draft.finish();
}
