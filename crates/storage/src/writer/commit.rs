//! The first half of a group commit: write the batches, and pass them on to be synced.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_host::DiskFile;
use millrace_model::{Durability, Offset, Planted};

use super::syncs::{JournalWrites, Unsynced, UnsyncedLog};
use super::writeback::Treatment;
use super::{Evictable, Writer, dirty_keys, manifest_key};
use crate::checkpoints;
use crate::error::{IfExists, IoContext, StorageError};
use crate::index::MAX_UNWRITTEN_ENTRIES;
use crate::journal::{self, JournalUse};
use crate::log::key_indexer::completes_run;
use crate::log::{Log, LogState, PendingWork, PendingWrite};
use crate::names::{self, FileKind};
use crate::segment_files::SegmentFiles;

/// Unsynced files under page-cache durability that may stay open in any case. Their sync delays the
/// next caller that waits for one. The number of files open for reading is the limit if it is
/// larger.
const LEAST_RELAXED_DIRTY_FILES: usize = 256;

/// How long batches stay in the tail. Replication and most consumers read them within milliseconds.
const TAIL_AGE: Duration = Duration::from_secs(2);

/// Committed batches may fill one part in so many of the tails' budget. The rest is for batches that
/// the ISR still lacks, so a flood that the followers keep up with takes little memory.
const COMMITTED_TAIL_PARTS: usize = 8;
/// Bytes of committed batches that may stay in any case, if the budget allows it.
const LEAST_COMMITTED_TAIL_BYTES: usize = 16 << 20;

/// From this size on, a follower's write passes by the page cache. A smaller one would cost more CPU that way.
const LEAST_UNCACHED_BYTES: u64 = 64 << 10;

/// The writer waits for the disk in each such write, which takes milliseconds on a network disk. So a round has only
/// so many of them, apart from those of [`ALWAYS_UNCACHED_BYTES`]. Its sync writes the others all at once.
const MAX_UNCACHED_WRITES: usize = 8;
/// From this size on, the transfer takes longer than the wait.
const ALWAYS_UNCACHED_BYTES: u64 = 1 << 20;

/// How a round makes the batches of a log durable.
struct Plan {
    durability: Durability,
    /// The key of the log, if the journal may take the batches.
    journal_key: Option<u64>,
    /// A segment with earlier batches in the journal. A sync of the log's files must cover that too.
    journaled_segment: Option<Arc<SegmentFiles>>,
}

/// The base of the last segment that each manifest lists durably, by the number of the log.
type ListedSegments = BTreeMap<u64, Offset>;

/// What a round wrote for one log.
struct WrittenLog {
    log: Arc<Log>,
    end: Offset,
    durability: Durability,
    /// The newest batch came from the partition's leader.
    followed: bool,
}

impl Evictable {
    fn is_committed(&self) -> bool {
        self.log.upgrade().is_none_or(|log| log.state().bounded_high_watermark() >= self.end)
    }
}

/// Takes the pending work of a log, and decides how it becomes durable.
fn take_work(log: &Log, uses_journal: bool) -> (PendingWork, Plan) {
    let mut state = log.state();
    log.note_change();
    let mut work = std::mem::take(&mut state.pending);
    let durability = state.settings.durability;
    if uses_journal && durability == Durability::Fsync && needs_journal_key(&state, &work) {
        state.facts.journal_key = log.context.host.random.u64().max(1);
        state.journal_use = JournalUse::Keyed;
        work.needs_edit = true;
    }
    if work.needs_edit {
        // Under the same lock, so that an announcement ends exactly where the batches of this commit do.
        state.announce();
    }
    // The journal has only batches. So it takes none that need an edit, a new file, or a synced log.
    let fits_journal = state.journal_use == JournalUse::Keyed
        && durability == Durability::Fsync
        && (1..journal::MAX_LOG_BYTES).contains(&work.bytes())
        && !work.needs_edit
        && !state.unsynced_dir_entries
        && work.waiters.is_empty();
    let journal_key = fits_journal.then_some(state.facts.journal_key);
    let journaled_segment = if fits_journal { None } else { state.journaled_segment() };
    (work, Plan { durability, journal_key, journaled_segment })
}

