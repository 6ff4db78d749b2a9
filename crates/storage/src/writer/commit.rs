//! Group commit: write the batches, sync them, report the progress.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::{Durability, Offset, PartitionId, Planted};
use tokio::time::Instant;

use super::{Evictable, Writer};
use crate::checkpoints;
use crate::error::{IoContext, StorageError};
use crate::index::MAX_UNWRITTEN_ENTRIES;
use crate::log::{Log, PendingWrite, Waiter};
use crate::names::{self, FileKind};
use crate::segment;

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
    /// The newest batch came from the partition's leader.
    followed: bool,
}

impl WrittenLog {
    fn must_sync(&self) -> bool {
        self.durability == Durability::Fsync || !self.waiters.is_empty()
    }
}

/// The pending work of a log.
struct Work {
    /// When the first batch was queued.
    since: Option<Instant>,
    chunks: Vec<PendingWrite>,
    closing: Vec<Offset>,
    snapshots: Vec<(Offset, Bytes)>,
    waiters: Vec<Waiter>,
    durability: Durability,
}

fn take_work(log: &Log) -> Work {
    let mut state = log.state();
    let pending = &mut state.pending;
    pending.queued = false;
    Work {
        since: pending.since.take(),
        chunks: std::mem::take(&mut pending.chunks),
        closing: std::mem::take(&mut pending.closing),
        snapshots: std::mem::take(&mut pending.snapshots),
        waiters: std::mem::take(&mut pending.waiters),
        durability: state.settings.durability,
    }
}

/// Returns the work to the log, before what was queued meanwhile. It is written when there is
/// space.
fn put_back(log: &Log, work: Work, why: &StorageError) {
    for waiter in work.waiters {
        let _ = waiter.send(Err(why.clone()));
    }
    let mut state = log.state();
    let pending = &mut state.pending;
    let (mut chunks, mut closing, mut snapshots) = (work.chunks, work.closing, work.snapshots);
    chunks.append(&mut pending.chunks);
    closing.append(&mut pending.closing);
    snapshots.append(&mut pending.snapshots);
    (pending.chunks, pending.closing, pending.snapshots) = (chunks, closing, snapshots);
    // The writer retries stalled logs by itself. The wait for space does not count as a slow disk.
    pending.queued = true;
}

impl Writer {
    /// Writes and syncs what is pending in these logs.
    pub(super) fn commit(&mut self, logs: BTreeMap<u64, Arc<Log>>) {
        if logs.is_empty() {
            return;
        }
        if let Err(error) = self.sync_new_directories(&logs) {
            self.directory.fail(&self.context, error.to_string());
        }
        let mut written = Vec::with_capacity(logs.len());
        let mut dirty_before = self.dirty.len();
        for log in logs.into_values() {
            if self.directory.is_offline() {
                self.refuse(&log);
                continue;
            }
            let work = take_work(&log);
            match self.write(&log, &work) {
                Ok(()) => {
                    written.push(self.note_written(log, work));
                    if self.dirty.len() >= dirty_before + MAX_DIRTY_FILES {
                        self.sync_dirty_files();
                        dirty_before = self.dirty.len();
                    }
                }
                Err(StorageError::NoSpace) => {
                    self.wait_for_space(&log, work);
                }
                Err(error) => {
                    self.directory.fail(&self.context, error.to_string());
                    put_back(&log, work, &error);
                }
            }
        }
        self.directory.room.notify_waiters();
        self.finish(written);
    }

    /// Syncs all files, so that a round over many logs does not keep too many files open.
    fn sync_dirty_files(&mut self) {
        let root = &self.directory.path;
        let synced = if self.directory.can_sync_all {
            self.directory.root.sync_filesystem()
        } else {
            self.dirty.values().try_for_each(|file| file.sync_data())
        };
        match synced.doing("syncing files in", root) {
            Ok(()) => self.dirty.clear(),
            Err(error) => self.directory.fail(&self.context, error.to_string()),
        }
    }

    /// Syncs the directories of new logs before their first batch becomes durable, so that no
    /// durable batch is found without its topic id. Under page-cache durability a power cut may
    /// remove the whole log.
    fn sync_new_directories(&self, logs: &BTreeMap<u64, Arc<Log>>) -> Result<(), StorageError> {
        let must_settle = |log: &&Arc<Log>| {
            let state = log.state();
            let relied_on = state.settings.durability == Durability::Fsync;
            state.directory_unsynced.load(Ordering::Relaxed)
                && (relied_on || !state.pending.waiters.is_empty())
        };
        let new: Vec<&Arc<Log>> = logs.values().filter(must_settle).collect();
        if new.is_empty() || self.directory.is_offline() {
            return Ok(());
        }
        // Logs are made by the hundred, and their first batches come one by one. One sync covers
        // all logs that were made before.
        let unsynced = std::mem::take(&mut *self.directory.unsynced_logs.lock());
        if unsynced.len() * 2 >= SYNC_ALL_FROM && self.directory.can_sync_all {
            let root = &self.directory.path;
            self.directory.root.sync_filesystem().doing("syncing", root)?;
            for log in unsynced.iter().filter_map(Weak::upgrade) {
                log.store(false, Ordering::Relaxed);
            }
            return Ok(());
        }
        for log in new {
            checkpoints::sync_dir_entries(&self.context, log)?;
        }
        Ok(())
    }

