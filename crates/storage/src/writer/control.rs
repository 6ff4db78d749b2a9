//! Changes of a log's files other than appends: truncation, restart, rename.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::{LeaderEpoch, Offset, Planted};

use super::Writer;
use crate::batch;
use crate::checkpoints;
use crate::damaged_ranges::{DamagedRange, DamagedRanges};
use crate::error::{IoContext, StorageError};
use crate::file_syncs::FileSyncs;
use crate::index::{self, OffsetEntry, TimeEntry, TimeSummary};
use crate::journal::JournalUse;
use crate::log::{History, Log, LogState, SegmentSearch};
use crate::log_loader::{self, LoadedProducers};
use crate::manifest::{self, BatchSummary, Growth, LogFacts, Manifest, Prefix, SegmentEntry};
use crate::names::{self, FileKind};
use crate::producers::{self, ProducerStates, RecentProducers, SegmentEnd, snapshot_files};
use crate::scan::Scanner;
use crate::segment::{self, Extent, Segment};
use crate::segment_files::SegmentFiles;
use crate::segment_view::SegmentView;
use crate::time_checksum;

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
    /// Damaged batches follow.
    is_at_damage: bool,
}

/// What a truncation has read before it changes a file.
struct TruncationPlan {
    cut: TruncationPoint,
    /// The entries that the time index keeps, if they are known.
    times: Option<TimeSummary>,
    /// What stays of the segment.
    kept: Prefix,
}

impl TruncationPoint {
    /// What stays of a `segment` that has the batches `whole`. Reads the file.
    fn kept(&self, segment: &SegmentView, whole: Prefix) -> Result<Prefix, StorageError> {
        if self.position == 0 || self.position == whole.size {
            return Ok(if self.position == 0 { Prefix::empty(self.segment) } else { whole });
        }
        let last = match segment.seek(self.end.plus(-1)) {
            Err(error) if error.is_wrong_file() => None,
            found => found?.filter(|(at, last)| at + last.size as u64 == self.position),
        };
        let digest = self.digest_before(segment, whole);
        let batches = BatchSummary {
            end: self.end,
            first_checksum: whole.batches.first_checksum,
            last_bytes: last.map_or(0, |(_, last)| last.size.try_into().unwrap_or(0)),
            last_hash: last.map_or(0, |(_, last)| manifest::hash_of(&last)),
            digest: digest.unwrap_or(0),
            undigested_bytes: digest.map_or(self.position, |_| whole.batches.undigested_bytes),
        };
        Ok(Prefix { size: self.position, batches })
    }

    /// The digest of the batches that stay, if the headers of the others can be read and subtracted.
    fn digest_before(&self, segment: &SegmentView, whole: Prefix) -> Option<u64> {
        let is_short = whole.size.checked_sub(self.position)? <= MAX_CUT_DIGEST_BYTES;
        if !is_short || self.position < whole.batches.undigested_bytes || self.is_at_damage {
            return None;
        }
        let mut digest = whole.batches.digest;
        let subtract = |header: &_| digest = digest.wrapping_sub(manifest::hash_of(header));
        let read = |file: &dyn DiskFile| {
            Scanner::headers(file, self.position, whole.size).for_each(subtract)
        };
        let torn = segment.files.read_uncached(FileKind::Log, read).ok()?;
        torn.is_none().then_some(digest)
    }

    /// The new log end, as the indexes of its segment count.
    fn relative_end(&self) -> u32 {
        index::relative(self.segment, self.end).unwrap_or(u32::MAX)
    }

    /// Whether the cut is an ordinary one in the active segment, which removes no snapshot and repairs nothing.
    fn keeps_recent_producers(&self, state: &LogState) -> bool {
        self.segment == state.active().base
            && state.snapshot_end <= self.end
            && !self.is_at_damage
            && !state.has_doubtful_producers
            && !state.needs_copy()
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
        let state = log.state();
        let repairs = state.damages.holding(to).is_some() || state.is_repaired_by(to);
        drop(state);
        Ok(repairs && log.settings().compact && self.is_within_transaction(log)?)
    }

    /// Whether a transaction may be open here; reads the files.
    fn is_within_transaction(&self, log: &Log) -> Result<bool, StorageError> {
        let extents = self.extents(&log.state());
        let offsets = log.bounds().log_start..self.end;
        let now = log.context.host.clock.wall();
        let identity = log.state().identity(log.id());
        let loaded =
            log_loader::load_producers(&identity, &extents, offsets, self.end, now, &|_| false)?;
        Ok(loaded.producers.unstable.first_open().is_some() || !loaded.suspects.is_empty())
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
            let asks_leader = log.is_unproven() || log.start_for_clients() < log_start;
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
        if log.state().synced_end < plan.cut.end {
            self.sync_log(log).map_err(|error| Writer::fatal(error, log))?;
        }
        log.lower_row(plan.cut.end)?;
        log.commit_change(|state| {
            let mut manifest = log.manifest_of(state);
            manifest.truncate(plan.cut.segment, plan.kept);
            manifest
        })?;
        self.truncate_at(log, plan).map_err(|error| Writer::fatal(error, log))
    }

