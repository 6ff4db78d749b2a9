//! All log directories of one broker.

mod awaiting_space;
pub(crate) mod dormant;
mod erasing;
mod losses;
mod maintenance;
mod making;
mod matching;
pub(crate) mod metrics;
pub(crate) mod moving;
mod namesakes;
mod open;
mod open_failures;
mod recovery;
pub(crate) mod scrub;

mod size_check;
pub(crate) mod sleep;
mod strays;
mod twins;
mod waking;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_host::disk::Space;
use millrace_host::{Mutex, RwLock, Worker, log_grouped};
use millrace_model::sickness::SyncTime;
use millrace_model::{BrokerEpoch, DirectoryId, PartitionId, TopicName};
use tokio::sync::{Notify, oneshot};

use crate::agenda::Duty;
use crate::checkpoints;
use crate::cleaner::{self, LogCleaner};
use crate::directory::{Directory, DirectoryHealth, ScrubStats, StoreContext};
use crate::error::{FailedLog, IoContext, StorageError};
use crate::log::{Log, LogMode};
use crate::names::{self, DELETED_DIRECTORY, LogName, STRAY_DIRECTORY};
use crate::settings::{CleanerOptions, LogSettings, StoreOptions};
use crate::trash;
use crate::writer::{Job, Reply};
use awaiting_space::LogsAwaitingSpace;
use making::{CreateLog, MakerJob, Makers, Reservation};
use namesakes::Leaving;

/// How often a shutdown checks whether the last step of a move has ended.
const CHANGE_POLL: std::time::Duration = std::time::Duration::from_millis(1);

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
    makers: Makers,
    pub(crate) closed: AtomicBool,
    /// The logs that are being deleted, and may still have their folders.
    leaving: Mutex<BTreeMap<PartitionId, Leaving>>,
    /// The start found rows, which may be older than their folders.
    has_old_rows: bool,
    /// The dormant logs that the scrub has opened.
    inspected: Mutex<BTreeMap<PartitionId, Weak<Log>>>,
    /// `millrace.scrub.bytes.per.second`.
    scrub_rate: AtomicU64,
    /// Notified when the scrub rate changes.
    scrub_changed: Notify,
    /// Partition directories that could not be opened.
    unusable: Mutex<BTreeMap<LogName, FailedLog>>,
}

/// The result of [`Store::open`].
#[derive(Clone, Debug, Default)]
pub struct RecoveryReport {
    /// The broker epoch of the last clean shutdown; `None` if a directory was not closed cleanly.
    pub clean_shutdown: Option<BrokerEpoch>,
    /// All directories are online, and have exactly the logs that the stop in `clean_shutdown` has
    /// left: the same partitions, log starts, log ends and last epochs.
    pub is_sealed: bool,
    /// Number of opened logs.
    pub logs: usize,
    /// Number of dormant logs, which were not opened.
    pub dormant: usize,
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
    /// Its file system at the last measurement.
    pub space: millrace_model::space::Space,
    /// Whether the directory takes no new logs.
    pub is_cordoned: bool,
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

    /// The log of a partition, unless it is dormant.
    pub fn log(&self, id: PartitionId) -> Option<Arc<Log>> {
        self.0.logs.read().get(&id).cloned()
    }

