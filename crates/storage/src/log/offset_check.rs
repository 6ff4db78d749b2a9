//! Compares the offsets of batches beside gaps with the offset index.
//!
//! No checksum covers a base offset. Beside a gap, a wrong one may still lie between its neighbours. So
//! the index has an entry for each batch before and behind a gap. If the entry names other offsets that
//! fit there too, neither can be believed, and the batch counts as damaged.
//!
//! Kafka and older releases write fewer entries. A batch without one is not checked.

use std::io;
use std::ops::Range;

use millrace_host::DiskFile;
use millrace_model::Offset;

use crate::batch::Header;
use crate::index::{self, IndexEntry, OffsetEntry};
use crate::log::Log;
use crate::names::FileKind;
use crate::segment::BatchAt;
use crate::segment_view::SegmentView;

/// Entries of one read of the index.
const WINDOW_ENTRIES: u64 = 1024;

/// Why a segment with a [`Shifted`] batch is damaged.
pub(crate) const SHIFTED: &str = "a batch has other offsets than the index says";

/// A batch whose offsets are not those in the index.
pub(crate) struct Shifted {
    /// The offset that follows the batch before it.
    pub(crate) from: Offset,
    pub(crate) position: u64,
}

/// Checks the batches of one segment, in their order. Its calls may wait for the disk.
#[derive(Default)]
pub(crate) struct OffsetCheck {
    /// The batch that waits for the offset of the next one, and the end of the batch before it.
    waiting: Option<(BatchAt, Offset)>,
    /// All entries for the positions in `covered`.
    entries: Vec<OffsetEntry>,
    covered: Range<u64>,
}

impl OffsetCheck {
    /// Adds a batch, and returns the one before it if that is shifted.
    pub(crate) fn add(
        &mut self,
        log: &Log,
        segment: &SegmentView,
        position: u64,
        header: Header,
    ) -> Option<Shifted> {
        let end =
            self.waiting.map_or_else(|| segment.base(), |((_, before), _)| before.next_offset());
        let shifted = self.finish(log, segment, header.base_offset);
        self.waiting = Some(((position, header), end));
        shifted
    }

    /// Begins again with a batch behind damage, which ends at `end`.
    pub(crate) fn resume(&mut self, batch: BatchAt, end: Offset) {
        self.waiting = Some((batch, end));
    }

    /// Checks the last added batch, which `next` follows.
    pub(crate) fn finish(
        &mut self,
        log: &Log,
        segment: &SegmentView,
        next: Offset,
    ) -> Option<Shifted> {
        let ((position, header), from) = self.waiting.take()?;
        if from == header.base_offset && header.next_offset() == next {
            return None;
        }
        let last = self.indexed_offset(log, segment, position)?;
        is_another_place(&header, last, from..next).then_some(Shifted { from, position })
    }

    /// The last offset of the batch at `position`, by the index.
    fn indexed_offset(
        &mut self,
        log: &Log,
        segment: &SegmentView,
        position: u64,
    ) -> Option<Offset> {
        if !self.covered.contains(&position) {
            self.load(log, segment, position)?;
        }
        let place = self.entries.binary_search_by_key(&position, |entry| entry.position.into());
        Some(segment.base().plus(self.entries[place.ok()?].offset.into()))
    }

    /// Loads entries from `position` on; `None` if the segment has left the log.
    fn load(&mut self, log: &Log, segment: &SegmentView, position: u64) -> Option<()> {
        let mut state = log.state();
        let index = &state.segment_of(&segment.files).ok()?.index;
        let written = index.written_offsets;
        let unwritten = index.offsets.clone();
        drop(state);
        let read = |file: &dyn DiskFile| read_window(file, written, position);
        let window = (written > 0).then(|| segment.files.read(FileKind::Index, read));
        // A log works without its index. The reads of batches report a failing disk.
        self.entries = window.and_then(Result::ok).unwrap_or_default();
        let last = self.entries.get(WINDOW_ENTRIES as usize - 1).copied();
        self.covered = position..last.map_or(u64::MAX, |last| u64::from(last.position) + 1);
        if last.is_none() {
            self.entries.extend(unwritten);
        }
        Some(())
    }
}

/// Whether a batch would fit into `room` too, if it had this other last offset. Kafka may name a later
/// batch in an entry, and that one does not fit.
fn is_another_place(header: &Header, last: Offset, room: Range<Offset>) -> bool {
    let base = last.plus(-i64::from(header.last_offset_delta));
    last != header.last_offset() && base >= room.start && last < room.end
}

/// The entries from `position` on, of the first `written` ones.
fn read_window(file: &dyn DiskFile, written: u64, position: u64) -> io::Result<Vec<OffsetEntry>> {
    let is_before = |entry: OffsetEntry| u64::from(entry.position) < position;
    let (first, _) = index::floor(file, written, is_before)?;
    let mut bytes = vec![0; ((written - first).min(WINDOW_ENTRIES) * OffsetEntry::BYTES) as usize];
    let read = file.read_at(&mut bytes, first * OffsetEntry::BYTES)?;
    Ok(crate::inspect::offset_entries(&bytes[..read]))
}
