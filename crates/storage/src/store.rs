//! All log directories of one broker.

mod awaiting_space;
mod maintenance;
pub(crate) mod metrics;
pub(crate) mod moving;
mod open;
mod open_failures;
mod recovery;
pub(crate) mod scrub;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_host::disk::{OpenMode, Space};
use millrace_host::{Host, Mutex, RwLock, Worker, log_grouped};
use millrace_model::{BrokerEpoch, DirectoryId, Offset, PartitionId, TopicName};
use tokio::sync::{Notify, oneshot};

use crate::checkpoints::{self, CheckpointKinds, epoch_files};
use crate::cleaner::{self, LogCleaner};
use crate::directory::{Directory, DirectoryHealth, ScrubStats, StoreContext};
use crate::error::{FailedLog, IoContext, StorageError};
use crate::files::Folder;
use crate::log::{Log, LogMode, LogState};
use crate::names::{
    self, CLEAN_SHUTDOWN, DELETED_DIRECTORY, FileKind, LogName, PARTITION_METADATA, STRAY_DIRECTORY,
};
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;
use crate::settings::{CleanerOptions, LogSettings, StoreOptions};
use crate::text_files;
use crate::trash;
use crate::writer::{Job, Reply};
use awaiting_space::LogsAwaitingSpace;

/// All logs of one broker; cheap to clone.
#[derive(Clone)]
pub struct Store(Arc<StoreInner>);

/// A directory with its writer.
#[derive(Clone)]
struct OpenDirectory {
    directory: Arc<Directory>,
    writer: Worker<Job>,
    awaiting_space: Arc<Mutex<LogsAwaitingSpace>>,
}

impl OpenDirectory {
    /// Submits a job to the writer and waits for the result.
    async fn ask(&self, job: impl FnOnce(Reply<()>) -> Job) -> Result<(), StorageError> {
        let (reply, done) = oneshot::channel();
        self.writer.submit(job(reply));
        done.await.unwrap_or_else(|_| self.directory.writer_gone())
    }
}

pub(crate) struct StoreInner {
    pub(crate) cleaners: Arc<LogCleaner>,
    pub(crate) context: Arc<StoreContext>,
    directories: Vec<OpenDirectory>,
    /// Directories that could not be used from the start.
    lost: Vec<DirectoryState>,
    pub(crate) moves: moving::Moves,
    logs: RwLock<BTreeMap<PartitionId, Arc<Log>>>,
    ledger: Mutex<metrics::Ledger>,
    /// Makes the directories of new logs, one after the other. Logs are made by the hundred, and
    /// the file system is no faster with several threads.
    maker: Worker<CreateLog>,
    pub(crate) closed: AtomicBool,
    /// `millrace.scrub.bytes.per.second`.
    scrub_rate: AtomicU64,
    /// Notified when the scrub rate changes.
    scrub_changed: Notify,
    /// Partition directories that could not be opened.
    unusable: Mutex<BTreeMap<LogName, FailedLog>>,
}

/// A log to make.
struct CreateLog {
    id: PartitionId,
    topic: TopicName,
    settings: LogSettings,
    /// The directory in which the controller expects the log.
    place: Option<DirectoryId>,
    reply: Reply<Arc<Log>>,
}

/// The result of [`Store::open`].
#[derive(Clone, Debug, Default)]
pub struct RecoveryReport {
    /// The broker epoch of the last clean shutdown; `None` if a directory was not closed cleanly.
    pub clean_shutdown: Option<BrokerEpoch>,
    /// Number of opened logs.
    pub logs: usize,
    /// Number of segments that were scanned.
    pub scanned_segments: usize,
    /// Bytes that were truncated from torn ends.
    pub cut_bytes: u64,
    /// Partition directories that could not be opened. They are not changed.
    pub failed: Vec<FailedLog>,
    /// Log directories that cannot be used, and why.
    pub offline: Vec<(PathBuf, String)>,
}

/// The state of one log directory.
#[derive(Clone, Debug)]
pub struct DirectoryState {
    /// The directory id; all zeros if it could not be read.
    pub id: DirectoryId,
    /// The directory's path.
    pub path: PathBuf,
    /// The directory's condition.
    pub health: DirectoryHealth,
    /// Free bytes of its file system at the last measurement.
    pub free_bytes: u64,
}

impl DirectoryState {
    /// Why the directory is offline; `None` if it works.
    pub fn offline(&self) -> Option<&String> {
        match &self.health {
            DirectoryHealth::Offline(why) => Some(why),
            _ => None,
        }
    }
}

impl Store {
    /// Opens all directories and recovers their logs. Fails if another process uses a directory, or
    /// if no directory can be used.
    pub async fn open(options: StoreOptions) -> Result<(Store, RecoveryReport), StorageError> {
        open::store(options).await
    }

