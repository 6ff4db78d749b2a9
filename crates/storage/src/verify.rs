//! Verifies the batches of a segment's file and records damaged ranges.
//!
//! Records that are missing between the last batch and the next segment are damage too.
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
use crate::error::{IfExists, StorageError};
use crate::index::{self, IndexEntry, OffsetEntry};
use crate::log::Log;
use crate::log::offset_check::{OffsetCheck, Shifted};
use crate::manifest::Prefix;
use crate::names::{self, FileKind};
use crate::scan::{Scanned, Scanner};
use crate::segment::BatchAt;
use crate::segment_files::SegmentFiles;
use crate::segment_view::SegmentView;

/// Bytes of one step when a whole segment is verified at once.
const STEP_BYTES: u64 = 4 << 20;

/// The result of one step.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum VerifyProgress {
    /// This many bytes were read, and the segment has more.
    More(u64),
    /// This many bytes were read. The segment is done, or it was replaced or deleted.
    Done(u64),
}

/// Verifies one segment, step by step.
pub(crate) struct SegmentVerifier {
    log: Arc<Log>,
    segment: SegmentView,
    at: u64,
    expected: Offset,
    /// The gap before the last batch. If the next batch does not fit, the last batch may have a wrong
    /// offset.
    gap: Option<BatchPosition>,
    /// The second of two overlapping batches. It is right if the next batch follows it without a gap.
    doubtful: Option<BatchAt>,
    offsets: OffsetCheck,
    /// The last batch that was in its place.
    last: BatchPosition,
    /// The position behind it.
    passed: u64,
    batches: Prefix,
    found: Vec<DamagedRange>,
    /// The end of the last damaged range is not known yet. It is the next batch that fits.
    open: bool,
    /// Bytes that are no batches follow the last one. They cost no record, so they need no repair.
    has_surplus: bool,
}

#[derive(Clone, Copy, Debug)]
struct BatchPosition {
    offset: Offset,
    position: u64,
}

impl SegmentVerifier {
    /// Verifies the written part of a segment.
    pub(crate) fn of(log: Arc<Log>, segment: SegmentView) -> SegmentVerifier {
        let expected = segment.base();
        SegmentVerifier {
            log,
            batches: segment.nothing_read(),
            segment,
            at: 0,
            expected,
            gap: None,
            doubtful: None,
            offsets: OffsetCheck::default(),
            last: BatchPosition { offset: expected, position: 0 },
            passed: 0,
            found: Vec::new(),
            open: false,
            has_surplus: false,
        }
    }

