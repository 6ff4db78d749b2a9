//! On which racks members run, and which partitions have replicas there.

use std::collections::BTreeMap;

use millrace_model::TopicId;

use crate::assignor::{MemberSpec, TopicDescriber};

/// The racks that members named.
pub(super) struct Racks<'a> {
    /// The index of each rack, in order of first appearance.
    names: BTreeMap<&'a str, usize>,
    /// Each member's rack.
    of_member: Vec<Option<usize>>,
    topics: &'a dyn TopicDescriber,
}

impl<'a> Racks<'a> {
    pub(super) fn new(members: &[MemberSpec<'a>], topics: &'a dyn TopicDescriber) -> Racks<'a> {
        let mut names = BTreeMap::new();
        let of_member = members
            .iter()
            .map(|member| {
                let count = names.len();
                member.rack.map(|rack| *names.entry(rack).or_insert(count))
            })
            .collect();
        Racks { names, of_member, topics }
    }

    /// How many racks the members named.
    pub(super) fn count(&self) -> usize {
        self.names.len()
    }

    pub(super) fn rack_of(&self, member: usize) -> Option<usize> {
        self.of_member[member]
    }

    /// Which of the members' racks hold a replica of the partition.
    pub(super) fn racks_with_replica(&self, topic: TopicId, partition: usize) -> Vec<usize> {
        let mut near = Vec::new();
        self.topics.racks(topic, partition as i32, &mut |rack| {
            if let Some(rack) = self.names.get(rack)
                && !near.contains(rack)
            {
                near.push(*rack);
            }
        });
        near
    }

    /// Whether the partition has a replica on the member's rack.
    pub(super) fn has_local_replica(
        &self,
        member: usize,
        topic: TopicId,
        partition: usize,
    ) -> bool {
        self.rack_of(member)
            .is_some_and(|rack| self.racks_with_replica(topic, partition).contains(&rack))
    }
}
