//! `range`: cuts each topic into ranges of neighbouring partitions, one for each subscriber, in a
//! fixed order of members.
//!
//! Topics with equal numbers of partitions and the same subscribers are cut alike, so that records
//! of one key that lie in the same partition of two topics meet at one member. Static members come
//! first, by their instance, so that a restart under a new member id changes nothing.

use std::collections::BTreeMap;

use super::{MemberSpec, Partitions, TopicDescriber};

pub(super) fn assign(members: &[MemberSpec<'_>], topics: &dyn TopicDescriber) -> Vec<Partitions> {
    // For each topic, the partitions without an owner and the subscribers without a range.
    let mut remaining = BTreeMap::new();
    for topic in members.iter().flat_map(|member| member.topics) {
        let all = || (0..topics.partition_count(*topic).unwrap_or(0), 0);
        let (_, subscribers) = remaining.entry(topic).or_insert_with(all);
        *subscribers += 1;
    }
    let mut result = vec![Partitions::default(); members.len()];
    for index in assignment_order(members) {
        for topic in members[index].topics {
            let (partitions, subscribers) = remaining.get_mut(topic).expect("counted above");
            // Rounding up gives the extra partitions to the first members.
            let quota = partitions.len().div_ceil(*subscribers);
            *subscribers -= 1;
            if quota > 0 {
                result[index].0.insert(*topic, partitions.take(quota).collect());
            }
        }
    }
    result
}

/// Static members by instance, then dynamic ones by id.
fn assignment_order(members: &[MemberSpec<'_>]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|index| {
        let member = &members[*index];
        (member.instance.is_none(), member.instance, member.id)
    });
    order
}