    /// Reads about `bytes` bytes; may wait for the disk. Damage is recorded in the log when the
    /// segment is done.
    pub(crate) fn step(&mut self, bytes: u64) -> Result<VerifyProgress, StorageError> {
        let from = self.at;
        let files = self.segment.files.clone();
        let walked = match self.segment.size {
            0 => Ok(()),
            // Not through the cache of open files, which is for readers.
            _ => files.read_uncached(FileKind::Log, |file| self.walk(file, bytes)),
        };
        match walked.if_exists() {
            Ok(Some(())) => {}
            Ok(None) => self.add_missing_rest(),
            Err(StorageError::Replaced) => return Ok(VerifyProgress::Done(0)),
            // The header of an encrypted file is damaged, or names a key of another directory.
            Err(error @ StorageError::Corrupt { .. }) => self.add_unreadable_rest(&error),
            Err(error) => return Err(self.log.handle_read_error(error)),
        }
        let read = self.at.saturating_sub(from);
        if self.at < self.segment.size {
            return Ok(VerifyProgress::More(read));
        }
        self.close(self.segment.end, self.segment.size);
        if self.passed == self.segment.size {
            let shifted = self.offsets.finish(&self.log, &self.segment, self.segment.end);
            self.add_shifted(shifted, self.segment.end, self.segment.size);
        }
        let covered = self.found.last().map_or(self.expected, |last| last.to.max(self.expected));
        if self.segment.must_reach_end && covered < self.segment.end {
            self.add_missing_rest();
        }
        if self.found.is_empty() && !self.has_surplus && self.segment.is_other_version(self.batches)
        {
            self.add_foreign();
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
        let file = self.segment.files.open_uncached(FileKind::Log, OpenMode::Read);
        let cold = file.ok().filter(needs_disk);
        let progress = self.step(bytes);
        if let Some(file) = cold {
            // Only an optimization, so an error does not matter.
            let _ = file.drop_cache_range(from, self.at.saturating_sub(from));
        }
        progress
    }

    fn walk(&mut self, file: &dyn DiskFile, bytes: u64) -> io::Result<()> {
        if self.at == 0 && self.segment.is_foreign(file)? {
            self.add_foreign();
            return Ok(());
        }
        let size = self.segment.size;
        let until = self.at.saturating_add(bytes.max(1));
        let mut scanner = Scanner::whole(file, self.at, size);
        while self.at < until.min(size) {
            match scanner.next_verified()? {
                Scanned::Batch(position, header) if self.fits(&header, self.open) => {
                    self.pass(position, &header)
                }
                Scanned::Batch(..) if self.has_passed_last_batch() => {
                    self.add_repeated();
                    break;
                }
                Scanned::Batch(position, header) => self.add_misplaced(position, &header),
                Scanned::End => break,
                // A truncation has cut the file. The caller drops all that was read.
                Scanned::Torn(_) if self.segment.files.check().is_err() => break,
                Scanned::Torn(why) => {
                    self.skip(file, &why)?;
                    scanner = Scanner::whole(file, self.at, size);
                }
            }
            self.at = scanner.position();
        }
        Ok(())
    }

    /// The file holds another segment, so none of its batches counts.
    fn add_foreign(&mut self) {
        let base = self.segment.base();
        log_limited!(
            error, self.log.id(), directory = %self.log.path().display(), segment = %base,
            "a segment is older than the log, or belongs to another partition or a deleted topic; \
             another replica will supply the records. If there is none, put the right file back, \
             and restart the broker"
        );
        self.add(BatchPosition { offset: base, position: 0 }, self.segment.end, self.segment.size);
        self.at = self.segment.size;
        self.expected = self.segment.end;
    }

    fn add_unreadable_rest(&mut self, error: &StorageError) {
        log_limited!(
            error, self.log.id(), %error,
            "a segment cannot be read; another replica will supply its records. If there is none, \
             put the right file back, and restart the broker"
        );
        let from = BatchPosition { offset: self.expected, position: self.at };
        self.add(from, self.segment.end, self.segment.size);
        self.at = self.segment.size;
        self.expected = self.segment.end;
    }

    fn has_passed_last_batch(&self) -> bool {
        self.expected >= self.segment.end && self.passed == self.at && self.gap.is_none()
    }

    /// Further batches follow the last one, as after a copy that was resumed. Readers of the last one meet them.
    fn add_repeated(&mut self) {
        self.add(self.last, self.segment.end, self.segment.size);
        self.at = self.segment.size;
    }

    /// The file is missing, or it ends before the next segment begins.
    fn add_missing_rest(&mut self) {
        let from = self.expected;
        let to = self.segment.end;
        log_limited!(
            error, self.log.id(), directory = %self.log.path().display(), %from, %to,
            accept_with = names::accepted_gap(from),
            "records are missing, since a segment file is missing, too short or damaged at its \
             end; another replica will supply them. If there is none, put the file back, or \
             accept the loss by creating the named empty file in this partition's directory on \
             each of its brokers, and restart them"
        );
        // The last batch may instead have been lowered within the gap before it. A repair must not keep it.
        let start = self.gap.unwrap_or(BatchPosition { offset: from, position: self.at });
        self.add(start, to, self.segment.size);
        self.at = self.segment.size;
        self.expected = to;
    }

    /// Whether a batch belongs at its place. Behind damage, its offset is not known.
    fn fits(&self, header: &Header, is_behind_damage: bool) -> bool {
        let state = self.log.state();
        let dense = !is_behind_damage && header.next_offset() > state.facts.gaps_end;
        let place = BatchPlace { expected: self.expected, limit: self.segment.end, dense };
        place.check(header).is_ok() && state.knows_epoch(header) && !state.has_unknown_holes(header)
    }

    fn pass(&mut self, position: u64, header: &Header) {
        let offset = self.expected;
        let begins = header.base_offset;
        self.gap = (begins > offset).then_some(BatchPosition { offset, position });
        self.close(begins, position);
        if self.passed == position {
            let shifted = self.offsets.add(&self.log, &self.segment, position, *header);
            self.add_shifted(shifted, begins, position);
        } else {
            self.offsets.resume((position, *header), begins);
        }
        self.last = BatchPosition { offset: begins, position };
        self.batches.add(header);
        self.passed = position + header.size as u64;
        self.expected = header.next_offset();
    }

    /// The true offsets of a shifted batch may lie anywhere up to the next one, at `to` and `resume`.
    fn add_shifted(&mut self, shifted: Option<Shifted>, to: Offset, resume: u64) {
        if let Some(Shifted { from, position }) = shifted {
            self.add(BatchPosition { offset: from, position }, to, resume);
        }
    }

    /// This batch or the one before it has a wrong offset.
    fn add_misplaced(&mut self, position: u64, header: &Header) {
        let overlapped = self.gap.take().filter(|gap| {
            (gap.offset..self.expected.min(self.segment.end)).contains(&header.base_offset)
        });
        // The gap may come from compaction, so either of the two may be wrong.
        self.doubtful = overlapped.map(|_| (position, *header));
        let from = overlapped.unwrap_or(BatchPosition { offset: self.expected, position });
        self.expected = from.offset;
        self.add(from, from.offset.next(), position + header.size as u64);
        self.open = true;
    }

    /// Ends the last range at `offset`, if its end is not known yet.
    fn close(&mut self, offset: Offset, position: u64) {
        // A batch whose offset was lowered leaves a gap behind it.
        let cleared = self.doubtful.take().filter(|(_, header)| header.next_offset() == offset);
        if std::mem::take(&mut self.open)
            && let Some(last) = self.found.last_mut()
        {
            let (resume, to) =
                cleared.map_or((position, offset), |(at, header)| (at, header.base_offset));
            self.gap = None;
            self.expected = self.expected.max(offset);
            last.to = last.to.max(to);
            last.resume = resume;
        }
    }

    /// Continues at the next intact batch, behind bytes that are no valid batch.
    fn skip(&mut self, file: &dyn DiskFile, why: &str) -> io::Result<()> {
        let offset = self.expected;
        let position = self.at;
        self.gap = None;
        let (at, to) = self.next_intact(file)?.unwrap_or((self.segment.size, self.segment.end));
        log_limited!(
            warn, self.log.id(), directory = %self.log.path().display(), segment = %self.segment.base(),
            position, %offset, why, "a batch is damaged; check the disk"
        );
        self.add(BatchPosition { offset, position }, to, at);
        self.open = false;
        self.at = at;
        self.expected = to.max(offset);
        Ok(())
    }

    /// The position and offset of the next intact batch behind the damaged one. Tries the length of
    /// the damaged batch first, then the entries of the index.
    fn next_intact(&self, file: &dyn DiskFile) -> io::Result<Option<(u64, Offset)>> {
        if let Scanned::Batch(at, header) =
            Scanner::headers(file, self.at, self.segment.size).next_header()?
            && let Some(found) = self.intact_at(file, at + header.size as u64)?
        {
            return Ok(Some(found));
        }
        let files = &self.segment.files;
        let unwritten =
            self.log.state().segment_of(files).map(|segment| segment.index.offsets.clone());
        if let Ok(index) = files.open_uncached(FileKind::Index, OpenMode::Read) {
            let index = index.as_ref();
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
        match Scanner::whole(file, at, self.segment.size).next_verified()? {
            Scanned::Batch(_, header) if self.fits(&header, true) => {
                Ok(Some((at, header.base_offset)))
            }
            _ => Ok(None),
        }
    }

    fn add(&mut self, from: BatchPosition, to: Offset, resume: u64) {
        if from.offset >= self.segment.end {
            self.has_surplus = true;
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
            segment: self.segment.base(),
            position: from.position,
            resume,
        });
    }

    fn record_damage(&mut self) {
        let log = &self.log;
        let mut state = log.state();
        let Some(place) = state.place_of(&self.segment.files) else { return };
        let log_start = state.log_start;
        let is_new = state.damages.set(self.segment.base(), std::mem::take(&mut self.found));
        state.segments[place].has_surplus = self.has_surplus;
        state.segments[place].behind_deleted_damage =
            state.damages.search_from(self.segment.base(), log_start);
        state.damages.forget_before(log_start);
        log.note_change();
        if is_new && let Some(first) = state.damages.first() {
            drop(state);
            tracing::error!(
                partition = %log.id(), topic = %log.topic(), segment = %self.segment.base(), %first,
                "a log is damaged on its disk and must be fetched from another replica; check the disk"
            );
            log.context.scrubbed.lock().damages += 1;
            log.context.options.events.damaged(log.id());
        }
    }
}

impl Log {
    /// The base of the first segment with damage. Replication must fetch the log anew from there: the file
    /// may be that of another log, and its first batches may fit by chance.
    pub fn first_damaged_segment(&self) -> Option<Offset> {
        let state = self.state();
        let in_range =
            state.damages.first().map(|first| state.segments[state.floor(first)].base.min(first));
        in_range.into_iter().chain(state.unproven_from()).min().or_else(|| state.damaged_from())
    }

