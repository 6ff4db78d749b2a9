//! Changes of a log's files other than appends: truncation, restart, rename.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::{LeaderEpoch, Offset};

use super::{Writer, dirty_keys};
use crate::batch;
use crate::batches_mark::KnownBatches;
use crate::checkpoints;
use crate::damaged_ranges::{DamagedRange, DamagedRanges};
use crate::error::{IoContext, StorageError};
use crate::index::{self, OffsetEntry, TimeEntry, TimeSummary};
use crate::log::{History, Log, LogState, SegmentSearch};
use crate::log_loader;
use crate::names::{self, FileKind};
use crate::producers::{self, ProducerStates, snapshot_files};
use crate::scan::{Scanned, Scanner};
use crate::segment::{self, Extent, RebuildParams, Segment};
use crate::segment_files::SegmentFiles;
use crate::segment_mark::{BatchDigest, SegmentMark};
use crate::segment_view::SegmentView;
use crate::{start_mark, time_checksum};

/// The most bytes that a truncation reads of what it drops, so that its segment keeps a digest. The writer waits for them.
const MAX_CUT_DIGEST_BYTES: u64 = 16 << 20;

/// How a log begins anew.
pub(crate) struct Restart {
    /// The new log start.
    pub(crate) at: Offset,
    /// The first batches, if `at` lies within the first of them.
    pub(crate) batches: Option<Bytes>,
    /// What is known of the records before `at`, if they are in a tier.
    pub(crate) history: Option<Arc<History>>,
}

impl Restart {
    fn empty(at: Offset) -> Restart {
        Restart { at, batches: None, history: None }
    }
}

/// Where a log is truncated.
struct TruncationPoint {
    segment: Offset,
    position: u64,
    /// The new log end: the end of the last batch that stays, or the base of an empty segment.
    end: Offset,
}

/// What a truncation has read before it changes a file.
struct TruncationPlan {
    cut: TruncationPoint,
    /// The entries that the time index keeps, if they are known.
    times: Option<TimeSummary>,
    /// The digest of what stays of the segment, if it is known.
    batches: Option<BatchDigest>,
    /// If nothing stays of it: the digest of the segment before it, and the checksum of that one's last batch.
    previous: Option<(BatchDigest, u32)>,
}

impl TruncationPoint {
    /// The digest of the batches that stay in the `segment`, from its `whole` digest; reads the other batches.
    fn digest_before(&self, segment: &SegmentView, whole: BatchDigest) -> Option<BatchDigest> {
        if self.position == 0 || segment.size.checked_sub(self.position)? > MAX_CUT_DIGEST_BYTES {
            return None;
        }
        let read = segment.files.read_uncached(FileKind::Log, |file| {
            let mut scanner = Scanner::whole(file, self.position, segment.size);
            let mut dropped = Vec::new();
            loop {
                match scanner.next_verified()? {
                    Scanned::Batch(_, header) => dropped.push(header.crc),
                    step => return Ok(matches!(step, Scanned::End).then_some(dropped)),
                }
            }
        });
        Some(read.ok()??.into_iter().rev().fold(whole, BatchDigest::before))
    }

    /// See [`TruncationPlan::previous`]. Only the mark of the segment that is cut has that digest. Reads the files.
    fn previous_segment(&self, log: &Log) -> Option<(BatchDigest, u32)> {
        let state = log.state();
        let place = state.floor(self.segment).checked_sub(1).filter(|_| self.position == 0)?;
        let digest = state.appended_digest(place)?;
        let segment = state.view(place);
        drop(state);
        let (_, last) = segment.seek(self.segment.plus(-1)).ok()??;
        Some((digest, last.crc))
    }

    /// The new log end, as the indexes of its segment count.
    fn relative_end(&self) -> u32 {
        index::relative(self.segment, self.end).unwrap_or(u32::MAX)
    }

    /// What stays of the segments of a log.
    fn extents(&self, state: &LogState) -> Vec<Extent> {
        let cut = state.floor(self.segment);
        let whole = state.segments[..cut].iter().map(Segment::extent);
        whole.chain([(state.segments[cut].files.clone(), self.position)]).collect()
    }

    /// Whether a repair cuts a compacted log within a transaction. The leader's compaction may have
    /// removed the marker that would be cut off, so the log must become empty.
    fn drops_whole_log(&self, log: &Log, to: Offset) -> Result<bool, StorageError> {
        let repairs = log.state().damages.holding(to).is_some();
        Ok(repairs && log.settings().compact && self.is_within_transaction(log)?)
    }

