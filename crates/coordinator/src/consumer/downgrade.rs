//! A consumer group becomes a classic group, because only members of the classic protocol remain
//! (Kafka methods `validateOnlineDowngrade...`, `convertToClassicGroup`).

use std::collections::BTreeSet;

use super::consumer_protocol;
use super::draft::GroupDraft;
use super::member::ConsumerGroupMember;
use crate::group::MemberId;
use crate::group::classic::{
    ActiveGroup, CONSUMER_PROTOCOL_TYPE, ClassicGroup, ClassicGroupMember, ClassicGroupState,
};
use crate::group::topics::Context;

/// Whether the group becomes a classic one when these members have left.
pub(super) fn is_due_without(draft: &GroupDraft<'_>, leaving: &BTreeSet<MemberId>) -> bool {
    let state = &draft.state;
    let remaining = state.members.len() - leaving.len();
    let leavers = leaving.iter().filter_map(|id| state.members.get(id));
    let classic = state.indexes.classic_members - leavers.filter(|each| each.is_classic()).count();
    remaining > 0 && classic == remaining && is_allowed(draft.context, remaining)
}

/// Whether the group becomes a classic one when a member of the classic protocol has replaced this
/// static member.
pub(super) fn is_due_after_replacing(draft: &GroupDraft<'_>, old: &ConsumerGroupMember) -> bool {
    let members = draft.state.members.len();
    let classic = draft.state.indexes.classic_members;
    !old.is_classic() && classic + 1 == members && is_allowed(draft.context, members)
}

fn is_allowed(context: Context<'_>, members: usize) -> bool {
    context.settings.consumer_migration.downgrades() && members <= context.settings.max_size
}

/// Finishes the draft by converting the group, without the leaving members, into a classic one.
/// With `rebalance`, its members must join again.
pub(super) fn downgrade(draft: GroupDraft<'_>, leaving: &BTreeSet<MemberId>, rebalance: bool) {
    let group = classic_group(&draft, leaving);
    let GroupDraft { id, state, records, context, soft, effects, .. } = draft;
    effects.records.extend(records);
    effects.records.extend(state.tombstones(id));
    effects.records.push(group.to_record(id, |member| member.assignment.clone()));
    let soft = soft.group(id);
    let group = soft.classic.insert(group);
    let timers = &mut soft.timers;
    for member in group.members.values() {
        timers.cancel_rebalance(&member.id);
        member.renew_session(timers, context.now);
    }
    if rebalance {
        ActiveGroup { id, group, timers, context, effects }.prepare_rebalance();
    }
}

/// The classic group of the remaining members; the group's epoch becomes its generation.
fn classic_group(draft: &GroupDraft<'_>, leaving: &BTreeSet<MemberId>) -> ClassicGroup {
    let GroupDraft { state, context, .. } = draft;
    let mut group = ClassicGroup::new(None, context.wall);
    group.generation = state.epoch;
    group.state = ClassicGroupState::Stable;
    for (id, member) in state.members.iter().filter(|(id, _)| !leaving.contains(*id)) {
        let Some(classic) = &member.classic else { continue };
        let member = ClassicGroupMember {
            id: id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic.protocols.clone(),
            ..Default::default()
        };
        group.add(member, CONSUMER_PROTOCOL_TYPE);
    }
    group.protocol = group.select_protocol();
    group.subscribed_topics = group.read_subscriptions();
    let protocol = group.protocol.as_deref().unwrap_or_default();
    for (id, member) in &mut group.members {
        let subscription = member.protocols.metadata(protocol).cloned().unwrap_or_default();
        let target = state.target_of(id).0.clone();
        member.assignment =
            consumer_protocol::write_assignment(target, &subscription, context.topics);
    }
    group
}
