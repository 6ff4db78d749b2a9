//! The compaction of one log, in steps (Kafka class `Cleaner`).
//!
//! It first reads the dirty part and maps each key to its newest offset, as far as memory allows.
//! Then it writes all segments up to there anew, without records that are not the newest of their
//! key. Between two steps the task may pause or stop. If the log is truncated or deleted meanwhile,
//! the compaction ends with [`StorageError::Replaced`], and is tried again later.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use millrace_model::{Offset, Timestamp};
use millrace_protocol::batch::check_record_sizes;

use super::cleanable_range::Range;
use super::cleaned_segment::CleanedSegment;
use super::filter::{self, FilterResult, Rules};
use super::offset_map::OffsetMap;
use super::pace::Stepwise;
use super::transactions::{CleanedTransactions, TransactionOutcomes};
use crate::batch::{self, BatchPlace, Header};
use crate::error::{IfExists, StorageError};
use crate::index;
use crate::log::offset_check::{OffsetCheck, SHIFTED};
use crate::log::{Log, LogMode};
use crate::manifest::Prefix;
use crate::names::{CLEANED_SUFFIX, FileKind};
use crate::open_files::SegmentNumber;
use crate::producers::TxnIndexBuilder;
use crate::scan::{ReadBuffer, Scanned, Scanner};
use crate::segment_files::SegmentFiles;
use crate::segment_view::{CompleteSegment, FOREIGN};
use crate::settings::LogSettings;
use crate::writer::{MAX_SEGMENTS_IN_A_JOB, Replacement, remove_cleaned};

/// Bytes between two yields of the processor: a tenth of a millisecond of work.
pub(super) const YIELD_INTERVAL_BYTES: u64 = 64 << 10;

/// Pages are released in ranges of this size, the largest that the kernel uses.
const RELEASE_BYTES: u64 = 2 << 20;

/// A marker has 78 bytes, and a few more with a delete horizon.
const MAX_MARKER_BYTES: usize = 96;

/// The result of a step.
pub(crate) enum CleaningProgress {
    /// This many bytes were read and written. There is more to do.
    Moved(u64),
    /// The writer must replace segments by a compacted one.
    Replace(Box<Replacement>),
    /// The log is compacted up to this offset.
    Done(Offset),
}

/// The state of the second phase.
struct Rewriting {
    /// Each group of segments becomes one segment.
    groups: VecDeque<Vec<CompleteSegment>>,
    /// Number of completely read segments of the first group.
    done: usize,
    output: Option<CleanedSegment>,
    /// The offset behind the last batch that was read.
    read_end: Offset,
    /// The batches that were read of the current segment.
    read_batches: Prefix,
    rules: Rules,
}

/// Totals for the log line.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stats {
    pub(crate) read_bytes: u64,
    pub(crate) left_bytes: u64,
    pub(crate) keys: usize,
}

pub(crate) struct Cleaning {
    log: Arc<Log>,
    range: Range,
    /// The generation of the log that this compaction is based on.
    pub(crate) generation: u64,
    now: Timestamp,
    /// The last buffer read, and its segment.
    window: Option<(SegmentNumber, ReadBuffer)>,
    /// Where the next batch belongs.
    place: BatchPlace,
    offsets: OffsetCheck,
    map: OffsetMap,
    outcomes: Option<TransactionOutcomes>,
    transactions: CleanedTransactions,
    /// The aborted transactions that still have batches in the new segments.
    aborted: TxnIndexBuilder,
    /// Segments whose keys are not mapped yet.
    unmapped: VecDeque<CompleteSegment>,
    rewriting: Option<Box<Rewriting>>,
    /// The position in the segment that is being read.
    at: u64,
    /// Time in which other tasks ran.
    yielded_time: Duration,
    pub(crate) stats: Stats,
}

impl Stepwise for Cleaning {
    fn take_yielded_time(&mut self) -> Duration {
        std::mem::take(&mut self.yielded_time)
    }
}