    /// Whether a transaction is open here; reads the files.
    fn is_within_transaction(&self, log: &Log) -> Result<bool, StorageError> {
        let extents = self.extents(&log.state());
        let offsets = log.bounds().log_start..self.end;
        let now = log.context.host.clock.wall();
        let identity = log.state().identity(log.id());
        let loaded =
            log_loader::load_producers(&identity, &extents, offsets, self.end, now, &|_| false)?;
        Ok(loaded.producers.unstable.first_open().is_some())
    }
}

impl Writer {
    /// A truncation that meets damage changes nothing. It must not cut more in its place, since the replica may be
    /// in the ISR.
    pub(super) fn truncate(&mut self, log: &Arc<Log>, to: Offset) -> Result<(), StorageError> {
        if !log.state().pending.chunks.is_empty() {
            return Err(StorageError::NoSpace);
        }
        // The log start does not move while the log is being changed.
        let log_start = log.state().log_start;
        if to < log_start || log.state().is_copied_anew_by(to) {
            // The start of an unproven log is unproven too. The leader tells the right one.
            // A tiered log gets its producers only if the leader sends it to the tier.
            let asks_leader = log.has_unproven_segment() || log.start_for_clients() < log_start;
            let at = if asks_leader && to == log_start { Offset::ZERO } else { to };
            return self.restart(log, Restart::empty(at));
        }
        let planned = match plan_truncation(log, to) {
            // No record stays, so there is nothing to search for.
            Err(error) if error.is_wrong_file() && to == log_start => None,
            Err(error) if error.is_wrong_file() => return Err(StorageError::DamagedBeforeCut),
            planned => planned?,
        };
        let Some(plan) = planned else {
            return self.restart(log, Restart::empty(log_start));
        };
        checkpoints::lower_recovery_point(log, plan.cut.end)?;
        self.truncate_at(log, plan).map_err(|error| Writer::fatal(error, log))
    }

    fn truncate_at(&mut self, log: &Arc<Log>, plan: TruncationPlan) -> Result<(), StorageError> {
        let TruncationPlan { ref cut, times, batches, previous } = plan;
        let mut state = log.state();
        let place = state.floor(cut.segment);
        let mut extents = cut.extents(&state);
        let mark = state.segments[place].mark.filter(|_| cut.position > 0);
        let retired = state.retire_from(place);
        state.lower_durable_end(cut.end);
        let log_start = state.log_start;
        let committed = state.high_watermark.min(cut.end);
        let identity = state.identity(log.id());
        drop(state);
        retired.iter().for_each(|segment| self.close_files(log, segment));
        remove_files(log, |base, kind| match kind {
            FileKind::Snapshot => base > cut.end,
            FileKind::Log | FileKind::Index | FileKind::TimeIndex => base > cut.segment,
            _ => base >= cut.segment,
        })?;
        // The same file holds other batches from now on, so it is another segment.
        let files = retired[0].sibling(cut.segment);
        let mut active = self.truncate_segment(log, &files, cut, times)?;
        active.mark = mark.map(SegmentMark::without_size);
        active.batches = batches.or(active.batches);
        log.cut_batches_mark(cut.segment)?;
        log.cut_segment_marks(cut.segment, active.mark)?;
        active.check_appends()?;
        extents[place] = active.extent();
        let now = self.context.host.clock.wall();
        let loaded = log_loader::load_producers(
            &identity,
            &extents,
            log_start..cut.end,
            committed,
            now,
            &|_| false,
        )?;

        let mut state = log.state();
        active.txn_index = state.segments[place].txn_index.truncated(cut.position, cut.end);
        state.segments.truncate(place);
        if let Some((segment, (digest, last_checksum))) = state.segments.last_mut().zip(previous) {
            segment.batches = Some(digest);
            segment.last_checksum = Some(last_checksum);
            segment.known_batches =
                Some(KnownBatches { base: segment.base, end: cut.end, last_checksum, digest });
        }
        state.segments.push(active);
        state.producers = loaded.producers;
        state.snapshot_end = loaded.snapshot;
        state.batches_marked_at = None;
        state.has_doubtful_producers = !loaded.suspects.is_empty();
        state.epochs.truncate_from_end(cut.end);
        state.unsynced_closed_segments.retain(|base| *base < cut.segment);
        state.damages.forget_from(cut.end);
        self.context.tail_bytes.fetch_sub(state.tail.truncate(cut.end), Ordering::Relaxed);
        state.pending.closing.retain(|base| *base < cut.segment);
        state.pending.snapshots.retain(|(offset, _)| *offset <= cut.end);
        state.pending.txn_indexes.insert(cut.segment);
        set_end(log, &mut state, cut.end);
        drop(state);
        log.verify_suspects(&loaded.suspects);
        log.write_batches_mark()
    }

