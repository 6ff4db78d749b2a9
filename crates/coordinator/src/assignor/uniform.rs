//! `uniform`: as many partitions for one member as for another, moving as few as possible.
//!
//! Members that all subscribe alike need only counting ([`homogeneous`]); others are evened out
//! topic by topic ([`heterogeneous`]).

mod heterogeneous;
mod homogeneous;
mod racks;

use std::collections::BTreeMap;

use millrace_model::TopicId;

use super::{MemberSpec, Partitions, TopicDescriber, have_same_subscription};

pub(super) fn assign(members: &[MemberSpec<'_>], topics: &dyn TopicDescriber) -> Vec<Partitions> {
    let Some(first) = members.first() else {
        return Vec::new();
    };
    if members.iter().all(|member| have_same_subscription(first, member)) {
        homogeneous::assign(members, topics)
    } else {
        heterogeneous::assign(members, topics)
    }
}

/// Stands for a partition without an owner.
const UNASSIGNED: u32 = u32::MAX;

/// A topic and the members that own its partitions.
struct TopicOwners {
    id: TopicId,
    owners: Vec<u32>,
}

/// The topics that exist among `ids`, without owners yet.
fn unassigned_topics(
    ids: impl IntoIterator<Item = TopicId>,
    topics: &dyn TopicDescriber,
) -> Vec<TopicOwners> {
    ids.into_iter()
        .filter_map(|id| {
            let partitions = topics.partition_count(id)?;
            Some(TopicOwners {
                id,
                owners: vec![UNASSIGNED; usize::try_from(partitions).unwrap_or(0)],
            })
        })
        .collect()
}

/// Lets each member keep what it owned, where it still subscribes and the partition still exists;
/// returns how many each keeps. If two members claim a partition, the first keeps it.
fn keep_owned(members: &[MemberSpec<'_>], assignment: &mut [TopicOwners]) -> Vec<usize> {
    let mut sizes = vec![0; members.len()];
    for (index, member) in members.iter().enumerate() {
        for (topic, partitions) in &member.owned.0 {
            let Ok(place) = assignment.binary_search_by_key(topic, |topic| topic.id) else {
                continue;
            };
            if member.topics.binary_search(topic).is_err() {
                continue;
            }
            for partition in partitions {
                let owner = usize::try_from(*partition)
                    .ok()
                    .and_then(|partition| assignment[place].owners.get_mut(partition));
                if let Some(owner) = owner
                    && *owner == UNASSIGNED
                {
                    *owner = index as u32;
                    sizes[index] += 1;
                }
            }
        }
    }
    sizes
}

/// Turns owners of partitions into partitions of owners.
fn partitions_by_member(members: usize, assignment: &[TopicOwners]) -> Vec<Partitions> {
    let mut result = vec![Partitions(BTreeMap::new()); members];
    for topic in assignment {
        for (partition, owner) in topic.owners.iter().enumerate() {
            if let Some(own) = result.get_mut(*owner as usize) {
                own.0.entry(topic.id).or_default().push(partition as i32);
            }
        }
    }
    result
}
