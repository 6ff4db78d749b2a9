//! Builds small B-trees by inserts.
//!
//! `collect` sorts first, and each call brings its own copy of the sort into the binary. It fills the nodes
//! better, so use it for a tree that is large and lives long.

use std::collections::{BTreeMap, BTreeSet};

/// The map of these entries. Of equal keys, the last one's value stays.
pub fn map_of<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    map.extend(entries);
    map
}

/// The set of these items.
pub fn set_of<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut set = BTreeSet::new();
    set.extend(items);
    set
}
