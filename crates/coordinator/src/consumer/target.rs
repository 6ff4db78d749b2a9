//! Computes target assignments (Kafka class `TargetAssignmentBuilder`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_model::{TopicId, set_of};

use super::consumer_group::ConsumerGroup;
use super::draft::GroupDraft;
use super::member::ConsumerGroupMember;
use super::records;
use crate::assignor::{Assignor, MemberSpec, Partitions, TopicDescriber};
use crate::group::Topics;
use crate::group::topics::Context;

/// Computes the target of the group's epoch if it is missing, at most once in
/// `group.consumer.assignment.interval.ms`, so that members that join together cost one
/// computation.
pub(super) fn update(draft: &mut GroupDraft<'_>) {
    if draft.state.assignment_epoch >= draft.state.epoch || !is_assignment_due(draft) {
        return;
    }
    let state = &*draft.state;
    let new = compute(state, draft.context);
    let mut changed = Vec::new();
    for ((member, _), partitions) in state.members.iter().zip(new) {
        if state.target.get(member).is_none_or(|old| **old != partitions) {
            changed.push(records::target_assignment(draft.id, member, &partitions));
        }
    }
    let epoch = records::target_assignment_epoch(draft.id, state.epoch, draft.context.wall);
    for record in changed {
        draft.add_record(record);
    }
    draft.add_record(epoch);
}

fn is_assignment_due(draft: &GroupDraft<'_>) -> bool {
    let interval = draft.context.settings.consumer_assignment_interval_ms(draft.id);
    let interval = Duration::from_millis(u64::try_from(interval).unwrap_or(0));
    let last = draft.state.assignment_time;
    let now = draft.context.wall;
    // If the clock was ahead, here or on a previous coordinator, the group must not wait for it.
    last.get() == 0 || now >= last.after(interval) || now < last
}

/// The target, in the order of the members.
fn compute(state: &ConsumerGroup, context: Context<'_>) -> Vec<Partitions> {
    // Members that subscribe to the same topics, by name or by expression, share one list.
    let mut lists: BTreeSet<Arc<[TopicId]>> = BTreeSet::new();
    let mut by_subscription = BTreeMap::new();
    for member in state.members.values() {
        by_subscription.entry(subscription_key(member)).or_insert_with(|| {
            let ids = subscribed_topic_ids(state, context.topics, member);
            lists.insert(ids.clone());
            lists.get(&ids).expect("inserted above").clone()
        });
    }
    let specs = state.members.iter().map(|(id, member)| MemberSpec {
        id,
        instance: member.instance.as_deref(),
        rack: member.rack.as_deref(),
        topics: &by_subscription[&subscription_key(member)],
        owned: state.target_of(id),
    });
    let offered = &context.settings.consumer_assignors;
    let preferred = state.preferred_assignor().filter(|name| offered.contains(name));
    let assignor = preferred.or_else(|| offered.first()).and_then(|name| Assignor::named(name));
    let specs: Vec<_> = specs.collect();
    assignor.unwrap_or(Assignor::Uniform).assign(&specs, &ClusterTopics(context.topics))
}

/// Identifies a member's topic names and expression by address, since equal ones are shared.
fn subscription_key(member: &ConsumerGroupMember) -> (usize, usize) {
    let expression =
        if member.expression.is_empty() { 0 } else { member.expression.as_ptr() as usize };
    (member.topic_names.as_ptr() as usize, expression)
}

/// The existing topics that a member subscribes to.
fn subscribed_topic_ids(
    state: &ConsumerGroup,
    topics: &dyn Topics,
    member: &ConsumerGroupMember,
) -> Arc<[TopicId]> {
    let by_expression = state.expressions.get(&member.expression);
    let by_expression = by_expression.iter().flat_map(|resolved| resolved.topics.iter());
    let names = member.topic_names.iter().chain(by_expression);
    let ids: BTreeSet<TopicId> = set_of(names.filter_map(|name| Some(topics.by_name(name)?.id)));
    ids.into_iter().collect()
}

/// The cluster's topics as assignors see them.
struct ClusterTopics<'a>(&'a dyn Topics);

impl TopicDescriber for ClusterTopics<'_> {
    fn partition_count(&self, topic: TopicId) -> Option<i32> {
        let name = self.0.name_of(topic)?;
        self.0.by_name(name.as_str()).map(|topic| topic.partitions)
    }

    fn racks(&self, topic: TopicId, partition: i32, each: &mut dyn FnMut(&str)) {
        for rack in self.0.racks_of(topic, partition) {
            each(&rack);
        }
    }
}