/// A new key cancels the log's entries in the journal, so the log gets one only while all its batches are synced.
fn needs_journal_key(state: &LogState, work: &PendingWork) -> bool {
    let is_wanted = match state.journal_use {
        JournalUse::Unwritten => work.needs_edit,
        JournalUse::Unkeyed => true,
        JournalUse::Keyed => false,
    };
    is_wanted && !work.chunks.is_empty() && state.synced_end == state.written_end
}

/// Returns the work to the log, before what was queued meanwhile. It is written when there is
/// space.
fn put_back(log: &Log, mut work: PendingWork, why: StorageError) {
    work.answer(&Err(why));
    let pending = &mut log.state().pending;
    pending.chunks.splice(..0, work.chunks);
    pending.closing.splice(..0, work.closing);
    pending.txn_indexes.extend(work.txn_indexes);
    pending.needs_edit |= work.needs_edit;
    pending.snapshots.splice(..0, work.snapshots);
    // The writer retries stalled logs by itself. The wait for space does not count as a slow disk.
    pending.queued = true;
}

impl Writer {
    /// Writes what is pending in these logs, and returns when that and all earlier rounds are synced.
    pub(super) fn commit(&mut self, logs: BTreeMap<u64, Arc<Log>>) {
        self.begin_commit(logs);
        self.syncs.finish();
    }

    /// Writes what is pending in these logs. Its sync may still be under way afterwards.
    pub(super) fn begin_commit(&mut self, logs: BTreeMap<u64, Arc<Log>>) {
        if logs.is_empty() {
            return;
        }
        self.directory.fail_on_error(self.sync_new_directories(&logs));
        let listed = self.list_new_segments(&logs);
        self.uncached_writes = 0;
        let mut written = Vec::with_capacity(logs.len());
        let mut round = Unsynced::default();
        let mut dirty_before = self.dirty.len();
        for log in logs.into_values() {
            let (mut work, plan) = take_work(&log, self.directory.journal.is_used());
            if let Err(error) = self.directory.check_online() {
                work.answer(&Err(error));
                continue;
            }
            match self.write(&log, &work, &plan, &listed) {
                Ok(()) => {
                    written.push(self.note_written(log, work, &plan, &mut round));
                    if self.dirty.len() >= dirty_before + self.context.options.max_dirty_files {
                        // A round over many logs must not keep too many files open.
                        let closed = self.close_dirty_files(dirty_before);
                        self.directory.fail_on_error(closed);
                        dirty_before = self.dirty.len();
                    }
                }
                Err(StorageError::NoSpace) => {
                    self.directory.note_full();
                    put_back(&log, work, StorageError::NoSpace);
                    self.stalled.insert(log.number, log);
                }
                Err(error) => {
                    self.directory.fail(&error);
                    put_back(&log, work, error);
                }
            }
        }
        self.directory.room.notify_waiters();
        self.end_round(written, round);
    }

    /// Leaves at most `kept` files with unsynced bytes open. That takes no sync where a later one of the file
    /// system reports their failed writes.
    fn close_dirty_files(&mut self, kept: usize) -> Result<(), StorageError> {
        if !self.directory.can_sync_all {
            return self.sync_dirty_files();
        }
        self.close_unsynced(kept);
        Ok(())
    }

    fn close_unsynced(&mut self, kept: usize) {
        while self.dirty.len() > kept
            && let Some(((log, _), _file)) = self.dirty.pop_last()
        {
            self.directory.closed_unsynced.lock().add(log);
        }
    }

    /// Syncs and closes all files with unsynced bytes.
    pub(super) fn sync_dirty_files(&mut self) -> Result<(), StorageError> {
        self.syncs.finish();
        if self.directory.can_sync_all {
            self.directory.sync_all()?;
        } else {
            let synced = self.dirty.values().try_for_each(|file| file.sync_data());
            synced.doing("syncing files in", &self.directory.path)?;
        }
        self.dirty.clear();
        Ok(())
    }

