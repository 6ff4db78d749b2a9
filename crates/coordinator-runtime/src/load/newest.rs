//! Keeps the newest record of each key in a run of records that replace each other.
//!
//! Most of `__consumer_offsets` is the same few keys, committed again and again. A load that replays only the newest
//! commit of each key reaches the same state several times sooner.

use std::collections::HashMap;

use millrace_model::Offset;

/// The most keys that are held back. With usual keys and values, they take about 12 MiB.
const MAX_KEYS: usize = 65_536;

/// The most bytes of their keys and values, since a client may attach long metadata to each offset.
const MAX_BYTES: usize = 8 << 20;

/// Records that the load has read and not replayed yet.
#[derive(Default)]
pub(super) struct NewestRecords {
    by_key: HashMap<Box<[u8]>, (Offset, Vec<u8>)>,
    bytes: usize,
}

/// A record that no later one has replaced.
pub(super) struct NewestRecord {
    pub(super) offset: Offset,
    pub(super) key: Box<[u8]>,
    pub(super) value: Vec<u8>,
}

impl NewestRecords {
    /// Holds a record back, in place of an earlier one with the same key.
    pub(super) fn put(&mut self, offset: Offset, key: &[u8], value: &[u8]) {
        if let Some((known_offset, known_value)) = self.by_key.get_mut(key) {
            self.bytes += value.len().saturating_sub(known_value.capacity());
            *known_offset = offset;
            value.clone_into(known_value);
        } else {
            self.bytes += key.len() + value.len();
            self.by_key.insert(key.into(), (offset, value.to_vec()));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.by_key.len() >= MAX_KEYS || self.bytes >= MAX_BYTES
    }

    /// Removes all records, and returns them in the order of the log.
    pub(super) fn take(&mut self) -> Vec<NewestRecord> {
        let all = std::mem::take(self).by_key.into_iter();
        let mut records =
            Vec::from_iter(all.map(|(key, (offset, value))| NewestRecord { offset, key, value }));
        records.sort_unstable_by_key(|record| record.offset);
        records
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_record_of_each_key_comes_back_in_the_order_of_the_log() {
        let mut newest = NewestRecords::default();
        for (offset, (key, value)) in (0..).zip([("a", "first"), ("b", "2"), ("a", "3")]) {
            newest.put(Offset(offset), key.as_bytes(), value.as_bytes());
        }
        let taken = newest.take().into_iter().map(|one| (one.offset, one.key[0], one.value));
        let expected = [(Offset(1), b'b', b"2".to_vec()), (Offset(2), b'a', b"3".to_vec())];
        assert_eq!(Vec::from_iter(taken), expected);
        assert!(newest.is_empty());
    }

    #[test]
    fn many_keys_or_long_values_fill_it_and_repeated_keys_do_not() {
        let is_full_after = |count: usize, keys: usize, value_bytes: usize| {
            let mut newest = NewestRecords::default();
            for number in 0..count {
                newest.put(Offset(0), &(number % keys).to_be_bytes(), &vec![0; value_bytes]);
            }
            newest.is_full()
        };
        assert!(is_full_after(MAX_KEYS, MAX_KEYS, 1));
        assert!(is_full_after(2048, 2048, 4096));
        assert!(!is_full_after(4096, 10, 4096));
    }
}