    fn wait_for_space(&mut self, log: &Arc<Log>, work: Work) {
        self.directory.note_full(&self.context);
        put_back(log, work, &StorageError::NoSpace);
        self.stalled.insert(log.number, log.clone());
    }

    /// Answers the waiters of a log whose directory failed.
    fn refuse(&self, log: &Log) {
        for waiter in take_work(log).waiters {
            let _ = waiter.send(Err(StorageError::Offline(self.directory.reason())));
        }
    }

    /// Writes a log's pending batches into its files.
    fn write(&mut self, log: &Arc<Log>, work: &Work) -> Result<(), StorageError> {
        for run in work.chunks.chunk_by(|a, b| a.segment == b.segment) {
            let (base, position) = (run[0].segment, run[0].position);
            let file = self.segment_file(log, base, position)?;
            let buffers: Vec<Bytes> = run.iter().map(|chunk| chunk.bytes.clone()).collect();
            let path = || log.path().join(names::file(base, FileKind::Log));
            self.dirty.insert((log.number, base), file.clone());
            if let Err(error) = file.write_at(&buffers, position) {
                return Err(StorageError::io("writing", &path(), error));
            }
            let last = &run[run.len() - 1];
            if last.followed {
                let end = last.position_after();
                self.behind.written((log.number, base), &file, position, end);
            }
        }
        for base in &work.closing {
            self.release(log, *base)?;
            self.write_index(log, *base)?;
        }
        for (offset, content) in &work.snapshots {
            self.write_snapshot(log, *offset, content)?;
        }
        Ok(())
    }

    /// The file of a segment. Created if its first bytes are to be written.
    fn segment_file(
        &self,
        log: &Log,
        base: Offset,
        position: u64,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        if position > 0
            && let Some(file) = self.dirty.get(&(log.number, base))
        {
            return Ok(file.clone());
        }
        let path = log.path().join(names::file(base, FileKind::Log));
        let disk = self.context.host.disk.as_ref();
        let key = log.key(base, FileKind::Log);
        let file = self
            .context
            .handles
            .open(disk, key, &path, OpenMode::Create)
            .doing("opening", &path)?;
        if position == 0 {
            // Usually the file is new.
            if file.len().doing("reading", &path)? > 0 {
                file.set_len(0).doing("emptying", &path)?;
            }
            let settings = log.settings();
            if settings.preallocate {
                // If that is not possible, the file grows with each batch.
                let _ = file.reserve(settings.segment_bytes);
            }
            log.state().unsynced_dir_entries = true;
        }
        Ok(file)
    }

    /// Releases the preallocated space that a closed segment did not use.
    fn release(&self, log: &Log, base: Offset) -> Result<(), StorageError> {
        let size = match log.state().segment_mut(base) {
            Some(segment) => segment.size,
            None => return Ok(()),
        };
        if !log.settings().preallocate {
            return Ok(());
        }
        let path = log.path().join(names::file(base, FileKind::Log));
        let file = log.open(base, FileKind::Log).doing("opening", &path)?;
        file.set_len(size).doing("releasing", &path)
    }

    /// Updates the log's state after a write.
    fn note_written(&self, log: Arc<Log>, work: Work) -> WrittenLog {
        let bytes: usize = work.chunks.iter().map(|chunk| chunk.bytes.len()).sum();
        self.directory.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        let mut state = log.state();
        for chunk in &work.chunks {
            if let Some(segment) = state.segment_mut(chunk.segment) {
                segment.written = chunk.position + chunk.bytes.len() as u64;
            }
        }
        if let Some(last) = work.chunks.last() {
            state.written_end = last.end;
        }
        if let Some((offset, _)) = work.snapshots.last() {
            state.snapshot_end = *offset;
        }
        state.unsynced_closed_segments.extend(&work.closing);
        let end = state.written_end;
        if work.durability == Durability::PageCache {
            state.durable_end = end;
        }
        let unsynced_dir_entries = state.unsynced_dir_entries;
        let crowded = state.active().index.offsets.len() >= MAX_UNWRITTEN_ENTRIES;
        let active = state.active().base;
        state.validate();
        drop(state);
        if crowded {
            // Only memory is at stake: the next write will find out that the disk is full.
            if let Err(error) = self.write_index(&log, active)
                && !matches!(error, StorageError::NoSpace)
            {
                self.directory.fail(&self.context, error.to_string());
            }
        }
        let (waiters, durability, since) = (work.waiters, work.durability, work.since);
        let followed = work.chunks.last().is_some_and(|chunk| chunk.followed);
        WrittenLog { log, end, durability, waiters, since, unsynced_dir_entries, followed }
    }

