//! What a broker remembers of the leader's replies (SCHEMA-8).

use std::time::Duration;

use millrace_model::BoundedCache;

use crate::limits::{CACHE_AGE, ENTRY_BYTES};

/// Values within a limit of bytes. Those that were renewed longest ago go first. Times count from any fixed moment.
pub struct Cache<K, V> {
    /// With the times at which they were renewed.
    entries: BoundedCache<K, (Duration, V)>,
    max_bytes: usize,
}

impl<K: Ord + Clone, V: Clone> Cache<K, V> {
    /// An empty cache.
    pub fn new(max_bytes: usize) -> Cache<K, V> {
        Cache { entries: BoundedCache::new(usize::MAX, max_bytes), max_bytes }
    }

    /// The bytes that it holds.
    pub fn bytes(&self) -> usize {
        self.entries.bytes()
    }

    /// The value, unless it is time to ask for it again.
    pub fn fresh(&self, key: &K, now: Duration) -> Option<V> {
        let (renewed_at, value) = self.entries.get(key)?;
        (now < *renewed_at + CACHE_AGE).then(|| value.clone())
    }

    /// The value at any age, for a caller that asks for it again. Other callers go on with it meanwhile, and
    /// also if no leader answers.
    pub fn renew(&mut self, key: &K, now: Duration) -> Option<V> {
        let (renewed_at, value) = self.entries.renew(key)?;
        *renewed_at = now;
        Some(value.clone())
    }

    /// Keeps a value that takes `bytes` with its key, unless it is too large for the cache.
    pub fn insert(&mut self, key: K, value: V, bytes: usize, now: Duration) {
        self.remove(&key);
        let bytes = bytes + ENTRY_BYTES;
        if bytes <= self.max_bytes {
            self.entries.insert(key, (now, value), bytes);
        }
    }

    /// Forgets a value.
    pub fn remove(&mut self, key: &K) {
        self.entries.remove(key);
    }

    /// Forgets all values.
    pub fn clear(&mut self) {
        *self = Cache::new(self.max_bytes);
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