    /// The log of a partition.
    pub fn log(&self, id: PartitionId) -> Option<Arc<Log>> {
        self.0.logs.read().get(&id).cloned()
    }

    /// All logs, in the order of their ids.
    pub fn logs(&self) -> Vec<Arc<Log>> {
        self.0.all_logs()
    }

    /// Applies other options of compaction. As in Kafka, enabling or disabling it needs a restart.
    pub fn set_cleaner(&self, options: CleanerOptions) {
        self.0.cleaners.set(options);
        cleaner::start(&self.0);
    }

    /// Changes the rate of the scrub, in bytes a second; 0 turns it off.
    pub fn set_scrub_rate(&self, bytes_per_second: u64) {
        let before = self.0.scrub_rate.swap(bytes_per_second, Ordering::Relaxed);
        if before != bytes_per_second {
            self.0.scrub_changed.notify_one();
        }
    }

    /// Changes `producer.id.expiration.ms`, from the next checkpoint on.
    pub fn set_producer_expiration(&self, span: Duration) {
        *self.0.context.producer_expiration.lock() = span;
    }

    /// What the scrub has read and found.
    pub fn scrubbed(&self) -> ScrubStats {
        self.metrics().scrubbed
    }

    /// The log directories.
    pub fn directories(&self) -> Vec<DirectoryState> {
        let state = |open: &OpenDirectory| DirectoryState {
            id: open.directory.id,
            path: open.directory.path.clone(),
            health: open.directory.health(),
            free_bytes: open.directory.free_bytes.load(Ordering::Relaxed),
        };
        self.0.directories.iter().map(state).chain(self.0.lost.iter().cloned()).collect()
    }

    /// The median wait of a directory's recent group commits; `None` if it had too few.
    pub fn median_sync_wait(&self, id: DirectoryId) -> Option<Duration> {
        let open = self.0.directories.iter().find(|open| open.directory.id == id)?;
        open.directory.sync_health.lock().median_wait(self.0.context.host.clock.now())
    }

    /// Free and total bytes of a directory's file system; may wait for the disk.
    pub async fn space(&self, id: DirectoryId) -> Result<Space, StorageError> {
        let open = self.0.directories.iter().find(|open| open.directory.id == id);
        let open = open.ok_or_else(|| StorageError::Offline(format!("{id} is unknown")))?;
        let directory = open.directory.clone();
        let measure = move |store: &StoreInner| {
            let space = store.context.host.disk.space(&directory.path);
            space.doing("measuring", &directory.path).inspect_err(|error| directory.fail(error))
        };
        self.0.blocking(measure).await
    }

    /// Bytes in the tails of all logs.
    pub fn tail_bytes(&self) -> usize {
        self.0.context.tail_bytes.load(Ordering::Relaxed)
    }

    /// Number of open files.
    pub fn open_files(&self) -> usize {
        self.0.context.handles.len()
    }

    /// Returns the log of a partition. If there is none, makes one in the working directory with
    /// the fewest logs. It becomes durable together with its first batch.
    pub async fn create(
        &self,
        id: PartitionId,
        topic: &TopicName,
        settings: LogSettings,
    ) -> Result<Arc<Log>, StorageError> {
        self.create_in(id, topic, settings, None).await
    }

    /// Like [`Store::create`], but for a log that exists or belongs in directory `place`. If that
    /// directory has failed, no other one is used.
    pub async fn create_in(
        &self,
        id: PartitionId,
        topic: &TopicName,
        settings: LogSettings,
        place: Option<DirectoryId>,
    ) -> Result<Arc<Log>, StorageError> {
        if let Some(log) = self.log(id) {
            return Ok(log);
        }
        let (reply, made) = oneshot::channel();
        self.0.maker.submit(CreateLog { id, topic: topic.clone(), settings, place, reply });
        made.await.unwrap_or_else(|_| Err(StorageError::closed()))
    }

    /// Deletes a log, if there is one. It cannot be used any more; its files are removed after
    /// `file.delete.delay.ms`.
    pub async fn delete(&self, id: PartitionId) -> Result<(), StorageError> {
        self.0.moves.cancel(id);
        let log = self.log(id);
        let Some(path) = self.retire(id, DELETED_DIRECTORY).await? else { return Ok(()) };
        // A log that waited for space was not open. It is removed at once.
        if let Some(log) = log {
            let directory = log.directory();
            let delay = log.settings().file_delete_delay();
            let mut trash = directory.trash.lock();
            if !delay.is_zero() && !directory.is_full() && trash.takes_more() {
                trash.add(self.0.context.host.clock.now() + delay, path, trash::Kind::Directory);
                return Ok(());
            }
        }
        let items = [(path, trash::Kind::Directory)];
        self.0.blocking(move |store| trash::remove(&*store.context.host.disk, &items)).await
    }

