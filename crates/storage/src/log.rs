//! One replica of one partition, as the rest of the broker sees it.
//!
//! Every public method that is not async is short and never waits for a disk.

mod aborted;
mod append;
mod by_key;

mod disk_read;
mod erased;
mod foreign;
pub(crate) mod invariants;
pub(crate) mod key_indexer;
mod listing;
mod lookup;
mod lost_records;
mod manifest;
pub(crate) mod offset_check;
mod recompress;
mod retention;
mod segment_search;
mod set_aside;
mod state;
pub(crate) mod stray_copy;
mod tiers;
mod time_index;
mod transactions;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, Ordering};
use std::sync::{Arc, MutexGuard, Weak};

use bytes::Bytes;
use millrace_host::{Mutex, RwLock, Worker};
use millrace_model::{
    DirectoryId, Durability, LeaderEpoch, Offset, PartitionId, Planted, Timestamp, TopicName,
};
use tokio::sync::oneshot;

use crate::agenda::Duty;
use crate::directory::{Directory, StoreContext};
use crate::erasures;
use crate::error::{ReadError, StorageError};
use crate::files::Folder;
use crate::index::ALL_IN_FILE;
use crate::manifest::file::ManifestFile;
use crate::names::LogName;
use crate::producers::{Admissions, ProducerInfo};
use crate::read_plan::ReadPlan;
use crate::segment::Segment;
use crate::settings::LogSettings;
use crate::writer::{Job, Reply, Restart};

pub use by_key::{LogSearch, look_up};
pub(crate) use disk_read::DiskRead;
pub use lookup::TimestampLookup;
pub(crate) use manifest::Announce;
pub(crate) use segment_search::SegmentSearch;
pub(crate) use state::{IdleMark, LogMode, LogState, PendingWork, PendingWrite, ReadHint, Waiter};
pub use tiers::{History, LocalSegment};

/// Bytes that may wait to be written in one directory before [`Log::wait_for_queue_capacity`] holds
/// up callers. One group commit takes no more, which allows 3 GB a second at syncs of 10 ms.
pub(crate) const MAX_QUEUED_BYTES: usize = 32 << 20;

/// The bounds of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The first offset. Earlier records were deleted, or are only in the tier.
    pub log_start: Offset,
    /// The offset of the next record.
    pub log_end: Offset,
    /// Everything before this offset is durable as [`Durability`] demands: synced, or in the page
    /// cache.
    pub durable_end: Offset,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record.
    pub first: Offset,
    /// Offset of the last record.
    pub last: Offset,
    /// The time that the broker gave to the records; `NONE` if they keep the producer's.
    pub append_time: Timestamp,
    /// The log start that clients see.
    pub log_start: Offset,
    /// The log had a batch with these sequences, at these offsets. Nothing was appended.
    pub duplicate: bool,
}

/// One partition's log.
pub struct Log {
    id: PartitionId,
    topic: TopicName,
    /// A number of this log that no other log of this run has.
    pub(crate) number: u64,
    pub(crate) context: Arc<StoreContext>,
    place: RwLock<Arc<LogLocation>>,
    state: Mutex<LogState>,
    /// See [`Log::first_unstable`]; -1 for none.
    first_unstable: AtomicI64,
    /// Held while an index of aborted transactions is read or made.
    txn_index_loading: tokio::sync::Mutex<()>,
    /// Whether the log is in [`StoreContext::changed_logs`].
    pub(crate) has_changed: AtomicBool,
    /// The duties for which the log is listed as changed, a bit for each.
    pub(crate) listed: AtomicU8,
    pub(crate) end_when_opened: Offset,
    me: Weak<Log>,
}

/// Where the files of a log are, and their writer. They change when the log moves to another
/// directory; no write is pending then.
pub(crate) struct LogLocation {
    pub(crate) directory: Arc<Directory>,
    pub(crate) writer: Worker<Job>,
    pub(crate) folder: Arc<Folder>,
    /// Held during an edit, and taken before the state of the log.
    pub(crate) manifest: Mutex<ManifestFile>,
}

