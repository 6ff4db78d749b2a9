//! What a broker remembers of the leader's replies (SCHEMA-8).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::limits::{CACHE_AGE, ENTRY_BYTES};

/// Values within a limit of bytes. Those that were renewed longest ago go first. Times count from any fixed moment.
pub struct Cache<K, V> {
    entries: BTreeMap<K, Cached<V>>,
    bytes: usize,
    max_bytes: usize,
}

struct Cached<V> {
    value: V,
    bytes: usize,
    renewed_at: Duration,
}

impl<K: Ord + Clone, V: Clone> Cache<K, V> {
    /// An empty cache.
    pub fn new(max_bytes: usize) -> Cache<K, V> {
        Cache { entries: BTreeMap::new(), bytes: 0, max_bytes }
    }

    /// The bytes that it holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The value, unless it is time to ask for it again.
    pub fn fresh(&self, key: &K, now: Duration) -> Option<V> {
        let entry = self.entries.get(key)?;
        (now < entry.renewed_at + CACHE_AGE).then(|| entry.value.clone())
    }

    /// The value at any age, for a caller that asks for it again. Other callers go on with it meanwhile, and
    /// also if no leader answers.
    pub fn renew(&mut self, key: &K, now: Duration) -> Option<V> {
        let entry = self.entries.get_mut(key)?;
        entry.renewed_at = now;
        Some(entry.value.clone())
    }

    /// Keeps a value that takes `bytes` with its key, unless it is too large for the cache.
    pub fn insert(&mut self, key: K, value: V, bytes: usize, now: Duration) {
        self.remove(&key);
        let bytes = bytes + ENTRY_BYTES;
        let Some(room) = self.max_bytes.checked_sub(bytes) else { return };
        if self.bytes > room {
            // A quarter goes at once, so that few insertions have to sort.
            self.shrink_to(room / 4 * 3);
        }
        self.bytes += bytes;
        self.entries.insert(key, Cached { value, bytes, renewed_at: now });
    }

    /// Forgets a value.
    pub fn remove(&mut self, key: &K) {
        self.bytes -= self.entries.remove(key).map_or(0, |entry| entry.bytes);
    }

    /// Forgets all values.
    pub fn clear(&mut self) {
        *self = Cache::new(self.max_bytes);
    }

    fn shrink_to(&mut self, bytes: usize) {
        let mut by_age =
            Vec::from_iter(self.entries.iter().map(|(key, entry)| (entry.renewed_at, key.clone())));
        by_age.sort_unstable();
        for (_, key) in by_age {
            if self.bytes > bytes {
                self.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_of_schemas_stays_within_its_bytes_and_keeps_what_is_renewed() {
        let mut cache = Cache::new(10_000);
        for key in 0..100 {
            let now = Duration::from_secs(key);
            cache.insert(key, key, 600, now);
            assert_eq!(cache.renew(&0, now), Some(0));
            assert!(cache.bytes() <= 10_000);
        }
        let now = Duration::from_secs(99);
        cache.insert(100, 100, 10_000, now);
        assert_eq!([1, 99, 100].map(|key| cache.fresh(&key, now)), [None, Some(99), None]);
        assert_eq!(cache.fresh(&99, now + CACHE_AGE), None);
    }
}