    /// Closes a log and renames its directory with `-stray`. The files stay.
    pub async fn rename_to_stray(&self, id: PartitionId) -> Result<(), StorageError> {
        if let Some(path) = self.retire(id, STRAY_DIRECTORY).await? {
            log_grouped!(
                warn,
                path.display(),
                "no partition of the cluster belongs to this directory; it was renamed and can be deleted"
            );
        }
        Ok(())
    }

    async fn retire(
        &self,
        id: PartitionId,
        suffix: &'static str,
    ) -> Result<Option<PathBuf>, StorageError> {
        let Some(log) = self.0.logs.write().remove(&id) else {
            if !self.0.directories.iter().any(|open| open.directory.awaits_space()) {
                return Ok(None);
            }
            return self.0.blocking(move |store| store.retire_awaiting_space(id, suffix)).await;
        };
        log.state().mode = LogMode::Deleted;
        self.forget_metrics(&log);
        log.directory().mark_high_watermarks_changed();
        log.directory().check_online()?;
        let unique = self.0.context.host.random.uuid();
        let name = names::retired(log.topic(), id.index, unique, suffix);
        log.ask(|reply| Job::Retire(log.clone(), name, reply)).await.map(Some)
    }

    /// Closes all logs cleanly: writes and syncs what is queued, completes indexes and snapshots,
    /// and writes the marker of a clean shutdown with this broker epoch. The logs refuse appends
    /// from then on. Closing twice does nothing.
    pub async fn close(&self, epoch: BrokerEpoch) -> Result<(), StorageError> {
        if self.0.closed.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        // A truncation or a move that is under way ends first. A move decides which directory closes
        // the log.
        while !self.0.refuse_changes() {
            for open in &self.0.directories {
                // A failed directory is reported below.
                let _ = open.ask(Job::Barrier).await;
            }
        }
        let mut first_error = Ok(());
        for open in &self.0.directories {
            let logs = self.0.logs_of(&open.directory);
            let mut closed = open.ask(|reply| Job::Close(logs.clone(), reply)).await;
            if closed.is_ok() {
                let directory = open.directory.clone();
                closed = self.0.blocking(move |_| mark_closed(&directory, &logs, epoch)).await;
            }
            if let Err(error @ (StorageError::Io { .. } | StorageError::Corrupt { .. })) = &closed {
                open.directory.fail(error);
            }
            open.directory.unlock();
            first_error = first_error.and(closed);
        }
        first_error
    }
}

impl StoreInner {
    /// The store, unless it was closed or dropped.
    pub(crate) fn if_open(store: &Weak<StoreInner>) -> Option<Arc<StoreInner>> {
        store.upgrade().filter(|store| !store.closed.load(Ordering::SeqCst))
    }

