//! ConsumerGroupHeartbeat, versions 0 and 1 (KIP-848): a member joins, reports its state, gets its
//! assignment, or leaves.
//!
//! - Version 1: regular expressions, and the client makes its member id itself (KIP-1082).
//! - A heartbeat without changes, of a member that has reached its target, reads only that member.
//! - A member that waits for an assignment, or for other members to revoke partitions, gets a short
//!   heartbeat interval ([`WAITING_INTERVAL_MS`]). Kafka keeps the normal interval.

use std::sync::Arc;

use millrace_model::ErrorCode;
use millrace_model::limits::MAX_GROUP_SUBSCRIPTION_BYTES;

use super::draft::{ApiError, GroupDraft};
use super::lookup::{self, MemberClaim};
use super::member::{
    ConsumerGroupMember, JOIN_EPOCH, LEAVE_EPOCH, MemberState, STATIC_LEAVE_EPOCH,
};
use super::reconcile::reconcile;
use super::{expressions, leave, records, target, upgrade};
use crate::group::decision::{Caller, Decision, Outcome};
use crate::group::state::Timer;
use crate::group::topics::Context;
use crate::group::{ClientInfo, GroupRequest, InstanceId, MemberId};
use crate::wire::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use crate::wire::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

/// The heartbeat interval of a member that waits for partitions. These are released by another
/// member's heartbeat, so a short interval ends the rebalance sooner.
pub(crate) const WAITING_INTERVAL_MS: i32 = 500;

impl GroupRequest for ConsumerGroupHeartbeatRequest {
    type Response = ConsumerGroupHeartbeatResponse;

    const RUNS_INLINE: bool = true;
    const NEEDS_CLIENT_INFO: bool = true;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> ConsumerGroupHeartbeatResponse {
        ConsumerGroupHeartbeatResponse { error_code: error.code(), ..Default::default() }
    }

    fn for_refusal(&self) -> Self {
        Self::default()
    }

    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response> {
        let checked = validate(self, caller.client.version, shard.context);
        let response = checked.and_then(|()| match self.member_epoch {
            LEAVE_EPOCH | STATIC_LEAVE_EPOCH => leave::leave_by_heartbeat(shard, self),
            _ => join_or_continue(shard, &caller.client, self),
        });
        Ok(Some(response.unwrap_or_else(|error| ConsumerGroupHeartbeatResponse {
            error_message: Some(error.message),
            ..self.refuse(error.code)
        })))
    }
}

/// Checks that need only the request and the settings.
fn validate(
    request: &ConsumerGroupHeartbeatRequest,
    version: i16,
    context: Context<'_>,
) -> Result<(), ApiError> {
    if !context.settings.consumer_protocol {
        let message = "The consumer group protocol is not enabled.";
        return ApiError::err(ErrorCode::UnsupportedVersion, message);
    }
    let invalid = |message: &str| ApiError::err(ErrorCode::InvalidRequest, message);
    let epoch = request.member_epoch;
    if (version >= 1 || epoch > 0 || epoch == LEAVE_EPOCH) && is_blank(&request.member_id) {
        return invalid("MemberId can't be empty.");
    }
    if is_blank(&request.group_id) {
        return invalid("GroupId can't be empty.");
    }
    if request.instance_id.as_deref().is_some_and(is_blank) {
        return invalid("InstanceId can't be empty.");
    }
    if request.rack_id.as_deref().is_some_and(is_blank) {
        return invalid("RackId can't be empty.");
    }
    if epoch == JOIN_EPOCH {
        if request.rebalance_timeout_ms == -1 {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return invalid(
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
                 (re-)joining.",
            );
        }
    } else if epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none() {
        return invalid("InstanceId can't be null.");
    } else if epoch < STATIC_LEAVE_EPOCH {
        return invalid("MemberEpoch is invalid.");
    }
    let offered = &context.settings.consumer_assignors;
    if let Some(name) = request.server_assignor.as_ref().filter(|name| !offered.contains(name)) {
        let all = offered.join(", ");
        let message =
            format!("ServerAssignor {name} is not supported. Supported assignors: {all}.");
        return ApiError::err(ErrorCode::UnsupportedAssignor, message);
    }
    Ok(())
}