    fn truncate_at(&mut self, log: &Arc<Log>, plan: TruncationPlan) -> Result<(), StorageError> {
        let TruncationPlan { ref cut, times, kept } = plan;
        let mut state = log.state();
        let place = state.floor(cut.segment);
        let mut extents = cut.extents(&state);
        let segment_end = SegmentEnd { position: cut.position, offset: cut.end };
        if !cut.keeps_recent_producers(&state) {
            state.recent_producers = RecentProducers::default();
        }
        let recent = state.recent_producers.truncate(segment_end);
        let snapshot = state.snapshot_end;
        let retired = state.retire_from(place);
        state.lower_durable_end(cut.end);
        let log_start = state.log_start;
        let committed = state.high_watermark.min(cut.end);
        let identity = state.identity(log.id());
        drop(state);
        retired.iter().for_each(|segment| segment.close());
        remove_files(log, |base, kind| match kind {
            FileKind::Snapshot => base > cut.end,
            FileKind::Log | FileKind::Index | FileKind::TimeIndex => base > cut.segment,
            _ => base >= cut.segment,
        })?;
        // The same file holds other batches from now on, so it is another segment.
        let files = retired[0].sibling(cut.segment);
        let mut active = self.truncate_segment(log, &files, cut, kept, times)?;
        active.entry = SegmentEntry::synced(kept, Growth::Announced);
        active.check_appends()?;
        extents[place] = active.extent();
        let now = self.context.host.clock.wall();
        let advanced = recent.map(|copy| {
            files.read_uncached(FileKind::Log, |file| copy.advance_to(segment_end, committed, file))
        });
        let loaded = match advanced {
            Some(Ok(Some(producers))) => {
                LoadedProducers { producers, snapshot, suspects: Vec::new() }
            }
            // The search from a snapshot also reports damage and errors.
            _ => {
                let offsets = log_start..cut.end;
                log_loader::load_producers(&identity, &extents, offsets, committed, now, &|_| {
                    false
                })?
            }
        };

        let mut state = log.state();
        active.txn_index = state.segments[place].txn_index.truncated(cut.position, cut.end);
        state.segments.truncate(place);
        state.segments.push(active);
        state.producers = loaded.producers;
        state.snapshot_end = loaded.snapshot;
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
        Ok(())
    }

    /// Syncs the batches of a log and the names of its files.
    fn sync_log(&self, log: &Log) -> Result<(), StorageError> {
        let mut syncs = FileSyncs::default();
        if !Planted::JournaledSegmentNotSynced.is_here() {
            log.state().unsynced_segments().for_each(|segment| syncs.add_batches(segment));
        }
        checkpoints::sync_with_folders(&self.directory, syncs, &[log])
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
        &self,
        log: &Log,
        files: &Arc<SegmentFiles>,
        cut: &TruncationPoint,
        kept: Prefix,
        times: Option<TimeSummary>,
    ) -> Result<Segment, StorageError> {
        let TruncationPoint { segment: base, position: size, .. } = *cut;
        let folder = &files.folder;
        let file = files.open_to_write()?;
        file.set_len(size)?;
        file.sync()?;
        checkpoints::sync_dir_entries(log)?;
        let end = cut.relative_end();
        index::truncate(folder, base, |entry: OffsetEntry| u64::from(entry.position) < size)?;
        index::truncate(folder, base, |entry: TimeEntry| entry.offset < end)?;
        let mut segment = Segment::active(files.clone(), &log.settings(), &self.context.host);
        segment.batches = kept.batches;
        if segment.load(size)? == Some(cut.end) && time_checksum::prove_loaded(&mut segment, times)?
        {
            segment.has_time_by_index = size > 0;
            return Ok(segment);
        }
        // The indexes contradict the batches, so they are made anew.
        let interval_bytes = log.settings().index_interval_bytes;
        let mut segment = Segment::new(segment.files, segment.created, segment.jitter_ms);
        // Reads and the scrub find a damaged batch.
        file.read(|file| segment.scan(file, kept, cut.end, interval_bytes, |_| {}))?;
        segment.add_time();
        segment.write_index("")?;
        Ok(segment)
    }