    /// Runs `work` on a thread that may wait for the disk.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&StoreInner) -> T + Send + 'static,
    ) -> T {
        let store = self.clone();
        self.context.host.tasks.blocking(move || work(&store)).await
    }

    pub(crate) fn all_logs(&self) -> Vec<Arc<Log>> {
        self.logs.read().values().cloned().collect()
    }

    /// Closes the logs for appends, which the marker of a clean shutdown would not cover. Returns
    /// false if the writer is still changing a log.
    fn refuse_changes(&self) -> bool {
        let mut all_closed = true;
        for log in self.all_logs() {
            let mut state = log.state();
            match state.mode {
                LogMode::Open => state.mode = LogMode::Closed,
                LogMode::Changing | LogMode::Moving => all_closed &= log.is_offline(),
                LogMode::Closed | LogMode::Deleted => {}
            }
        }
        all_closed
    }

    /// The logs in one directory.
    fn logs_of(&self, directory: &Arc<Directory>) -> Vec<Arc<Log>> {
        let is_there = |log: &&Arc<Log>| Arc::ptr_eq(&log.directory(), directory);
        self.logs.read().values().filter(is_there).cloned().collect()
    }

    /// The worker that makes logs.
    fn maker(host: &Host, store: Weak<StoreInner>) -> Worker<CreateLog> {
        host.essential_worker(&host.tasks, "log-maker", move |jobs: Vec<CreateLog>| {
            // If the store is gone, the callers see that the reply channel is closed.
            let Some(inner) = store.upgrade() else { return };
            for job in jobs {
                let made = inner.create(&job);
                let _ = job.reply.send(made);
            }
        })
    }

    fn create(&self, job: &CreateLog) -> Result<Arc<Log>, StorageError> {
        let id = job.id;
        let topic = job.topic.clone();
        if let Some(log) = self.logs.read().get(&id) {
            return Ok(log.clone());
        }
        if self.closed.load(Ordering::SeqCst) {
            return Err(StorageError::closed());
        }
        let name = names::partition(&topic, id.index);
        let disk = self.context.host.disk.as_ref();
        for open in self.working() {
            let path = open.directory.path.join(&name);
            if disk.exists(&path) {
                return Err(open.directory.occupied(path, &(topic, id.index)));
            }
        }
        let open = self.directory_for(job.place)?;
        checkpoints::forget(&open.directory, &(topic.clone(), id.index))?;
        let folder = Arc::new(self.context.folder(open.directory.path.join(&name)));
        let state = self.make(&folder, job).inspect_err(|error| {
            let _ = disk.remove_directory(&folder.path);
            if let StorageError::Io { .. } = error {
                // As in Kafka: a disk that fails here is not trusted with the other logs either.
                open.directory.fail(error);
            }
        })?;
        open.directory.mark_high_watermarks_changed();
        open.directory.note_unsynced_log(&state.directory_unsynced);
        let log = Log::new(id, topic, open.directory.clone(), open.writer.clone(), state);
        let mut logs = self.logs.write();
        if self.closed.load(Ordering::SeqCst) {
            return Err(StorageError::closed());
        }
        logs.insert(id, log.clone());
        drop(logs);
        log.note_change();
        Ok(log)
    }

    /// The directories that have not failed.
    fn working(&self) -> impl Iterator<Item = &OpenDirectory> {
        self.directories.iter().filter(|open| !open.directory.is_offline())
    }

    /// The directory for a new log that belongs in `place`.
    fn directory_for(&self, place: Option<DirectoryId>) -> Result<&OpenDirectory, StorageError> {
        let Some(place) = place else { return self.least_loaded_directory() };
        if let Some(open) = self.working().find(|open| open.directory.id == place) {
            return Ok(open);
        }
        let failed = self.directories.iter().map(|open| &open.directory);
        let failed = failed.filter(|directory| directory.is_offline());
        let failed = failed.map(|directory| &directory.path);
        let failed: Vec<_> = failed.chain(self.lost.iter().map(|lost| &lost.path)).collect();
        if failed.is_empty() {
            // No directory has failed, so the disk of `place` was replaced.
            return self.least_loaded_directory();
        }
        let why = format!("the log is in directory {place}, and {failed:?} have failed");
        Err(StorageError::Offline(why))
    }

    /// The working directory with the fewest logs; one with free space if possible.
    fn least_loaded_directory(&self) -> Result<&OpenDirectory, StorageError> {
        let mut logs: BTreeMap<DirectoryId, usize> = BTreeMap::new();
        if self.working().nth(1).is_some() {
            for log in self.logs.read().values() {
                *logs.entry(log.directory_id()).or_default() += 1;
            }
        }
        let load = |open: &&OpenDirectory| (open.directory.is_full(), logs.get(&open.directory.id));
        let least = self.working().min_by_key(load);
        least.ok_or_else(|| StorageError::NoDirectory("all are offline".to_owned()))
    }

    /// Makes the files of a new log.
    fn make(&self, folder: &Arc<Folder>, job: &CreateLog) -> Result<LogState, StorageError> {
        folder.disk.create_directories(&folder.path).doing("making", &folder.path)?;
        let identity = text_files::encode_partition_metadata(job.id.topic);
        folder.open(PARTITION_METADATA, OpenMode::CreateNew)?.write_at(identity.into(), 0)?;
        folder.open(&names::file(Offset::ZERO, FileKind::Log), OpenMode::CreateNew)?;
        let settings = Arc::new(job.settings.clone());
        let files = SegmentFiles::new(Offset::ZERO, folder.clone(), self.context.handles.clone());
        let first = Segment::active(files, &settings, &self.context.host);
        let mut state = LogState::new(settings, vec![first], Offset::ZERO, Offset::ZERO);
        state.directory_unsynced.store(true, Ordering::Relaxed);
        state.unsynced_dir_entries = true;
        Ok(state)
    }
}

/// Writes the last checkpoints and the marker of a clean shutdown.
fn mark_closed(
    directory: &Directory,
    logs: &[Arc<Log>],
    epoch: BrokerEpoch,
) -> Result<(), StorageError> {
    checkpoints::write(directory, || logs.to_vec(), CheckpointKinds::ALL)?;
    // A log start that became durable has changed the epochs. The next start compares the two.
    epoch_files::write(directory, logs)?;
    if !directory.kept.lock().is_empty() {
        // The next start must scan the damaged logs again.
        return Ok(());
    }
    let text = text_files::encode_clean_shutdown(epoch);
    text_files::replace(&*directory.context.host.disk, &directory.path.join(CLEAN_SHUTDOWN), text)
}
