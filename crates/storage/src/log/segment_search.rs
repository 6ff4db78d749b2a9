//! Finds the batch that holds an offset in a segment's file, by the index and the headers.
//!
//! No checksum covers the base offset of a batch. So a search also notes how the batches on its way
//! follow each other, and it begins before the wanted batch unless it knows that batch's offset.

use std::io;

use millrace_host::DiskFile;
use millrace_model::Offset;

use super::LogState;
use crate::batch::Header;
use crate::error::StorageError;
use crate::index;
use crate::names::FileKind;
use crate::scan::{Scanned, Scanner};
use crate::segment::{self, BatchAt, Segment};
use crate::segment_view::SegmentView;

/// The search for an offset in the segment that held it when the search was planned.
#[derive(Clone)]
pub(crate) struct SegmentSearch {
    pub(crate) segment: SegmentView,
    pub(super) from: Offset,
    /// The position where an earlier read ended before `from`.
    pub(super) hint: Option<u64>,
    /// The position of a batch that ends before `from`, by index entries in memory.
    indexed: Option<u64>,
    /// The search must not begin before this position, because of damage.
    pub(crate) least: u64,
    /// The position of a batch that the reader may not have, by index entries in memory.
    pub(super) beyond: Option<u64>,
}

/// The result of a search.
pub(crate) struct Searched {
    /// The first batch that ends after the searched offset.
    pub(crate) batch: Option<BatchAt>,
    /// The worst of all joints that the search has passed.
    pub(super) joint: Joint,
}

/// How a batch follows the one before it, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Joint {
    /// It begins with the next offset.
    Tight,
    /// It begins later. Compaction leaves gaps, and so does a wrong offset.
    Gap,
    /// It begins earlier, so one of the two has a wrong offset.
    Overlap,
}

impl Joint {
    /// How a batch follows one that ends before `expected`.
    pub(super) fn of(expected: Offset, header: &Header) -> Joint {
        match header.base_offset.cmp(&expected) {
            std::cmp::Ordering::Equal => Joint::Tight,
            std::cmp::Ordering::Greater => Joint::Gap,
            std::cmp::Ordering::Less => Joint::Overlap,
        }
    }
}

impl SegmentSearch {
    /// Notes what memory knows about the place of `from`.
    pub(crate) fn new(state: &LogState, from: Offset) -> SegmentSearch {
        let place = state.floor(from);
        let segment = &state.segments[place];
        let relative = index::relative(segment.base, from.plus(-1));
        let unwritten = relative.and_then(|at| segment.index.unwritten_offset_floor(at));
        SegmentSearch {
            segment: state.view(place),
            from,
            hint: state.hint(segment.files.number, from),
            indexed: unwritten.map(|entry| entry.position.into()),
            least: behind_damage(state, segment, from),
            beyond: None,
        }
    }

    /// Like [`SegmentSearch::new`], for a reader that gets no offset from `upper` on.
    pub(crate) fn below(state: &LogState, from: Offset, upper: Offset) -> SegmentSearch {
        let segment = &state.segments[state.floor(from)];
        let relative = index::relative(segment.base, upper);
        let entry = relative.and_then(|at| segment.index.unwritten_offset_ceiling(at));
        let beyond = entry.map(|entry| entry.position.into());
        SegmentSearch { beyond, ..SegmentSearch::new(state, from) }
    }

    /// Finds the first batch that ends after `from`; may wait for the disk.
    pub(crate) fn run(&self) -> Result<Searched, StorageError> {
        if self.segment.size == 0 {
            return Ok(Searched { batch: None, joint: Joint::Tight });
        }
        let files = &self.segment.files;
        if let Some(hint) = self.hint.filter(|hint| *hint >= self.least)
            && let Some(batch) = files.read(FileKind::Log, |file| self.at_hint(file, hint))?
        {
            return Ok(Searched { batch: Some(batch), joint: Joint::Tight });
        }
        let indexed = self.indexed()?;
        files.read(FileKind::Log, |file| self.seek_from_index(file, indexed))
    }

    /// The position of a batch that ends before `from` by the index, or 0; may wait for the disk.
    pub(crate) fn indexed(&self) -> Result<u64, StorageError> {
        self.indexed.map_or_else(|| self.segment.index_floor(self.from.plus(-1)), Ok)
    }

    /// Skips the damage before `from` that was found since the search was planned. Returns whether there
    /// is any.
    pub(super) fn skip_new_damage(&mut self, state: &LogState) -> bool {
        let Some(place) = state.place_of(&self.segment.files) else { return false };
        let before = self.least;
        self.least = before.max(behind_damage(state, &state.segments[place], self.from));
        self.least > before
    }

    /// The batch where an earlier read ended, if it begins with `from`.
    fn at_hint(&self, file: &dyn DiskFile, hint: u64) -> io::Result<Option<BatchAt>> {
        Ok(match Scanner::headers(file, hint, self.segment.size).next_header()? {
            Scanned::Batch(position, header) if header.base_offset == self.from => {
                Some((position, header))
            }
            _ => None,
        })
    }

    /// By the index, the batch at `indexed` ends before `from`. If the file contradicts that, the search
    /// does without the index.
    fn seek_from_index(&self, file: &dyn DiskFile, indexed: u64) -> io::Result<Searched> {
        if self.least < indexed && indexed < self.segment.size {
            match self.seek(file, indexed) {
                Ok(Searched { batch: Some((position, _)), .. }) if position == indexed => {}
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
                outcome => return outcome,
            }
        }
        self.seek(file, self.least)
    }

    fn seek(&self, file: &dyn DiskFile, start: u64) -> io::Result<Searched> {
        let mut next = (start == 0).then(|| self.segment.base());
        let mut joint = Joint::Tight;
        let batch = segment::seek(file, start, self.segment.size, self.from, |header| {
            if let Some(expected) = next.replace(header.next_offset()) {
                joint = joint.max(Joint::of(expected, header));
            }
        })?;
        Ok(Searched { batch, joint })
    }
}

/// The position in a segment behind all known damage that ends before `from`.
fn behind_damage(state: &LogState, segment: &Segment, from: Offset) -> u64 {
    let deleted = if from >= state.log_start { segment.behind_deleted_damage } else { 0 };
    deleted.max(state.damages.search_from(segment.base, from))
}
