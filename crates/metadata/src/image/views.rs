//! Views of an image for answers about everything: counts by state, and pages of topics.

use std::ops::Bound;
use std::sync::Arc;

use crate::{Image, Partition, Topic};

/// What partitions can have in common: everything but their epochs.
pub type SharedState = Partition;

/// Partitions that are in one state.
pub struct StateCount<'a> {
    /// The state.
    pub state: &'a SharedState,
    /// How many partitions are in it.
    pub partitions: usize,
    /// Their `min.insync.replicas`, capped by the number of replicas.
    pub min_insync: usize,
}

impl Image {
    /// The states of all partitions. A state may occur more than once.
    pub fn states(&self) -> impl Iterator<Item = StateCount<'_>> {
        self.partitions().map(|(id, state)| {
            let min_insync = self.min_insync(self.topic_name(id), state);
            StateCount { state, partitions: 1, min_insync }
        })
    }

    /// The topics by name, from `name` on.
    pub fn topics_from(&self, name: &str) -> impl Iterator<Item = &Arc<Topic>> {
        let names = (Bound::Included(name), Bound::Unbounded);
        self.topics_by_name.range::<_, str>(names).map(|(_, id)| &self.topics[id])
    }
}