    /// Syncs the directories of new logs before their first batch becomes durable, so that no
    /// durable batch is found without its manifest. Under page-cache durability a power cut may
    /// remove the whole log.
    fn sync_new_directories(&self, logs: &BTreeMap<u64, Arc<Log>>) -> Result<(), StorageError> {
        let must_sync = |log: &&Arc<Log>| {
            let state = log.state();
            let is_fsync = state.settings.durability == Durability::Fsync;
            state.directory_unsynced.load(Ordering::Relaxed)
                && (is_fsync || !state.pending.waiters.is_empty())
        };
        let new: Vec<&Arc<Log>> = logs.values().filter(must_sync).collect();
        if new.is_empty() || self.directory.is_offline() {
            return Ok(());
        }
        self.syncs.finish();
        // Logs are made by the hundred, and their first batches come one by one. One sync covers
        // all logs that were made before.
        let unsynced = std::mem::take(&mut *self.directory.unsynced_logs.lock());
        if self.directory.prefers_sync_all(unsynced.len() * 2, false) {
            self.directory.sync_all()?;
            for log in unsynced.iter().filter_map(Weak::upgrade) {
                log.store(false, Ordering::Relaxed);
            }
            return new.into_iter().try_for_each(|log| log.folder().check_syncs());
        }
        new.into_iter().try_for_each(|log| {
            log.state().unsynced_dir_entries = false;
            checkpoints::sync_dir_entries(log)
        })
    }

    /// Lists the new segments of many logs with one sync, since the partitions of a topic reach `segment.ms` together.
    /// Any other log syncs its own manifest, and meets an error again.
    fn list_new_segments(&self, logs: &BTreeMap<u64, Arc<Log>>) -> ListedSegments {
        let has_rolled = |log: &&Arc<Log>| !log.state().pending.closing.is_empty();
        let rolled = Vec::from_iter(logs.values().filter(has_rolled));
        let is_relaxed = rolled.iter().any(|log| log.durability() == Durability::PageCache);
        // A roll leads to the syncs of a manifest, two segments and a folder.
        let is_quicker = self.directory.prefers_sync_all(4 * rolled.len(), is_relaxed);
        if rolled.len() < 2 || !is_quicker || self.directory.is_offline() {
            return ListedSegments::new();
        }
        let list = |log: &Arc<Log>| {
            let edited = log.with_manifest(
                |state| Ok(log.manifest_of(state)),
                |file, folder, wanted| {
                    let last = wanted.segments.last().map(|(base, _)| *base);
                    file.edit(folder, wanted).map(|_| last)
                },
            );
            Some((log.number, edited.ok()??))
        };
        let listed = rolled.into_iter().filter_map(list).collect();
        self.syncs.finish();
        self.directory.fail_on_error(self.directory.sync_all());
        listed
    }

    /// Writes a log's pending batches into its files.
    fn write(
        &mut self,
        log: &Arc<Log>,
        work: &PendingWork,
        plan: &Plan,
        listed: &ListedSegments,
    ) -> Result<(), StorageError> {
        if !Planted::JournaledSegmentNotSynced.is_here() {
            self.mark_dirty(log, plan.journaled_segment.as_deref())?;
        }
        if work.needs_edit {
            let is_listed = |closed: &Offset| Some(closed) < listed.get(&log.number);
            self.edit_manifest(log, !work.closing.iter().all(is_listed))?;
        }
        for run in work.chunks.chunk_by(|a, b| a.segment.number == b.segment.number) {
            self.write_run(log, run, plan.durability)?;
        }
        for base in &work.closing {
            self.release(log, *base)?;
            log.write_index(*base)?;
            log.write_time_checksum(*base)?;
        }
        for base in &work.txn_indexes {
            log.write_txn_index(*base, false)?;
        }
        for (offset, content) in &work.snapshots {
            let last_epoch = log.state().epoch_before(*offset);
            let content = log.tag_snapshot(content.clone(), *offset, last_epoch);
            log.folder().write(&names::file(*offset, FileKind::Snapshot), content)?;
        }
        Ok(())
    }

    /// Writes the edit that a round needs. The edit for a new segment is synced at once. So no crash leaves a
    /// segment that the manifest lacks, and a start that finds one knows that the manifest is an older copy.
    fn edit_manifest(&mut self, log: &Log, must_sync_now: bool) -> Result<(), StorageError> {
        let edited = log.with_manifest(
            |state| Ok(log.manifest_of(state)),
            |file, folder, wanted| Ok(file.edit(folder, wanted)?.zip(Some(file.rewrites))),
        );
        let Some((file, rewrites)) = edited? else { return Ok(()) };
        if must_sync_now {
            return file.sync().map_err(|error| Writer::fatal(error, log));
        }
        self.dirty.entry(manifest_key(log, rewrites)).or_insert(file.handle);
        Ok(())
    }

