//! What a reader takes of a segment under the log's lock, to read it without the lock.

use std::io;
use std::ops::Deref;
use std::sync::Arc;

use millrace_host::DiskFile;
use millrace_model::{Offset, Planted};

use crate::batch::{self, HEADER_BYTES};
use crate::error::{IfExists, StorageError};
use crate::index::{self, TimeEntry};
use crate::manifest::Prefix;
use crate::names::FileKind;
use crate::scan::{Scanned, Scanner};
use crate::segment::{self, BatchAt, Segment};
use crate::segment_files::SegmentFiles;

/// Why a segment that contradicts its manifest is damaged.
pub(crate) const FOREIGN: &str = "the segment is not the one that this log has written";

/// The written part of a segment at one moment. These bytes do not change until the segment is
/// retired.
#[derive(Clone, Debug)]
pub(crate) struct SegmentView {
    pub(crate) files: Arc<SegmentFiles>,
    /// Bytes in the file.
    pub(crate) size: u64,
    /// No batch reaches beyond this offset: the base of the next segment, or the written end.
    pub(crate) end: Offset,
    /// The last batch must reach `end`. Otherwise records are missing.
    pub(crate) must_reach_end: bool,
    /// The file must have exactly `size` bytes.
    is_complete: bool,
    /// All batches of the segment. They may reach beyond the written ones.
    expected: Prefix,
    /// Entries in the `.index` file.
    index_entries: u64,
}

/// A closed segment whose batches and indexes are all in its files. Compaction and the scrub accept
/// no other.
#[derive(Clone, Debug)]
pub(crate) struct CompleteSegment(SegmentView);

impl SegmentView {
    /// The view of a segment that `end` follows.
    pub(crate) fn of(segment: &Segment, end: Offset) -> SegmentView {
        SegmentView {
            files: segment.files.clone(),
            size: segment.written,
            end,
            must_reach_end: segment.is_complete && !segment.entry.ends_early,
            is_complete: segment.is_complete,
            expected: segment.prefix(),
            index_entries: segment.index.written_offsets,
        }
    }

    pub(crate) fn base(&self) -> Offset {
        self.files.base
    }

    /// Whether the `.log` file holds another segment than this one; may wait for the disk. A damaged first batch
    /// does not prove that.
    pub(crate) fn is_foreign(&self, file: &dyn DiskFile) -> io::Result<bool> {
        if self.is_complete && file.len()? > self.size {
            return Ok(true);
        }
        let mut bytes = [0; HEADER_BYTES];
        if self.size == 0 || file.read_at(&mut bytes, 0)? < HEADER_BYTES || self.begins(&bytes) {
            return Ok(false);
        }
        Ok(matches!(Scanner::whole(file, 0, file.len()?).next_verified()?, Scanned::Batch(..)))
    }

    /// Whether the page cache shows that `file` is this segment. Waits for no disk.
    pub(crate) fn is_confirmed_by_cache(&self, file: &dyn DiskFile) -> bool {
        let mut bytes = [0; HEADER_BYTES];
        matches!(file.read_at_nowait(&mut bytes, 0), Ok(HEADER_BYTES))
            && self.begins(&bytes)
            && (!self.is_complete || file.len().is_ok_and(|size| size == self.size))
    }

    fn begins(&self, bytes: &[u8]) -> bool {
        batch::parse(bytes).is_ok_and(|first| first.crc == self.expected.batches.first_checksum)
    }

    /// The prefix to which a reader adds all batches, for [`SegmentView::is_other_version`].
    pub(crate) fn nothing_read(&self) -> Prefix {
        self.expected.emptied(self.base())
    }

    /// Whether the batches that were `read` of the whole file are those of another segment.
    pub(crate) fn is_other_version(&self, read: Prefix) -> bool {
        let is_known = self.size == self.expected.size && self.expected.batches.last_bytes > 0;
        is_known && read != self.expected
    }

    /// The first batch that ends after `from`; may wait for the disk.
    pub(crate) fn seek(&self, from: Offset) -> Result<Option<BatchAt>, StorageError> {
        if self.size == 0 {
            return Ok(None);
        }
        let start = self.index_floor(from)?;
        self.files
            .read(FileKind::Log, |file| segment::seek_from_index(file, start, self.size, from))
    }

    /// The position of the batch that an entry of the time index names, if the batch confirms it.
    pub(crate) fn confirmed_position(
        &self,
        entry: Option<TimeEntry>,
    ) -> Result<Option<u64>, StorageError> {
        let Some(entry) = entry else { return Ok(None) };
        let target = self.base().plus(entry.offset.into());
        let start = self.index_floor(target)?;
        self.files.read(FileKind::Log, |file| {
            segment::confirm(file, start, self.size, target, entry.timestamp)
        })
    }

    /// The position where the search for `from` begins, by the index file.
    pub(crate) fn index_floor(&self, from: Offset) -> Result<u64, StorageError> {
        let offset = index::relative(self.base(), from).filter(|_| self.index_entries > 0);
        let Some(offset) = offset else { return Ok(0) };
        let search = self
            .files
            .read(FileKind::Index, |file| index::position_for(file, self.index_entries, offset));
        Ok(search.if_exists()?.unwrap_or(0))
    }
}

impl CompleteSegment {
    /// The view of the segment before `next`; `None` until the writer has finished it.
    pub(crate) fn of(segment: &Segment, next: &Segment) -> Option<CompleteSegment> {
        if Planted::CleansUnwritten.is_here() {
            return Some(CompleteSegment(SegmentView::of(segment, next.base)));
        }
        segment.is_complete.then(|| CompleteSegment(SegmentView::of(segment, next.base)))
    }
}

impl Deref for CompleteSegment {
    type Target = SegmentView;

    fn deref(&self) -> &SegmentView {
        &self.0
    }
}
