//! Opens the directory of one partition (Kafka class `LogLoader`).
//!
//! After a clean shutdown the files are used as they are. Otherwise all segments from the recovery
//! point on are scanned with checksums, and the log is truncated at the first batch that is not
//! whole. Batches before the recovery point were durable. If one of them has a wrong checksum, it
//! is recorded as damaged, so that replication fetches it again. If more is missing there, the log
//! is not opened, and its files are not changed, until an operator accepts the loss.
//!
//! A last segment that ends behind the recovery point is scanned after a clean shutdown too.

mod epochs;
mod gaps;
mod known_batches;
mod marks;
mod params;
mod producers;
pub(crate) mod progress;
mod set_aside;
mod start;
mod swaps;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_host::{log_grouped, log_limited};
use millrace_model::{LeaderEpoch, Offset, PartitionId, Timestamp};

use crate::batch::Header;
use crate::damaged_ranges::DamagedRanges;
use crate::end_mark::EndMark;
use crate::epochs::{Epochs, RecoveredEpochs};
use crate::error::{IoContext, StorageError};
use crate::files::Folder;
use crate::index::{ALL_IN_FILE, MAX_UNWRITTEN_ENTRIES, TimeProof};
use crate::log::LogState;
use crate::names::{self, ACCEPT_LOSS, FileKind, LOG_STARTS, LogName, RECOVERY_POINTS};
use crate::segment::{self, RebuiltSegment, Segment};
use crate::segment_files::SegmentFiles;
use crate::segment_mark::BatchDigest;
use crate::text_files::LogCheckpoint;
use crate::time_checksum::{self, SMALL_SEGMENT_BYTES};
use crate::txn_index::TxnIndex;
use epochs::EpochFile;
use gaps::LastBatches;
use marks::FoundMarks;
pub(crate) use params::LoadParams;
pub(crate) use producers::load_producers;

/// Progress is counted each time this number of bytes was scanned.
const PROGRESS_BYTES: u64 = 4 << 20;

pub(crate) struct LoadedLog {
    pub(crate) state: LogState,
    /// Number of scanned segments.
    pub(crate) scanned: usize,
    /// Bytes that were truncated.
    pub(crate) cut_bytes: u64,
    /// The bases of segments that must be verified: they do not end where the next one begins, have
    /// a batch with a wrong epoch, or contradict their mark.
    pub(crate) suspects: Vec<Offset>,
    /// A suspect may have damaged batches, and is not just another version of its segment.
    pub(crate) may_have_damaged_batches: bool,
    /// An operator has accepted that the log may end before its checkpoints.
    pub(crate) accepts_loss: bool,
}

/// Opens one log.
struct LogLoader<'a> {
    folder: &'a Arc<Folder>,
    name: &'a LogName,
    params: &'a LoadParams,
    recovery_point: Offset,
    high_watermark: Offset,
    /// This release has written the high watermark.
    has_tagged_end: bool,
    /// The checkpointed log start.
    log_start: Offset,
    epoch_file: EpochFile,
    end_mark: Option<EndMark>,
    marks: FoundMarks,
    /// The log may end before its checkpoints, also within a batch.
    accepts_loss: bool,
    now: Timestamp,
    /// The log is compacted up to this offset.
    cleaned: Option<Offset>,
    /// The gaps in a log that Kafka may have made; `None` after its first start.
    adopted_gaps: Option<Vec<Range<Offset>>>,
    /// The files in the folder.
    names: BTreeSet<String>,
    found: LoadedSegments,
}

/// The segments that are loaded so far, and what was found in them.
#[derive(Default)]
struct LoadedSegments {
    segments: Vec<Segment>,
    end: Offset,
    /// Where the batches of the last segment end; `None` if a header is damaged.
    segment_end: Option<Offset>,
    suspects: Vec<Offset>,
    /// The base of the segment that contradicts the batches mark.
    other_version: Option<Offset>,
    epochs: RecoveredEpochs,
    /// Whether there are batches whose epochs were not compared with the file.
    has_unclaimed: bool,
    /// See [`LogState::has_ordered_gap`].
    has_ordered_gap: bool,
    last_batch: Option<Header>,
    scanned: Vec<Offset>,
    /// The bases of the scanned segments that have transactional batches.
    transactional: BTreeSet<Offset>,
    cut_bytes: u64,
    damages: DamagedRanges,
}