    /// The first damaged offset.
    pub fn damaged_from(&self) -> Option<Offset> {
        self.state().damaged_from()
    }

    /// Verifies a whole segment and records damage; may wait for the disk for long.
    pub(crate) fn verify_segment(&self, files: &SegmentFiles) -> Result<(), StorageError> {
        let state = self.state();
        let segment = state.view(state.place_of(files).ok_or(StorageError::Replaced)?);
        drop(state);
        let mut verifier = SegmentVerifier::of(self.arc(), segment);
        while let VerifyProgress::More(_) = verifier.step(STEP_BYTES)? {}
        files.check()
    }

    /// Like [`Log::verify_segment`], for the segment that holds `offset` now.
    pub(crate) fn verify_segment_at(&self, offset: Offset) -> Result<(), StorageError> {
        let state = self.state();
        let files = state.segments[state.floor(offset)].files.clone();
        drop(state);
        self.verify_segment(&files)
    }

    /// Records the damage that a truncation to `to` has met; may wait for the disk for long. If the batches show
    /// none, or the repair itself has met more damage, the whole log is unproven.
    pub(crate) fn find_damage_before(&self, to: Offset) -> Result<(), StorageError> {
        let was_repair = self.first_damaged_segment() == Some(to);
        match self.verify_segment_at(to) {
            Err(StorageError::Replaced) => return Ok(()),
            Err(error) if !error.is_wrong_file() => return Err(error),
            _ => {}
        }
        if !was_repair && self.first_damaged_segment().is_some_and(|damaged| damaged <= to) {
            return Ok(());
        }
        self.state().facts.doubt(Offset::ZERO);
        Ok(())
    }

