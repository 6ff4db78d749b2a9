//! What a reader takes of a segment under the log's lock, to read it without the lock.

use std::io;
use std::ops::Deref;
use std::sync::Arc;

use millrace_host::DiskFile;
use millrace_model::{Offset, Planted, Timestamp};

use crate::batches_mark::KnownBatches;
use crate::error::{IfExists, StorageError};
use crate::index::{self, TimeEntry};
use crate::names::FileKind;
use crate::segment::{self, BatchAt, Segment};
use crate::segment_files::SegmentFiles;
use crate::segment_mark::{BatchDigest, ClosedSegment, SegmentMark};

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
    pub(crate) mark: Option<SegmentMark>,
    pub(crate) has_second_mark: bool,
    pub(crate) known_batches: Option<KnownBatches>,
    /// See [`Segment::was_changed`].
    pub(crate) was_changed: bool,
    /// See [`Segment::modified`].
    pub(crate) modified: Option<Timestamp>,
    /// What the mark of the next segment says of this one.
    closed: Option<ClosedSegment>,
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
            must_reach_end: segment.is_complete && !segment.ends_early,
            mark: segment.mark.filter(|_| segment.written > 0),
            has_second_mark: segment.has_second_mark,
            known_batches: segment.known_batches,
            was_changed: segment.was_changed,
            modified: segment.modified,
            closed: None,
            index_entries: segment.index.written_offsets,
        }
    }

    /// The view of a closed segment.
    pub(crate) fn before(segment: &Segment, next: &Segment) -> SegmentView {
        SegmentView { closed: segment.closed_by(next), ..SegmentView::of(segment, next.base) }
    }

    pub(crate) fn base(&self) -> Offset {
        self.files.base
    }

    /// Whether the `.log` file holds another segment than this one; may wait for the disk.
    pub(crate) fn is_foreign(&self, file: &dyn DiskFile) -> io::Result<bool> {
        self.mark.map_or(Ok(false), |mark| mark.is_contradicted_by(file))
    }

    /// See [`crate::segment_mark::Rewrite::mapped_end`]; 0 if it is not known.
    pub(crate) fn mapped_end(&self) -> Offset {
        self.mark.and_then(SegmentMark::mapped_end).unwrap_or_default()
    }

    /// Whether the file, which has `bytes` of these intact `batches`, is another version of a closed segment.
    pub(crate) fn is_other_version(&self, bytes: u64, batches: BatchDigest) -> bool {
        let differs =
            |mark: SegmentMark| mark.has_other_size(self.size) || mark.has_other_batches(batches);
        let has_changed = |closed: ClosedSegment| closed.has_other_batches(bytes, batches);
        // An operator may have accepted that its end is lost.
        self.must_reach_end
            && (self.mark.is_some_and(differs) || self.closed.is_some_and(has_changed))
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
            return Some(CompleteSegment(SegmentView::before(segment, next)));
        }
        segment.is_complete.then(|| CompleteSegment(SegmentView::before(segment, next)))
    }
}

impl Deref for CompleteSegment {
    type Target = SegmentView;

    fn deref(&self) -> &SegmentView {
        &self.0
    }
}