/// Opens a partition's directory. With `maybe_kafkas`, Kafka may have made it.
pub(crate) fn open(
    folder: &Arc<Folder>,
    name: &LogName,
    id: PartitionId,
    params: &LoadParams,
    mut checkpoint: LogCheckpoint,
    maybe_kafkas: bool,
) -> Result<LoadedLog, StorageError> {
    let mut names: BTreeSet<String> = folder.list()?.into_iter().collect();
    let end_mark = EndMark::take(&mut names);
    let marks = FoundMarks::take(&mut names, id, &params.directory.context.history);
    let deleted = names.iter().filter_map(|name| names::parse_file(name.strip_suffix(".deleted")?));
    let last_deleted = deleted.map(|(base, _)| base).max();
    let has_marks = end_mark.is_some() || marks.prove_own_log();
    let deleted_by_others = last_deleted.filter(|_| !params.clean && !has_marks);
    let epoch_file = EpochFile::read(folder, id)?;
    // The identity may have lost its checksum, but Kafka writes none into the epoch file either.
    let was_here =
        epoch_file.has_checksum || names.contains(names::ADOPTED) || marks.prove_own_log();
    let is_new_here = maybe_kafkas && !was_here;
    let mut loader = LogLoader {
        folder,
        name,
        params,
        recovery_point: checkpoint.recovery_point.unwrap_or_default(),
        high_watermark: checkpoint.high_watermark.unwrap_or_default(),
        has_tagged_end: checkpoint.high_watermark_tag.is_some(),
        log_start: Offset::ZERO,
        epoch_file,
        end_mark,
        marks,
        accepts_loss: params.may_accept_loss && names.contains(ACCEPT_LOSS),
        now: params.directory.context.host.clock.wall(),
        cleaned: checkpoint.cleaned,
        adopted_gaps: is_new_here.then(Vec::new),
        names,
        found: LoadedSegments::default(),
    };
    loader.check_start(&mut checkpoint)?;
    loader.log_start = checkpoint.log_start.unwrap_or_default();
    loader.complete_swaps()?;
    let mut bases = names::bases(&loader.names, FileKind::Log);
    let is_orphan =
        |(base, kind)| kind != FileKind::Snapshot && bases.binary_search(&base).is_err();
    loader.remove_where(|name| names::parse_file(name).is_some_and(is_orphan))?;
    loader.follow_start_mark(&bases, &mut checkpoint)?;
    loader.mark_missing_start(&mut bases, deleted_by_others)?;
    loader.cut_unmarked_end(&mut bases)?;
    loader.begin_epochs(&bases, checkpoint.log_start)?;
    loader.found.end = bases.first().copied().unwrap_or(loader.log_start);
    loader.open_segments(&bases)?;
    if !loader.accepts_loss && loader.names.remove(ACCEPT_LOSS) {
        // A dormant log has proved whole.
        folder.end_acceptance()?;
    }
    // On a full disk the log waits for space: its epoch file must not get a checksum before this.
    loader.finish_adoption()?;
    loader.finish(checkpoint)
}

