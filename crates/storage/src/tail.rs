//! The newest batches of a log in memory, which replication and most consumers read.
//!
//! Entries are appended in order and evicted from the oldest. They always reach from the written
//! end, or before it, to the log end. All tails share one budget.

use std::collections::VecDeque;

use bytes::Bytes;
use millrace_model::Offset;

use crate::batch;

/// An empty tail keeps the room for so many entries, and frees a larger one.
const KEPT_ENTRIES: usize = 4;

/// The batches of one append.
#[derive(Clone, Debug)]
struct Entry {
    base: Offset,
    end: Offset,
    bytes: Bytes,
}

/// The tail of one log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tail {
    entries: VecDeque<Entry>,
}

impl Tail {
    pub(crate) fn push(&mut self, base: Offset, end: Offset, bytes: Bytes) {
        self.entries.push_back(Entry { base, end, bytes });
    }

    /// The first offset in the tail; `None` if it is empty.
    pub(crate) fn start(&self) -> Option<Offset> {
        self.entries.front().map(|entry| entry.base)
    }

    /// Evicts entries that end at or before `end`. Returns the number of freed bytes.
    pub(crate) fn evict_to(&mut self, end: Offset) -> usize {
        let mut freed = 0;
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.end <= end) {
            freed += entry.bytes.len();
        }
        if self.entries.is_empty() && self.entries.capacity() > KEPT_ENTRIES {
            self.entries = VecDeque::new();
        }
        freed
    }

    /// Removes everything from `end` on, where a batch begins. Returns the number of freed bytes.
    pub(crate) fn truncate(&mut self, end: Offset) -> usize {
        let mut freed = 0;
        while let Some(mut entry) = self.entries.pop_back_if(|entry| entry.end > end) {
            let keep = batch::whole_batches(&entry.bytes)
                .find(|(_, header)| header.next_offset() > end)
                .map_or(entry.bytes.len(), |(position, _)| position);
            freed += entry.bytes.len() - keep;
            if keep > 0 {
                entry.bytes.truncate(keep);
                entry.end = end;
                self.entries.push_back(entry);
                break;
            }
        }
        freed
    }

    /// Removes everything. Returns the number of freed bytes.
    pub(crate) fn clear(&mut self) -> usize {
        std::mem::take(&mut self.entries).iter().map(|entry| entry.bytes.len()).sum()
    }

    /// Whole batches from the one that holds `from` up to `upper`, at most `max_bytes`. With
    /// `at_least_one` the first batch may be larger. `from` must not be below [`Tail::start`].
    pub(crate) fn read(
        &self,
        from: Offset,
        upper: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Vec<Bytes> {
        let mut parts = Vec::new();
        let mut len = 0;
        let first = self.entries.partition_point(|entry| entry.end <= from);
        for entry in self.entries.range(first..).take_while(|entry| entry.base < upper) {
            let room = max_bytes - len.min(max_bytes);
            let whole = entry.base >= from && entry.end <= upper && entry.bytes.len() <= room;
            let taken = if whole {
                Cut { range: 0..entry.bytes.len(), end: entry.end }
            } else {
                cut(&entry.bytes, from, upper, room, at_least_one && len == 0)
            };
            if !taken.range.is_empty() {
                len += taken.range.len();
                parts.push(entry.bytes.slice(taken.range));
            }
            if taken.end < entry.end {
                break;
            }
        }
        parts
    }
}

/// A run of whole batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    /// The place of the batches in the buffer.
    pub(crate) range: std::ops::Range<usize>,
    /// The offset that follows its last batch.
    pub(crate) end: Offset,
}

/// The batches in `bytes` that end after `from` and at or before `upper`, at most `room` bytes.
/// With `forced` the first one may be larger.
pub(crate) fn cut(bytes: &[u8], from: Offset, upper: Offset, room: usize, forced: bool) -> Cut {
    let mut found = Cut { range: 0..0, end: from };
    for (position, header) in batch::whole_batches(bytes) {
        if header.next_offset() <= from {
            continue;
        }
        let first = found.range.is_empty();
        let start = if first { position } else { found.range.start };
        let end = position + header.size;
        if header.next_offset() > upper || (end - start > room && !(forced && first)) {
            break;
        }
        found = Cut { range: start..end, end: header.next_offset() };
    }
    found
}