    /// Syncs all files of a log.
    fn sync_log(&mut self, log: &Log) -> Result<(), StorageError> {
        self.directory.sync_closed_files(log.number)?;
        let own = dirty_keys(log);
        for ((_, base), file) in self.dirty.extract_if(own, |_, _| true) {
            let path = log.path().join(names::file(base, FileKind::Log));
            file.sync_data().doing("syncing", &path)?;
        }
        checkpoints::sync_dir_entries(log)
    }

    /// An error in the middle of a change takes the directory offline, even if the disk is only
    /// full.
    pub(super) fn fatal(error: StorageError, log: &Log) -> StorageError {
        match error {
            StorageError::NoSpace => {
                StorageError::io("changing", &log.path(), std::io::ErrorKind::WriteZero.into())
            }
            other => other,
        }
    }

    /// Truncates the segment's file, durably, and its indexes, and loads it again.
    fn truncate_segment(
        &mut self,
        log: &Log,
        files: &Arc<SegmentFiles>,
        cut: &TruncationPoint,
        times: Option<TimeSummary>,
    ) -> Result<Segment, StorageError> {
        let TruncationPoint { segment: base, position: size, .. } = *cut;
        let folder = &files.folder;
        let file = files.open_to_write()?;
        file.set_len(size)?;
        self.dirty.insert((log.number, base), file.handle.clone());
        self.sync_log(log)?;
        let end = cut.relative_end();
        index::truncate(folder, base, |entry: OffsetEntry| u64::from(entry.position) < size)?;
        index::truncate(folder, base, |entry: TimeEntry| entry.offset < end)?;
        let mut segment = Segment::active(files.clone(), &log.settings(), &self.context.host);
        if segment.load(size, |_| {})?.is_some()
            && time_checksum::prove_loaded(&mut segment, times)?
        {
            segment.has_time_by_index = size > 0;
            return Ok(segment);
        }
        // The indexes contradict the batches, so they are made anew.
        let interval_bytes = log.settings().index_interval_bytes;
        let now = segment.created;
        let params = RebuildParams { base, size, interval_bytes, now, ..RebuildParams::default() };
        let mut rebuilt = file.read(|file| segment::rebuild(files, file, &params, |_| {}))?;
        rebuilt.segment.write_index()?;
        match rebuilt.torn {
            None => Ok(Segment { jitter_ms: segment.jitter_ms, ..rebuilt.segment }),
            Some((_, why)) => Err(StorageError::corrupt(&folder.path, why)),
        }
    }

    pub(super) fn restart(&mut self, log: &Arc<Log>, wanted: Restart) -> Result<(), StorageError> {
        if let Some(history) = &wanted.history {
            self.keep_history(log, wanted.at, history)?;
        }
        let first_batch = wanted.batches.as_ref().and_then(|batches| batch::parse(batches).ok());
        let base = first_batch.map_or(wanted.at, |header| header.base_offset);
        checkpoints::restart_at(log, wanted.at, base)?;
        self.begin_anew(log, base, wanted).map_err(|error| Writer::fatal(error, log))?;
        if first_batch.is_some() {
            self.commit([(log.number, log.clone())].into());
        }
        Ok(())
    }

    /// Makes the producer snapshot at `at` durable, before the log begins there.
    fn keep_history(
        &mut self,
        log: &Arc<Log>,
        at: Offset,
        history: &History,
    ) -> Result<(), StorageError> {
        let bounds = log.bounds();
        if bounds.log_start >= at && at > Offset::ZERO {
            // The log gives up its own snapshot, so meanwhile it must end before the tier does.
            let before = at.plus(-1);
            checkpoints::restart_at(log, before, before)?;
            let emptied = self
                .remove_all_but_snapshots(log, before)
                .and_then(|()| self.begin_anew(log, before, Restart::empty(before)));
            emptied.map_err(|error| Writer::fatal(error, log))?;
        } else if bounds.log_end >= at {
            // After a crash, records from `at` on would seem to follow the snapshot.
            self.restart(log, Restart::empty(bounds.log_start.min(at)))?;
        }
        let snapshot =
            log.tag_snapshot(producers::encode(&history.producers), at, LeaderEpoch::NONE);
        log.folder().write(&names::file(at, FileKind::Snapshot), snapshot.clone())?.sync()?;
        snapshot_files::write_copy(&log.folder(), at, &snapshot)?;
        checkpoints::sync_dir_entries(log)
    }