fn is_blank(text: &str) -> bool {
    text.trim().is_empty()
}

/// A member joins or continues. For a joining member the group is created, or converted from a
/// classic group.
fn join_or_continue(
    shard: &mut Decision<'_>,
    client: &ClientInfo,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
    let group = request.group_id.as_str();
    let is_joining = request.member_epoch == JOIN_EPOCH;
    let mut draft = match shard.replicated.consumer(group) {
        Some(state) => GroupDraft::new(shard, group, Some(state)),
        None if is_joining => upgrade::create_or_upgrade(shard, group)?,
        None => return lookup::group_not_found(shard, group),
    };
    lookup::check_group_size(&draft, &request.member_id)?;
    let fresh = request.member_id.is_empty().then(|| client.fresh_id.to_string());
    let id = fresh.as_deref().unwrap_or(&request.member_id);
    let claim = MemberClaim {
        member: id,
        instance: request.instance_id.as_deref(),
        epoch: Some(request.member_epoch),
        owned: request.topic_partitions.as_deref(),
        is_joining,
    };
    let old = lookup::find_or_create(&mut draft, claim)?;
    let updated = updated_member(&old, request, client, &draft);
    let subscription_changed = update_subscription(&mut draft, client, id, &old, updated)?;
    target::update(&mut draft);

    let before = draft.state.members.get(id).cloned().unwrap_or_else(|| old.clone());
    let moved = reconcile(&draft, &before, subscription_changed, claim)?;
    if let Some(moved) = &moved {
        // The draft is not read after this, so the record need not be applied to it.
        draft.records.push(records::current_assignment(draft.id, id, moved));
    }
    let after = moved.map_or(before, Arc::new);
    let id = lookup::member_id(&draft.state, id);
    start_timers(&mut draft, &id, &after);

    let response = response(&draft, &id, &old, &after, request);
    draft.effects.atomic = draft.is_atomic;
    draft.finish();
    Ok(response)
}

/// The member with the data of the request; `None` if nothing differs.
fn updated_member(
    member: &ConsumerGroupMember,
    request: &ConsumerGroupHeartbeatRequest,
    client: &ClientInfo,
    draft: &GroupDraft<'_>,
) -> Option<ConsumerGroupMember> {
    let names = request.subscribed_topic_names.as_ref();
    let instance = request.instance_id.as_deref();
    let rack = request.rack_id.as_deref();
    let assignor = request.server_assignor.as_deref();
    let expression = request.subscribed_topic_regex.as_deref();
    let timeout = request.rebalance_timeout_ms;
    let is_unchanged = names.is_none_or(|names| has_topic_names(names, member))
        && instance.is_none_or(|instance| member.instance.as_deref() == Some(instance))
        && rack.is_none_or(|rack| member.rack.as_deref() == Some(rack))
        && assignor.is_none_or(|assignor| member.assignor.as_deref() == Some(assignor))
        && expression.is_none_or(|expression| *member.expression == *expression)
        && (timeout == -1 || timeout == member.rebalance_timeout_ms)
        && member.client_id == client.client_id
        && member.client_host == client.client_host
        && member.classic.is_none();
    if is_unchanged {
        return None;
    }
    let mut updated = member.clone();
    if let Some(names) = names {
        updated.topic_names = draft.state.indexes.intern_names(names);
    }
    if let Some(expression) = expression {
        updated.expression = Arc::from(expression);
    }
    updated.instance = instance.map(InstanceId::from).or(updated.instance);
    updated.rack = rack.map(str::to_owned).or(updated.rack);
    updated.assignor = assignor.map(str::to_owned).or(updated.assignor);
    if timeout != -1 {
        updated.rebalance_timeout_ms = timeout;
    }
    updated.client_id.clone_from(&client.client_id);
    updated.client_host.clone_from(&client.client_host);
    updated.classic = None;
    Some(updated)
}

