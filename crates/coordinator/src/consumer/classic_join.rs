//! JoinGroup to a consumer group that has members (Kafka method `classicGroupJoinToConsumerGroup`):
//! the member is answered at once, since there is no join phase.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::ErrorCode;

use super::consumer_group::ConsumerGroup;
use super::draft::GroupDraft;
use super::heartbeat::update_subscription;
use super::lookup::{self, MemberClaim};
use super::member::{ClassicMemberInfo, ConsumerGroupMember};
use super::reconcile::reconcile;
use super::{consumer_protocol, downgrade, records, target};
use crate::counts;
use crate::group::classic::{CONSUMER_PROTOCOL_TYPE, Protocols};
use crate::group::decision::{Decision, Outcome};
use crate::group::state::Timer;
use crate::group::{ClientInfo, InstanceId, MigrationPolicy};
use crate::wire::{ConsumerProtocolSubscription, JoinGroupRequest, JoinGroupResponse};

/// Adds or updates a member of the classic protocol.
pub(crate) fn join(
    shard: &mut Decision<'_>,
    state: &ConsumerGroup,
    client: &ClientInfo,
    request: &JoinGroupRequest,
) -> Outcome<JoinGroupResponse> {
    let is_unknown = request.member_id.is_empty();
    let member_id =
        if is_unknown { client.fresh_id.to_string() } else { request.member_id.clone() };
    let id = member_id.as_str();
    let instance = request.group_instance_id.as_deref();
    let mut draft = GroupDraft::new(shard, &request.group_id, Some(state));
    check(&draft, id, request)?;
    if is_unknown && instance.is_none() && client.version >= 4 {
        let error_code = ErrorCode::MemberIdRequired.code();
        return Ok(Some(JoinGroupResponse { member_id, error_code, ..Default::default() }));
    }
    let subscription =
        request.protocols.first().and_then(|first| consumer_protocol::read(&first.metadata));
    let subscription = subscription.ok_or(ErrorCode::InconsistentGroupProtocol)?;
    let owned = consumer_protocol::owned_partitions(&subscription, draft.context.topics);
    let is_joining = instance.is_none() || is_unknown;
    let claim = MemberClaim { member: id, instance, epoch: None, owned: Some(&owned), is_joining };
    let replaced = instance.and_then(|instance| state.static_member(instance));
    let downgrades =
        replaced.is_some_and(|(_, old)| downgrade::is_due_after_replacing(&draft, old));
    let old = lookup::find_or_create(&mut draft, claim)?;
    let updated = updated_member(&old, request, client, &subscription, &draft);
    let updated = Some(updated).filter(|updated| *updated != *old);
    let subscription_changed = update_subscription(&mut draft, client, id, &old, updated)?;
    let up_to_date = draft.state.assignment_epoch >= draft.state.epoch;
    if !downgrades {
        target::update(&mut draft);
    }
    let mut after = draft.state.members.get(id).cloned().unwrap_or(old);
    if (!downgrades || up_to_date)
        && let Some(moved) = reconcile(&draft, &after, subscription_changed, claim)?
    {
        draft.add_record(records::current_assignment(draft.id, id, &moved));
        after = Arc::new(moved);
    }
    if downgrades {
        downgrade::downgrade(draft, &BTreeSet::new(), !up_to_date);
    } else {
        let id = lookup::member_id(&draft.state, id);
        let now = draft.context.now;
        let timers = &mut draft.soft.group(draft.id).timers;
        timers.cancel_rebalance(&id);
        timers.start(Timer::Session(id.clone()), now, request.session_timeout_ms);
        timers.start(Timer::ClassicSync(id), now, request.rebalance_timeout_ms);
        draft.finish();
    }
    let protocol = after.classic.as_ref().and_then(|classic| classic.protocols.names().next());
    Ok(Some(JoinGroupResponse {
        member_id,
        generation_id: after.epoch,
        protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_owned()),
        protocol_name: protocol.map(str::to_owned),
        ..Default::default()
    }))
}

fn check(draft: &GroupDraft<'_>, id: &str, request: &JoinGroupRequest) -> Result<(), ErrorCode> {
    if draft.context.settings.consumer_migration == MigrationPolicy::Disabled {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    lookup::check_group_size(draft, id)?;
    let indexes = &draft.state.indexes;
    let is_common = |name| counts::get(&indexes.classic_protocols, name) == indexes.classic_members;
    let fits = request.protocol_type == CONSUMER_PROTOCOL_TYPE
        && request.protocols.iter().any(|protocol| is_common(&protocol.name));
    if fits { Ok(()) } else { Err(ErrorCode::InconsistentGroupProtocol) }
}

/// The member with the data of the request.
fn updated_member(
    member: &ConsumerGroupMember,
    request: &JoinGroupRequest,
    client: &ClientInfo,
    subscription: &ConsumerProtocolSubscription,
    draft: &GroupDraft<'_>,
) -> ConsumerGroupMember {
    let mut updated = member.clone();
    let instance = request.group_instance_id.as_deref();
    updated.instance = instance.map(InstanceId::from).or(updated.instance);
    let rack = subscription.rack_id.clone().filter(|rack| !rack.is_empty());
    updated.rack = rack.or(updated.rack);
    if request.rebalance_timeout_ms != -1 {
        updated.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    updated.topic_names = draft.state.indexes.intern_names(&subscription.topics);
    updated.expression = Arc::from("");
    updated.client_id.clone_from(&client.client_id);
    updated.client_host.clone_from(&client.client_host);
    updated.classic = Some(Arc::new(ClassicMemberInfo {
        session_timeout_ms: request.session_timeout_ms,
        protocols: Protocols::from_request(&request.protocols),
    }));
    updated
}
