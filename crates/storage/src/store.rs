//! All log directories of one broker.

mod awaiting_space;
mod maintenance;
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

use bytes::Bytes;
use millrace_host::disk::{OpenMode, Space};
use millrace_host::{Host, Mutex, RwLock, Worker};
use millrace_model::{BrokerEpoch, DirectoryId, Offset, PartitionId, TopicName};
use tokio::sync::{Notify, oneshot};

use crate::checkpoints::{self, CheckpointKinds};
use crate::cleaner::{self, LogCleaner};
use crate::directory::{Directory, DirectoryHealth, StoreContext};
use crate::error::{FailedLog, IoContext, StorageError};
use crate::log::{Log, LogMode, LogState, jitter};
use crate::names::{
    self, CLEAN_SHUTDOWN, DELETED_DIRECTORY, FileKind, PARTITION_METADATA, STRAY_DIRECTORY,
};
use crate::segment::{self, Segment};
use crate::settings::{CleanerOptions, LogSettings, StoreOptions};
use crate::text_files;
use crate::trash;
use crate::writer::{Job, Reply};
use awaiting_space::LogsAwaitingSpace;
use open_failures::FailedPartition;

/// All logs of one broker; cheap to clone.
#[derive(Clone)]
pub struct Store(Arc<StoreInner>);

/// A directory with its writer.
#[derive(Clone)]
pub(crate) struct Open {
    directory: Arc<Directory>,
    writer: Worker<Job>,
    awaiting_space: Arc<Mutex<LogsAwaitingSpace>>,
}

pub(crate) struct StoreInner {
    pub(crate) cleaners: Arc<LogCleaner>,
    pub(crate) context: Arc<StoreContext>,
    options: StoreOptions,
    directories: Vec<Open>,
    /// Directories that could not be used from the start.
    lost: Vec<FailedDirectory>,
    pub(crate) moves: moving::Moves,
    logs: RwLock<BTreeMap<PartitionId, Arc<Log>>>,
    /// Makes the directories of new logs, one after the other. Logs are made by the hundred, and
    /// the file system is no faster with several threads.
    maker: Worker<CreateLog>,
    pub(crate) closed: AtomicBool,
    /// `millrace.scrub.bytes.per.second`.
    scrub_rate: AtomicU64,
    /// Notified when the scrub rate changes.
    scrub_changed: Notify,
    /// Partition directories that could not be opened.
    unusable: Mutex<BTreeMap<(TopicName, i32), FailedPartition>>,
}

/// A directory that could not be used from the start.
#[derive(Clone, Debug)]
struct FailedDirectory {
    id: DirectoryId,
    path: PathBuf,
    why: String,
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

/// What the scrub has read and found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubStats {
    /// Bytes checked since the start.
    pub bytes: u64,
    /// Completed passes since the start.
    pub passes: u64,
    /// Number of times that new damage was found since the start, also by reads.
    pub damages: u64,
    /// Number of logs that are damaged now.
    pub damaged_logs: u64,
}