    /// Soon records the segments whose file is gone as damaged. A read has missed a file, which may be a mere index.
    pub(crate) fn look_for_missing_segments(&self) {
        let log = self.arc();
        let tasks = self.context.host.tasks.clone();
        let looking = move || {
            let state = log.state();
            let sound = state.live_segments().iter().filter(|one| !state.damages.is_in(one.base));
            let files = Vec::from_iter(sound.map(|segment| segment.files.clone()));
            drop(state);
            let disk = &log.context.host.disk;
            for files in files.iter().filter(|files| !disk.exists(&files.path(FileKind::Log))) {
                // A disk that fails takes the directory offline. Reads meet all other errors again.
                let _ = log.verify_segment(files);
            }
        };
        self.context.host.tasks.spawn(async move { tasks.blocking(looking).await });
    }

    /// Verifies the segments that did not end at the next one when the log was opened.
    pub(crate) fn verify_suspects(&self, bases: &[Offset]) {
        for base in bases {
            // A disk that fails takes the directory offline. Reads meet all other errors again.
            let _ = self.verify_segment_at(*base);
        }
        if !bases.is_empty() {
            self.report_doubtful_producers();
        }
    }

    /// Tells replication of doubtful producers, unless the damage behind them is reported.
    pub(crate) fn report_doubtful_producers(&self) {
        let state = self.state();
        if state.has_doubtful_producers && state.damages.first().is_none() {
            drop(state);
            log_limited!(
                error, self.id(), partition = %self.id(), topic = %self.topic(),
                "a deleted batch is damaged, so this log's producers and transactions may be \
                 incorrect; the log is fetched again if another replica exists; check the disk"
            );
            self.note_change();
            self.context.options.events.damaged(self.id());
        }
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
