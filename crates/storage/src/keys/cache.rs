//! What look-ups keep in memory, for all logs of a store.
//!
//! The cache has two halves. New and used items go into the young half. When that is full, the old
//! half is dropped and the young one takes its place. Files and segments have numbers that are never
//! used again, so no item is ever outdated.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::Mutex;

use crate::key_format::entries::Entries;
use crate::open_files::SegmentNumber;

/// What an item takes beside its content.
const ITEM_OVERHEAD_BYTES: usize = 128;

/// The number of a file, and a position in it.
type Place = (SegmentNumber, u64);

#[derive(Clone)]
pub(crate) enum Item {
    /// A checked filter, by its place in an index file.
    Filter(Arc<[u8]>),
    /// The entries of the batches behind a segment's last run, by the place of the first batch.
    Recent(Arc<Entries>),
}

pub(crate) struct KeyCache {
    half_bytes: usize,
    halves: Mutex<Halves>,
}

#[derive(Default)]
struct Halves {
    young: BTreeMap<Place, Item>,
    young_bytes: usize,
    old: BTreeMap<Place, Item>,
}

impl Item {
    fn bytes(&self) -> usize {
        ITEM_OVERHEAD_BYTES
            + match self {
                Item::Filter(filter) => filter.len(),
                Item::Recent(entries) => size_of::<u64>() * entries.pairs.capacity(),
            }
    }
}

impl KeyCache {
    pub(crate) fn new(bytes: usize) -> KeyCache {
        KeyCache { half_bytes: bytes / 2, halves: Mutex::default() }
    }

    pub(crate) fn get(&self, place: Place) -> Option<Item> {
        let mut halves = self.halves.lock();
        if let Some(item) = halves.young.get(&place) {
            return Some(item.clone());
        }
        let item = halves.old.remove(&place)?;
        drop(halves);
        self.insert(place, item.clone());
        Some(item)
    }

    pub(crate) fn insert(&self, place: Place, item: Item) {
        let bytes = item.bytes();
        if bytes > self.half_bytes {
            return;
        }
        let mut halves = self.halves.lock();
        let replaced = halves.young.remove(&place);
        halves.young_bytes -= replaced.as_ref().map_or(0, Item::bytes);
        // Freed when the lock is released.
        let mut dropped = BTreeMap::new();
        if halves.young_bytes + bytes > self.half_bytes {
            let Halves { young, young_bytes, old } = &mut *halves;
            std::mem::swap(old, &mut dropped);
            std::mem::swap(old, young);
            *young_bytes = 0;
        }
        halves.young_bytes += bytes;
        halves.young.insert(place, item);
        drop(halves);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::open_files::OpenFiles;

    #[test]
    fn the_cache_keeps_what_is_used_and_stays_within_its_bound() {
        let file = OpenFiles::new(1).next_number();
        let cache = KeyCache::new(10_000);
        for position in 0..1000 {
            cache.insert((file, position), Item::Filter(vec![0; 500].into()));
            assert!(cache.get((file, 0)).is_some());
            let halves = cache.halves.lock();
            let held: usize =
                halves.young.values().chain(halves.old.values()).map(Item::bytes).sum();
            assert!(held <= 10_000);
        }
        assert!(cache.get((file, 1)).is_none());
    }
}