impl Cleaning {
    pub(crate) fn begin(log: Arc<Log>, range: Range, map: OffsetMap, now: Timestamp) -> Cleaning {
        Cleaning {
            unmapped: sources(&log, range.first_dirty, range.upper).into(),
            log,
            range,
            generation: range.generation,
            now,
            window: None,
            place: BatchPlace::at(Offset::ZERO),
            offsets: OffsetCheck::default(),
            map,
            outcomes: None,
            transactions: CleanedTransactions::default(),
            aborted: TxnIndexBuilder::default(),
            rewriting: None,
            at: 0,
            yielded_time: Duration::ZERO,
            stats: Stats::default(),
        }
    }

    fn check(&self) -> Result<(), StorageError> {
        let state = self.log.state();
        let same = state.mode == LogMode::Open && state.generation == self.generation;
        if same && !self.log.is_offline() { Ok(()) } else { Err(StorageError::Replaced) }
    }

    /// Reads and writes about `limit` bytes; may wait for the disk.
    pub(crate) fn step(&mut self, limit: u64) -> Result<CleaningProgress, StorageError> {
        self.check()?;
        let Some(mut work) = self.rewriting.take() else { return self.map_keys(limit) };
        let step = self.rewrite_segments(&mut work, limit);
        self.rewriting = Some(work);
        step
    }

    /// Removes the unfinished output.
    pub(crate) fn abandon(&mut self) {
        if let Some(output) = self.rewriting.take().and_then(|work| work.output) {
            // The next compaction or start removes what remains.
            let _ = remove_cleaned(&output.segment.files);
        }
    }

    /// Records the damage of a segment, unless it has left the log since it was read.
    fn found_damage(&self, segment: &SegmentFiles, why: &str) -> StorageError {
        let examined = self.log.verify_segment(segment);
        examined.err().unwrap_or_else(|| StorageError::corrupt(&segment.path(FileKind::Log), why))
    }

    /// Reads about `limit` bytes of a segment from `at` on and calls `visit` for each batch. Returns
    /// the next position; `None` at the end, or if `visit` returned false.
    fn walk(
        &mut self,
        source: &CompleteSegment,
        at: u64,
        limit: u64,
        mut visit: impl FnMut(&mut Cleaning, &[u8], &Header) -> Result<bool, StorageError>,
    ) -> Result<Option<u64>, StorageError> {
        let log = self.log.clone();
        let files = &source.files;
        let window = self.window.take().filter(|(read_of, _)| *read_of == files.number);
        if at == 0 || window.is_none() {
            self.place.expected = source.base();
            self.offsets = OffsetCheck::default();
        }
        self.place.limit = source.end;
        if source.size == 0 {
            return self.check_end(source).map(|()| None);
        }
        let file = files.open(FileKind::Log)?;
        if files.checked(FileKind::Log, source.is_foreign(&*file))? {
            return Err(self.found_damage(files, FOREIGN));
        }
        let window = window.map(|(_, buffer)| buffer).unwrap_or_default();
        let mut scanner = Scanner::resume(file.as_ref(), at, source.size, window);
        let max_record_bytes = log.settings().max_decompressed_message_bytes;
        let mut yielded_at = at;
        while scanner.position() < at + limit {
            if scanner.position() - yielded_at >= YIELD_INTERVAL_BYTES {
                yielded_at = scanner.position();
                let began = log.context.host.clock.now();
                log.context.host.tasks.yield_thread();
                self.yielded_time += log.context.host.clock.now() - began;
            }
            let (position, header) = match files.checked(FileKind::Log, scanner.next_verified())? {
                Scanned::End => return self.check_end(source).map(|()| None),
                Scanned::Batch(position, header) => (position, header),
                Scanned::Torn(why) => return Err(self.found_damage(files, &why)),
            };
            let knows_epoch = log.state().knows_epoch(&header);
            let fits = self.place.advance(&header, knows_epoch);
            fits.map_err(|why| self.found_damage(files, &why))?;
            if self.offsets.add(&log, source, position, header).is_some() {
                return Err(self.found_damage(files, SHIFTED));
            }
            let bytes = files.checked(FileKind::Log, scanner.batch(position, &header))?;
            check_record_sizes(bytes, &header, max_record_bytes)
                .map_err(StorageError::Oversized)?;
            if !visit(self, bytes, &header)? {
                return Ok(None);
            }
        }
        let position = scanner.position();
        self.window = Some((files.number, scanner.buffer));
        Ok(Some(position))
    }