    /// Writes batches that follow each other in one segment.
    fn write_run(
        &mut self,
        log: &Log,
        run: &[PendingWrite],
        durability: Durability,
    ) -> Result<(), StorageError> {
        let PendingWrite { ref segment, position, .. } = run[0];
        let key = (log.number, segment.base);
        let file = self.segment_file(log, segment, position)?;
        self.dirty.insert(key, file.clone());
        let buffers = Vec::from_iter(run.iter().map(|chunk| chunk.bytes.clone()));
        let failed = |error| StorageError::io("writing", &segment.path(FileKind::Log), error);
        let last = &run[run.len() - 1];
        let end = last.position_after();
        let is_paced = durability == Durability::PageCache;
        // Consumers read from the leader, and the acknowledgement waits for the disk anyway.
        let needs_no_cache =
            last.followed && !is_paced && !self.context.options.followers_serve_reads;
        let is_first = self.uncached_writes < MAX_UNCACHED_WRITES;
        let least_bytes = if is_first { LEAST_UNCACHED_BYTES } else { ALWAYS_UNCACHED_BYTES };
        // Stacked and network file systems give direct writes other meanings, and other costs.
        if needs_no_cache && end - position >= least_bytes && self.directory.can_sync_all {
            self.uncached_writes += 1;
            return file.write_uncached(&buffers, position).map_err(failed);
        }
        file.write_at(&buffers, position).map_err(failed)?;
        let treatment = Treatment { is_paced, is_released: last.followed };
        self.writeback.written(key, &file, position, end, treatment);
        Ok(())
    }

    /// Has the next sync of the log's files cover this segment. Reads and starts find a file that is missing.
    pub(super) fn mark_dirty(
        &mut self,
        log: &Log,
        segment: Option<&SegmentFiles>,
    ) -> Result<(), StorageError> {
        let Some(segment) = segment.filter(|segment| segment.check().is_ok()) else {
            return Ok(());
        };
        if let Some(file) = segment.open(FileKind::Log).if_exists()? {
            self.dirty.entry((log.number, segment.base)).or_insert(file);
        }
        Ok(())
    }

    /// The file of a segment. Created if its first bytes are to be written.
    fn segment_file(
        &self,
        log: &Log,
        segment: &SegmentFiles,
        position: u64,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        if position > 0
            && let Some(file) = self.dirty.get(&(log.number, segment.base))
        {
            return Ok(file.clone());
        }
        if position == 0 && !segment.folder.disk.exists(&segment.path(FileKind::Log)) {
            log.state().unsynced_dir_entries = true;
        }
        let file = segment.open_to_write()?;
        if position == 0 {
            // Usually the file is new.
            if file.len()? > 0 {
                file.set_len(0)?;
            }

            let settings = log.settings();
            if settings.preallocate {
                // If the space cannot be reserved, the file grows with each batch.
                let _ = file.handle.reserve(settings.segment_bytes);
            }
        }
        Ok(file.handle)
    }

    /// Releases the preallocated space that a closed segment did not use.
    fn release(&self, log: &Log, base: Offset) -> Result<(), StorageError> {
        let extent = log.state().segment_mut(base).map(|segment| segment.extent());
        let Some((files, size)) = extent else { return Ok(()) };
        if log.settings().preallocate { files.open_to_write()?.set_len(size) } else { Ok(()) }
    }

