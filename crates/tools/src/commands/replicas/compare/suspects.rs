//! The records of a compacted partition that some replica lacks, until a later record explains it.
//!
//! A later committed record of the same key explains it, and so does the abort of its transaction.
//! Memory is bounded: if there are too many suspects, half of the keys are left to a later reading.

use std::collections::BTreeMap;
use std::hash::RandomState;

use millrace_model::ProducerId;
use millrace_protocol::batch::{BatchHeader, ControlType};

use crate::commands::replicas::merge::{Group, MergedOffset, Set, Unreadable, places, wide_hash};

/// The keys whose hashes lie from `first` to `last`.
#[derive(Clone, Copy, Debug)]
pub struct Share {
    first: u128,
    last: u128,
}

/// What a record is to compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Value,
    Tombstone,
    /// The end of the transaction that began at `first`. Its key is made of its producer and its
    /// offset.
    Marker {
        first: i64,
    },
}

/// A record that some replica lacked in the first reading.
#[derive(Debug)]
pub struct Suspect {
    pub kind: Kind,
    /// The record's timestamp, in milliseconds since 1970.
    pub timestamp: i64,
    /// The replicas that had the record in the first reading.
    pub holders: Set,
    /// The replicas that had the record in the second reading.
    pub confirmed: Set,
    /// The replicas that had, in the second reading, an older record of the same key, or a record
    /// of the transaction that this marker ends.
    pub with_older: Set,
}

/// The suspects of one share of the keys.
pub struct Suspects<'a> {
    share: Share,
    limit: usize,
    all: Set,
    hasher: &'a RandomState,
    /// The suspects, by key and offset.
    found: BTreeMap<(u128, i64), Suspect>,
    /// For each open transaction and each key with a suspect, the offset of its newest record.
    undecided: BTreeMap<(ProducerId, u128), i64>,
    open: BTreeMap<ProducerId, Open>,
    /// The offset behind the last batch.
    next: i64,
    /// The last offset before `next` that may be missing on all replicas; -1 if there is none.
    last_gap: i64,
}

/// The batches of a producer since its last marker that was read.
#[derive(Default)]
struct Open {
    /// The offset of the producer's first such batch.
    first: i64,
    /// For the place of each replica, the offset of the producer's last batch that has a record
    /// there.
    last: BTreeMap<usize, i64>,
}

impl Open {
    /// The replicas with a record from an offset on.
    fn holders_from(&self, from: i64) -> Set {
        let holders = self.last.iter().filter(|(_, last)| **last >= from);
        holders.fold(0, |set, (place, _)| set | (1 << place))
    }
}

impl Share {
    /// All keys.
    pub const ALL: Share = Share { first: 0, last: u128::MAX };

    fn has(self, key: u128) -> bool {
        (self.first..=self.last).contains(&key)
    }
}

