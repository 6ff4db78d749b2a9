//! A classic group becomes a consumer group, because a member of the consumer protocol joins (Kafka
//! methods `validateOnlineUpgrade`, `convertToConsumerGroup`). Its members stay, keep their
//! partitions, and use the classic protocol until they are restarted.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use millrace_model::{ErrorCode, Timestamp};

use super::draft::{ApiError, GroupDraft};
use super::member::{ClassicMemberInfo, ConsumerGroupMember, OwnedPartitions};
use super::{consumer_protocol, lookup, records};
use crate::assignor::Partitions;
use crate::group::classic::{self, ClassicGroup};
use crate::group::decision::Decision;
use crate::group::topics::Context;
use crate::group::view::GroupView;
use crate::group::{Topics, topic_hash};
use crate::wire::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};

/// Why a group cannot be upgraded: the end of the error message for the client.
type Obstacle = &'static str;

const MALFORMED: Obstacle = "the embedded consumer protocol is malformed";
const CUSTOM_ASSIGNOR: Obstacle = "an unsupported custom assignor is in use. Please refer to the \
    documentation or switch to a default assignor before re-attempting the upgrade";

/// Starts a new consumer group, which replaces a classic group with the same id. Requests that wait
/// in the classic group get REBALANCE_IN_PROGRESS, even if the draft is dropped later.
pub(super) fn create_or_upgrade<'a>(
    shard: &'a mut Decision<'_>,
    id: &'a str,
) -> Result<GroupDraft<'a>, ApiError> {
    let view = match shard.find(id) {
        None => return Ok(GroupDraft::new(shard, id, None)),
        Some(GroupView::Classic(view)) => view,
        Some(_) => return lookup::group_not_found(shard, id),
    };
    let restore = || ClassicGroup::new(shard.replicated.classic(id), shard.context.wall);
    let group = view.active.map_or_else(|| Cow::Owned(restore()), Cow::Borrowed);
    let refuse = |why: Obstacle| {
        let message = format!("Cannot upgrade classic group {id} to consumer group because {why}.");
        ApiError::err(ErrorCode::GroupIdNotFound, message)
    };
    if !group.view().is_empty()
        && let Err(why) = check_upgrade(&group, shard.context)
    {
        return refuse(why);
    }
    let group = group.into_owned();
    let mut draft = GroupDraft::new(shard, id, None);
    draft.records.push(classic::record(id, None));
    draft.is_atomic = true;
    if group.view().is_empty() {
        return Ok(draft);
    }
    if let Err(why) = convert(&mut draft, &group) {
        return refuse(why);
    }
    let soft = draft.soft.group(id);
    if let Some(active) = &mut soft.classic {
        for member in group.members.keys() {
            active.refuse_waiting(member, ErrorCode::RebalanceInProgress, draft.effects);
        }
    }
    group.renew_all_sessions(&mut soft.timers, draft.context.now);
    Ok(draft)
}

fn check_upgrade(group: &ClassicGroup, context: Context<'_>) -> Result<(), Obstacle> {
    let settings = context.settings;
    if !settings.consumer_migration.upgrades() {
        return Err("online upgrade is disabled");
    }
    if !group.view().uses_consumer_protocol() {
        return Err("the group does not use the consumer embedded protocol");
    }
    if group.members.len() > settings.consumer_max_size {
        return Err("the group size exceeds the consumer group maximum size");
    }
    Ok(())
}

/// Adds the members with their partitions; the classic generation becomes their epoch.
fn convert(draft: &mut GroupDraft<'_>, group: &ClassicGroup) -> Result<(), Obstacle> {
    let id = draft.id;
    let Context { topics, .. } = draft.context;
    // Generation 0 has never been given to a member, and epoch 0 means that a member joins.
    let epoch = group.generation.max(1);
    let mut members = Vec::new();
    for (member_id, classic) in &group.members {
        let assigned = read_assignment(&classic.assignment, topics)?;
        let member = convert_member(classic, group.protocol.as_deref(), &assigned, epoch, draft);
        members.push((member_id, member.ok_or(MALFORMED)?, assigned));
    }
    for (member_id, member, _) in &members {
        draft.add_record(records::member_metadata(id, member_id, member));
    }
    let subscribed = draft.state.indexes.topics.keys();
    let hash = topic_hash::metadata_hash(subscribed, topics, &mut draft.soft.topic_hashes);
    draft.add_record(records::group_epoch(id, epoch, hash));
    for (member_id, _, assigned) in &members {
        draft.add_record(records::target_assignment(id, member_id, assigned));
    }
    draft.add_record(records::target_assignment_epoch(id, epoch, Timestamp(0)));
    for (member_id, member, _) in &members {
        draft.add_record(records::current_assignment(id, member_id, member));
    }
    Ok(())
}

/// Converts a member; `None` if its subscription cannot be read.
fn convert_member(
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
    let subscription: ConsumerProtocolSubscription = consumer_protocol::read(metadata)?;
    Some(ConsumerGroupMember {
        epoch,
        previous_epoch: epoch,
        instance: classic.instance.clone(),
        rack: subscription.rack_id.filter(|rack| !rack.is_empty()),
        rebalance_timeout_ms: classic.rebalance_timeout_ms,
        client_id: classic.client_id.clone(),
        client_host: classic.client_host.clone(),
        topic_names: draft.state.indexes.intern_names(&subscription.topics),
        assigned: Arc::new(OwnedPartitions::since(epoch, assigned.0.clone())),
        classic: Some(Arc::new(ClassicMemberInfo {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: protocols.clone(),
        })),
        ..ConsumerGroupMember::default()
    })
}

fn read_assignment(bytes: &Bytes, topics: &dyn Topics) -> Result<Partitions, Obstacle> {
    if bytes.is_empty() {
        return Ok(Partitions::default());
    }
    let assignment: ConsumerProtocolAssignment = consumer_protocol::read(bytes).ok_or(MALFORMED)?;
    // The coordinator's assignors would lose the user data of the client's assignor.
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(CUSTOM_ASSIGNOR);
    }
    let assigned = assignment.assigned_partitions.into_iter();
    let known =
        assigned.filter_map(|each| Some((topics.by_name(&each.topic)?.id, each.partitions)));
    Ok(Partitions::from_unsorted(known))
}
