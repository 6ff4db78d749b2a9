//! Verifies the batches of a segment's file and records damaged ranges.
//!
//! Checksums cover neither the base offset nor the leader epoch of a batch; see [`BatchPlace`].

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_host::{DiskFile, log_limited};
use millrace_model::Offset;

use crate::batch::{self, BatchPlace, Header};
use crate::damaged_ranges::DamagedRange;
use crate::error::StorageError;
use crate::index::{self, IndexEntry, OffsetEntry};
use crate::log::{Log, LogMode, LogState};
use crate::names::{self, FileKind};
use crate::scan::{Scanner, Step};

/// Bytes of one step when a whole segment is verified at once.
const STEP_BYTES: u64 = 4 << 20;

/// The result of one step.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum VerifyProgress {
    /// So many bytes were read. There are more.
    More(u64),
    /// So many bytes were read. The segment is done, or it was replaced or deleted.
    Done(u64),
}

/// Verifies one segment, step by step.
pub(crate) struct SegmentVerifier {
    log: Arc<Log>,
    segment: Offset,
    /// The base of the next segment, or the written end.
    next: Offset,
    size: u64,
    generation: u64,
    at: u64,
    expected: Offset,
    /// The gap before the last batch. If the next batch does not fit, the last batch had a wrong
    /// offset.
    gap: Option<BatchPosition>,
    found: Vec<DamagedRange>,
    /// The end of the last damaged range is not known yet. It is the next batch that fits.
    open: bool,
}

#[derive(Clone, Copy, Debug)]
struct BatchPosition {
    offset: Offset,
    position: u64,
}

impl SegmentVerifier {
    /// Verifies the segment with this base; `None` if it does not exist or is empty.
    pub(crate) fn of(log: &Arc<Log>, segment: Offset) -> Option<SegmentVerifier> {
        let state = log.state();
        let place = state.segments.binary_search_by_key(&segment, |s| s.base).ok()?;
        let next = state.segments.get(place + 1);
        let size = state.segments[place].written;
        let usable = size > 0 && matches!(state.mode, LogMode::Open | LogMode::Changing);
        usable.then(|| SegmentVerifier {
            log: log.clone(),
            segment,
            next: next.map_or(state.written_end, |next| next.base),
            size,
            generation: state.generation,
            at: 0,
            expected: segment,
            gap: None,
            found: Vec::new(),
            open: false,
        })
    }

    fn is_current(&self, state: &LogState) -> bool {
        state.generation == self.generation
            && matches!(state.mode, LogMode::Open | LogMode::Changing)
            && state.segments.iter().any(|s| s.base == self.segment)
    }

    /// Reads about so many bytes; may wait for the disk. Damage is recorded in the log when the
    /// segment is done.
    pub(crate) fn step(&mut self, bytes: u64) -> Result<VerifyProgress, StorageError> {
        let from = self.at;
        let walked = self.open().and_then(|file| self.walk(&file, bytes));
        let is_missing = matches!(&walked, Err(error) if error.kind() == io::ErrorKind::NotFound);
        if is_missing || !self.is_current(&self.log.state()) {
            return Ok(VerifyProgress::Done(0));
        }
        walked.map_err(|error| self.log.handle_read_error(error))?;
        let read = self.at.saturating_sub(from);
        if self.at < self.size {
            return Ok(VerifyProgress::More(read));
        }
        self.record_damage();
        Ok(VerifyProgress::Done(read))
    }

    /// Like [`SegmentVerifier::step`], but leaves the page cache as it was.
    pub(crate) fn verify_next_keeping_cache(
        &mut self,
        bytes: u64,
    ) -> Result<VerifyProgress, StorageError> {
        let from = self.at;
        let needs_disk = |file: &Arc<dyn DiskFile>| file.read_at_nowait(&mut [0], from).is_err();
        let cold = self.open().ok().filter(needs_disk);
        let progress = self.step(bytes);
        if let Some(file) = cold {
            // Only an optimization, so an error does not matter.
            let _ = file.drop_cache_range(from, self.at.saturating_sub(from));
        }
        progress
    }

