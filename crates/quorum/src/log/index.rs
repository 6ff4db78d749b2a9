//! The in-memory index of the log: where each entry is, and a cache of the newest entries.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::DiskFile;
use tokio::sync::watch;

use super::segment::HEADER_BYTES;
use crate::types::{LogId, Vote, log_id};

/// Newest entries kept in memory, so that followers that keep up cost no reads.
const CACHE_BYTES: usize = 2 * 1024 * 1024;

/// Where an entry's frame is.
#[derive(Clone)]
pub(super) struct Location {
    /// The first index of its segment.
    pub(super) segment: u64,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) position: u64,
}

/// An entry on its way to the disk; the ticket names its slot in the index.
pub(super) struct Queued {
    pub(super) ticket: u64,
    pub(super) index: u64,
    pub(super) entry: Bytes,
}

struct Slot {
    term: u64,
    ticket: u64,
    length: usize,
    /// `None` until it is durable.
    location: Option<Location>,
    /// `None` once it is durable and old.
    entry: Option<Bytes>,
}

/// An entry, or where to read it.
pub(super) enum EntryLookup {
    Entry(Bytes),
    /// The location of the frame, and the length of the entry.
    Stored(Location, usize),
}

#[derive(Default)]
pub(super) struct Index {
    pub(super) purged: Option<LogId>,
    pub(super) vote: Option<Vote>,
    /// The index of the first slot.
    first: u64,
    slots: VecDeque<Slot>,
    next_ticket: u64,
    cached_bytes: usize,
    /// No slot before this index has its entry in memory.
    cached_from: u64,
    /// The reads from disk that began since the last truncation.
    reads: Reads,
}

/// Reads from disk that are under way. Each holds a [`ReadGuard`].
#[derive(Default)]
pub(super) struct Reads(watch::Sender<()>);

/// While it is held, no file loses an entry that the index has now.
pub(super) struct ReadGuard {
    _held: watch::Receiver<()>,
}

impl Reads {
    /// Waits until all of these reads have ended.
    pub(super) async fn ended(self) {
        self.0.closed().await;
    }
}

impl Index {
    pub(super) fn new(purged: Option<LogId>, vote: Option<Vote>) -> Index {
        let first = purged.map_or(0, |purged| purged.index + 1);
        Index { purged, vote, first, cached_from: first, ..Index::default() }
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.slots.back().map(|slot| log_id(slot.term, self.end() - 1)).or(self.purged)
    }

    /// The index after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    /// The bytes of those entries among `indexes` that the log has.
    pub(super) fn bytes(&self, indexes: Range<u64>) -> u64 {
        let known = indexes.start.max(self.first)..indexes.end.min(self.end());
        known.map(|index| self.slots[(index - self.first) as usize].length as u64).sum()
    }

    /// Adds an entry that is on its way to the disk; returns the ticket of its slot.
    pub(super) fn push(&mut self, id: LogId, entry: Bytes) -> u64 {
        if self.slots.is_empty() {
            self.first = id.index;
            self.cached_from = id.index;
        }
        assert_eq!(id.index, self.end(), "the log has no holes");
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let term = id.leader_id.term;
        let length = entry.len();
        self.cached_bytes += length;
        self.slots.push_back(Slot { term, ticket, length, location: None, entry: Some(entry) });
        ticket
    }

    /// Adds an entry that recovery found on disk.
    pub(super) fn push_stored(&mut self, id: LogId, length: usize, location: Location) {
        assert_eq!(id.index, self.end(), "the log has no holes");
        let term = id.leader_id.term;
        let location = Some(location);
        self.slots.push_back(Slot { term, ticket: u64::MAX, length, location, entry: None });
        self.cached_from = self.end();
    }

    /// Records where entries were synced. A slot that was truncated and filled again meanwhile has
    /// another ticket, and is skipped.
    pub(super) fn written(&mut self, entries: &[Queued], locations: Vec<Location>) {
        for (queued, location) in entries.iter().zip(locations) {
            if let Some(slot) = self.slot_mut(queued.index).filter(|s| s.ticket == queued.ticket) {
                slot.location = Some(location);
            }
        }
        self.evict();
    }

    fn slot_mut(&mut self, index: u64) -> Option<&mut Slot> {
        let place = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.slots.get_mut(place)
    }

    fn evict(&mut self) {
        while self.cached_bytes > CACHE_BYTES
            && let Some(slot) = self.slot_mut(self.cached_from)
            && slot.location.is_some()
        {
            self.cached_bytes -= slot.entry.take().map_or(0, |entry| entry.len());
            self.cached_from += 1;
        }
    }

    /// Where the durable frames of a segment end; `None` if the log has no entry there.
    pub(super) fn end_of_segment(&self, first: u64) -> Option<u64> {
        self.slots.iter().rev().find_map(|slot| {
            let location = slot.location.as_ref().filter(|location| location.segment == first)?;
            Some(location.position + (HEADER_BYTES + slot.length) as u64)
        })
    }

    /// Removes the entries from `from` on. The files must keep them until the returned reads have
    /// ended.
    pub(super) fn truncate(&mut self, from: u64) -> Reads {
        while self.end() > from.max(self.first) {
            let cut = self.slots.pop_back().and_then(|slot| slot.entry);
            self.cached_bytes -= cut.map_or(0, |entry| entry.len());
        }
        self.cached_from = self.cached_from.min(self.end());
        std::mem::take(&mut self.reads)
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        while self.first <= upto.index && !self.slots.is_empty() {
            let gone = self.slots.pop_front().and_then(|slot| slot.entry);
            self.cached_bytes -= gone.map_or(0, |entry| entry.len());
            self.first += 1;
        }
        if self.slots.is_empty() {
            self.first = upto.index + 1;
        }
        self.cached_from = self.cached_from.max(self.first);
        self.purged = Some(upto);
    }

    /// The end of the longest prefix of `range` that fits in `bytes`, but at least one entry.
    pub(super) fn end_within(&self, range: Range<u64>, bytes: usize) -> u64 {
        let first = range.start.max(self.first);
        let skipped = usize::try_from(first - self.first).unwrap_or(usize::MAX);
        let mut sum = 0;
        let fitting = self.slots.iter().skip(skipped).take_while(|slot| {
            sum += slot.length;
            sum <= bytes
        });
        range.end.min(first + fitting.count().max(1) as u64)
    }

    /// The part of a range that the log has.
    pub(super) fn present(&self, range: Range<u64>) -> Range<u64> {
        range.start.max(self.first)..range.end.min(self.end())
    }

    /// The entries of a range, as far as the log has them.
    pub(super) fn find(&self, range: Range<u64>) -> (Vec<EntryLookup>, ReadGuard) {
        let found = self.present(range).map(|index| {
            let slot = &self.slots[usize::try_from(index - self.first).expect("it is in memory")];
            match (&slot.entry, &slot.location) {
                (Some(entry), _) => EntryLookup::Entry(entry.clone()),
                (None, Some(location)) => EntryLookup::Stored(location.clone(), slot.length),
                (None, None) => unreachable!("an entry is in memory until it is durable"),
            }
        });
        (found.collect(), ReadGuard { _held: self.reads.0.subscribe() })
    }
}