    /// Updates the log's state after a write, and adds the log to `round` if it must be synced.
    fn note_written(
        &self,
        log: Arc<Log>,
        work: PendingWork,
        plan: &Plan,
        round: &mut Unsynced,
    ) -> WrittenLog {
        let durability = plan.durability;
        let followed = work.chunks.last().is_some_and(|chunk| chunk.followed);
        let bytes = work.bytes();
        self.directory.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        let mut state = log.state();
        for chunk in &work.chunks {
            if let Some(segment) = state.segment_mut(chunk.segment.base) {
                segment.written = chunk.position_after();
            }
            state.written_end = chunk.end;
        }
        let ends_run = |chunk: &PendingWrite| completes_run(chunk.position, chunk.position_after());
        if state.settings.key_index
            && (!work.closing.is_empty() || work.chunks.iter().any(ends_run))
        {
            log.call_indexer();
        }
        if let Some((offset, _)) = work.snapshots.last() {
            state.snapshot_end = *offset;
        }
        for base in &work.closing {
            if let Some(segment) = state.segment_mut(*base) {
                segment.is_complete = true;
                state.unsynced_closed_segments.push(*base);
            }
        }
        let end = state.written_end;
        if durability == Durability::PageCache {
            state.durable_end = end;
        }
        if durability == Durability::PageCache || state.journal_use == JournalUse::Unwritten {
            state.journal_use = JournalUse::Unkeyed;
        }
        if durability == Durability::Fsync || !work.waiters.is_empty() {
            let unsynced = UnsyncedLog {
                log: log.clone(),
                end,
                moves_durable_end: durability == Durability::Fsync,
                journal: plan.journal_key.map(|key| JournalWrites { key, chunks: work.chunks }),
                waiters: work.waiters,
                since: work.since,
                // Taken now: the next round may make a name that this one's sync does not cover.
                unsynced_dir_entries: std::mem::take(&mut state.unsynced_dir_entries),
                directory_unsynced: state.directory_unsynced.load(Ordering::Relaxed),
            };
            round.logs.insert(log.number, unsynced);
            round.bytes += bytes;
        }
        let crowded = state.active().index.offsets.len() >= MAX_UNWRITTEN_ENTRIES;
        let active = state.active().base;
        state.validate();
        drop(state);
        if crowded {
            match log.write_index(active) {
                // The entries stay in memory. The next write finds out that the disk is full.
                Ok(()) | Err(StorageError::NoSpace) => {}
                Err(error) => self.directory.fail(error),
            }
        }
        WrittenLog { log, end, durability, followed }
    }

    /// Reports the logs that need no sync, has the others synced, and frees memory.
    fn end_round(&mut self, written: Vec<WrittenLog>, mut round: Unsynced) {
        let relaxed = written.iter().filter(|done| done.durability == Durability::PageCache);
        let progress = Vec::from_iter(relaxed.map(|done| (done.log.id(), done.end)));
        if !progress.is_empty() && !self.directory.is_offline() {
            self.context.options.events.durable(&progress);
        }
        if Planted::NamesNotSynced.is_here() {
            round.logs.values_mut().for_each(|unsynced| unsynced.unsynced_dir_entries = false);
        }
        self.take_dirty_files(&mut round);
        self.syncs.begin(round);
        let now = self.context.host.clock.now();
        for WrittenLog { log, end, followed, .. } in written {
            if followed {
                // Clients read from leaders, and no follower replicates from a follower.
                self.evict_from(&log, end);
            } else {
                self.evictable.push_back(Evictable { log: Arc::downgrade(&log), end, since: now });
            }
        }
        self.evict();
    }

    /// Gives a round the files of its logs. It gets all others too if its sync covers them anyway, or
    /// if too many are open and none may be closed without a sync.
    fn take_dirty_files(&mut self, round: &mut Unsynced) {
        for unsynced in round.logs.values() {
            round.files.extend(self.dirty.extract_if(dirty_keys(&unsynced.log), |_, _| true));
        }
        let options = &self.context.options;
        let least = LEAST_RELAXED_DIRTY_FILES.min(options.max_dirty_files);
        let most_relaxed = least.max(options.max_open_files);
        if self.directory.can_sync_all {
            self.close_unsynced(most_relaxed);
        }
        if self.dirty.len() > most_relaxed || round.syncs_all(&self.directory) {
            round.files.append(&mut self.dirty);
        }
    }

    /// Evicts batches from the tails: those beyond the budget, committed ones beyond their part of
    /// it, and those that are old enough.
    pub(super) fn evict(&mut self) {
        let old = self.context.host.clock.now() - TAIL_AGE;
        let used = &self.context.tail_bytes;
        let budget = self.context.options.tail_budget_bytes;
        let committed_budget = LEAST_COMMITTED_TAIL_BYTES.max(budget / COMMITTED_TAIL_PARTS);
        let is_due = |oldest: &mut Evictable| {
            let used = used.load(Ordering::Relaxed);
            oldest.since <= old || used > budget || used > committed_budget && oldest.is_committed()
        };
        while let Some(Evictable { log, end, .. }) = self.evictable.pop_front_if(is_due) {
            if let Some(log) = log.upgrade() {
                self.evict_from(&log, end);
            }
        }
        if self.evictable.is_empty() {
            self.evictable = VecDeque::new();
        }
    }

    fn evict_from(&self, log: &Log, end: Offset) {
        let mut state = log.state();
        let end = end.min(state.written_end);
        self.context.tail_bytes.fetch_sub(state.tail.evict_to(end), Ordering::Relaxed);
    }
}