/// The state of one log directory.
#[derive(Clone, Debug)]
pub struct DirectoryState {
    /// The directory id; all zeros if it could not be read.
    pub id: DirectoryId,
    /// Its path.
    pub path: PathBuf,
    /// Its condition.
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
        self.0.logs.read().values().cloned().collect()
    }

    /// Applies other options of compaction. Kafka needs a restart to enable or disable it, and so
    /// do we.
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
        let expiration = &self.0.context.producer_expiration_ms;
        expiration.store(open::millis(span), Ordering::Relaxed);
    }

    /// What the scrub has read and found.
    pub fn scrubbed(&self) -> ScrubStats {
        let counters = &self.0.context.scrubbed;
        let logs = self.0.all_logs();
        let damaged = logs.iter().filter(|log| log.damaged_from().is_some());
        ScrubStats {
            bytes: counters.bytes.load(Ordering::Relaxed),
            passes: counters.passes.load(Ordering::Relaxed),
            damages: counters.damages.load(Ordering::Relaxed),
            damaged_logs: damaged.count() as u64,
        }
    }

    /// The log directories.
    pub fn directories(&self) -> Vec<DirectoryState> {
        let state = |open: &Open| DirectoryState {
            id: open.directory.id,
            path: open.directory.path.clone(),
            health: open.directory.health(),
            free_bytes: open.directory.free_bytes.load(Ordering::Relaxed),
        };
        let lost = |lost: &FailedDirectory| DirectoryState {
            id: lost.id,
            path: lost.path.clone(),
            health: DirectoryHealth::Offline(lost.why.clone()),
            free_bytes: 0,
        };
        let used = self.0.directories.iter().map(state);
        used.chain(self.0.lost.iter().map(lost)).collect()
    }

    /// Space on a directory's file system; may wait for the disk.
    pub async fn space(&self, id: DirectoryId) -> Result<Space, StorageError> {
        let open = self.0.directories.iter().find(|open| open.directory.id == id);
        let open = open.ok_or_else(|| StorageError::Offline(format!("{id} is unknown")))?;
        let (directory, context) = (open.directory.clone(), self.0.context.clone());
        let tasks = &self.0.context.host.tasks;
        tasks
            .blocking(move || {
                let path = &directory.path;
                let space = context.host.disk.space(path).doing("measuring", path);
                if let Err(error) = &space {
                    directory.fail(&context, error.to_string());
                }
                space
            })
            .await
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
        let gone = || Err(StorageError::Offline("the store is closed".to_owned()));
        made.await.unwrap_or_else(|_| gone())
    }

    /// Deletes a log, if there is one. It cannot be used any more; its files are removed after
    /// `file.delete.delay.ms`.
    pub async fn delete(&self, id: PartitionId) -> Result<(), StorageError> {
        self.0.moves.cancel(id);
        let log = self.log(id);
        let Some(path) = self.retire(id, DELETED_DIRECTORY).await? else {
            return Ok(());
        };
        let disk = self.0.context.host.disk.clone();
        let doomed = [(path.clone(), trash::Kind::Directory)];
        let tasks = &self.0.context.host.tasks;
        let remove = tasks.blocking(move || trash::remove(disk.as_ref(), &doomed));
        let Some(log) = log else {
            // The log was not open, for lack of space.
            return remove.await;
        };
        let delay_ms = log.settings().file_delete_delay_ms;
        let delay = Duration::from_millis(u64::try_from(delay_ms).unwrap_or(0));
        let directory = log.directory().clone();
        if !delay.is_zero() && !directory.is_full() && directory.trash.lock().takes_more() {
            let due = self.0.context.host.clock.now() + delay;
            directory.trash.lock().add(due, path, trash::Kind::Directory);
            return Ok(());
        }
        remove.await
    }

    /// Closes a log and renames its directory with `-stray`. The files stay.
    pub async fn rename_to_stray(&self, id: PartitionId) -> Result<(), StorageError> {
        if let Some(path) = self.retire(id, STRAY_DIRECTORY).await? {
            tracing::warn!(path = %path.display(), "no partition of the cluster belongs to this directory; it was renamed and can be deleted");
        }
        Ok(())
    }

    async fn retire(
        &self,
        id: PartitionId,
        suffix: &'static str,
    ) -> Result<Option<PathBuf>, StorageError> {
        let Some(log) = self.0.logs.write().remove(&id) else {
            return self.retire_if_awaiting_space(id, suffix).await;
        };
        log.state().mode = LogMode::Deleted;
        log.directory().mark_high_watermarks_changed();
        if log.is_offline() {
            return Err(StorageError::Offline(log.directory().reason()));
        }
        let unique = self.0.context.host.random.uuid();
        let name = names::retired(log.topic(), id.index, unique, suffix);
        let (reply, done) = oneshot::channel();
        log.submit(Job::Retire { log: log.clone(), name, reply });
        let gone = || Err(StorageError::Offline(log.directory().reason()));
        done.await.unwrap_or_else(|_| gone()).map(Some)
    }

    /// Closes all logs cleanly: writes and syncs what is queued, completes indexes and snapshots,
    /// and writes the marker of a clean shutdown with this broker epoch. The logs refuse appends
    /// from then on. Closing twice does nothing.
    pub async fn close(&self, epoch: BrokerEpoch) -> Result<(), StorageError> {
        if self.0.closed.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        let mut first_error = Ok(());
        for open in &self.0.directories {
            let logs = self.0.logs_of(&open.directory);
            let (reply, done) = oneshot::channel();
            open.writer.submit(Job::Close { logs: logs.clone(), reply });
            let gone = || Err(StorageError::Offline(open.directory.reason()));
            let mut closed = done.await.unwrap_or_else(|_| gone());
            if closed.is_ok() {
                let (inner, directory) = (self.0.clone(), open.directory.clone());
                let tasks = &self.0.context.host.tasks;
                closed = tasks.blocking(move || inner.mark_closed(&directory, &logs, epoch)).await;
            }
            if let Err(error @ (StorageError::Io { .. } | StorageError::Corrupt { .. })) = &closed {
                open.directory.fail(&self.0.context, error.to_string());
            }
            open.directory.unlock();
            first_error = first_error.and(closed);
        }
        first_error
    }
}

