//! Maps that count how often each key occurs. A key with count zero is not in the map.

use std::borrow::Borrow;
use std::collections::BTreeMap;

/// How often the key occurs.
pub(crate) fn get(counts: &BTreeMap<String, u32>, key: &str) -> usize {
    counts.get(key).map_or(0, |count| *count as usize)
}

/// Adds an occurrence, and returns whether it is the first.
pub(crate) fn increase<Key: Ord>(counts: &mut BTreeMap<Key, u32>, key: Key) -> bool {
    let count = counts.entry(key).or_default();
    *count += 1;
    *count == 1
}

/// Removes an occurrence, and returns whether it was the last.
pub(crate) fn decrease<Key: Ord + Borrow<Name>, Name: Ord + ?Sized>(
    counts: &mut BTreeMap<Key, u32>,
    key: &Name,
) -> bool {
    let Some(count) = counts.get_mut(key) else { return false };
    *count -= 1;
    *count == 0 && counts.remove(key).is_some()
}

/// The most frequent key; among equals the first.
pub(crate) fn most_frequent<Key>(counts: &BTreeMap<Key, u32>) -> Option<&Key> {
    counts.iter().rev().max_by_key(|(_, count)| **count).map(|(key, _)| key)
}