    fn open(&self) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.log.path().join(names::file(self.segment, FileKind::Log));
        // Not through the cache of open files, which is for readers.
        self.log.context.host.disk.open(&path, OpenMode::Read)
    }

    fn walk(&mut self, file: &Arc<dyn DiskFile>, bytes: u64) -> io::Result<()> {
        let until = self.at.saturating_add(bytes.max(1));
        let mut scanner = Scanner::whole(file.as_ref(), self.at, self.size);
        while self.at < until.min(self.size) {
            match scanner.next_verified()? {
                Step::Batch(position, header) if self.fits(&header) => self.pass(position, &header),
                Step::Batch(position, header) => self.add_misplaced(position, &header),
                Step::End => break,
                Step::Torn(why) => {
                    self.skip(file.as_ref(), &why)?;
                    scanner = Scanner::whole(file.as_ref(), self.at, self.size);
                }
            }
            self.at = scanner.position();
        }
        Ok(())
    }

    /// Whether a batch belongs at its place.
    fn fits(&self, header: &Header) -> bool {
        let place = BatchPlace { limit: self.next, ..BatchPlace::at(self.expected) };
        place.check(header).is_ok() && self.log.state().knows_epoch(header)
    }

    fn pass(&mut self, position: u64, header: &Header) {
        let (offset, begins) = (self.expected, header.base_offset);
        self.gap = (begins > offset).then_some(BatchPosition { offset, position });
        self.close(begins, position);
        self.expected = header.next_offset();
    }

    /// This batch or the one before it has a wrong offset.
    fn add_misplaced(&mut self, position: u64, header: &Header) {
        let in_order = |from: Offset| header.base_offset >= from && header.base_offset < self.next;
        if let Some(gap) = self.gap.take()
            && header.base_offset < self.expected
            && in_order(gap.offset)
        {
            self.add(gap, header.base_offset, position);
            self.expected = header.next_offset();
            return;
        }
        let offset = self.expected;
        let resume = position + header.size as u64;
        self.add(BatchPosition { offset, position }, offset.next(), resume);
        self.open = true;
    }

    /// Ends the last range at `offset`, if its end is not known yet.
    fn close(&mut self, offset: Offset, position: u64) {
        if std::mem::take(&mut self.open)
            && let Some(last) = self.found.last_mut()
        {
            self.gap = None;
            last.to = last.to.max(offset);
            last.resume = position;
        }
    }

    /// Continues at the next intact batch, behind bytes that are no valid batch.
    fn skip(&mut self, file: &dyn DiskFile, why: &str) -> io::Result<()> {
        let (offset, position) = (self.expected, self.at);
        self.gap = None;
        let (at, to) = self.next_intact(file)?.unwrap_or((self.size, self.next));
        log_limited!(
            warn, self.log.id(), directory = %self.log.path().display(), segment = %self.segment,
            position, %offset, why, "a batch is damaged; check the disk"
        );
        self.add(BatchPosition { offset, position }, to, at);
        self.open = false;
        (self.at, self.expected) = (at, to.max(offset));
        Ok(())
    }

    /// The position and offset of the next intact batch behind the damaged one. Tries the length of
    /// the damaged batch first, then the entries of the index.
    fn next_intact(&self, file: &dyn DiskFile) -> io::Result<Option<(u64, Offset)>> {
        if let Step::Batch(at, header) = Scanner::headers(file, self.at, self.size).next_header()?
            && let Some(found) = self.intact_at(file, at + header.size as u64)?
        {
            return Ok(Some(found));
        }
        let unwritten = self.log.state().segment_mut(self.segment).map(|s| s.index.offsets.clone());
        if let Ok(index) = self.log.folder().reader(self.segment, FileKind::Index) {
            let index = index.handle.as_ref();
            let entries = index.len()? / OffsetEntry::BYTES;
            let is_before = |entry: OffsetEntry| u64::from(entry.position) <= self.at;
            for place in index::floor(index, entries, is_before)?.0..entries {
                let entry: OffsetEntry = index::entry(index, place)?;
                if let Some(found) = self.intact_at(file, entry.position.into())? {
                    return Ok(Some(found));
                }
            }
        }
        let mut positions = unwritten.iter().flatten().map(|entry| entry.position.into());
        positions.find_map(|at| self.intact_at(file, at).transpose()).transpose()
    }

    /// The position and the offset of the batch at `at`, if it is intact and behind the damage.
    fn intact_at(&self, file: &dyn DiskFile, at: u64) -> io::Result<Option<(u64, Offset)>> {
        if at <= self.at {
            return Ok(None);
        }
        match Scanner::whole(file, at, self.size).next_verified()? {
            Step::Batch(_, header) if self.fits(&header) => Ok(Some((at, header.base_offset))),
            _ => Ok(None),
        }
    }

    fn add(&mut self, from: BatchPosition, to: Offset, resume: u64) {
        if from.offset >= self.next {
            return;
        }
        if let Some(last) = self.found.last_mut()
            && last.to >= from.offset
        {
            last.to = last.to.max(to);
            last.resume = resume;
            return;
        }
        self.found.push(DamagedRange {
            from: from.offset,
            to: to.max(from.offset.next()),
            segment: self.segment,
            position: from.position,
            resume,
        });
    }

    fn record_damage(&mut self) {
        self.close(self.next, self.size);
        let log = &self.log;
        let mut state = log.state();
        let log_start = state.log_start;
        let is_new = state.damages.set(self.segment, std::mem::take(&mut self.found));
        state.damages.forget_before(log_start);
        log.note_change();
        if is_new && let Some(first) = state.damages.first() {
            drop(state);
            tracing::error!(
                partition = %log.id(), topic = %log.topic(), segment = %self.segment, %first,
                "a log is damaged on its disk and must be fetched from another replica; check the disk"
            );
            log.context.scrubbed.lock().damages += 1;
            log.context.options.events.damaged(log.id());
        }
    }
}

impl Log {
    /// The first damaged offset. Replication must fetch the log anew from there.
    pub fn damaged_from(&self) -> Option<Offset> {
        self.state().damages.first()
    }

    /// Verifies a whole segment and records damage; may wait for the disk for long.
    pub(crate) fn verify_segment(self: &Arc<Log>, segment: Offset) -> Result<(), StorageError> {
        let Some(mut verifier) = SegmentVerifier::of(self, segment) else { return Ok(()) };
        while let VerifyProgress::More(_) = verifier.step(STEP_BYTES)? {}
        Ok(())
    }

    /// Whether batches that were read from `from` on are intact. If `dense`, there may be no gaps.
    pub(crate) fn is_intact(&self, from: Offset, batches: &Bytes, dense: bool) -> bool {
        let Some((_, first)) = batch::whole_batches(batches).next() else {
            return batches.is_empty();
        };
        // `from` may lie within the first batch.
        let expected = first.base_offset.min(from);
        let place = BatchPlace { dense, ..BatchPlace::at(expected) };
        let knows_epoch = |header: &Header| self.state().knows_epoch(header);
        first.last_offset() >= from && batch::verify(batches, place, knows_epoch).is_ok()
    }
}