impl Log {
    pub(crate) fn new(
        id: PartitionId,
        topic: TopicName,
        directory: Arc<Directory>,
        writer: Worker<Job>,
        state: LogState,
        manifest: ManifestFile,
    ) -> Arc<Log> {
        let context = directory.context.clone();
        let number = context.next_log.fetch_add(1, Ordering::Relaxed);
        let folder = state.active().files.folder.clone();

        let place = LogLocation { directory, writer, folder, manifest: Mutex::new(manifest) };
        let place = RwLock::new(Arc::new(place));
        let first_unstable = state.producers.unstable.first().map_or(-1, Offset::get).into();
        let end_when_opened = state.log_end;
        let state = Mutex::new(state);
        let log = Arc::new_cyclic(|me| Log {
            id,
            topic,
            number,
            context,
            place,
            state,
            first_unstable,
            txn_index_loading: tokio::sync::Mutex::default(),
            has_changed: AtomicBool::new(false),
            listed: AtomicU8::new(0),
            end_when_opened,
            me: me.clone(),
        });
        log.count_producers(&mut log.state());
        log.update_key_index(&log.state());
        log
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, LogState> {
        self.state.lock()
    }

    /// Tells the metrics and the periodic tasks that the log has changed. The writer calls it for
    /// appends, so that they do not wait for the lists.
    pub(crate) fn note_change(&self) {
        self.list(&Duty::ALL);
        if !self.has_changed.swap(true, Ordering::SeqCst) {
            self.context.changed_logs.lock().insert(self.id);
        }
    }

    pub(crate) fn place(&self) -> Arc<LogLocation> {
        self.place.read().clone()
    }

    /// Gives the log another place. The caller holds the lock of its state.
    pub(crate) fn set_place(&self, place: LogLocation) {
        *self.place.write() = Arc::new(place);
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        self.place.read().directory.clone()
    }

    /// The path of the log's folder, for messages.
    pub(crate) fn path(&self) -> PathBuf {
        self.folder().path.clone()
    }

    /// The folder with the log's files.
    pub(crate) fn folder(&self) -> Arc<Folder> {
        self.place.read().folder.clone()
    }

    pub(crate) fn name(&self) -> LogName {
        (self.topic.clone(), self.id.index)
    }

    /// Submits a job to the writer and waits for the result.
    pub(crate) async fn ask<T>(
        &self,
        job: impl FnOnce(Reply<T>) -> Job,
    ) -> Result<T, StorageError> {
        let (reply, done) = oneshot::channel();
        self.submit(job(reply));
        done.await.unwrap_or_else(|_| self.directory().writer_gone())
    }

    pub(crate) fn arc(&self) -> Arc<Log> {
        self.me.upgrade().expect("a log is only ever used through its Arc")
    }

    pub(crate) fn weak(&self) -> Weak<Log> {
        self.me.clone()
    }

    pub(crate) fn submit(&self, job: Job) -> bool {
        self.place().writer.submit(job)
    }

    /// The partition.
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// The topic's name.
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The id of the log's directory.
    pub fn directory_id(&self) -> DirectoryId {
        self.directory().id
    }

    /// Whether the log's directory has failed.
    pub fn is_offline(&self) -> bool {
        self.directory().is_offline()
    }

    /// The first offset, the log end and the durable end.
    pub fn bounds(&self) -> Bounds {
        self.state().bounds()
    }

    /// Bytes of all batches.
    pub fn size_bytes(&self) -> u64 {
        self.state().live_segments().iter().map(|segment| segment.size).sum()
    }

    /// The settings in force.
    pub fn settings(&self) -> Arc<LogSettings> {
        self.state().settings.clone()
    }

    /// Applies other settings from the next append on. If durability becomes stricter,
    /// `durable_end` stays where it is: call [`Log::make_durable`].
    pub fn reconfigure(&self, settings: LogSettings) {
        let wants_key_index = settings.key_index;
        let before = std::mem::replace(&mut self.state().settings, Arc::new(settings));
        if before.key_index != wants_key_index {
            self.call_indexer();
        }
        self.list(&Duty::ALL);
    }

    /// The newest leader epoch, `NONE` in a log that never had one.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.state().epochs.last()
    }

