//! A map that forgets its oldest entries to stay within a count and a number of bytes.

use std::collections::BTreeMap;

/// A cache that evicts the entries that were inserted or renewed longest ago. It reads no clock: a caller whose
/// entries expire keeps the time in the value.
pub struct BoundedCache<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    /// The keys by [`Entry::number`].
    order: BTreeMap<u64, K>,
    bytes: usize,
    max_entries: usize,
    max_bytes: usize,
}

struct Entry<V> {
    value: V,
    bytes: usize,
    /// Higher for a newer entry.
    number: u64,
}

impl<K: Ord + Clone, V> BoundedCache<K, V> {
    /// An empty cache.
    pub fn new(max_entries: usize, max_bytes: usize) -> BoundedCache<K, V> {
        BoundedCache {
            entries: BTreeMap::new(),
            order: BTreeMap::new(),
            bytes: 0,
            max_entries,
            max_bytes,
        }
    }

    /// The sum of the bytes with which the entries were inserted.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The value of `key`. Reading does not renew it.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    /// The value of `key`, to change it. That does not renew it.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.entries.get_mut(key).map(|entry| &mut entry.value)
    }

    /// Makes the entry of `key` the newest, and returns its value.
    pub fn renew(&mut self, key: &K) -> Option<&mut V> {
        let Entry { value, bytes, .. } = self.take(key)?;
        self.insert(key.clone(), value, bytes);
        self.get_mut(key)
    }

    /// Adds or replaces an entry, and evicts others to make room. An entry that alone exceeds the limit of bytes
    /// stays until the next insertion, so that its caller can use it.
    pub fn insert(&mut self, key: K, value: V, bytes: usize) {
        self.remove(&key);
        while (self.entries.len() >= self.max_entries || self.bytes + bytes > self.max_bytes)
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.remove(&oldest);
        }
        let number = self.order.last_key_value().map_or(0, |(newest, _)| newest + 1);
        self.bytes += bytes;
        self.order.insert(number, key.clone());
        self.entries.insert(key, Entry { value, bytes, number });
    }

    /// Forgets the entry of `key`.
    pub fn remove(&mut self, key: &K) {
        self.take(key);
    }

    fn take(&mut self, key: &K) -> Option<Entry<V>> {
        let entry = self.entries.remove(key)?;
        self.order.remove(&entry.number);
        self.bytes -= entry.bytes;
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(cache: &BoundedCache<char, ()>) -> String {
        cache.order.values().collect()
    }

    #[test]
    fn the_oldest_entry_goes_at_either_limit_and_none_goes_below_them() {
        let mut cache = BoundedCache::new(3, 100);
        for key in ['a', 'b', 'c', 'b'] {
            cache.insert(key, (), 30);
        }
        assert_eq!((keys(&cache), cache.bytes()), ("acb".into(), 90));
        cache.renew(&'a');
        cache.insert('d', (), 1);
        assert_eq!(keys(&cache), "bad");
        cache.insert('e', (), 99);
        assert_eq!((keys(&cache), cache.bytes()), ("de".into(), 100));
    }

    #[test]
    fn an_entry_above_the_limit_stays_until_the_next_one() {
        let mut cache = BoundedCache::new(3, 100);
        cache.insert('a', (), 101);
        assert!(cache.get(&'a').is_some());
        cache.insert('b', (), 1);
        assert_eq!((keys(&cache), cache.bytes()), ("b".into(), 1));
    }
}