    /// All logs that are awake, in the order of their ids.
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
        let before = std::mem::replace(&mut *self.0.context.producer_expiration.lock(), span);
        if before != span {
            self.logs().iter().for_each(|log| log.list(&[Duty::ProducerExpiry]));
        }
    }

    /// Lets encrypted directories use their journals in this run. Release 0.5.0 deletes such a journal unread, so
    /// call this only when the node cannot go back to it. A journal that exists is replayed in any case.
    pub fn enable_encrypted_journals(&self) {
        self.0.context.journals_ciphertext.store(true, Ordering::Relaxed);
    }

    /// Stops or resumes the local retention of tiered logs. Their records may have no other copy while this broker
    /// cannot find the store that has them (TIER-6).
    pub fn keep_tiered_records(&self, keeps: bool) {
        self.0.context.keeps_tiered.store(keeps, Ordering::Relaxed);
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
            space: crate::space::last_measured(&open.directory),
            is_cordoned: open.directory.is_cordoned.load(Ordering::Relaxed),
        };
        self.0.directories.iter().map(state).chain(self.0.lost.iter().cloned()).collect()
    }

    /// The median wait of a directory's recent group commits; `None` if it had too few.
    pub fn median_sync_wait(&self, id: DirectoryId) -> Option<Duration> {
        let open = self.0.directories.iter().find(|open| open.directory.id == id)?;
        open.directory.sync_health.lock().median_wait(self.0.context.host.clock.now())
    }

    /// How long a small sync takes in each directory that has been written. Only these calls drive the measurement, so
    /// the owner repeats them, at least twice a second.
    pub fn sync_times(&self) -> Vec<SyncTime> {
        self.0.working().filter_map(|open| open.directory.sync_time()).collect()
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

    /// The bytes of the deleted logs that a directory has not removed yet; may wait for the disk.
    pub async fn deleted_bytes(&self, id: DirectoryId) -> u64 {
        let Some(open) = self.0.working().find(|open| open.directory.id == id) else { return 0 };
        let folders = open.directory.trash.lock().folders();
        self.0
            .blocking(move |store| crate::trash::size_of(&*store.context.host.disk, &folders))
            .await
    }

    /// Says which directories take no new logs, and which take them only if no other one can.
    pub fn mark_directories(&self, cordoned: &[DirectoryId], above_limit: &[DirectoryId]) {
        for OpenDirectory { directory, .. } in &self.0.directories {
            directory.is_cordoned.store(cordoned.contains(&directory.id), Ordering::Relaxed);
            directory.is_above_limit.store(above_limit.contains(&directory.id), Ordering::Relaxed);
        }
    }

    /// Bytes in the tails of all logs.
    pub fn tail_bytes(&self) -> usize {
        self.0.context.tail_bytes.load(Ordering::Relaxed)
    }

    /// Number of open files.
    pub fn open_files(&self) -> usize {
        self.0.context.handles.len()
    }

    /// Returns the log of a partition. A dormant one is woken, durably; concurrent calls share a
    /// sync. If there is none, makes one in the working directory with the fewest logs. It becomes
    /// durable together with its first batch.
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
        let is_new = self.0.row_of(id).is_none();
        let reserved = self.0.directory_for(place).ok().filter(|_| is_new).map(Reservation::of);
        let job = CreateLog { id, topic: topic.clone(), settings, place, reserved, reply };
        self.0.makers.of(topic, id.index).submit(MakerJob::Create(Box::new(job)));
        made.await.unwrap_or_else(|_| Err(StorageError::closed()))
    }

    /// Deletes a log, if there is one, and does not wake it. It cannot be used any more; its files are removed after
    /// `file.delete.delay.ms`.
    pub async fn delete(&self, id: PartitionId) -> Result<(), StorageError> {
        self.0.moves.cancel(id);
        let awake = self.log(id).map(|log| (log.directory(), log.settings().file_delete_delay()));
        let default_delay = self.0.context.options.default_settings.file_delete_delay();
        let dormant = || Some((self.0.row_of(id)?.0.directory.clone(), default_delay));
        let waiting = awake.or_else(dormant);
        let Some(path) = self.retire(id, DELETED_DIRECTORY).await? else { return Ok(()) };
        // A log that waited for space was not open. It is removed at once.
        if let Some((directory, delay)) = waiting {
            let mut trash = directory.trash.lock();
            if !delay.is_zero() && !directory.is_full() && trash.takes_more() {
                trash.add(self.0.context.host.clock.now() + delay, path, trash::Kind::Directory);
                return Ok(());
            }
        }
        let items = [(path, trash::Kind::Directory)];
        self.0.blocking(move |store| trash::remove(&*store.context.host.disk, &items)).await
    }

    /// Closes a log and renames its directory with `-stray`. The files stay, until an operator removes
    /// them or [`Store::expire_strays_of`] lets them expire.
    pub async fn rename_to_stray(&self, id: PartitionId) -> Result<(), StorageError> {
        let Some(path) = self.retire(id, STRAY_DIRECTORY).await? else { return Ok(()) };
        log_grouped!(
            warn,
            path.display(),
            "the cluster's metadata assigns this broker no replica for this directory, so the \
             directory was set aside; run millrace doctor to see what happens to it"
        );
        let remember = move |store: &StoreInner| {
            let mut directories = store.working_directories();
            if let Some(directory) = directories.find(|found| path.parent() == Some(&found.path)) {
                directory.strays.add(&store.context.host.disk, path);
            }
        };
        self.0.blocking(remember).await;
        Ok(())
    }

    /// Closes a log and renames its folder with this suffix. Returns the new path, if it had a folder.
    async fn retire(
        &self,
        id: PartitionId,
        suffix: &'static str,
    ) -> Result<Option<PathBuf>, StorageError> {
        let (log, row) = self.0.find(id);
        let name = log.map(|log| log.name()).or_else(|| row.map(|(_, row)| (row.topic, id.index)));
        {
            let mut leaving = self.0.leaving.lock();
            if self.0.closed.load(Ordering::SeqCst) {
                return Err(StorageError::closed());
            }
            let entry = leaving.entry(id).or_default();
            entry.calls += 1;
            entry.name = entry.name.take().or(name);
        }
        let renamed = self.close_and_rename(id, suffix).await;
        let mut leaving = self.0.leaving.lock();
        match leaving.get_mut(&id) {
            // The folder stays.
            Some(entry) if renamed.is_err() => entry.name = None,
            // Of two calls for one log, either may be the one that renames it.
            Some(Leaving { calls: calls @ 2.., .. }) => *calls -= 1,
            _ => drop(leaving.remove(&id)),
        }
        renamed
    }

    async fn close_and_rename(
        &self,
        id: PartitionId,
        suffix: &'static str,
    ) -> Result<Option<PathBuf>, StorageError> {
        let awake = loop {
            let (log, row) = {
                let mut logs = self.0.logs.write();
                (logs.remove(&id), self.0.row_of(id))
            };
            let (None, Some((_, row))) = (&log, row) else { break log };
            let (reply, done) = oneshot::channel();
            self.0.makers.of(&row.topic, id.index).submit(MakerJob::Retire(id, suffix, reply));
            match done.await.unwrap_or_else(|_| Err(StorageError::closed())) {
                // The log has woken meanwhile.
                Err(StorageError::Replaced) => {}
                retired => return retired,
            }
        };
        let Some(log) = awake else {
            if !self.0.directories.iter().any(|open| open.directory.awaits_space()) {
                return Ok(None);
            }
            return self.0.blocking(move |store| store.retire_awaiting_space(id, suffix)).await;
        };
        let mode_before = {
            // Under the lock, so that the log does not move in between.
            let mut state = log.state();
            log.directory().release(&log);
            log.directory().drop_row_named(id, log.topic());
            std::mem::replace(&mut state.mode, LogMode::Deleted)
        };
        self.forget_metrics(&log);
        if mode_before == LogMode::Moving {
            // The move decides in which directory the folder is.
            log.ask(Job::Barrier).await?;
        }
        log.directory().check_online()?;
        let unique = self.0.context.host.random.uuid();
        let name = names::retired(log.topic(), id.index, unique, suffix);
        log.ask(|reply| Job::Retire(log.clone(), name, reply)).await.map(Some)
    }

    /// Closes all logs cleanly: writes and syncs what is queued, completes indexes and snapshots,
    /// and ends each replica table with a clean shutdown in this broker epoch. The logs refuse appends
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
            tokio::time::sleep(CHANGE_POLL).await;
        }
        let mut first_error = Ok(());
        for open in &self.0.directories {
            let logs = open.directory.open_logs();
            let mut closed = open.ask(|reply| Job::Close(logs.clone(), reply)).await;
            if closed.is_ok() {
                let directory = open.directory.clone();

                let mark = move |_: &StoreInner| mark_closed(&directory, &logs, epoch);
                closed = self.0.blocking(mark).await;
            }
            let directory = open.directory.clone();
            let outcome = closed.clone();
            let finish = move |_: &StoreInner| {
                if let Err(error @ (StorageError::Io { .. } | StorageError::Corrupt { .. })) =
                    outcome
                {
                    directory.fail(error);
                }
                let _ = directory.close_table(None);
            };
            self.0.blocking(finish).await;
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

    /// Closes the logs for appends, which a clean shutdown would not cover. Returns
    /// false if the writer is still changing a log.
    fn refuse_changes(&self) -> bool {
        let mut all_closed = true;
        for log in self.all_logs() {
            let mut state = log.state();
            match state.mode {
                LogMode::Open => state.mode = LogMode::Closed,
                LogMode::Changing | LogMode::Moving => all_closed &= log.is_offline(),
                LogMode::Closed | LogMode::Deleted | LogMode::Dormant => {}
            }
        }
        all_closed
    }

    /// The directories that have not failed.
    fn working(&self) -> impl Iterator<Item = &OpenDirectory> {
        self.directories.iter().filter(|open| !open.directory.is_offline())
    }

    /// The directories that have not failed, without their writers.
    pub(crate) fn working_directories(&self) -> impl Iterator<Item = &Arc<Directory>> {
        self.working().map(|open| &open.directory)
    }
}

/// Writes the last checkpoint and the record of a clean shutdown.
fn mark_closed(
    directory: &Directory,
    logs: &[Arc<Log>],
    epoch: BrokerEpoch,
) -> Result<(), StorageError> {
    checkpoints::write_logs(directory, logs, false)?;
    for log in logs {
        // Another process may own the folder soon, and a checkpoint may still be under way.
        log.folder().close();
    }
    // The next start must scan the logs that are not open again.
    let has_all_logs = directory.kept.lock().is_empty();
    directory.close_table(has_all_logs.then_some(epoch))
}