    /// The end offset of the largest epoch in the log that is not above `epoch`; `NONE` and the log
    /// start if there is none (KIP-101, KIP-279). A follower that gets `NONE` restarts its log.
    /// Clients get [`Log::epoch_end_for_clients`] instead.
    pub fn end_offset_for(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let state = self.state();
        let found = state.end_offset_for(epoch);
        found.unwrap_or((LeaderEpoch::NONE, state.log_start))
    }

    /// The end offset of the largest epoch in the log that is not above `epoch`. If only newer
    /// epochs are left, the records of `epoch` were deleted, not truncated. Then the answer is
    /// `epoch` itself and the first offset of a newer one, so that a client keeps its position
    /// (Kafka method `LeaderEpochFileCache.endOffsetFor`). `None` if the log has no epoch.
    pub fn epoch_end_for_clients(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        if epoch < LeaderEpoch(0) {
            return None;
        }
        let state = self.state();
        state.end_offset_for(epoch).or_else(|| {
            let next = state.epochs.start_of_next(epoch)?;
            Some((epoch, next.max(state.log_start)))
        })
    }

    /// The epoch in which the record at `offset` was written.
    pub fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        self.state().epochs.epoch_at(offset)
    }

    /// Begins a leader epoch at the log end.
    pub fn start_epoch(&self, epoch: LeaderEpoch) {
        self.limit_epochs(epoch);
        let mut state = self.state();
        let log_end = state.log_end;
        if epoch > state.epochs.last() {
            state.epochs.assign(epoch, log_end);
        }
        if Planted::SoftStateKept.is_here() {
            return;
        }
        state.admissions = Admissions::default();
        if Planted::ProducersForgotten.is_here() {
            state.producers.clear();
        }
    }

    /// The idempotent producers the log remembers.
    pub fn producers(&self) -> Vec<ProducerInfo> {
        self.state().producers.describe()
    }

    /// Remembers the high watermark. It is written every few seconds, so after a restart it is only
    /// a lower bound.
    pub fn note_high_watermark(&self, offset: Offset) {
        let mut state = self.state();
        state.high_watermark = offset;
        self.publish_unstable(&mut state);
        drop(state);
        self.list(&Duty::ALL);
    }

    /// The high watermark noted last, within the log's bounds.
    pub fn high_watermark_checkpoint(&self) -> Offset {
        self.state().bounded_high_watermark()
    }

    /// If the log lacked a record that its row or its manifest names when it was opened, committed
    /// records may be missing at its end. This is the offset that it had reached.
    pub fn missing_records_end(&self) -> Option<Offset> {
        self.state().missing_records_end
    }

    /// Forgets that the log lacks the records before [`Log::missing_records_end`], since it is about to
    /// follow a leader. A leader calls [`Log::skip_lost_records`] instead.
    pub fn accept_missing_records(&self) {
        let mut state = self.state();
        state.missing_records_end = None;
        if state.is_at_rest() {
            self.update_row(&state);
        }
        // The old row would call the log short again after a crash.
        self.directory().ask_for_checkpoint();
    }

    /// Moves the log start forward, at most to the log end. Segments before it are deleted in the
    /// background. Does nothing during a truncation or a restart, which sets the log start itself.
    pub fn advance_log_start(&self, to: Offset) {
        let mut state = self.state();
        if matches!(state.mode, LogMode::Open | LogMode::Moving) && state.advance_log_start(to) {
            self.start_moved();
        }
    }

    /// The log start after a power cut is not before this offset.
    pub fn durable_log_start(&self) -> Offset {
        self.state().durable_log_start
    }

    /// Plans a read that begins with the batch that holds `from` and contains no offset at or above
    /// `upper`. It returns whole batches of at most `max_bytes` in all. With `at_least_one` the
    /// first batch may be larger. The plan holds batches that are in memory; its methods read the
    /// others from disk. Either way it ends with its segment, as in Kafka. It also ends before offsets
    /// that are known to be damaged.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: usize,
        upper: Offset,
        at_least_one: bool,
    ) -> Result<ReadPlan, ReadError> {
        if self.is_offline() {
            return Err(ReadError::Offline);
        }
        let state = self.state();
        match state.mode {
            LogMode::Deleted => return Err(ReadError::Deleted),
            LogMode::Closed => return Err(ReadError::Offline),
            LogMode::Dormant => return Err(ReadError::Changed),
            LogMode::Open | LogMode::Changing | LogMode::Moving => {}
        }
        if from < state.log_start || from > state.log_end {
            let log_start = state.log_start;
            let log_end = state.log_end;
            return Err(ReadError::OutOfRange { from, log_start, log_end });
        }
        let upper = upper.min(state.log_end);
        if from >= upper || (max_bytes == 0 && !at_least_one) {
            return Ok(ReadPlan::empty());
        }
        if state.tail.start().is_some_and(|start| start <= from) {
            let next = state.segments.get(state.floor(from) + 1).map(|next| next.base);
            let read_to = |end| state.tail.read(from, end, max_bytes, at_least_one);
            // The rest of a compacted segment may be empty.
            let in_segment = next.map(|next| read_to(upper.min(next)));
            let parts =
                in_segment.filter(|parts| !parts.is_empty()).unwrap_or_else(|| read_to(upper));
            let generation = state.generation;
            let erasing = self.pending_erasures();
            drop(state);
            let parts = parts.into_iter().map(|part| erasures::filtered(&erasing, part));
            return Ok(ReadPlan::of(parts.collect(), generation));
        }
        let upper = match state.damages.from(from) {
            Some(run) if run.from <= from => {
                return Err(ReadError::Damaged { from: run.from, to: run.to });
            }
            Some(run) => upper.min(run.from),
            None => upper,
        };
        let is_written = from < state.written_end || state.mode != LogMode::Open;
        assert!(is_written, "only written batches are read from a file");
        let search = SegmentSearch::below(&state, from, upper);
        let read =
            DiskRead { log: self.arc(), search, max_bytes, upper, at_least_one, room: usize::MAX };
        Ok(ReadPlan::on_disk(read, state.generation))
    }

    /// Whether an append finds room in the queue; see [`Log::wait_for_queue_capacity`].
    pub fn has_room(&self) -> bool {
        let directory = self.directory();
        directory.queued_bytes.load(Ordering::Relaxed) < MAX_QUEUED_BYTES
            || directory.is_offline()
            || directory.is_full()
    }

    /// Whether the log's directory is short of space and refuses appends.
    pub fn lacks_space(&self) -> bool {
        self.directory().is_full()
    }

    /// Waits until the writer of the log's directory has written enough of its queue. Appends never
    /// wait, so callers that take batches from clients wait here first.
    pub async fn wait_for_queue_capacity(&self) {
        loop {
            let directory = self.directory();
            let room = directory.room.notified();
            if self.has_room() {
                return;
            }
            room.await;
        }
    }

    /// Makes the whole log survive a power cut, whatever its durability.
    pub async fn make_durable(&self) -> Result<(), StorageError> {
        let done = {
            let mut state = self.state();
            self.check_changeable(&state)?;
            if state.synced_end == state.log_end && state.pending.is_empty() {
                return Ok(());
            }
            let (waiter, done) = oneshot::channel();
            state.pending.waiters.push(waiter);
            self.queue(&mut state);
            done
        };
        done.await.unwrap_or_else(|_| self.directory().writer_gone())
    }

    /// Truncates the log to `to`, or to the start of the batch that holds `to`. The truncation is
    /// durable when this returns. Appends are refused meanwhile. Does nothing if `to` is at or behind
    /// the log end. A compacted log becomes empty if it is cut at damage within a transaction. So does a
    /// log that must be copied anew, if it is cut at its start.
    ///
    /// # Errors
    /// [`StorageError::DamagedBeforeCut`] leaves the log whole, and [`Log::damaged_from`] then tells its damage.
    pub async fn truncate_to(&self, to: Offset) -> Result<(), StorageError> {
        if to >= self.bounds().log_end && !self.state().is_repaired_by(to) {
            return self.check_changeable(&self.state());
        }
        let done =
            self.change(LogMode::Changing, |reply| Job::Truncate(self.arc(), to, reply)).await;
        if matches!(done, Err(StorageError::DamagedBeforeCut)) {
            let log = self.arc();
            self.context.host.tasks.blocking(move || log.find_damage_before(to)).await?;
        }
        done
    }

    /// Deletes all records. The empty log then begins at `at`. Durable when this returns.
    pub async fn restart_at(&self, at: Offset) -> Result<(), StorageError> {
        let wanted = Restart { at, batches: None, history: None };
        self.change(LogMode::Changing, |reply| Job::Restart(self.arc(), wanted, reply)).await
    }

    /// Like [`Log::restart_at`], where the leader's log begins within a batch. The log then holds
    /// `batches`, for which [`Log::begins_within`] was true, and begins at `at` all the same (Kafka
    /// method `Partition.doAppendRecordsToFollowerOrFutureReplica`).
    pub async fn restart_within(&self, at: Offset, batches: Bytes) -> Result<(), StorageError> {
        let wanted = Restart { at, batches: Some(batches), history: None };
        self.change(LogMode::Changing, |reply| Job::Restart(self.arc(), wanted, reply)).await
    }

    /// Has the writer do a job during which the log is in `mode`.
    pub(crate) async fn change(
        &self,
        mode: LogMode,
        job: impl FnOnce(Reply<()>) -> Job,
    ) -> Result<(), StorageError> {
        let (reply, done) = oneshot::channel();
        self.begin_change(mode, job(reply))?;
        done.await.unwrap_or_else(|_| self.directory().writer_gone())
    }

    /// Refuses appends from now on, and submits `job`. [`Log::reopen`] ends the change.
    pub(crate) fn begin_change(&self, mode: LogMode, job: Job) -> Result<(), StorageError> {
        let mut state = self.state();
        self.check_changeable(&state)?;
        state.mode = mode;
        self.submit(job);
        Ok(())
    }

    /// Allows appends again after a [`Log::change`].
    pub(crate) fn reopen(&self) {
        let mut state = self.state();
        if matches!(state.mode, LogMode::Changing | LogMode::Moving) {
            state.mode = LogMode::Open;
            // The periodic tasks have left the log out meanwhile.
            self.note_change();
            if state.log_start > state.durable_log_start {
                self.directory().ask_for_checkpoint();
            }
            self.remove_deleted_segments(&state);
        }
        if !self.is_offline() && state.mode != LogMode::Deleted {
            state.validate();
        }
    }

    fn check_changeable(&self, state: &LogState) -> Result<(), StorageError> {
        self.directory().check_online()?;
        match state.mode {
            LogMode::Open => Ok(()),
            LogMode::Changing | LogMode::Moving => Err(StorageError::Busy),
            LogMode::Closed => Err(StorageError::closed()),
            LogMode::Deleted | LogMode::Dormant => Err(StorageError::Deleted),
        }
    }

    /// Writes the unwritten index entries of a segment; only the writer calls this. The files exist
    /// afterwards, even if they are empty. An empty segment gets none, since it may have no file itself. Does
    /// nothing if the segment is gone.
    pub(crate) fn write_index(&self, base: Offset) -> Result<(), StorageError> {
        if let Some(index) = self.unwritten_index(base) {
            index.write(&self.folder(), base, "")?;
            if let Some(segment) = self.state().segment_mut(base) {
                segment.index.mark_written(index.offsets.len(), index.times.len());
            }
        }
        self.write_txn_index(base, true)
    }

    /// The index of a segment, unless the segment is empty or its files have all entries.
    pub(crate) fn unwritten_index(&self, base: Offset) -> Option<crate::index::SegmentIndex> {
        let index_of = |segment: &mut Segment| (segment.size > 0).then(|| segment.index.clone());
        let index = self.state().segment_mut(base).and_then(index_of);
        index.filter(|index| index.written_offsets != ALL_IN_FILE)
    }

    /// Submits a write job for the log, unless the writer has one.
    pub(crate) fn queue(&self, state: &mut LogState) {
        if !state.pending.queued {
            state.pending.queued = true;
            state.pending.since = Some(self.context.host.clock.now());
            self.submit(Job::Write(self.arc()));
        }
    }

    /// The durability that the log's settings demand.
    pub fn durability(&self) -> Durability {
        self.state().settings.durability
    }
}
