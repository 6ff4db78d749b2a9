//! A classic group becomes a consumer group, because a member of the consumer protocol joins (Kafka
//! methods `validateOnlineUpgrade`, `convertToConsumerGroup`). Its members stay, keep their
//! partitions, and use the classic protocol until they are restarted.

use std::sync::Arc;

use bytes::Bytes;
use millrace_model::{ErrorCode, Timestamp};

use super::consumer_protocol::{self, ParsedAssignment};
use super::draft::{ApiError, GroupDraft};
use super::member::{ClassicMemberInfo, ConsumerGroupMember, OwnedPartitions};
use super::{lookup, records, topic_hash};
use crate::assignor::Partitions;
use crate::group::classic::{self, ClassicGroup, ClassicGroupView};
use crate::group::state::{Effects, ReplicatedState, SoftState, Timer};
use crate::group::topics::Context;
use crate::group::{MemberId, Response};
use crate::wire::{JoinGroupResponse, SyncGroupResponse};

/// Converts the group; the answers to requests that wait in the classic group are added to
/// `effects`.
pub(super) fn upgrade<'a>(
    replicated: &'a ReplicatedState,
    soft: &mut SoftState,
    context: Context<'a>,
    id: &'a str,
    effects: &mut Effects,
) -> Result<GroupDraft<'a>, ApiError> {
    let Some(view) = classic::find(replicated, soft, id) else {
        return Err(lookup::group_not_found(id));
    };
    let mut draft = GroupDraft::for_new(id, vec![classic::tombstone(id)], context);
    if view.is_empty() {
        return Ok(draft);
    }
    check_upgrade_allowed(view, context, id)?;
    let classic_group = match view {
        ClassicGroupView::Active(classic_group) => classic_group.clone(),
        ClassicGroupView::Recorded(recorded) => ClassicGroup::new(Some(recorded), context.wall),
    };
    add_classic_members(&mut draft, soft, &classic_group)?;
    if let Some(classic_group) = &mut soft.group(id).classic {
        reject_waiting_members(classic_group, effects);
    }
    for (member, of_member) in &classic_group.members {
        let timer = Timer::Session(member.clone());
        let group_soft = soft.group(id);
        group_soft.start_timer(timer, context.now, of_member.session_timeout_ms);
    }
    Ok(draft)
}

fn check_upgrade_allowed(
    view: ClassicGroupView<'_>,
    context: Context<'_>,
    id: &str,
) -> Result<(), ApiError> {
    let members = match view {
        ClassicGroupView::Active(classic_group) => classic_group.members.len(),
        ClassicGroupView::Recorded(recorded) => recorded.0.members.len(),
    };
    if !context.settings.consumer_migration.upgrades() {
        return cannot_upgrade(id, "because online upgrade is disabled.");
    }
    if !view.uses_consumer_protocol() {
        return cannot_upgrade(
            id,
            "because the group does not use the consumer embedded protocol.",
        );
    }
    if members > context.settings.consumer_max_size {
        return cannot_upgrade(
            id,
            "because the group size exceeds the consumer group maximum size.",
        );
    }
    Ok(())
}

fn cannot_upgrade<T>(id: &str, why: &str) -> Result<T, ApiError> {
    let message = format!("Cannot upgrade classic group {id} to consumer group {why}");
    ApiError::err(ErrorCode::GroupIdNotFound, message)
}

