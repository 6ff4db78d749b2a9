//! Estimates the memory of a shard from its records, and decides whether a request may add to it.
//!
//! A shard holds the newest record of each key. The key of every record begins with its type and its
//! *subject*: the id of a group, or a transactional id. So one ledger serves all kinds of coordinators.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use millrace_coordinator::TransactionMarker;
use millrace_host::{Budget, Reservation};
use millrace_model::ProducerId;
use millrace_model::limits::SHARD_ALLOWANCE_BYTES;
use millrace_protocol::Reader;

use crate::kind::{Charges, EncodedRecord, Growth};

/// The hashes of a record's subject and of its key. They are short to save memory: a rare collision only makes the
/// estimate a little too small.
type Key = (u32, u32);

/// What one shard takes of its budget.
pub(super) struct Ledger {
    sizes: BTreeMap<Key, u32>,
    /// The records of open transactions.
    pending: BTreeMap<ProducerId, BTreeMap<Key, u32>>,
    charges: Charges,
    recorded_bytes: usize,
    memory: Reservation,
    /// While the budget is used up, the size to which this shard may still grow.
    ceiling: Option<usize>,
}

/// The subject in the key of a record.
pub(super) fn subject_of(key: &[u8]) -> &str {
    let mut reader = Reader::new(key.get(2..).unwrap_or_default());
    reader.text(false).ok().flatten().unwrap_or_default()
}

fn hash(value: impl Hash) -> u32 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    u32::try_from(hasher.finish() >> 32).unwrap_or(0)
}

fn key_of(key: &[u8]) -> Key {
    (hash(subject_of(key)), hash(key))
}

fn has_subject(sizes: &BTreeMap<Key, u32>, subject: u32) -> bool {
    sizes.range((subject, 0)..=(subject, u32::MAX)).next().is_some()
}

impl Ledger {
    /// The ledger of an empty shard.
    pub fn new(memory: &Arc<Budget>, charges: Charges) -> Ledger {
        Ledger {
            sizes: BTreeMap::new(),
            pending: BTreeMap::new(),
            charges,
            recorded_bytes: 0,
            memory: Reservation::empty(memory),
            ceiling: None,
        }
    }

    /// Notes a record that the shard applies, in the transaction of `producer` if it has one.
    pub fn note(&mut self, key: &[u8], value: Option<&[u8]>, producer: Option<ProducerId>) {
        let size = self.size_of(key, value);
        let Some(producer) = producer else { return self.set(key_of(key), size) };
        let key = key_of(key);
        let pending = self.pending.entry(producer).or_default();
        if !has_subject(pending, key.0) {
            self.recorded_bytes += self.charges.subject_bytes;
        }
        let before = pending.insert(key, size);
        self.recorded_bytes = self.recorded_bytes + size as usize - before.unwrap_or(0) as usize;
    }

    /// Notes the end of a transaction.
    pub fn note_marker(&mut self, marker: TransactionMarker) {
        let mut last_subject = None;
        for (key, size) in self.pending.remove(&marker.producer).unwrap_or_default() {
            self.recorded_bytes -= size as usize;
            if last_subject.replace(key.0) != Some(key.0) {
                self.recorded_bytes -= self.charges.subject_bytes;
            }
            if marker.committed {
                self.set(key, size);
            }
        }
    }

    /// Brings the budget up to date. `unrecorded_bytes` is what the shard holds beside its records.
    pub fn settle(&mut self, unrecorded_bytes: usize) {
        self.memory.resize(self.recorded_bytes + unrecorded_bytes);
        self.ceiling.take_if(|_| self.memory.budget().free() > 0);
    }

    /// Whether a request may be decided. The last eighth of the budget is for the subjects that exist.
    pub fn admits(&mut self, growth: Growth<'_>) -> bool {
        !self.budget().is_nearly_used_up()
            || self.has(hash(growth.subject)) && (!growth.joins || self.may_grow())
    }

    /// The budget in which the shard counts.
    pub fn budget(&self) -> &Budget {
        self.memory.budget()
    }