/// Whether the member subscribes to exactly these names, in any order.
fn has_topic_names(names: &[String], member: &ConsumerGroupMember) -> bool {
    let mut sorted: Vec<&str> = names.iter().map(String::as_str).collect();
    sorted.sort_unstable();
    sorted.dedup();
    let known = member.topic_names.iter().map(|name| &**name);
    sorted.len() == member.topic_names.len() && sorted.into_iter().eq(known)
}

/// Records the member's new data, and starts a new epoch if subscriptions or topics have changed.
/// Returns whether the member's subscription has changed.
pub(super) fn update_subscription(
    draft: &mut GroupDraft<'_>,
    client: &ClientInfo,
    id: &str,
    old: &ConsumerGroupMember,
    updated: Option<ConsumerGroupMember>,
) -> Result<bool, ApiError> {
    let before = draft.state.indexes.subscription_bytes;
    let mut subscription_changed = false;
    if let Some(updated) = updated {
        let has_new_expression = updated.expression != old.expression;
        subscription_changed = updated.topic_names != old.topic_names || has_new_expression;
        if has_new_expression
            && !updated.expression.is_empty()
            && !draft.state.indexes.expressions.contains_key(&updated.expression)
        {
            expressions::validate(&updated.expression)?;
        }
        draft.add_record(records::member_metadata(draft.id, id, &updated));
        if has_new_expression {
            draft.drop_unused_expressions();
        }
    }
    let resolved = expressions::resolve(draft, &client.visible_topics);
    let after = draft.state.indexes.subscription_bytes;
    if after > before && after > MAX_GROUP_SUBSCRIPTION_BYTES {
        let message = "The subscriptions of the group's members take too much memory.";
        return ApiError::err(ErrorCode::GroupMaxSizeReached, message);
    }
    draft.bump_epoch_if_needed(subscription_changed || resolved);
    Ok(subscription_changed)
}

fn start_timers(draft: &mut GroupDraft<'_>, id: &MemberId, member: &ConsumerGroupMember) {
    let now = draft.context.now;
    let session = draft.context.settings.consumer_session_timeout_ms(draft.id);
    let timers = &mut draft.soft.group(draft.id).timers;
    timers.start(Timer::Session(id.clone()), now, session);
    let revocation = Timer::Revocation(id.clone());
    if member.state != MemberState::UnrevokedPartitions {
        timers.cancel(&revocation);
    } else {
        timers.start_if_unset(revocation, now, member.rebalance_timeout_ms);
    }
    timers.cancel(&Timer::ClassicJoin(id.clone()));
    timers.cancel(&Timer::ClassicSync(id.clone()));
}

fn response(
    draft: &GroupDraft<'_>,
    id: &MemberId,
    old: &ConsumerGroupMember,
    member: &ConsumerGroupMember,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let is_full_request = request.rebalance_timeout_ms != -1
        && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
        && request.topic_partitions.is_some();
    let includes_assignment =
        request.member_epoch == JOIN_EPOCH || is_full_request || old.assigned != member.assigned;
    let interval = draft.context.settings.consumer_heartbeat_interval_ms(draft.id);
    let waits =
        member.epoch < draft.state.epoch || member.state == MemberState::UnreleasedPartitions;
    let assigned = member.assigned.by_topic().map(|(topic, partitions)| TopicPartitions {
        topic_id: topic.0,
        partitions,
        ..Default::default()
    });
    ConsumerGroupHeartbeatResponse {
        member_id: Some(id.to_string()),
        member_epoch: member.epoch,
        heartbeat_interval_ms: if waits && member.state != MemberState::UnrevokedPartitions {
            interval.min(WAITING_INTERVAL_MS)
        } else {
            interval
        },
        assignment: includes_assignment
            .then(|| Assignment { topic_partitions: assigned.collect(), ..Default::default() }),
        ..Default::default()
    }
}