    /// Syncs the round and reports the progress.
    fn finish(&mut self, written: Vec<WrittenLog>) {
        if !self.directory.is_offline() {
            let relaxed = written.iter().filter(|w| w.durability == Durability::PageCache);
            self.tell(&relaxed.map(|w| (w.log.id(), w.end)).collect::<Vec<_>>());
        }
        if let Err(error) = self.sync(&written) {
            self.directory.fail(&self.context, error.to_string());
        }
        let awaited = written.iter().filter(|done| done.must_sync());
        if let Some(since) = awaited.filter_map(|done| done.since).min() {
            self.directory.synced(&self.context, since);
        }
        let offline = self.directory.is_offline();
        let now = self.context.host.clock.now();
        let mut progress = Vec::with_capacity(written.len());
        for WrittenLog { log, end, durability, waiters, unsynced_dir_entries, followed, .. } in
            written
        {
            let synced = durability == Durability::Fsync || !waiters.is_empty();
            if synced && !offline {
                let mut state = log.state();
                state.synced_end = end;
                state.durable_end = state.durable_end.max(end);
                state.unsynced_dir_entries &= !unsynced_dir_entries;
                drop(state);
                if durability == Durability::Fsync {
                    progress.push((log.id(), end));
                }
            }
            for waiter in waiters {
                let answer = if offline {
                    Err(StorageError::Offline(self.directory.reason()))
                } else {
                    Ok(())
                };
                let _ = waiter.send(answer);
            }
            if followed {
                // Clients read from leaders, and no follower replicates from a follower.
                self.evict_from(&log, end);
            } else {
                self.evictable.push_back(Evictable { log: Arc::downgrade(&log), end, since: now });
            }
        }
        if !offline {
            self.tell(&progress);
        }
        self.evict();
        self.behind.release();
    }

    fn tell(&self, progress: &[(PartitionId, Offset)]) {
        if !progress.is_empty() {
            self.context.events.durable(progress);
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
            let number = done.log.number;
            let own = (number, Offset(i64::MIN))..=(number, Offset(i64::MAX));
            files.extend(self.dirty.range(own).map(|(key, file)| (*key, file.clone())));
            if done.unsynced_dir_entries && !Planted::NamesNotSynced.is_here() {
                directories.push(done.log.path());
            }
        }
        let relaxed = self.dirty.len() - files.len();
        if relaxed > LEAST_RELAXED_DIRTY_FILES.max(self.context.handles.limit()) {
            files = self.dirty.iter().map(|(key, file)| (*key, file.clone())).collect();
        }
        let count = files.len() + directories.len();
        if count >= SYNC_ALL_FROM && self.directory.can_sync_all {
            let root = &self.directory.path;
            self.directory.root.sync_filesystem().doing("syncing", root)?;
            self.dirty.clear();
            return Ok(());
        }
        let disk = self.context.host.disk.as_ref();
        for (key, file) in files {
            let path = self.directory.path.join(names::file(key.1, FileKind::Log));
            file.sync_data().doing("syncing", &path)?;
            self.dirty.remove(&key);
        }
        for path in &directories {
            disk.open_directory(path).and_then(|d| d.sync()).doing("syncing", path)?;
        }
        Ok(())
    }

    /// Evicts batches from the tails: those beyond the budget, and those that are old enough.
    pub(super) fn evict(&mut self) {
        let old = self.context.host.clock.now() - TAIL_AGE;
        while let Some(oldest) = self.evictable.front()
            && (oldest.since <= old
                || self.context.tail_bytes.load(Ordering::Relaxed) > self.context.tail_budget_bytes)
        {
            let Some(Evictable { log, end, .. }) = self.evictable.pop_front() else {
                return;
            };
            if let Some(log) = log.upgrade() {
                self.evict_from(&log, end);
            }
        }
        if self.evictable.is_empty() {
            self.evictable = VecDeque::new();
        }
    }

    fn evict_from(&self, log: &Log, end: Offset) {
        let freed = {
            let mut state = log.state();
            let end = end.min(state.written_end);
            state.tail.evict_to(end)
        };
        self.context.tail_bytes.fetch_sub(freed, Ordering::Relaxed);
    }

    /// Writes a producer snapshot's file.
    pub(super) fn write_snapshot(
        &self,
        log: &Log,
        offset: Offset,
        content: &Bytes,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        let directory = log.path();
        let path = directory.join(names::file(offset, FileKind::Snapshot));
        let disk = self.context.host.disk.as_ref();
        let file = segment::open(disk, &directory, offset, FileKind::Snapshot, OpenMode::Create)?;
        file.set_len(0).doing("emptying", &path)?;
        file.write_at(std::slice::from_ref(content), 0).doing("writing", &path)?;
        Ok(file)
    }
}