    /// Whether the records of an admitted request may be appended. Those that take no further memory always may.
    pub fn has_room_for(&mut self, records: &[EncodedRecord]) -> bool {
        if self.may_grow() {
            return true;
        }
        let growth = records.iter().map(|EncodedRecord { key, value }| {
            let before = self.sizes.get(&key_of(key)).copied().unwrap_or(0);
            i64::from(self.size_of(key, value.as_deref())) - i64::from(before)
        });
        growth.sum::<i64>() <= 0
    }

    /// The shards of a lost broker may use the budget up at once. The groups that exist must go on then, so
    /// each shard has an allowance that no other can take.
    fn may_grow(&mut self) -> bool {
        let size = self.memory.amount();
        let ceiling = size + size / 4 + SHARD_ALLOWANCE_BYTES;
        self.memory.budget().free() > 0 || size < *self.ceiling.get_or_insert(ceiling)
    }

    fn has(&self, subject: u32) -> bool {
        has_subject(&self.sizes, subject)
    }

    /// The memory of a record; 0 for a tombstone.
    fn size_of(&self, key: &[u8], value: Option<&[u8]>) -> u32 {
        let bytes = value.map_or(0, |value| (self.charges.record_bytes)(key, value));
        u32::try_from(bytes).unwrap_or(u32::MAX)
    }

    fn set(&mut self, key: Key, size: u32) {
        if let Some(known) = self.sizes.get_mut(&key).filter(|_| size > 0) {
            self.recorded_bytes = self.recorded_bytes + size as usize - *known as usize;
            *known = size;
        } else if size > 0 {
            let of_subject = if self.has(key.0) { 0 } else { self.charges.subject_bytes };
            self.recorded_bytes += size as usize + of_subject;
            self.sizes.insert(key, size);
        } else if let Some(before) = self.sizes.remove(&key) {
            let of_subject = if self.has(key.0) { 0 } else { self.charges.subject_bytes };
            self.recorded_bytes -= before as usize + of_subject;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(group: u8, partition: u8, value_bytes: usize) -> EncodedRecord {
        let key = vec![0, 1, 0, 1, group, partition].into();
        EncodedRecord { key, value: Some(vec![0; value_bytes].into()) }
    }

    fn note(ledger: &mut Ledger, record: &EncodedRecord, producer: Option<ProducerId>) {
        ledger.note(&record.key, record.value.as_deref(), producer);
        ledger.settle(0);
    }

    #[test]
    fn tombstones_and_aborts_give_everything_back() {
        let memory = Budget::unlimited();
        let mut ledger = Ledger::new(&memory, Charges::USUAL);
        note(&mut ledger, &record(b'g', 0, 10), None);
        let one = memory.used();
        note(&mut ledger, &record(b'g', 0, 10), None);
        assert_eq!(memory.used(), one);
        for (partition, committed) in [(1, false), (0, true)] {
            let producer = ProducerId(7);
            note(&mut ledger, &record(b'g', partition, 10), Some(producer));
            assert_eq!(memory.used(), 2 * one, "the transaction has its own copy of the group");
            ledger.note_marker(TransactionMarker { producer, committed });
            ledger.settle(0);
            assert_eq!(memory.used(), one);
        }
        note(&mut ledger, &EncodedRecord { value: None, ..record(b'g', 0, 0) }, None);
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn new_groups_are_refused_first_and_a_known_offset_is_always_taken() {
        let mut ledger = Ledger::new(&Budget::new(10_000), Charges::USUAL);
        let admits = |ledger: &mut Ledger, subject, joins| ledger.admits(Growth { subject, joins });
        note(&mut ledger, &record(b'g', 0, 3_200), None);
        assert!(admits(&mut ledger, "g", true) && !admits(&mut ledger, "h", false));
        // As when the shard of a lost broker is loaded.
        let mut inherited = Reservation::empty(ledger.memory.budget());
        inherited.grow_to(100_000);
        assert!(admits(&mut ledger, "g", true) && ledger.has_room_for(&[record(b'g', 1, 40_000)]));
        note(&mut ledger, &record(b'g', 1, 40_000), None);
        assert!(admits(&mut ledger, "g", false) && !admits(&mut ledger, "g", true));
        assert!(ledger.has_room_for(&[record(b'g', 1, 40_000)]));
        assert!(!ledger.has_room_for(&[record(b'g', 2, 1)]));
    }
}