    /// Removes the segments of a log durably, so that no crash leaves one without its snapshot. It is to
    /// begin anew at `end`.
    fn remove_all_but_snapshots(&mut self, log: &Log, end: Offset) -> Result<(), StorageError> {
        log.state().lower_durable_end(end);
        self.drop_segments(log);
        remove_files(log, |_, kind| kind != FileKind::Snapshot)?;
        log.folder().sync()
    }

    /// Replaces all files of a log by an empty segment at `base`.
    fn begin_anew(&mut self, log: &Log, base: Offset, wanted: Restart) -> Result<(), StorageError> {
        // After a crash the log ends at `wanted.at` at least, by its checkpoint.
        log.state().lower_durable_end(wanted.at);
        let retired = self.drop_segments(log);
        let snapshot = wanted.history.as_ref().map(|_| (wanted.at, FileKind::Snapshot));
        remove_files(log, |at, kind| Some((at, kind)) != snapshot)?;
        log.cut_batches_mark(Offset::ZERO)?;
        log.cut_segment_marks(Offset::ZERO, None)?;
        log.reset_end_mark()?;
        let files = retired[0].sibling(base);
        start_mark::write(&files.folder, log.id(), base, &log.context.history)?;
        files.folder.open(&names::file(base, FileKind::Log), OpenMode::Create)?;
        self.sync_log(log)?;
        log.remove_mixed_mark()?;

        let now = self.context.host.clock.wall();
        let mut state = log.state();
        state.segments = vec![Segment::active(files, &state.settings, &self.context.host)];
        state.producers = ProducerStates::default();
        state.has_doubtful_producers = false;
        state.has_unproven_segment = false;
        state.has_ordered_gap = false;
        state.unknown_producers_end = Offset::ZERO;
        state.snapshot_end = Offset(-1);
        state.epochs.clear();
        if let Some(history) = &wanted.history {
            state.producers = history.producers.clone();
            state.producers.loaded_at = now;
            state.snapshot_end = wanted.at;
            state.epochs.assign(history.last_epoch, wanted.at);
            log.note_change();
        }
        state.damages = DamagedRanges::default();
        state.unsynced_closed_segments.clear();
        state.log_start = wanted.at;
        state.durable_log_start = wanted.at;
        set_end(log, &mut state, base);
        if let Some(batches) = wanted.batches {
            log.append_batches(&mut state, batches, now, true);
            state.epochs.truncate_from_start(wanted.at);
        }
        Ok(())
    }

    /// Drops the pending writes and the tail, and retires and closes all segments.
    fn drop_segments(&mut self, log: &Log) -> Vec<Arc<SegmentFiles>> {
        self.directory.closed_unsynced.lock().remove(log.number);
        self.stalled.remove(&log.number);
        self.unremoved.remove(&log.number);
        let mut state = log.state();
        let retired = state.retire_from(0);
        let mut pending = std::mem::take(&mut state.pending);
        self.context.tail_bytes.fetch_sub(state.tail.clear(), Ordering::Relaxed);
        drop(state);
        self.directory.queued_bytes.fetch_sub(pending.bytes(), Ordering::Relaxed);
        pending.answer(&Err(StorageError::Deleted));
        retired.iter().for_each(|segment| self.close_files(log, segment));
        retired
    }

    /// Frees what the writer holds of a log that has fallen asleep.
    pub(super) fn release_dormant(&mut self, log: &Log) {
        self.drop_segments(log);
        log.folder().retire();
    }

    pub(super) fn retire(&mut self, log: &Log, name: &str) -> Result<PathBuf, StorageError> {
        self.drop_segments(log);
        let folder = log.folder();
        folder.retire();
        self.directory.flush_removals_if_space()?;
        // Not synced: if the old name comes back after a power cut, the directory belongs to no
        // partition and is renamed again.
        self.directory.rename(&folder.path, self.directory.path.join(name))
    }
}