impl LogLoader<'_> {
    /// Whether the files end as a clean shutdown has left them.
    fn ends_cleanly(&self) -> bool {
        self.params.clean && !self.accepts_loss
    }

    /// Whether the folder has an end mark, or another file of a release that makes one.
    fn had_end_mark(&self) -> bool {
        self.end_mark.is_some() || self.epoch_file.has_tag || self.marks.prove_own_log()
    }

    fn remove(&mut self, name: &str) -> Result<(), StorageError> {
        if self.names.remove(name) { self.folder.remove(name) } else { Ok(()) }
    }

    fn remove_where(&mut self, which: impl Fn(&str) -> bool) -> Result<(), StorageError> {
        let mut names = self.names.extract_if(.., |name| which(name));
        names.try_for_each(|name| self.folder.remove(&name))
    }

    fn files(&self, base: Offset) -> Arc<SegmentFiles> {
        let cache = self.params.directory.context.handles.clone();
        SegmentFiles::new(base, self.folder.clone(), cache)
    }

    fn jitter_ms(&self) -> i64 {
        self.params.settings.jitter_ms(&self.params.directory.context.host.random)
    }

    fn next_base(&self, base: Offset) -> Option<Offset> {
        // File names sort like their offsets.
        let behind = self.names.range(names::file(base, FileKind::Log)..).skip(1);
        let mut files = behind.filter_map(|name| names::parse_file(name));
        files.find(|(_, kind)| *kind == FileKind::Log).map(|(next, _)| next)
    }

    fn open_segments(&mut self, bases: &[Offset]) -> Result<(), StorageError> {
        let point = self.recovery_point;
        let first_scanned = if self.ends_cleanly() { bases.len() } else { floor(bases, point) };
        for (place, base) in bases.iter().enumerate() {
            if !self.continues_at(*base, place > first_scanned)? {
                let why = "the end of the segment before it is lost";
                log_grouped!(warn, self.folder.path.display(), "truncating a log after a crash", %base, why);
                self.keep_committed(*base, 0, self.found.end)?;
                self.drop_from(&bases[place..])?;
                break;
            }
            if place < first_scanned {
                self.trust(*base, place + 1 == bases.len())?;
            } else if !self.scan(*base)? {
                self.drop_from(&bases[place + 1..])?;
                break;
            }
        }
        if self.found.end < point && !self.accepts_loss {
            let why = format!(
                "it ends at offset {}, but {RECOVERY_POINTS} says that it was durable up to {point}",
                self.found.end
            );
            return Err(StorageError::corrupt(&self.folder.path, why));
        }
        Ok(())
    }

    fn size(&self, base: Offset) -> Result<u64, StorageError> {
        let file = self.folder.reader(base, FileKind::Log)?;
        if self.params.maybe_unsynced {
            file.sync()?;
            file.handle.drop_cache().doing("syncing", &file.path)?;
        }
        file.len()
    }

    /// Uses a segment as it is, unless an index is missing or contradicts it.
    fn trust(&mut self, base: Offset, is_last: bool) -> Result<(), StorageError> {
        let size = self.size(base)?;
        self.found.has_unclaimed |= size > 0;
        let has = |kind| self.names.contains(&names::file(base, kind));
        if size > 0 && !(has(FileKind::Index) && has(FileKind::TimeIndex)) {
            return self.rebuild_loaded(base, size);
        }
        let mut segment = Segment::new(self.files(base), self.now, 0);
        segment.txn_index = TxnIndex::unread(size);
        let mut batches = LastBatches::default();
        if is_last {
            segment.jitter_ms = self.jitter_ms();
            let knows_end = base < self.recovery_point || self.had_end_mark();
            let end = segment.load(size, |header| batches.add(header))?;
            self.found.last_batch = batches.last.or(self.found.last_batch);
            match end {
                // A clean shutdown has put the recovery point at the end, so the last offset may be wrong.
                Some(end) if knows_end && self.recovery_point < end => {
                    return self.scan_durable(base, size);
                }
                Some(end) if self.prove_times(&mut segment)? => {
                    self.found.end = self.found.end.max(end)
                }
                _ => return self.rebuild_loaded(base, size),
            }
        } else {
            segment.size = size;
            segment.written = size;
            segment.index.written_offsets = ALL_IN_FILE;
            segment.index.written_times = ALL_IN_FILE;
            segment.index.proof = TimeProof::Unread;
            segment.max_timestamp = None;
            batches = LastBatches::read(&segment.files, size)?;
            segment.has_unverified_size = batches.miss_entry;
            let last = batches.last;
            self.found.last_batch = last.or(self.found.last_batch);
            self.found.segment_end =
                if size == 0 { Some(base) } else { last.map(|last| last.next_offset()) };
        }
        segment.has_time_by_index = size > 0;
        self.found.suspects.extend(batches.overlap.then_some(base));
        self.found.segments.push(segment);
        Ok(())
    }

    /// Gives the last segment the proof of its time index. False if the batches contradict that index.
    fn prove_times(&self, segment: &mut Segment) -> Result<bool, StorageError> {
        let has_file = self.names.contains(&names::file(segment.base, FileKind::TimeChecksum));
        let known =
            if has_file { time_checksum::read(&segment.files, self.marks.id)? } else { None };
        segment.index.has_checksum = known.is_some() && segment.size > SMALL_SEGMENT_BYTES;
        time_checksum::prove_loaded(segment, known)
    }

    fn rebuild_loaded(&mut self, base: Offset, size: u64) -> Result<(), StorageError> {
        log_grouped!(warn, self.folder.path.display(), "an index is missing or damaged; making it anew from the batches", %base);
        self.scan_durable(base, size)
    }

    /// Scans a segment that must be whole, and writes its indexes anew.
    fn scan_durable(&mut self, base: Offset, size: u64) -> Result<(), StorageError> {
        // The claims must reach the log end without a hole, and the next segments may not be scanned.
        let epochs = std::mem::take(&mut self.found.epochs);
        let mut rebuilt = self.rebuild(base, size, Offset(i64::MAX))?;
        self.found.epochs = epochs;
        if let Some((bytes, why)) = rebuilt.torn {
            let why = format!("{why}, {bytes} bytes before the end of segment {base}");
            return Err(StorageError::corrupt(&self.folder.path, why));
        }
        rebuilt.segment.write_index()?;
        self.keep(rebuilt)
    }

    /// Scans a segment. A wrong checksum before `durable` is damage; the batches behind it are
    /// kept.
    fn rebuild(
        &mut self,
        base: Offset,
        size: u64,
        durable: Offset,
    ) -> Result<RebuiltSegment, StorageError> {
        let params = segment::RebuildParams {
            base,
            size,
            interval_bytes: self.params.settings.index_interval_bytes,
            now: self.now,
            durable,
            below: self.next_base(base),
            committed: self.high_watermark,
            recovery_point: self.recovery_point,
            log_start: self.log_start,
            cleaned: self.cleaned.unwrap_or_default(),
            end_mark: self.end_mark,
            had_end_mark: self.had_end_mark(),
            has_known_holes: self.marks.is_as_appended(base),
        };
        let file = self.folder.reader(base, FileKind::Log)?;
        let mut uncounted = 0;
        let known = self.known_batches(base);
        let mut digest = BatchDigest::default();
        let rebuilt =
            segment::rebuild(&self.files(base), file.handle.as_ref(), &params, |header| {
                digest.add(header);
                if known.is_some_and(|known| known.is_contradicted_by(header, digest)) {
                    self.found.other_version = Some(base);
                }
                self.found.epochs.claim(header);
                self.found.last_batch = Some(*header);
                self.found.transactional.extend(header.is_transactional().then_some(base));
                uncounted += header.size as u64;
                if uncounted >= PROGRESS_BYTES {
                    self.params.progress.advance(0, std::mem::take(&mut uncounted));
                }
            });
        self.params.progress.advance(0, uncounted);
        rebuilt.doing("reading", &file.path)
    }

    fn keep(&mut self, rebuilt: RebuiltSegment) -> Result<(), StorageError> {
        let mut segment = rebuilt.segment;
        let path = self.folder.path.display();
        for range in &rebuilt.damaged {
            log_limited!(error, path, directory = %path, from = %range.from, to = %range.to, "a batch is damaged and must be fetched from another replica; check the disk");
        }
        self.found.damages.set(segment.base, rebuilt.damaged);
        segment.txn_index = TxnIndex::unread(segment.size);
        // The segment may have lost batches.
        self.remove(&names::file(segment.base, FileKind::TxnChecksum))?;
        self.remove(&names::file(segment.base, FileKind::TxnIndex))?;
        self.remove(&names::file(segment.base, FileKind::TimeChecksum))?;
        if segment.size > SMALL_SEGMENT_BYTES
            && let Some(summary) = segment.index.take_unwritten_summary()
        {
            time_checksum::write(self.folder, self.marks.id, segment.base, summary)?;
        }
        segment.jitter_ms = self.jitter_ms();
        self.found.scanned.push(segment.base);
        self.found.end = self.found.end.max(rebuilt.end);
        self.found.segment_end = Some(rebuilt.end);
        self.found.segments.push(segment);
        Ok(())
    }

    /// Scans a segment that may have a torn end. Returns false if the log ends in it.
    fn scan(&mut self, base: Offset) -> Result<bool, StorageError> {
        let size = self.size(base)?;
        let rebuilt = self.rebuild(base, size, self.recovery_point)?;
        let Some((bytes, why)) = rebuilt.torn.clone() else {
            self.keep_scanned(rebuilt)?;
            return Ok(true);
        };
        if rebuilt.end < self.recovery_point && !self.accepts_loss {
            let why = format!(
                "{why} at offset {}, but everything up to {} was durable",
                rebuilt.end, self.recovery_point
            );
            return Err(StorageError::corrupt(&self.folder.path, why));
        }
        self.keep_committed(base, rebuilt.segment.size, rebuilt.end)?;
        let file = self.folder.open(&names::file(base, FileKind::Log), OpenMode::ReadWrite)?;
        log_grouped!(warn, self.folder.path.display(), "truncating a torn end after a crash", %base, bytes, why);
        file.set_len(rebuilt.segment.size)?;
        self.found.cut_bytes += bytes;
        self.keep_scanned(rebuilt)?;
        Ok(false)
    }

    /// Keeps a segment that was scanned after a crash. The few index entries of a small active segment
    /// stay in memory, as before the crash: to make two files would take longer than all the rest.
    fn keep_scanned(&mut self, mut rebuilt: RebuiltSegment) -> Result<(), StorageError> {
        let segment = &mut rebuilt.segment;
        let has = |kind| self.names.contains(&names::file(segment.base, kind));
        let has_files = has(FileKind::Index) || has(FileKind::TimeIndex);
        let is_active = self.next_base(segment.base).is_none();
        if has_files || !is_active || segment.index.offsets.len() >= MAX_UNWRITTEN_ENTRIES {
            segment.write_index()?;
        }
        self.keep(rebuilt)
    }

    /// Removes these segments, the newest first.
    fn drop_from(&mut self, bases: &[Offset]) -> Result<(), StorageError> {
        for base in bases.iter().rev() {
            self.found.cut_bytes += self.size(*base)?;
            for kind in FileKind::ALL {
                self.remove(&names::file(*base, kind))?;
            }
        }
        Ok(())
    }

    /// The checkpoint's log start, unless a log that was stopped cleanly ends before it.
    fn possible_log_start(&self) -> Offset {
        if !self.ends_cleanly() || self.log_start <= self.found.end {
            return self.log_start;
        }
        tracing::error!(
            directory = %self.folder.path.display(), log_start = %self.log_start, end = %self.found.end,
            "ignoring {LOG_STARTS}, which says that this log begins behind its end"
        );
        Offset::ZERO
    }

    /// Whether the checkpoint's high watermark follows another record than this log has there.
    fn contradicts(&self, checkpoint: LogCheckpoint, id: PartitionId, epochs: &Epochs) -> bool {
        let last_epoch = epochs.epoch_at(self.high_watermark.plus(-1));
        let has_record = self.high_watermark <= self.found.end && last_epoch != LeaderEpoch::NONE;
        let contradicts = has_record && !checkpoint.commits(id, last_epoch);
        if contradicts {
            log_grouped!(
                warn,
                self.folder.path.display(),
                "the stored high watermark is that of other records than this log has; the other replicas will decide what is committed"
            );
        }
        contradicts
    }

    /// Replaces the segments by an empty one. They all lie before `log_start`, or there are none.
    fn begin_empty(&mut self, log_start: Offset, jitter_ms: i64) -> Result<(), StorageError> {
        let bases = Vec::from_iter(self.found.segments.iter().map(|segment| segment.base));
        self.drop_from(&bases)?;
        self.found.segments = vec![Segment::new(self.files(log_start), self.now, jitter_ms)];
        self.found.end = log_start;
        self.found.transactional.clear();
        Ok(())
    }

    /// Notes which files may be in the page cache only, in a log with these `scanned` segments.
    fn note_unsynced(&self, state: &mut LogState, scanned: &[Offset]) {
        if !self.ends_cleanly() && scanned.is_empty() {
            // Recovery syncs only the logs that it has scanned. This one had no segment, and its
            // directory may be as new as that of a log that was just made.
            state.directory_unsynced.store(true, Ordering::Relaxed);
            state.unsynced_dir_entries = true;
        }
        let closed = scanned
            .iter()
            .filter(|base| (state.segments[0].base..state.active().base).contains(base));
        state.unsynced_closed_segments = closed.copied().collect();
    }

    fn warn_if_unproven(&self, state: &LogState) {
        if state.has_unproven_segment {
            log_grouped!(
                warn,
                self.folder.path.display(),
                "a segment may be an older one, or has lost its mark; the log is fetched again if another replica exists"
            );
        }
    }

    fn finish(mut self, checkpoint: LogCheckpoint) -> Result<LoadedLog, StorageError> {
        let id = self.marks.id;
        let jitter_ms = self.jitter_ms();
        let mut epochs = self.finish_epochs()?;
        let log_start = self.possible_log_start();
        let is_doubtful = self.contradicts(checkpoint, id, &epochs);
        let had_end_mark = self.had_end_mark();
        if self.found.end < log_start || self.found.segments.is_empty() {
            self.begin_empty(log_start, jitter_ms)?;
            epochs.clear();
        }
        self.apply_batches_mark()?;
        let LoadedSegments {
            mut segments,
            end,
            scanned,
            cut_bytes,
            mut damages,
            mut suspects,
            other_version,
            transactional,
            has_ordered_gap,
            ..
        } = std::mem::take(&mut self.found);
        suspects.extend(self.assign_marks(&mut segments, log_start..end)?);
        segments.iter_mut().rev().skip(1).for_each(|closed| closed.is_complete = true);
        segments.last_mut().map_or(Ok(()), Segment::check_appends)?;
        let is_beyond = |(offset, kind)| kind == FileKind::Snapshot && offset > end;
        self.remove_where(|name| names::parse_file(name).is_some_and(is_beyond))?;
        let log_start = segments[0].base.max(log_start);
        epochs.truncate_from_end(end);
        epochs.truncate_from_start(log_start);
        damages.forget_before(log_start);
        let mut state = LogState::new(self.params.settings.clone(), segments, log_start, end);
        state.epochs = epochs;
        let committed =
            if is_doubtful { log_start } else { self.high_watermark.max(log_start).min(end) };
        state.is_doubtful = is_doubtful;
        state.high_watermark = committed;
        suspects.extend(self.read_producers(&mut state, &scanned, &transactional)?);
        let lacks_records = self.high_watermark > end && !self.accepts_loss;
        state.missing_records_end = lacks_records.then_some(self.high_watermark);
        state.end_mark = self.end_mark;
        state.gaps_end = self.end_mark.map_or(end, |mark| mark.gaps_end.min(end));
        self.marks.copy_numbers_to(&mut state, self.cleaned);
        self.warn_if_unproven(&state);
        state.damages = damages;
        state.has_ordered_gap = has_ordered_gap;
        self.make_end_mark(&mut state, had_end_mark)?;
        self.note_unsynced(&mut state, &scanned);
        suspects.retain(|base| *base >= state.live_segments()[0].base);
        let may_have_damaged_batches = !suspects.is_empty();
        suspects.extend(other_version.filter(|base| *base >= state.live_segments()[0].base));
        state.find_changed_files(self.folder, id);
        // Recovery has compared the batches of the active segment with its batches mark.
        if scanned.contains(&state.active().base) {
            state.active_mut().was_changed = false;
        }
        suspects.sort_unstable();
        suspects.dedup();
        let accepts_loss = self.accepts_loss;
        let scanned = scanned.len();
        Ok(LoadedLog {
            state,
            scanned,
            cut_bytes,
            suspects,
            may_have_damaged_batches,
            accepts_loss,
        })
    }
}

/// The bytes that must be scanned after a crash: all segments from the one with the recovery point
/// on.
pub(crate) fn unflushed_bytes(folder: &Folder, point: Offset) -> Result<u64, StorageError> {
    let bases = names::bases(&folder.list()?, FileKind::Log);
    let unflushed = bases.iter().skip(floor(&bases, point));
    unflushed.map(|base| folder.reader(*base, FileKind::Log)?.len()).sum()
}

/// The index in `bases` of the segment that holds `offset`.
fn floor(bases: &[Offset], offset: Offset) -> usize {
    bases.partition_point(|base| *base <= offset).saturating_sub(1)
}
