//! Maps keys to their newest offsets, in bounded memory (Kafka class `SkimpyOffsetMap`).
//!
//! A key is stored as a 128-bit hash with a secret of this run, so clients cannot choose keys that
//! collide. Each key takes 24 bytes, whatever its length.
//!
//! The map begins small and grows. Most logs have far fewer keys than records, and a look-up in a large
//! table waits for memory longer than the rest of a record's compaction takes.

use std::hash::Hasher;

use millrace_model::Offset;
use millrace_protocol::batch::Record;
use siphasher::sip128::{Hasher128, SipHasher24};

pub(super) const ENTRY_BYTES: u64 = 24;

/// The smallest map holds the keys of a few batches.
const MIN_SLOTS: u64 = 12;

/// The size of a new map.
const FIRST_SLOTS: usize = 4096;

/// A map grows by this factor when it is half full.
const GROWTH: usize = 4;

/// A map that is still to grow takes at most one of so many parts of its memory.
const GROWING_SHARE: usize = 8;

/// So many look-ups wait for memory together.
const LOOK_AHEAD: usize = 32;

/// What a map keeps of a key.
#[derive(Clone, Copy)]
pub(crate) struct KeyHash(u64, u64);

/// A record, and the hash of its key if it has one.
pub(crate) type HashedRecord<'a> = (Record<'a>, Option<KeyHash>);

/// Hash and offset plus one; zero marks a free entry.
#[derive(Clone, Copy, Default)]
struct Entry {
    high: u64,
    low: u64,
    offset: u64,
}

/// Offsets by key.
pub(crate) struct OffsetMap {
    secret: (u64, u64),
    entries: Vec<Entry>,
    /// The size to which `entries` may grow.
    last_slots: usize,
    /// The largest size of `entries` before that.
    growing_slots: usize,
    len: usize,
    limit: usize,
    /// The map has all keys up to this offset; -1 if it is empty.
    pub(crate) latest: Offset,
}

impl OffsetMap {
    /// A map with at most `bytes` of memory, filled up to `load`, and not larger than `keys` keys
    /// need. While it grows for the last time, it also holds its smaller table: see [`GROWING_SHARE`].
    pub(crate) fn new(bytes: u64, load: f64, keys: u64, secret: (u64, u64)) -> OffsetMap {
        let most = (bytes / ENTRY_BYTES).max(MIN_SLOTS);
        // If there is enough memory, the map stays half empty, so that probing is short.
        let wanted = keys.saturating_mul(2).max(MIN_SLOTS);
        let slots = usize::try_from(most.min(wanted)).unwrap_or(usize::MAX);
        let load = load.clamp(0.5, 0.99);
        let limit = (slots as f64 * load) as usize;
        let mut map = OffsetMap {
            secret,
            entries: Vec::new(),
            last_slots: slots,
            growing_slots: slots.min(usize::try_from(most).unwrap_or(usize::MAX) / GROWING_SHARE),
            len: 0,
            limit: limit.clamp(1, slots - 1),
            latest: Offset(-1),
        };
        map.grow();
        map
    }

    /// Moves the keys to a table of the next size.
    fn grow(&mut self) {
        let next = (self.entries.len() * GROWTH).max(FIRST_SLOTS);
        let slots = if next <= self.growing_slots { next } else { self.last_slots };
        let smaller = std::mem::replace(&mut self.entries, vec![Entry::default(); slots]);
        for entry in smaller.into_iter().filter(|entry| entry.offset != 0) {
            let place = self.place(KeyHash(entry.high, entry.low));
            self.entries[place] = entry;
        }
    }

    fn hash(&self, key: &[u8]) -> KeyHash {
        let mut hasher = SipHasher24::new_with_keys(self.secret.0, self.secret.1);
        hasher.write(key);
        let hash = hasher.finish128();
        KeyHash(hash.h1, hash.h2)
    }

