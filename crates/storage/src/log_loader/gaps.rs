//! Finds segments that are missing or too short.
//!
//! A closed segment ends where the next one begins. That holds after compaction too, which keeps the
//! last batch of a segment, at least empty. Kafka's compaction does not. So the gaps that a log of
//! Kafka has at its first start here are recorded as accepted, and only those.

use std::io;

use millrace_host::disk::OpenMode;
use millrace_host::{DiskFile, log_grouped};
use millrace_model::Offset;

use super::LogLoader;
use crate::batch::Header;
use crate::error::StorageError;
use crate::index::{self, OffsetEntry};
use crate::names::{self, ADOPTED, FileKind};
use crate::scan::Scanner;
use crate::segment;
use crate::segment_files::SegmentFiles;

/// The last batches of a segment, as a start reads them.
#[derive(Default)]
pub(super) struct LastBatches {
    pub(super) last: Option<Header>,
    /// Whether their offsets go back somewhere, as in a file that holds batches twice.
    pub(super) overlap: bool,
    /// Whether the first is another one than the last entry of the index names.
    pub(super) miss_entry: bool,
}

impl LastBatches {
    pub(super) fn add(&mut self, header: &Header) {
        let before = self.last.replace(*header);
        self.overlap |= before.is_some_and(|before| header.base_offset < before.next_offset());
    }

    /// Those of a closed segment. There are none if a header is damaged.
    pub(super) fn read(files: &SegmentFiles, size: u64) -> Result<LastBatches, StorageError> {
        if size == 0 {
            return Ok(LastBatches::default());
        }
        let (_, last) = segment::last_entry::<OffsetEntry>(files)?;
        let indexed = last.map_or(0, |entry| u64::from(entry.position));
        let scan = |file: &dyn DiskFile, from| {
            let mut batches = LastBatches::default();
            let mut entry = last;
            let torn = Scanner::headers(file, from, size).for_each(|header| {
                batches.miss_entry |=
                    entry.take().is_some_and(|entry| !entry.names(files.base, header));
                batches.add(header);
            })?;
            io::Result::Ok(if torn.is_none() { batches } else { LastBatches::default() })
        };
        files.read_uncached(FileKind::Log, |file| match scan(file, indexed)? {
            // The index is wrong, or the file has lost its end.
            LastBatches { last: None, .. } if indexed > 0 => scan(file, 0),
            batches => Ok(batches),
        })
    }
}

/// The last batch of a closed segment; `None` if it has none, or if a header is damaged.
pub(super) fn last_batch(files: &SegmentFiles, size: u64) -> Result<Option<Header>, StorageError> {
    Ok(LastBatches::read(files, size)?.last)
}

impl LogLoader<'_> {
    /// Compares the end of the last loaded segment with the base of the next. Returns false if the
    /// log ends before that one, because a crash has cost records that were not synced.
    pub(super) fn continues_at(
        &mut self,
        next: Offset,
        was_scanned: bool,
    ) -> Result<bool, StorageError> {
        let Some(last) = self.found.segments.len().checked_sub(1) else { return Ok(true) };
        match self.found.segment_end {
            Some(end) if end == next => self.forget_gap(end)?,
            Some(end) if end < next => {
                let was_missing = self.names.contains(&names::missing_start(end));
                let may_be_torn = was_scanned && end >= self.recovery_point && !was_missing;
                if self.explains_gap(end, next)? || self.adopts_gap(end, next, may_be_torn) {
                    self.found.segments[last].ends_early = true;
                    self.found.has_ordered_gap |= self.is_ordered_gap(end, next)?;
                } else if may_be_torn {
                    return Ok(false);
                } else {
                    self.found.suspects.push(self.found.segments[last].base);
                }
            }
            _ => self.found.suspects.push(self.found.segments[last].base),
        }
        Ok(true)
    }

    /// Accepts a gap that Kafka's compaction may have left, at the first start of such a log.
    fn adopts_gap(&mut self, end: Offset, next: Offset, may_be_torn: bool) -> bool {
        let Some(gaps) = &mut self.adopted_gaps else { return false };
        let is_adopted = !may_be_torn || Some(next) <= self.cleaned;
        gaps.extend(is_adopted.then_some(end..next));
        is_adopted
    }

    /// Records the adopted gaps, so that later ones count as damage.
    pub(super) fn finish_adoption(&mut self) -> Result<(), StorageError> {
        let Some(gaps) = self.adopted_gaps.clone() else { return Ok(()) };
        if !gaps.is_empty() {
            self.doubt_guess()?;
        }
        for gap in &gaps {
            self.folder.open(&names::adopted_gap(gap.start, gap.end), OpenMode::Create)?;
            self.folder.open(&names::accepted_gap(gap.start), OpenMode::Create)?;
        }
        if !gaps.is_empty() {
            self.folder.sync()?;
            log_grouped!(
                info,
                self.folder.path.display(),
                "accepting gaps between segments, which Kafka's compaction may have left",
                gaps = gaps.len()
            );
        }
        self.folder.open(ADOPTED, OpenMode::Create).map(drop)
    }

    /// Whether the gap at `end` is accepted, and no start has adopted all of it. An older release does not tell
    /// the two apart, so the gaps in a log that it has adopted get their marks here.
    fn is_ordered_gap(&mut self, end: Offset, next: Offset) -> Result<bool, StorageError> {
        if !self.names.contains(&names::accepted_gap(end)) {
            return Ok(false);
        }
        let mark = names::adopted_gap(end, next);
        if self.marks.first_base(end..next).is_some() {
            // The log has had a segment there. This start removes that segment's mark.
            return self.remove(&mark).map(|()| true);
        }
        if self.names.contains(&mark) {
            return Ok(false);
        }
        if !self.names.contains(ADOPTED) || self.needs_marks()? {
            return Ok(true);
        }
        let doubted = if self.has_slept_without_marks() { Ok(()) } else { self.doubt_guess() };
        match doubted.and_then(|()| self.folder.open(&mark, OpenMode::Create)) {
            // The log must open on a full disk too.
            Ok(_) | Err(StorageError::NoSpace) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Removes the notes of a gap at `from` that is filled. They would excuse a later loss.
    fn forget_gap(&mut self, from: Offset) -> Result<(), StorageError> {
        if !self.names.contains(&names::accepted_gap(from)) || self.size(from)? == 0 {
            return Ok(());
        }
        self.remove_where(|name| names::parse_gap(name) == Some(from))
    }

    /// Whether a gap is accepted, or the format demands it.
    fn explains_gap(&self, end: Offset, next: Offset) -> Result<bool, StorageError> {
        if self.names.contains(&names::accepted_gap(end)) {
            return Ok(true);
        }
        // A follower begins a segment at a batch that lies too far ahead for the index.
        let file = self.folder.reader(next, FileKind::Log)?;
        let first = file.read(|file: &dyn DiskFile| segment::first_header(file, file.len()?))?;
        Ok(first.is_some_and(|first| index::relative(end, first.last_offset()).is_none()))
    }
}
