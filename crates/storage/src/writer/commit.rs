//! Group commit: write the batches, sync them, report the progress.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use millrace_host::DiskFile;
use millrace_model::{Durability, Offset, PartitionId, Planted};
use tokio::time::Instant;

use super::{Evictable, Writer, dirty_keys};
use crate::checkpoints;
use crate::error::{IoContext, StorageError};
use crate::index::MAX_UNWRITTEN_ENTRIES;
use crate::log::{Log, PendingWork, PendingWrite, Waiter};
use crate::names::{self, FileKind};
use crate::segment_files::SegmentFiles;

/// From this number of files on, one sync of the file system replaces a sync of each file. Each
/// fdatasync of a file that grew commits the journal, which took 0.2 to 1 ms on the disks we
/// measured. syncfs commits it once, but also writes the data of other programs on the file system
/// and walks all its inodes in memory. On a busy ext4 with twelve partitions written at once, 4
/// gave twice the commits of 8, and 2 gave no more than 4.
const SYNC_ALL_FROM: usize = 4;
/// Largest number of unsynced files that one round keeps open.
const MAX_DIRTY_FILES: usize = 1024;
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

/// What a round wrote for one log.
struct WrittenLog {
    log: Arc<Log>,
    end: Offset,
    durability: Durability,
    waiters: Vec<Waiter>,
    /// When the first of its batches was queued.
    since: Option<Instant>,
    /// New names in the log's directory must be synced too.
    unsynced_dir_entries: bool,
    /// The log's directory and its topic id have never been synced.
    directory_unsynced: bool,
    /// The newest batch came from the partition's leader.
    followed: bool,
}

impl WrittenLog {
    fn must_sync(&self) -> bool {
        self.durability == Durability::Fsync || !self.waiters.is_empty()
    }
}

impl Evictable {
    fn is_committed(&self) -> bool {
        self.log.upgrade().is_none_or(|log| log.state().bounded_high_watermark() >= self.end)
    }
}

/// Takes the pending work of a log, with the durability that applies to it.
fn take_work(log: &Log) -> (PendingWork, Durability) {
    let mut state = log.state();
    log.note_change();
    (std::mem::take(&mut state.pending), state.settings.durability)
}

/// Returns the work to the log, before what was queued meanwhile. It is written when there is
/// space.
fn put_back(log: &Log, mut work: PendingWork, why: StorageError) {
    work.answer(&Err(why));
    let pending = &mut log.state().pending;
    pending.chunks.splice(..0, work.chunks);
    pending.closing.splice(..0, work.closing);
    pending.txn_indexes.extend(work.txn_indexes);
    pending.snapshots.splice(..0, work.snapshots);
    // The writer retries stalled logs by itself. The wait for space does not count as a slow disk.
    pending.queued = true;
}

