//! One step of a member towards its target (Kafka class `CurrentAssignmentBuilder`): it revokes
//! partitions before it continues, and gets only partitions that no other member may still own.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::{ErrorCode, TopicId, set_of};

use super::consumer_group::ConsumerGroup;
use super::draft::{ApiError, GroupDraft};
use super::lookup::MemberClaim;
use super::member::{ConsumerGroupMember, MemberState, OwnedPartitions};
use crate::group::Topics;

/// The member after one step towards its target; `None` if it stays as it is.
pub(super) fn reconcile(
    draft: &GroupDraft<'_>,
    member: &ConsumerGroupMember,
    subscription_changed: bool,
    claim: MemberClaim<'_>,
) -> Result<Option<ConsumerGroupMember>, ApiError> {
    let target_epoch = draft.state.assignment_epoch;
    if !subscription_changed && member.has_reached(target_epoch) {
        return Ok(None);
    }
    let step = Reconciliation { state: &draft.state, topics: draft.context.topics, claim };
    let next = match member.state {
        MemberState::Stable if member.epoch == target_epoch => step.revoke_unsubscribed(member),
        MemberState::UnrevokedPartitions if step.still_owns(&member.pending_revocation) => {
            if !subscription_changed {
                return Ok(None);
            }
            step.revoke_unsubscribed(member)
        }
        MemberState::Unknown if claim.owned.is_none_or(|owned| !owned.is_empty()) => {
            let message = "The consumer group member is in a unknown state. \
                           The member must abandon all its partitions and rejoin.";
            return ApiError::err(ErrorCode::FencedMemberEpoch, message);
        }
        _ => step.advance_to_target(member),
    };
    Ok(Some(next).filter(|next| next != member))
}

/// What a step depends on besides the member.
struct Reconciliation<'a> {
    state: &'a ConsumerGroup,
    topics: &'a dyn Topics,
    claim: MemberClaim<'a>,
}

impl Reconciliation<'_> {
    /// Whether the member may still own any of these partitions. True if the request omits them.
    fn still_owns(&self, pending_revocation: &OwnedPartitions) -> bool {
        let Some(owned) = self.claim.owned else {
            return true;
        };
        owned.iter().any(|topic| {
            let id = TopicId(topic.topic_id);
            let mut partitions = topic.partitions.iter();
            pending_revocation.0.contains_key(&id)
                && partitions.any(|partition| pending_revocation.contains(id, *partition))
        })
    }

    fn is_subscribed(&self, member: &ConsumerGroupMember, topic: TopicId) -> bool {
        let name = self.topics.name_of(topic);
        name.is_some_and(|name| self.state.is_member_subscribed(member, name.as_str()))
    }

    /// Revokes partitions of topics that the member no longer subscribes to, and nothing else.
    fn revoke_unsubscribed(&self, member: &ConsumerGroupMember) -> ConsumerGroupMember {
        let mut next = member.clone();
        let mut assigned = (*member.assigned).clone();
        let mut pending_revocation = (*member.pending_revocation).clone();
        for (topic, held) in assigned.0.extract_if(.., |id, _| !self.is_subscribed(member, *id)) {
            pending_revocation.add(topic, held);
        }
        if assigned == *member.assigned {
            return next;
        }
        next.assigned = Arc::new(assigned);
        next.set_epoch(member.epoch);
        if self.still_owns(&pending_revocation) {
            next.state = MemberState::UnrevokedPartitions;
            next.pending_revocation = Arc::new(pending_revocation);
        }
        next
    }

    /// Moves the member towards its target as far as possible.
    fn advance_to_target(&self, member: &ConsumerGroupMember) -> ConsumerGroupMember {
        let target = self.state.target_of(self.claim.member);
        let mut kept = OwnedPartitions::default();
        let mut revoked = OwnedPartitions::default();
        let mut added = OwnedPartitions::default();
        let mut waits = false;
        let topics: BTreeSet<TopicId> =
            set_of(target.0.keys().chain(member.assigned.0.keys()).copied());
        for topic in topics {
            let wanted: &[i32] = match target.0.get(&topic) {
                Some(partitions) if self.is_subscribed(member, topic) => partitions,
                _ => &[],
            };
            let held = member.assigned.0.get(&topic).map_or(&[][..], Vec::as_slice);
            let is_wanted = |(partition, _): &&(i32, i32)| wanted.binary_search(partition).is_ok();
            kept.add(topic, held.iter().filter(is_wanted).copied());
            revoked.add(topic, held.iter().filter(|pair| !is_wanted(pair)).copied());
            let missing = wanted.iter().filter(|index| !member.assigned.contains(topic, **index));
            // A partition that this member had to revoke, and now gets back, is free for it.
            let (taken, free): (Vec<i32>, Vec<i32>) = missing.partition(|index| {
                self.state.is_partition_held(topic, **index)
                    && !member.pending_revocation.contains(topic, **index)
            });
            waits |= !taken.is_empty();
            let since = self.state.assignment_epoch;
            added.add(topic, free.into_iter().map(|partition| (partition, since)));
        }

        let mut next = member.clone();
        if !revoked.is_empty() && self.still_owns(&revoked) {
            next.state = MemberState::UnrevokedPartitions;
            next.set_epoch(member.epoch);
            next.assigned = Arc::new(kept);
            next.pending_revocation = Arc::new(revoked);
            return next;
        }
        for (topic, partitions) in added.0 {
            kept.add(topic, partitions);
        }
        next.state = if waits { MemberState::UnreleasedPartitions } else { MemberState::Stable };
        next.set_epoch(self.state.assignment_epoch);
        next.assigned = Arc::new(kept);
        next.pending_revocation = Arc::default();
        next
    }
}