    pub(super) fn restart(&mut self, log: &Arc<Log>, wanted: Restart) -> Result<(), StorageError> {
        if let Some(history) = &wanted.history {
            self.keep_history(log, wanted.at, history)?;
        }
        let first_batch = wanted.batches.as_ref().and_then(|batches| batch::parse(batches).ok());
        let base = first_batch.map_or(wanted.at, |header| header.base_offset);
        // The new log lacks the row's record even at the same offset, and may begin before the row does.
        log.lower_row(Offset::ZERO)?;
        log.commit_change(|state| {
            let empty = Manifest::empty(log.id(), log.context.options.runs.current, base);
            Manifest { facts: facts_after_restart(state, wanted.at), ..empty }
        })?;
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
        if bounds.log_end >= at {
            // After a crash, the log's own records would seem to follow the snapshot.
            let before = bounds.log_start.min(at.plus(-1)).max(Offset::ZERO);
            self.restart(log, Restart::empty(before))?;
        }
        let snapshot =
            log.tag_snapshot(producers::encode(&history.producers), at, LeaderEpoch::NONE);
        log.folder().write(&names::file(at, FileKind::Snapshot), snapshot.clone())?.sync()?;
        snapshot_files::write_copy(&log.folder(), at, &snapshot)?;
        checkpoints::sync_dir_entries(log)
    }

    /// Replaces all files of a log by an empty segment at `base`.
    fn begin_anew(&mut self, log: &Log, base: Offset, wanted: Restart) -> Result<(), StorageError> {
        // After a crash the log ends at `wanted.at` at least, by its manifest.
        log.state().lower_durable_end(wanted.at);
        let retired = self.drop_segments(log);
        let snapshot = wanted.history.as_ref().map(|_| (wanted.at, FileKind::Snapshot));
        remove_files(log, |at, kind| Some((at, kind)) != snapshot)?;
        let files = retired[0].sibling(base);
        files.folder.open(&names::file(base, FileKind::Log), OpenMode::Create)?;
        checkpoints::sync_dir_entries(log)?;

        let now = self.context.host.clock.wall();
        let mut state = log.state();
        state.segments = vec![Segment::active(files, &state.settings, &self.context.host)];
        state.producers = ProducerStates::default();
        state.recent_producers = RecentProducers::default();
        state.has_doubtful_producers = false;
        state.facts = facts_after_restart(&state, wanted.at);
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
        self.stalled.remove(&log.number);
        let mut state = log.state();
        let retired = state.retire_from(0);
        let mut pending = std::mem::take(&mut state.pending);
        self.context.tail_bytes.fetch_sub(state.tail.clear(), Ordering::Relaxed);
        drop(state);
        self.directory.queued_bytes.fetch_sub(pending.bytes(), Ordering::Relaxed);
        pending.answer(&Err(StorageError::Deleted));
        retired.iter().for_each(|segment| segment.close());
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

/// What the manifest says of a log that begins anew at `start`.
fn facts_after_restart(state: &LogState, start: Offset) -> LogFacts {
    // The replica stays the same, so its match and its last erasure still hold.
    LogFacts {
        start,
        matched: state.facts.matched,
        erasure: state.facts.erasure,
        ..LogFacts::default()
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
    let whole = state.segments[place].prefix();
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
    if cut.position > 0 && files.read(FileKind::Log, |file| segment.is_foreign(file))? {
        return Err(StorageError::DamagedBeforeCut);
    }
    let kept = cut.kept(&segment, whole)?;
    Ok(Some(TruncationPlan { cut, times, kept }))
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
        return Ok(TruncationPoint { segment, position, end, is_at_damage: true });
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
        // The index file alone lacks the newest entries, and may lead far back.
        let before_next = SegmentSearch::new(&log.state(), next);
        let indexed = Some(before_next.indexed()?).filter(|indexed| *indexed < position);
        let start = indexed.unwrap_or(0).max(search.least);
        let read = |file: &dyn DiskFile| segment::end_of_batches(file, start, position);
        segment.files.read(FileKind::Log, read)?.filter(|end| *end <= next).unwrap_or(next)
    };
    let is_at_damage = log.state().damages.is_in(segment.base());
    Ok(TruncationPoint { segment: segment.base(), position, end, is_at_damage })
}

/// Removes the files of a log for which `which` is true. The newest go first, so that a crash leaves
/// the beginning of the log.
fn remove_files(log: &Log, which: impl Fn(Offset, FileKind) -> bool) -> Result<(), StorageError> {
    let folder = log.folder();
    let is_wanted =
        |name: &&String| names::parse_file(name).is_some_and(|(at, kind)| which(at, kind));
    folder.list()?.iter().rev().filter(is_wanted).try_for_each(|name| folder.remove(name))
}

fn set_end(log: &Log, state: &mut LogState, end: Offset) {
    state.log_end = end;
    state.written_end = end;
    state.durable_end = end;
    state.synced_end = end;
    state.changed_from = Offset::ZERO;
    let base = state.active().base;
    state.facts.truncate(base, end);
    state.facts.journal_key = 0;
    state.journal_use = JournalUse::Unwritten;
    state.must_announce = true;
    state.high_watermark = state.high_watermark.min(end);
    state.generation += 1;
    log.publish_unstable(state);
    log.update_key_index(state);
}