impl Writer {
    /// Writes and syncs what is pending in these logs.
    pub(super) fn commit(&mut self, logs: BTreeMap<u64, Arc<Log>>) {
        if logs.is_empty() {
            return;
        }
        self.directory.fail_on_error(self.sync_new_directories(&logs));
        let mut written = Vec::with_capacity(logs.len());
        let mut dirty_before = self.dirty.len();
        for log in logs.into_values() {
            let (mut work, durability) = take_work(&log);
            if let Err(error) = self.directory.check_online() {
                work.answer(&Err(error));
                continue;
            }
            match self.write(&log, &work) {
                Ok(()) => {
                    written.push(self.note_written(log, work, durability));
                    if self.dirty.len() >= dirty_before + MAX_DIRTY_FILES {
                        // A round over many logs must not keep too many files open.
                        self.sync_dirty_files().unwrap_or_else(|error| self.directory.fail(error));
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
        self.finish(written);
    }

    /// Syncs and closes all files with unsynced bytes.
    pub(super) fn sync_dirty_files(&mut self) -> Result<(), StorageError> {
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
    /// durable batch is found without its topic id. Under page-cache durability a power cut may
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
        // Logs are made by the hundred, and their first batches come one by one. One sync covers
        // all logs that were made before.
        let unsynced = std::mem::take(&mut *self.directory.unsynced_logs.lock());
        if unsynced.len() * 2 >= SYNC_ALL_FROM && self.directory.can_sync_all {
            self.directory.sync_all()?;
            for log in unsynced.iter().filter_map(Weak::upgrade) {
                log.store(false, Ordering::Relaxed);
            }
            return Ok(());
        }
        new.into_iter().try_for_each(|log| checkpoints::sync_dir_entries(log))
    }

    /// Writes a log's pending batches into its files.
    fn write(&mut self, log: &Arc<Log>, work: &PendingWork) -> Result<(), StorageError> {
        for run in work.chunks.chunk_by(|a, b| a.segment.number == b.segment.number) {
            let PendingWrite { ref segment, position, .. } = run[0];
            let base = segment.base;
            let file = self.segment_file(log, segment, position)?;
            let buffers: Vec<Bytes> = run.iter().map(|chunk| chunk.bytes.clone()).collect();
            let path = || segment.path(FileKind::Log);
            self.dirty.insert((log.number, base), file.clone());
            let written = file.write_at(&buffers, position);
            written.map_err(|error| StorageError::io("writing", &path(), error))?;
            let last = &run[run.len() - 1];
            if last.followed {
                let end = last.position_after();
                self.follower_cache.written((log.number, base), &file, position, end);
            }
        }
        for base in &work.closing {
            self.release(log, *base)?;
            log.write_index(*base)?;
        }
        for base in &work.txn_indexes {
            log.write_txn_index(*base, false)?;
        }
        for (offset, content) in &work.snapshots {
            log.folder().write(&names::file(*offset, FileKind::Snapshot), content.clone())?;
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
            log.state().unsynced_dir_entries = true;
        }
        Ok(file.handle)
    }

    /// Releases the preallocated space that a closed segment did not use.
    fn release(&self, log: &Log, base: Offset) -> Result<(), StorageError> {
        let extent = log.state().segment_mut(base).map(|segment| segment.extent());
        let Some((files, size)) = extent else { return Ok(()) };
        if log.settings().preallocate { files.open_to_write()?.set_len(size) } else { Ok(()) }
    }

    /// Updates the log's state after a write.
    fn note_written(&self, log: Arc<Log>, work: PendingWork, durability: Durability) -> WrittenLog {
        self.directory.queued_bytes.fetch_sub(work.bytes(), Ordering::Relaxed);
        let mut state = log.state();
        for chunk in &work.chunks {
            if let Some(segment) = state.segment_mut(chunk.segment.base) {
                segment.written = chunk.position_after();
            }
            state.written_end = chunk.end;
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
        let unsynced_dir_entries = state.unsynced_dir_entries;
        let directory_unsynced = state.directory_unsynced.load(Ordering::Relaxed);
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
        let waiters = work.waiters;
        let since = work.since;
        let followed = work.chunks.last().is_some_and(|chunk| chunk.followed);
        WrittenLog {
            log,
            end,
            durability,
            waiters,
            since,
            unsynced_dir_entries,
            directory_unsynced,
            followed,
        }
    }

    /// Syncs the round and reports the progress.
    fn finish(&mut self, written: Vec<WrittenLog>) {
        if !self.directory.is_offline() {
            let relaxed = written.iter().filter(|w| w.durability == Durability::PageCache);
            self.report_durable(&relaxed.map(|w| (w.log.id(), w.end)).collect::<Vec<_>>());
        }
        self.sync(&written).unwrap_or_else(|error| self.directory.fail(error));
        let awaited = written.iter().filter(|done| done.must_sync());
        if let Some(since) = awaited.filter_map(|done| done.since).min() {
            self.directory.synced(since);
        }
        let result = self.directory.check_online();
        let now = self.context.host.clock.now();
        let mut progress = Vec::with_capacity(written.len());
        for done in written {
            let synced = done.must_sync() && result.is_ok();
            let WrittenLog { log, end, durability, .. } = done;
            if synced {
                let mut state = log.state();
                state.synced_end = end;
                state.durable_end = state.durable_end.max(end);
                state.unsynced_dir_entries &= !done.unsynced_dir_entries;
                drop(state);
                if durability == Durability::Fsync {
                    progress.push((log.id(), end));
                }
            }
            for waiter in done.waiters {
                let _ = waiter.send(result.clone());
            }
            if done.followed {
                // Clients read from leaders, and no follower replicates from a follower.
                self.evict_from(&log, end);
            } else {
                self.evictable.push_back(Evictable { log: Arc::downgrade(&log), end, since: now });
            }
        }
        self.report_durable(&progress);
        self.evict();
        self.follower_cache.release();
    }

    fn report_durable(&self, progress: &[(PartitionId, Offset)]) {
        if !progress.is_empty() {
            self.context.options.events.durable(progress);
        }
    }

    /// Syncs the files, names and directories of a round.
    fn sync(&mut self, written: &[WrittenLog]) -> Result<(), StorageError> {
        if Planted::AckBeforeSync.is_here() {
            return Ok(());
        }
        let mut files = Vec::new();
        let mut directories = Vec::new();
        for done in written.iter().filter(|done| done.must_sync()) {
            // The log may have got its waiter or its durability after the round began.
            if done.directory_unsynced {
                checkpoints::sync_dir_entries(&done.log)?;
            }
            let own = self.dirty.range(dirty_keys(&done.log));
            files.extend(own.map(|(key, file)| (*key, file.clone())));
            if Planted::NamesNotSynced.is_here() {
                continue;
            }
            if done.unsynced_dir_entries {
                directories.push(done.log.folder());
            }
        }
        let relaxed = self.dirty.len() - files.len();
        if relaxed > LEAST_RELAXED_DIRTY_FILES.max(self.context.options.max_open_files) {
            files = self.dirty.iter().map(|(key, file)| (*key, file.clone())).collect();
        }
        let count = files.len() + directories.len();
        if count >= SYNC_ALL_FROM && self.directory.can_sync_all {
            return self.sync_dirty_files();
        }
        for (key, file) in files {
            let path = self.directory.path.join(names::file(key.1, FileKind::Log));
            file.sync_data().doing("syncing", &path)?;
            self.dirty.remove(&key);
        }
        directories.iter().try_for_each(|folder| folder.sync())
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
