//! Drops what a request names again. Otherwise a few bytes could ask for a large answer any number of times.

use std::collections::{BTreeMap, BTreeSet};

/// The partitions that a request has named so far, by their owner, such as a topic.
pub struct NamedPartitions<Owner>(BTreeMap<Owner, BTreeSet<i32>>);

impl<Owner> Default for NamedPartitions<Owner> {
    fn default() -> Self {
        NamedPartitions(BTreeMap::new())
    }
}

impl<Owner: Ord> NamedPartitions<Owner> {
    /// Keeps those of `indexes` that are named for the first time.
    pub fn keep_new(&mut self, owner: Owner, indexes: &mut Vec<i32>) {
        let named = self.0.entry(owner).or_default();
        indexes.retain(|index| named.insert(*index));
    }
}

/// Keeps the first item with each key, and all without one.
pub fn keep_first<T, Key: Ord>(items: &mut Vec<T>, key: impl Fn(&T) -> Option<Key>) {
    let mut named = BTreeSet::new();
    items.retain(|item| key(item).is_none_or(|key| named.insert(key)));
}