    /// Fails if records are missing behind the last batch. A merged segment would hide that.
    fn check_end(&mut self, source: &CompleteSegment) -> Result<(), StorageError> {
        if self.offsets.finish(&self.log, source, source.end).is_some() {
            return Err(self.found_damage(&source.files, SHIFTED));
        }
        if source.must_reach_end && self.place.expected < source.end {
            return Err(self.found_damage(&source.files, "it ends before the next segment"));
        }
        Ok(())
    }

    fn map_keys(&mut self, limit: u64) -> Result<CleaningProgress, StorageError> {
        let Some(source) = self.unmapped.front().cloned() else { return self.begin_rewriting() };
        let mut start = self.at;
        let first_dirty = self.range.first_dirty;
        if start == 0 && source.base() < first_dirty {
            // If the search fails, the walk from the beginning finds out why.
            start = source.seek(first_dirty).ok().flatten().map_or(0, |(position, _)| position);
        }
        let mut full = false;
        let walked = self.walk(&source, start, limit, |cleaning, bytes, header| {
            full = !cleaning.map_batch(bytes, header)?;
            Ok(!full)
        })?;
        let end = walked.unwrap_or(source.size).min(source.size);
        let moved = end.saturating_sub(start);
        self.stats.read_bytes += moved;
        if full {
            return self.begin_rewriting();
        }
        self.at = walked.unwrap_or(0);
        if walked.is_none() {
            // There may be a gap before the next segment, from an earlier compaction.
            self.map.latest = source.end.min(self.range.upper).plus(-1);
            self.unmapped.pop_front();
        }
        Ok(CleaningProgress::Moved(moved))
    }

    /// Maps the keys of a batch. Returns false if the map is full or the range ends.
    fn map_batch(&mut self, bytes: &[u8], header: &Header) -> Result<bool, StorageError> {
        if header.is_transactional() && self.outcomes.is_none() {
            self.collect_outcomes(header.base_offset)?;
        }
        if header.base_offset >= self.range.upper {
            self.map.latest = self.range.upper.plus(-1);
            return Ok(false);
        }
        if header.is_control() {
            let marker = filter::control_type(bytes).map_err(|why| self.damaged(header, &why))?;
            self.transactions.on_control_batch(header, marker);
        } else if !self.transactions.on_batch(header) {
            let records = batch::records(bytes).map_err(|why| self.damaged(header, &why))?;
            let mut rest = records.iter();
            while let Some(next) = self.map.hash_next(&mut rest) {
                for hashed in next {
                    let (record, key) =
                        hashed.map_err(|error| self.damaged(header, &error.to_string()))?;
                    if let Some(key) = key
                        && record.offset >= self.range.first_dirty
                        && !self.map.put(key, record.offset)
                    {
                        return Ok(false);
                    }
                }
            }
        }
        if header.last_offset() >= self.range.first_dirty {
            self.map.latest = header.last_offset();
        }
        Ok(true)
    }

    fn damaged(&self, header: &Header, why: &str) -> StorageError {
        StorageError::corrupt(
            &self.log.path(),
            format!("the batch at {}: {why}", header.base_offset),
        )
    }