impl<'a> Suspects<'a> {
    /// Holds at most about `limit` suspects among the replicas `all`.
    pub fn new(share: Share, limit: usize, all: Set, hasher: &'a RandomState) -> Suspects<'a> {
        Suspects {
            share,
            limit,
            all,
            hasher,
            found: Default::default(),
            undecided: Default::default(),
            open: Default::default(),
            next: 0,
            last_gap: -1,
        }
    }

    /// Takes the next batches of the first reading. Records from `end` on only explain earlier
    /// ones. Returns the records if it had to decode them.
    pub fn collect(&mut self, group: &Group, end: i64) -> Result<Vec<MergedOffset>, Unreadable> {
        let header = group.header();
        self.note_gaps(header);
        self.note_transaction(group);
        if group.is_alike_on(self.all) && self.found.is_empty() && !header.is_control() {
            return Ok(Vec::new());
        }
        let entries = group.entries(self.hasher)?;
        for entry in &entries {
            let is_suspect = entry.holders != self.all && entry.offset < end;
            match (entry.marker, entry.key) {
                (Some(marker), _) => self.end_transaction(header, entry, marker, is_suspect),
                (None, Some(key)) if self.share.has(key) && !header.is_control() => {
                    self.take_record(header, entry, key, is_suspect);
                }
                // Compaction removes a record without a key.
                (None, _) => {}
            }
            self.keep_limit();
        }
        Ok(entries)
    }

    /// The last offset before `end` that may be missing on all replicas; -1 if there is none.
    pub fn last_gap(&self, end: i64) -> i64 {
        if self.next < end { end - 1 } else { self.last_gap }
    }

    /// Ends the first reading.
    pub fn begin_confirming(&mut self) {
        self.undecided.clear();
        self.open.clear();
    }

    /// Takes the next batches of the second reading.
    pub fn confirm(&mut self, group: &Group) -> Result<(), Unreadable> {
        let header = group.header();
        self.note_transaction(group);
        for entry in group.entries(self.hasher)? {
            if entry.marker.is_some() {
                let open = self.open.remove(&header.producer_id).unwrap_or_default();
                let key = self.marker_key(header);
                if let Some(suspect) = self.found.get_mut(&(key, entry.offset))
                    && let Kind::Marker { first } = suspect.kind
                {
                    suspect.confirmed = entry.holders;
                    suspect.with_older = open.holders_from(first);
                }
            } else if let Some(key) = entry.key {
                let later = self.found.range_mut((key, entry.offset)..=(key, i64::MAX));
                for ((_, offset), suspect) in later {
                    if *offset == entry.offset {
                        suspect.confirmed = entry.holders;
                    } else {
                        suspect.with_older |= entry.holders;
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether there is no suspect.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// The suspects with their offsets, in rising order of offsets.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &Suspect)> {
        let mut all =
            Vec::from_iter(self.found.iter().map(|((_, offset), suspect)| (*offset, suspect)));
        all.sort_unstable_by_key(|(offset, _)| *offset);
        all.into_iter()
    }

    /// Whether no other share was read before.
    pub fn is_first_share(&self) -> bool {
        self.share.first == 0
    }

    /// The share of the same size behind this one, if keys are left.
    pub fn next_share(&self) -> Option<Share> {
        let first = self.share.last.checked_add(1)?;
        Some(Share { first, last: first.saturating_add(self.share.last - self.share.first) })
    }

    fn note_gaps(&mut self, header: &BatchHeader) {
        if header.record_count <= header.last_offset_delta {
            self.last_gap = self.last_gap.max(header.last_offset().get());
        } else if header.base_offset.get() > self.next {
            self.last_gap = header.base_offset.get() - 1;
        }
        self.next = self.next.max(header.next_offset().get());
    }

    fn note_transaction(&mut self, group: &Group) {
        let header = group.header();
        if header.is_transactional() && !header.is_control() && group.filled() != 0 {
            let base = header.base_offset.get();
            let begin = || Open { first: base, last: BTreeMap::new() };
            let open = self.open.entry(header.producer_id).or_insert_with(begin);
            open.last.extend(places(group.filled()).map(|place| (place, base)));
        }
    }

    fn take_record(
        &mut self,
        header: &BatchHeader,
        entry: &MergedOffset,
        key: u128,
        is_suspect: bool,
    ) {
        if is_suspect {
            self.add(key, entry, if entry.is_tombstone { Kind::Tombstone } else { Kind::Value });
        }
        if !header.is_transactional() {
            self.explain_before(key, entry.offset);
        } else if self.found.range((key, 0)..=(key, entry.offset)).next().is_some() {
            // An earlier record of the same transaction is either replaced or aborted.
            if let Some(earlier) = self.undecided.insert((header.producer_id, key), entry.offset) {
                self.found.remove(&(key, earlier));
            }
        }
    }

    fn end_transaction(
        &mut self,
        header: &BatchHeader,
        entry: &MergedOffset,
        marker: ControlType,
        is_suspect: bool,
    ) {
        let producer = header.producer_id;
        while let Some((&(_, key), &offset)) =
            self.undecided.range((producer, 0)..=(producer, u128::MAX)).next()
        {
            self.undecided.remove(&(producer, key));
            if marker == ControlType::Commit {
                self.explain_before(key, offset);
            } else {
                self.found.remove(&(key, offset));
            }
        }
        let open = self.open.remove(&producer).unwrap_or_default();
        let key = self.marker_key(header);
        if is_suspect && open.holders_from(open.first) & !entry.holders != 0 && self.share.has(key)
        {
            self.add(key, entry, Kind::Marker { first: open.first });
        }
    }

    fn marker_key(&self, header: &BatchHeader) -> u128 {
        wide_hash(self.hasher, &(header.producer_id.get(), header.base_offset.get()))
    }

    fn add(&mut self, key: u128, entry: &MergedOffset, kind: Kind) {
        let MergedOffset { offset, holders, timestamp, .. } = *entry;
        let suspect = Suspect { kind, timestamp, holders, confirmed: 0, with_older: 0 };
        self.found.insert((key, offset), suspect);
    }

    fn explain_before(&mut self, key: u128, offset: i64) {
        while let Some((&older, _)) = self.found.range((key, 0)..(key, offset)).next() {
            self.found.remove(&older);
        }
    }

    /// Halves the share until its suspects fit, or are all of one key.
    fn keep_limit(&mut self) {
        while self.found.len() + self.undecided.len() > self.limit {
            let mut keys = self.found.keys().map(|(key, _)| *key);
            if keys.next().is_none_or(|first| keys.next_back().is_none_or(|last| last == first)) {
                return;
            }
            let last = self.share.first.midpoint(self.share.last);
            self.share.last = last;
            self.found.retain(|(key, _), _| *key <= last);
            self.undecided.retain(|(_, key), _| *key <= last);
        }
    }
}