/// Adds the members with their partitions; the classic generation becomes their epoch.
fn add_classic_members(
    draft: &mut GroupDraft<'_>,
    soft: &mut SoftState,
    classic_group: &ClassicGroup,
) -> Result<(), ApiError> {
    let id = draft.id;
    let topics = draft.context.topics;
    // Generation 0 has never been given to a member, and epoch 0 means that a member joins.
    let first = classic_group.generation.max(1);
    let mut members: Vec<(MemberId, ConsumerGroupMember, Partitions)> = Vec::new();
    for (member_id, classic) in &classic_group.members {
        let assigned = match consumer_protocol::parse_assignment(&classic.assignment, topics) {
            ParsedAssignment::Known(partitions) => partitions,
            ParsedAssignment::Custom => {
                return cannot_upgrade(
                    id,
                    "because an unsupported custom assignor is in use. Please refer to the \
                     documentation or switch to a default assignor before re-attempting the \
                     upgrade.",
                );
            }
            ParsedAssignment::Malformed => return malformed_subscription(id),
        };
        let Some(member) = member_from_classic(
            classic,
            classic_group.protocol.as_deref(),
            &assigned,
            first,
            draft,
        ) else {
            return malformed_subscription(id);
        };
        members.push((member_id.clone(), member, assigned));
    }
    for (member_id, member, _) in &members {
        draft.add_record(records::member_metadata(id, member_id, member));
    }
    let hash = topic_hash::metadata_hash(&draft.state, topics, &mut soft.topic_hashes);
    draft.add_record(records::group_epoch(id, first, hash));
    for (member_id, _, assigned) in &members {
        draft.add_record(records::target_assignment(id, member_id, assigned));
    }
    draft.add_record(records::target_assignment_epoch(id, first, Timestamp(0)));
    for (member_id, member, _) in &members {
        draft.add_record(records::current_assignment(id, member_id, member));
    }
    Ok(())
}

fn malformed_subscription<T>(id: &str) -> Result<T, ApiError> {
    cannot_upgrade(id, "because the embedded consumer protocol is malformed.")
}

/// Converts a member; `None` if its subscription cannot be read.
fn member_from_classic(
    classic: &classic::ClassicGroupMember,
    protocol: Option<&str>,
    assigned: &Partitions,
    epoch: i32,
    draft: &GroupDraft<'_>,
) -> Option<ConsumerGroupMember> {
    let protocols = &classic.protocols;
    let metadata = protocol.and_then(|protocol| protocols.metadata(protocol));
    let first = || protocols.0.first().map(|(_, metadata)| metadata);
    let metadata: &Bytes = metadata.or_else(first)?;
    let subscription = consumer_protocol::parse_subscription(metadata)?;
    let mut held = OwnedPartitions::default();
    for (topic, partitions) in &assigned.0 {
        held.add(*topic, partitions.iter().map(|partition| (*partition, epoch)));
    }
    Some(ConsumerGroupMember {
        epoch,
        previous_epoch: epoch,
        instance: classic.instance.clone(),
        rack: subscription.rack_id.filter(|rack| !rack.is_empty()),
        rebalance_timeout_ms: classic.rebalance_timeout_ms,
        client_id: classic.client_id.clone(),
        client_host: classic.client_host.clone(),
        topic_names: draft.state.indexes.intern_names(&subscription.topics),
        assigned: Arc::new(held),
        classic: Some(Arc::new(ClassicMemberInfo {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: protocols.0.clone(),
        })),
        ..ConsumerGroupMember::default()
    })
}

/// Tells members that wait for the classic group's next generation to join again.
fn reject_waiting_members(classic_group: &mut ClassicGroup, effects: &mut Effects) {
    let code = ErrorCode::RebalanceInProgress.code();
    let ids: Vec<MemberId> = classic_group.members.keys().cloned().collect();
    for id in ids {
        if let Some(to) = classic_group.take_awaiting_join(&id) {
            let answer = JoinGroupResponse {
                member_id: id.to_string(),
                error_code: code,
                ..Default::default()
            };
            effects.replies.push((to, Response::JoinGroup(answer)));
        }
        let member = classic_group.members.get_mut(&id).expect("listed above");
        if let Some(to) = member.awaiting_sync.take() {
            let answer = SyncGroupResponse { error_code: code, ..Default::default() };
            effects.replies.push((to, Response::SyncGroup(answer)));
        }
    }
}