    /// Finds the outcomes of all transactions from offset `from` on, by headers. Records of an open
    /// transaction do not replace older ones.
    fn collect_outcomes(&mut self, from: Offset) -> Result<(), StorageError> {
        let state = self.log.state();
        let places = state.floor(from)..state.segments.len();
        let sources: Vec<_> = places.map(|place| state.view(place)).collect();
        let committed = state.high_watermark;
        drop(state);
        let mut outcomes = TransactionOutcomes::default();
        'segments: for source in sources.iter().filter(|source| source.size > 0) {
            let files = &source.files;
            let file = files.open(FileKind::Log)?;
            let mut scanner = Scanner::headers(file.as_ref(), 0, source.size);
            loop {
                let (at, header) = match files.checked(FileKind::Log, scanner.next_header())? {
                    Scanned::Batch(at, header) => (at, header),
                    Scanned::End => break,
                    Scanned::Torn(why) => return Err(self.found_damage(files, &why)),
                };
                let is_decided =
                    || outcomes.first_open().is_none_or(|first| first >= self.range.upper);
                if header.next_offset() > committed
                    || (at == 0 && source.base() >= self.range.upper && is_decided())
                {
                    break 'segments;
                }
                let mut marker = None;
                // If a damaged marker were passed over, the producer's next one would decide.
                if header.is_control() || header.size <= MAX_MARKER_BYTES {
                    let bytes = files.checked(FileKind::Log, scanner.batch(at, &header))?;
                    if !batch::crc_matches(bytes) {
                        return Err(self.found_damage(files, "a checksum does not match"));
                    }
                    if header.is_control() {
                        marker = filter::control_type(bytes)
                            .map_err(|why| self.damaged(&header, &why))?;
                    }
                }
                // Mapping does not pass the markers before `from`, so it must not know their aborts.
                if header.is_transactional() && header.base_offset >= from {
                    outcomes.add(&header, marker);
                }
            }
        }
        if let Some(undecided) = outcomes.first_open().filter(|first| *first < self.range.upper) {
            let state = self.log.state();
            self.range.upper = state.segments[state.floor(undecided)].base;
            if self.range.upper <= self.range.first_dirty {
                // The marker is committed, but not written here yet.
                return Err(StorageError::Busy);
            }
        }
        self.transactions = CleanedTransactions::new(&outcomes);
        self.outcomes = Some(outcomes);
        Ok(())
    }

    fn begin_rewriting(&mut self) -> Result<CleaningProgress, StorageError> {
        self.stats.keys = self.map.len();
        let end = self.map.latest.next();
        if end <= self.range.first_dirty {
            if self.log.bounds().log_start > self.range.first_dirty {
                // The dirty segments were deleted since the range was chosen.
                return Err(StorageError::Replaced);
            }
            return Ok(CleaningProgress::Done(self.range.first_dirty));
        }
        // An earlier compaction may have left its output.
        let folder = self.log.folder();
        for name in folder.list()?.iter().filter(|name| name.ends_with(CLEANED_SUFFIX)) {
            folder.remove(name)?;
        }
        let settings = self.log.settings();
        let keeps_gaps = self.log.directory().losses.has(self.log.id());
        let groups = group(sources(&self.log, Offset::ZERO, end), &settings, keeps_gaps)?;
        self.transactions =
            self.outcomes.as_ref().map(CleanedTransactions::new).unwrap_or_default();
        // The trusted time may lag, and a horizon that counted from it would come too early.
        let own_now = self.log.context.own_now();
        let rules = Rules {
            keeps_expired: settings.keeps_expired,
            now: self.now,
            new_horizon: Timestamp(own_now.get().saturating_add(settings.delete_retention_ms)),
            upper: self.range.upper,
            last_records: self.log.state().producers.last_batches(),
        };
        let read_end = self.log.bounds().log_start;
        self.rewriting = Some(Box::new(Rewriting {
            groups,
            done: 0,
            output: None,
            read_end,
            read_batches: Prefix::default(),
            rules,
        }));
        self.at = 0;
        Ok(CleaningProgress::Moved(0))
    }

    fn rewrite_segments(
        &mut self,
        work: &mut Rewriting,
        limit: u64,
    ) -> Result<CleaningProgress, StorageError> {
        let Some(group) = work.groups.front() else {
            return Ok(CleaningProgress::Done(self.map.latest.next()));
        };
        let output = match work.output.take() {
            Some(output) => output,
            None => CleanedSegment::create(&self.log, &group[0].files)?,
        };
        let Some(source) = group.get(work.done) else {
            let replaced = work.groups.pop_front().unwrap_or_default();
            work.done = 0;
            return self.finish(output, replaced);
        };
        let output = work.output.insert(output);
        if self.at == 0 {
            work.read_batches = source.nothing_read();
        }
        let rules = &work.rules;
        let mut written = 0;
        let walked = self.walk(source, self.at, limit, |this, bytes, header| {
            let kept = filter::filter(bytes, header, &this.map, &mut this.transactions, rules);
            let kept = kept.map_err(|why| this.damaged(header, &why))?;
            work.read_batches.add(header);
            let expected = std::mem::replace(&mut work.read_end, header.next_offset());
            let lacks_records = expected.plus(header.record_count.into()) < header.next_offset();
            // In the dirty part, that is the work of Kafka, an older release or another replica.
            let has_unknown_drops = lacks_records && header.next_offset() > this.range.first_dirty;
            if has_unknown_drops || (kept != FilterResult::Whole && rules.may_drop_expired(header))
            {
                output.dropped_end = header.next_offset();
            }
            match kept {
                FilterResult::Whole => written += output.add(bytes, &mut this.aborted)?,
                FilterResult::Part(bytes) => written += output.add(&bytes, &mut this.aborted)?,
                FilterResult::Nothing => output.note_dropped(header),
            }
            Ok(true)
        })?;
        if walked.is_none() && source.is_other_version(work.read_batches) {
            return Err(self.found_damage(&source.files, FOREIGN));
        }
        let read = walked.unwrap_or(source.size).saturating_sub(self.at);
        self.stats.read_bytes += read;
        self.release(source, self.at, walked);
        self.at = walked.unwrap_or(0);
        work.done += usize::from(walked.is_none());
        Ok(CleaningProgress::Moved(read + written))
    }

    /// Completes the segment that replaces one group.
    fn finish(
        &mut self,
        new: CleanedSegment,
        replaced: Vec<CompleteSegment>,
    ) -> Result<CleaningProgress, StorageError> {
        let log = self.log.clone();
        let generation = self.generation;
        let CleanedSegment { dropped_marker, dropped_end, .. } = new;
        let files = new.segment.files.clone();
        let segment = new.finish(&mut self.aborted).inspect_err(|_| _ = remove_cleaned(&files))?;
        self.stats.left_bytes += segment.size;
        let mapped_end = self.map.latest.next();
        let replacement = Replacement {
            log,
            segment,
            replaced,
            generation,
            dropped_marker,
            dropped_end,
            mapped_end,
        };
        Ok(CleaningProgress::Replace(Box::new(replacement)))
    }

    /// Releases rewritten pages from the page cache in small ranges. Removing the file would
    /// release them at once, which occupies a core for some 10 ms for 100 MB. Unsynced pages need
    /// not be written any more.
    fn release(&self, source: &CompleteSegment, from: u64, until: Option<u64>) {
        let from = from - from % RELEASE_BYTES;
        let until = until.map_or(source.size, |until| until - until % RELEASE_BYTES);
        if until > from
            && !self.log.state().unsynced_closed_segments.contains(&source.base())
            && let Ok(file) = source.files.open(FileKind::Log)
        {
            // Releasing pages is only a hint, so errors are ignored.
            let _ = file.drop_cache_range(from, until - from);
        }
    }
}