impl StoreInner {
    /// Every log.
    pub(crate) fn all_logs(&self) -> Vec<Arc<Log>> {
        self.logs.read().values().cloned().collect()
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
                let made = inner.create(job.id, job.topic, job.settings, job.place);
                let _ = job.reply.send(made);
            }
        })
    }

    fn create(
        &self,
        id: PartitionId,
        topic: TopicName,
        settings: LogSettings,
        place: Option<DirectoryId>,
    ) -> Result<Arc<Log>, StorageError> {
        if let Some(log) = self.logs.read().get(&id) {
            return Ok(log.clone());
        }
        if self.closed.load(Ordering::SeqCst) {
            return Err(StorageError::Offline("the store is closed".to_owned()));
        }
        let name = names::partition(&topic, id.index);
        let disk = self.context.host.disk.as_ref();
        for open in self.working() {
            let path = open.directory.path.join(&name);
            if disk.exists(&path) {
                return Err(open.directory.occupied(path, &(topic, id.index)));
            }
        }
        let open = self.directory_for(place)?;
        checkpoints::forget(&self.context, &open.directory, &(topic.clone(), id.index))?;
        let state = match self.make(open, id, &name, settings) {
            Ok(state) => state,
            Err(error) => {
                // Removes what was made so far.
                let _ = disk.remove_directory(&open.directory.path.join(&name));
                if let StorageError::Io { .. } = error {
                    // As in Kafka: a disk that fails here is not trusted with the other logs
                    // either.
                    open.directory.fail(&self.context, error.to_string());
                }
                return Err(error);
            }
        };
        let (directory, writer) = (open.directory.clone(), open.writer.clone());
        directory.mark_high_watermarks_changed();
        let log = Log::new(id, topic, directory, self.context.clone(), writer, state);
        log.directory().note_unsynced_log(&log.state().directory_unsynced);
        self.logs.write().insert(id, log.clone());
        Ok(log)
    }

    /// The directories that have not failed.
    fn working(&self) -> impl Iterator<Item = &Open> {
        let directories = self.directories.iter();
        directories.filter(|open| !open.directory.is_offline())
    }

    /// The directory for a new log that belongs in `place`.
    fn directory_for(&self, place: Option<DirectoryId>) -> Result<&Open, StorageError> {
        let Some(place) = place else {
            return self.least_loaded_directory();
        };
        if let Some(open) = self.working().find(|open| open.directory.id == place) {
            return Ok(open);
        }
        let failed = self.directories.iter().map(|open| &open.directory);
        let failed = failed.filter(|directory| directory.is_offline());
        let failed = failed.map(|directory| &directory.path);
        let failed: Vec<_> = failed.chain(self.lost.iter().map(|lost| &lost.path)).collect();
        if failed.is_empty() {
            // No directory has failed, so the disk of `place` was replaced.
            self.least_loaded_directory()
        } else {
            Err(StorageError::Offline(format!(
                "the log is in directory {place}, and {failed:?} have failed"
            )))
        }
    }

    /// The working directory with the fewest logs; one with free space if possible.
    fn least_loaded_directory(&self) -> Result<&Open, StorageError> {
        let usable = || self.working();
        let mut crowd: BTreeMap<DirectoryId, usize> = BTreeMap::new();
        if usable().nth(1).is_some() {
            for log in self.logs.read().values() {
                *crowd.entry(log.directory_id()).or_default() += 1;
            }
        }
        let merit = |open: &&Open| {
            let logs = crowd.get(&open.directory.id).copied().unwrap_or(0);
            (open.directory.is_full(), logs)
        };
        usable()
            .min_by_key(merit)
            .ok_or_else(|| StorageError::NoDirectory("all are offline".to_owned()))
    }

    /// Makes the files of a new log.
    fn make(
        &self,
        open: &Open,
        id: PartitionId,
        name: &str,
        settings: LogSettings,
    ) -> Result<LogState, StorageError> {
        let (disk, path) = (self.context.host.disk.as_ref(), open.directory.path.join(name));
        disk.create_directories(&path).doing("making", &path)?;
        let identity = path.join(PARTITION_METADATA);
        let content = Bytes::from(text_files::encode_partition_metadata(id.topic));
        disk.open(&identity, OpenMode::CreateNew)
            .and_then(|file| file.write_at(&[content], 0))
            .doing("writing", &identity)?;
        segment::open(disk, &path, Offset::ZERO, FileKind::Log, OpenMode::CreateNew)?;
        let random = self.context.host.random.clone();
        let jitter_ms = jitter(&random, &settings);
        let first = Segment::new(Offset::ZERO, self.context.host.clock.wall(), jitter_ms);
        let settings = Arc::new(settings);
        let mut state = LogState::new(settings, vec![first], Offset::ZERO, Offset::ZERO, random);
        state.directory_unsynced.store(true, Ordering::Relaxed);
        state.unsynced_dir_entries = true;
        Ok(state)
    }

    /// Writes the last checkpoints and the marker of a clean shutdown.
    fn mark_closed(
        &self,
        directory: &Directory,
        logs: &[Arc<Log>],
        epoch: BrokerEpoch,
    ) -> Result<(), StorageError> {
        checkpoints::write(&self.context, directory, logs, CheckpointKinds::ALL)?;
        if !directory.kept.lock().is_empty() {
            // The next start must scan the damaged logs again.
            return Ok(());
        }
        let path = directory.path.join(CLEAN_SHUTDOWN);
        let text = text_files::encode_clean_shutdown(epoch);
        text_files::replace(self.context.host.disk.as_ref(), &path, text)
    }
}