    /// The next few of `records` with the hashes of their keys; `None` at their end. Their entries are
    /// in the processor's cache afterwards. One look-up after the other would wait for memory each time.
    pub(crate) fn hash_next<'a, E>(
        &self,
        records: &mut impl Iterator<Item = Result<Record<'a>, E>>,
    ) -> Option<Vec<Result<HashedRecord<'a>, E>>> {
        let with_hash = |record: Record<'a>| {
            let hash = record.key.map(|key| self.hash(key));
            (record, hash)
        };
        let next = Vec::from_iter(records.take(LOOK_AHEAD).map(|record| record.map(with_hash)));
        let hashes = next.iter().flatten().filter_map(|(_, hash)| *hash);
        let entries = hashes.map(|hash| &self.entries[self.first_place(hash)]);
        std::hint::black_box(entries.fold(0, |all, entry| all ^ entry.high ^ entry.offset));
        Some(next).filter(|next| !next.is_empty())
    }

    /// Where the search for a hash begins. Scaling it to the table is quicker than a division.
    fn first_place(&self, KeyHash(high, _): KeyHash) -> usize {
        usize::try_from((u128::from(high) * self.entries.len() as u128) >> 64).unwrap_or(0)
    }

    /// The entry of a hash, or the free entry for it.
    fn place(&self, hash: KeyHash) -> usize {
        let KeyHash(high, low) = hash;
        let slots = self.entries.len();
        let mut place = self.first_place(hash);
        loop {
            let entry = &self.entries[place];
            if entry.offset == 0 || (entry.high, entry.low) == (high, low) {
                return place;
            }
            place = if place + 1 == slots { 0 } else { place + 1 };
        }
    }

    /// Sets the offset of a key. Returns false if the map is full.
    #[must_use]
    pub(crate) fn put(&mut self, key: KeyHash, offset: Offset) -> bool {
        let KeyHash(high, low) = key;
        if self.len >= self.limit {
            return false;
        }
        if self.entries.len() < self.last_slots && 2 * self.len >= self.entries.len() {
            self.grow();
        }
        let place = self.place(key);
        self.len += usize::from(self.entries[place].offset == 0);
        let offset = offset.get().cast_unsigned() + 1;
        self.entries[place] = Entry { high, low, offset };
        true
    }

    /// The offset of a key.
    pub(crate) fn get(&self, key: KeyHash) -> Option<Offset> {
        let entry = self.entries[self.place(key)];
        let offset = entry.offset.checked_sub(1)?;
        Some(Offset(offset.cast_signed()))
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_grows_with_its_keys_and_keeps_them() {
        let most = 600_000;
        let mut map = OffsetMap::new(most * ENTRY_BYTES, 0.9, u64::MAX, (1, 2));
        let key = |n: i64| n.to_be_bytes();
        for n in 0..100_000 {
            assert!(map.put(map.hash(&key(n % 1_000)), Offset(n)));
        }
        assert_eq!((map.len(), map.entries.len()), (1_000, FIRST_SLOTS));
        let put =
            (1_000..).take_while(|n| map.put(map.hash(&key(*n)), Offset(100_000 + *n))).count();
        assert_eq!((1_000 + put, map.entries.len() as u64), (540_000, most));
        for n in 0..540_000 {
            let newest = if n < 1_000 { 99_000 + n } else { 100_000 + n };
            assert_eq!(map.get(map.hash(&key(n))), Some(Offset(newest)));
        }
    }

    #[test]
    fn a_full_map_refuses_keys_and_keeps_the_others() {
        let mut map = OffsetMap::new(24 * 100, 0.9, 1_000_000, (1, 2));
        let key = |n: i64| n.to_be_bytes();
        let put = (0..1_000).take_while(|n| map.put(map.hash(&key(*n)), Offset(*n)));
        assert_eq!(put.count(), 90);
        assert_eq!(map.len(), 90);
        for n in 0..90 {
            assert_eq!(map.get(map.hash(&key(n))), Some(Offset(n)));
        }
        assert_eq!(map.get(map.hash(&key(90))), None);
        let mut map = OffsetMap::new(u64::MAX, 0.9, 3, (1, 2));
        for n in 0..20 {
            assert!(map.put(map.hash(b"same"), Offset(n)));
        }
        assert!(map.put(map.hash(b""), Offset(0)));
        assert!(map.put(map.hash(&[7; 100_000]), Offset(21)));
        assert_eq!(map.get(map.hash(b"same")), Some(Offset(19)));
        assert_eq!(map.get(map.hash(b"")), Some(Offset(0)));
        assert_eq!(map.get(map.hash(&[7; 100_000])), Some(Offset(21)));
        assert!(map.entries.len() < 20);
    }
}