/// The complete segments that reach into a range.
fn sources(log: &Log, from: Offset, to: Offset) -> Vec<CompleteSegment> {
    log.state().complete_segments(from).take_while(|source| source.base() < to).collect()
}

/// Groups segments so that each group fits in one by size, indexes and offsets (Kafka method
/// `Cleaner.groupSegmentsBySize`). With `keeps_gaps`, a gap ends its group, so that an operator can still put the
/// missing segment back.
fn group(
    sources: Vec<CompleteSegment>,
    settings: &LogSettings,
    keeps_gaps: bool,
) -> Result<VecDeque<Vec<CompleteSegment>>, StorageError> {
    let mut groups: VecDeque<Vec<CompleteSegment>> = VecDeque::new();
    // Bytes of the last group's batches, offset indexes and time indexes.
    let mut sums = [0; 3];
    for source in sources {
        let offsets = index_bytes(&source, FileKind::Index)?;
        let times = index_bytes(&source, FileKind::TimeIndex)?;
        sums = [sums[0] + source.size, sums[1] + offsets, sums[2] + times];
        if let Some(last) = groups.back_mut()
            && (!keeps_gaps || last.iter().all(|earlier| earlier.must_reach_end))
            && last.len() < MAX_SEGMENTS_IN_A_JOB
            && sums[0] <= settings.segment_bytes.min(i32::MAX as u64 / 2)
            && sums[1].max(sums[2]) <= settings.segment_index_bytes
            && index::relative(last[0].base(), source.end).is_some()
        {
            last.push(source);
        } else {
            sums = [source.size, offsets, times];
            groups.push_back(vec![source]);
        }
    }
    Ok(groups)
}

fn index_bytes(segment: &CompleteSegment, kind: FileKind) -> Result<u64, StorageError> {
    Ok(segment.files.read(kind, |file| file.len()).if_exists()?.unwrap_or(0))
}
