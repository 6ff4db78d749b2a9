//! Questions about many partitions, answered from their distinct states.

use std::sync::Arc;

use millrace_model::{BrokerId, Durability, PartitionId};

use super::{Image, PartitionEntry};
use crate::partition::{Partition, Shared, SharedState};

/// One distinct state, and how many partitions have it. Partitions whose topics differ in their
/// replication settings are counted apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateCount<'a> {
    /// What the partitions have in common.
    pub state: &'a SharedState,
    /// How many partitions have the state; at least one.
    pub partitions: usize,
    /// As [`Image::min_insync`].
    pub min_insync: usize,
    /// As [`Image::configured_durability`].
    pub durability: Durability,
}

/// A value for some states of one image, which a row finds without comparing states.
pub(super) struct ByState<T>(Vec<(usize, T)>);

impl<T> ByState<T> {
    pub fn new<'a>(values: impl Iterator<Item = (&'a Arc<Shared>, T)>) -> ByState<T> {
        let mut values = Vec::from_iter(values.map(|(shared, value)| (shared.address(), value)));
        values.sort_unstable_by_key(|(address, _)| *address);
        ByState(values)
    }

    pub fn get(&self, row: &Partition) -> Option<&T> {
        let place = self.0.binary_search_by_key(&row.shared.address(), |(address, _)| *address);
        place.ok().map(|place| &self.0[place].1)
    }

    pub fn has_duplicates(&self) -> bool {
        self.0.windows(2).any(|pair| pair[0].0 == pair[1].0)
    }
}

impl Image {
    /// All distinct states of partitions. They are few, so counts over all partitions should use them.
    pub fn states(&self) -> impl Iterator<Item = StateCount<'_>> {
        self.shared_states().map(|(_, count)| count)
    }

    /// The partitions whose state matches `filter`, by id. The filter is called once for each state.
    /// The rows are read only up to the last match, and not at all if no state matches.
    pub fn partitions_where<F: Fn(&StateCount<'_>) -> bool>(
        &self,
        filter: F,
    ) -> impl Iterator<Item = PartitionEntry<'_>> + use<'_, F> {
        let matching = Vec::from_iter(self.shared_states().filter(|(_, count)| filter(count)));
        let total = matching.iter().map(|(_, count)| count.partitions).sum();
        let wanted = ByState::new(matching.into_iter().map(|(shared, _)| (shared, ())));
        self.partitions().filter(move |(_, row)| wanted.get(row).is_some()).take(total)
    }

    /// The partitions of which `broker` holds a replica.
    pub fn hosted_by(&self, broker: BrokerId) -> impl Iterator<Item = PartitionEntry<'_>> {
        self.partitions_where(move |count| count.state.replicas.contains(&broker))
    }

    /// The partitions without a leader.
    pub fn leaderless(&self) -> impl Iterator<Item = PartitionEntry<'_>> {
        self.partitions_where(|count| count.state.leader.is_none())
    }

    /// The partitions that are being reassigned.
    pub fn reassigning(&self) -> impl Iterator<Item = PartitionEntry<'_>> {
        self.partitions_where(|count| count.state.is_reassigning())
    }

    /// The first partition of each state that matches `filter`.
    pub(crate) fn examples_where(&self, filter: impl Fn(&SharedState) -> bool) -> Vec<PartitionId> {
        let matching = self.index.states.keys().filter(|shared| filter(&shared.state));
        let numbers = ByState::new(matching.zip(0_usize..));
        let mut is_missing = vec![true; numbers.0.len()];
        let firsts = self.partitions().filter(|(_, row)| {
            numbers.get(row).is_some_and(|number| std::mem::take(&mut is_missing[*number]))
        });
        firsts.map(|(id, _)| id).take(numbers.0.len()).collect()
    }

    /// How many distinct states have a replica on `broker`.
    pub(crate) fn state_count_on(&self, broker: BrokerId) -> usize {
        self.index.broker_states.get(&broker).copied().unwrap_or(0)
    }

    /// The distinct lists of replicas that begin with `leader`.
    pub(crate) fn replica_lists(&self, leader: BrokerId) -> impl Iterator<Item = &[BrokerId]> {
        let lists = self.index.replica_lists.range(vec![leader]..).map(|(list, _)| list.as_slice());
        lists.take_while(move |list| list.first() == Some(&leader))
    }

    fn shared_states(&self) -> impl Iterator<Item = (&Arc<Shared>, StateCount<'_>)> {
        let inherited = self.cluster_settings();
        self.index.states.iter().map(move |(shared, &partitions)| {
            let state = &shared.state;
            let settings = shared.settings.or(inherited);
            let min_insync = settings.min_insync(self.replicas_for_min_insync(state));
            (
                shared,
                StateCount { state, partitions, min_insync, durability: settings.durability() },
            )
        })
    }
}