/// Reads what a truncation needs; `None` if the log becomes empty.
fn plan_truncation(log: &Log, to: Offset) -> Result<Option<TruncationPlan>, StorageError> {
    let state = log.state();
    let log_start = state.log_start;
    if to > log_start && state.damages.holding(to).is_some_and(|damaged| damaged.from < to) {
        return Err(StorageError::DamagedBeforeCut);
    }
    drop(state);
    let cut = find_truncation_point(log, to)?;
    // The log start may lie in a batch that is removed.
    if cut.end < log_start || cut.drops_whole_log(log, to)? {
        return Ok(None);
    }
    let state = log.state();
    let place = state.floor(cut.segment);
    let files = state.segments[place].files.clone();
    let whole = state.appended_digest(place);
    drop(state);
    // The search may have read an open file that has lost its name.
    let path = files.path(FileKind::Log);
    if cut.position > 0 && files.folder.disk.stat(&path).doing("reading", &path)?.0 < cut.position {
        return Err(StorageError::DamagedBeforeCut);
    }
    log.write_index(cut.segment)?;
    let state = log.state();
    let segment = state.view(state.floor(cut.segment));
    drop(state);
    let times = log.time_summary_before(&segment, cut.relative_end())?;
    let batches = whole.and_then(|whole| cut.digest_before(&segment, whole));
    let previous = cut.previous_segment(log);
    Ok(Some(TruncationPlan { cut, times, batches, previous }))
}

/// Where the bytes begin that a truncation to `to` drops: the segment, the position in it, and the
/// offset there. Reads the files.
pub(crate) fn first_dropped(log: &Log, to: Offset) -> Result<(Offset, u64, Offset), StorageError> {
    let cut = find_truncation_point(log, to)?;
    if !cut.drops_whole_log(log, to)? {
        return Ok((cut.segment, cut.position, cut.end));
    }
    let state = log.state();
    let first = state.segments[state.floor(state.log_start)].base;
    Ok((first, 0, first))
}

fn find_truncation_point(log: &Log, to: Offset) -> Result<TruncationPoint, StorageError> {
    let state = log.state();
    if let Some(damaged) = state.damages.holding(to) {
        // The file cannot be searched within damage, so the cut is where the damage begins.
        let DamagedRange { segment, position, from: end, .. } = *damaged;
        return Ok(TruncationPoint { segment, position, end });
    }
    let search = SegmentSearch::new(&state, to);
    drop(state);
    let segment = &search.segment;
    let (position, next) = match search.run()?.batch {
        Some((position, header)) => (position, to.min(header.base_offset)),
        None => (segment.size, to),
    };
    // Compaction may have left a gap before the cut. The log must end where its file does.
    let end = if position == 0 {
        segment.base()
    } else {
        let start = segment.index_floor(next.plus(-1))?.max(search.least);
        let read = |file: &dyn DiskFile| segment::end_of_batches(file, start, position);
        segment.files.read(FileKind::Log, read)?.filter(|end| *end <= next).unwrap_or(next)
    };
    Ok(TruncationPoint { segment: segment.base(), position, end })
}

/// Removes the files of a log for which `which` is true. The newest go first, so that a crash leaves
/// the beginning of the log.
fn remove_files(log: &Log, which: impl Fn(Offset, FileKind) -> bool) -> Result<(), StorageError> {
    let folder = log.folder();
    let gap_of = |name: &str| names::parse_missing_start(name).or_else(|| names::parse_gap(name));
    let is_wanted = |name: &&String| match gap_of(name) {
        // The note goes with the segment behind the gap.
        Some(base) => which(base.next(), FileKind::Log),
        None => names::parse_file(name).is_some_and(|(at, kind)| which(at, kind)),
    };
    folder.list()?.iter().rev().filter(is_wanted).try_for_each(|name| folder.remove(name))
}

fn set_end(log: &Log, state: &mut LogState, end: Offset) {
    state.log_end = end;
    state.written_end = end;
    state.durable_end = end;
    state.synced_end = end;
    state.gaps_end = state.gaps_end.min(end);
    state.dropped_end = state.dropped_end.map(|dropped| dropped.min(end));
    state.is_doubtful = false;
    state.marked_drops_end = state.marked_drops_end.min(end);
    state.unknown_drops_end = state.unknown_drops_end.min(end);
    state.limit_compacted_end();
    state.high_watermark = state.high_watermark.min(end);
    state.generation += 1;
    log.publish_unstable(state);
    log.update_key_index(state);
}
