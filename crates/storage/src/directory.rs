//! What the logs of one directory share, and what the logs of one store share.

mod sync_probe;
mod table_writes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_host::disk::Cache;
use millrace_host::{DiskDirectory, Histogram, Host, Mutex};
use millrace_model::limits::SLOW_SYNC;
use millrace_model::{DirectoryId, Offset, PartitionId, Planted, Timestamp};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::agenda::{Agenda, LogRef};
use crate::erasures::Erasures;
use crate::error::{IoContext, StorageError};
use crate::file_syncs::{BACKGROUND_GROUP, FileSyncs};
use crate::files::Folder;
use crate::journal::Journal;
use crate::keys::cache::KeyCache;
use crate::keys::queue::IndexerQueue;
use crate::losses::Losses;
use crate::names::{self, LogName, SOUND};
use crate::open_files::OpenFiles;
use crate::settings::StoreOptions;
use crate::strays::Strays;
use crate::sync_health::SyncHealth;
use crate::sync_times::SyncTimes;
use crate::sync_turns::SyncTurns;
use crate::table::Table;
use crate::table::file::TableFile;
use crate::trash::Trash;
use crate::trusted_clock::TrustedClock;

/// State that all logs of a store share.
pub(crate) struct StoreContext {
    pub(crate) host: Host,
    pub(crate) options: StoreOptions,
    pub(crate) handles: Arc<OpenFiles>,
    /// Bytes in the tails of all logs.
    pub(crate) tail_bytes: AtomicUsize,
    /// `producer.id.expiration.ms`.
    pub(crate) producer_expiration: Mutex<Duration>,
    /// See [`crate::Store::enable_encrypted_journals`].
    pub(crate) journals_ciphertext: AtomicBool,
    /// See [`crate::Store::keep_tiered_records`].
    pub(crate) keeps_tiered: AtomicBool,
    pub(crate) next_log: AtomicU64,
    /// Retention deletes records by this clock.
    pub(crate) trusted_clock: Mutex<TrustedClock>,
    /// Number of writes of appended batches since the start.
    pub(crate) writes: AtomicU64,
    /// The open orders to erase keys.
    pub(crate) erasures: Erasures,

    /// Counters of the scrub.
    pub(crate) scrubbed: Mutex<ScrubStats>,
    /// The logs that the metrics must measure again.
    pub(crate) changed_logs: Mutex<BTreeSet<PartitionId>>,
    /// Wakes the maintenance task: a log start must become durable, or a full disk must be watched.
    pub(crate) maintenance_wakeup: Notify,
    pub(crate) indexer: IndexerQueue,
    pub(crate) key_cache: KeyCache,
}

impl StoreContext {
    pub(crate) fn folder(&self, path: impl Into<PathBuf>) -> Folder {
        Folder::new(self.host.disk.clone(), path.into())
    }

    /// This node's wall clock, without a recent jump ahead.
    pub(crate) fn own_now(&self) -> Timestamp {
        let clock = &self.host.clock;
        self.trusted_clock.lock().read(clock.wall(), clock.now())
    }

    /// The time by which retention decides. It is 0 until a second node has confirmed the clock (REPL-33).
    pub(crate) fn trusted_now(&self) -> Timestamp {
        let own = self.own_now();
        if Planted::OwnClockTrusted.is_here() {
            return own;
        }
        self.options.second_clock.get().confirm(own, self.host.clock.now())
    }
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

/// The condition of a log directory. A replica in an unhealthy directory does not lead while
/// another replica can.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DirectoryHealth {
    /// Nothing is wrong.
    #[default]
    Healthy,
    /// A write found no space, or less is free than the reserve. Appends are refused.
    LowSpace,
    /// Group commits take long.
    SlowSync,
    /// The directory failed, for this reason, and is not used.
    Offline(String),
}

/// Why a log on disk is not open in its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closed {
    /// The log's files are damaged or missing.
    Damaged,
    /// Opening the log needs to write, and the disk was full.
    NoSpace,
}

/// One log directory in use.
pub(crate) struct Directory {
    pub(crate) context: Arc<StoreContext>,
    pub(crate) path: PathBuf,
    pub(crate) id: DirectoryId,
    pub(crate) root: Arc<dyn DiskDirectory>,
    /// Followers may write large batches past the page cache.
    pub(crate) allows_direct_writes: bool,
    pub(crate) is_encrypted: bool,
    pub(crate) journal: Journal,
    /// The syncs of the names in `root`.
    pub(crate) name_syncs: SyncTurns,
    /// Doubtful if the directory may have failed in the last run. Bytes may then be in the page cache only.
    pub(crate) cache: Cache,
    /// The lock of the directory.
    pub(crate) guard: Mutex<Option<Box<dyn Send + Sync>>>,
    /// Why the directory is offline.
    pub(crate) offline: OnceLock<String>,
    /// A write found no space and waits.
    pub(crate) full: AtomicBool,
    /// Less space is free than the reserve.
    pub(crate) low: AtomicBool,
    /// Less than half of the reserve is free.
    pub(crate) very_low: AtomicBool,
    /// `cordoned.log.dirs` names the directory.
    pub(crate) is_cordoned: AtomicBool,
    /// The directory is fuller than `millrace.balancer.disk.percent`.
    pub(crate) is_above_limit: AtomicBool,
    /// The condition that was reported last.
    pub(crate) reported: Mutex<DirectoryHealth>,
    /// How long group commits take.
    pub(crate) sync_health: Arc<Mutex<SyncHealth>>,
    pub(crate) sync_times: Arc<Mutex<SyncTimes>>,
    pub(crate) sync_waits: Arc<Histogram>,
    /// The size of the file system; 0 before the first measurement.
    pub(crate) total_bytes: AtomicU64,
    /// Free bytes at the last measurement.
    pub(crate) free_bytes: AtomicU64,
    /// Bytes that wait to be written.
    pub(crate) queued_bytes: AtomicUsize,
    /// Written batches wait for a group commit to begin.
    pub(crate) has_unsynced_rounds: AtomicBool,
    /// Notified when queued bytes were written.
    pub(crate) room: Notify,
    /// The rows of the logs.
    pub(crate) table: Mutex<Table>,
    pub(crate) table_file: Mutex<TableFile>,
    /// Changes of the table found no space. A log may be awake and not durably marked so.
    pub(crate) table_lags: AtomicBool,
    /// The logs that are open here.
    pub(crate) logs: Mutex<BTreeMap<LogName, LogRef>>,
    /// The number of logs that makers are about to make here.
    pub(crate) reserved_logs: AtomicUsize,
    /// The logs that periodic tasks must visit.
    pub(crate) agenda: Agenda,
    /// Logs that belong here and are not open here.
    pub(crate) kept: Mutex<BTreeMap<LogName, Closed>>,
    /// Logs could not be opened for lack of space.
    pub(crate) has_logs_awaiting_space: AtomicBool,
    /// A log start or a row must become durable soon.
    pub(crate) checkpoint_wanted: AtomicBool,
    /// A high watermark moved since the last checkpoint, or a log was made or deleted.
    pub(crate) rows_changed: AtomicBool,
    /// Renamed files that are removed later.
    pub(crate) trash: Mutex<Trash>,
    /// The folders that are set aside.
    pub(crate) strays: Strays,
    pub(crate) losses: Losses,
}

impl Directory {
    /// Whether commits may use the journal. Once true, it stays true.
    pub(crate) fn uses_journal(&self) -> bool {
        self.journal.is_used()
            && (!self.is_encrypted || self.context.journals_ciphertext.load(Ordering::Relaxed))
    }

    pub(crate) fn is_offline(&self) -> bool {
        self.offline.get().is_some()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.refuses_appends(false)
    }

    /// Whether space is too short for the appends of a log; see [`crate::LogSettings::uses_reserve`].
    pub(crate) fn refuses_appends(&self, uses_reserve: bool) -> bool {
        let low = if uses_reserve { &self.very_low } else { &self.low };
        let flags = [&self.full, low, &self.has_logs_awaiting_space, &self.table_lags];
        flags.iter().any(|flag| flag.load(Ordering::Relaxed))
    }

    /// Why no log can be made at this path.
    pub(crate) fn occupied(&self, path: PathBuf, name: &LogName) -> StorageError {
        match self.kept.lock().get(name) {
            Some(Closed::NoSpace) => StorageError::NoSpace,
            Some(Closed::Damaged) | None => {
                let why = "it belongs to another topic or is damaged".to_owned();
                StorageError::Occupied { path, why }
            }
        }
    }

    /// Why the directory is offline.
    pub(crate) fn reason(&self) -> String {
        self.offline.get().cloned().unwrap_or_default()
    }

    /// Fails if the directory is offline.
    pub(crate) fn check_online(&self) -> Result<(), StorageError> {
        self.offline.get().map_or(Ok(()), |why| Err(StorageError::Offline(why.clone())))
    }

    /// The result of a job that the directory's writer dropped without a reply.
    pub(crate) fn writer_gone<T>(&self) -> Result<T, StorageError> {
        Err(StorageError::Offline(self.reason()))
    }

    /// Syncs the names in the directory.
    pub(crate) fn sync_names(&self) -> Result<(), StorageError> {
        self.name_syncs.run(&self.path, || self.root.sync())
    }

    /// Runs syncs that a client waits for.
    pub(crate) fn sync_now(&self, syncs: FileSyncs) -> Result<(), StorageError> {
        syncs.run(&*self.context.host.disk, self.context.options.max_dirty_files)
    }

    /// Runs syncs beside the group commits, a few at a time.
    pub(crate) fn sync_in_background(&self, syncs: FileSyncs) -> Result<(), StorageError> {
        let group_size = BACKGROUND_GROUP.min(self.context.options.max_dirty_files);
        syncs.run(&*self.context.host.disk, group_size)
    }

    /// Reports that these logs are durable up to these offsets, unless a write or a sync has failed here.
    pub(crate) fn report_durable(&self, progress: &[(PartitionId, Offset)]) {
        if !progress.is_empty() && !self.is_offline() {
            self.context.options.events.durable(progress);
        }
    }

    /// A log that had a folder here and was not open has left, or is open now.
    pub(crate) fn stop_keeping(&self, name: &LogName) {
        self.kept.lock().remove(name);
    }

    /// Whether a log of this name belongs here and could not be opened. Its folder may be missing.
    pub(crate) fn has_unopened(&self, name: &LogName) -> bool {
        self.kept.lock().contains_key(name)
    }

    /// The number of logs here, with those that are dormant or being made.
    pub(crate) fn log_count(&self) -> usize {
        let dormant = self.table.lock().sums().logs;
        self.logs.lock().len() + dormant + self.reserved_logs.load(Ordering::Relaxed)
    }

    /// A new, unique path for the folder of a log that is out of use.
    pub(crate) fn retired_path(&self, (topic, index): &LogName, suffix: &str) -> PathBuf {
        self.path.join(names::retired(topic, *index, self.context.host.random.uuid(), suffix))
    }

    /// Renames the folder of a log, without a sync. Returns the new path.
    pub(crate) fn rename(&self, from: &Path, to: PathBuf) -> Result<PathBuf, StorageError> {
        self.context.host.disk.rename(from, &to).doing("renaming", from).map(|()| to)
    }

    /// Takes the directory offline if `result` is an error.
    pub(crate) fn fail_on_error(&self, result: Result<(), StorageError>) {
        result.unwrap_or_else(|error| self.fail(error));
    }

    /// Takes the directory offline if `error` comes from its disk.
    pub(crate) fn fail_if_broken(&self, error: &StorageError) {
        if matches!(error, StorageError::Io { .. }) {
            self.fail(error);
        }
    }

    pub(crate) fn health(&self) -> DirectoryHealth {
        if let Some(why) = self.offline.get() {
            DirectoryHealth::Offline(why.clone())
        } else if self.is_full() {
            DirectoryHealth::LowSpace
        } else if self.sync_health.lock().slow {
            DirectoryHealth::SlowSync
        } else {
            DirectoryHealth::Healthy
        }
    }

    /// A write found no space.
    pub(crate) fn note_full(&self) {
        if !self.full.swap(true, Ordering::Relaxed) {
            self.context.maintenance_wakeup.notify_one();
            self.report_health();
        }
    }

    /// Reports the condition of the directory if it has changed.
    pub(crate) fn report_health(&self) {
        let health = self.health();
        if std::mem::replace(&mut *self.reported.lock(), health.clone()) == health {
            return;
        }
        let directory = self.path.display();
        let free_bytes = self.free_bytes.load(Ordering::Relaxed);
        match health {
            DirectoryHealth::Healthy => {
                tracing::info!(%directory, free_bytes, "log directory is healthy again");
            }
            DirectoryHealth::LowSpace => {
                tracing::warn!(%directory, free_bytes, "log directory is short of space; appends are refused until more is free");
            }
            DirectoryHealth::SlowSync => {
                let limit_ms = SLOW_SYNC.as_millis();
                tracing::warn!(%directory, limit_ms, "log directory is slow: batches wait longer than the limit for their sync, and small syncs are slow too; brokers with faster disks take over, if there are any");
            }
            DirectoryHealth::Offline(_) => return,
        }
        self.context.options.events.condition_changed();
    }

    /// The next checkpoint must write rows.
    pub(crate) fn mark_rows_changed(&self) {
        // Other threads write this flag too, so it is only written when it changes.
        if !self.rows_changed.load(Ordering::Relaxed) {
            self.rows_changed.store(true, Ordering::Relaxed);
        }
    }

    /// A log start or a row must become durable soon.
    pub(crate) fn ask_for_checkpoint(&self) {
        self.checkpoint_wanted.store(true, Ordering::Relaxed);
        self.context.maintenance_wakeup.notify_one();
    }

    /// Takes the directory offline and reports that once. May wait for the disk.
    pub(crate) fn fail(&self, why: impl Display) {
        if self.offline.set(why.to_string()).is_ok() {
            // Not synced: the file matters only as long as the page cache lives.
            let _ = self.context.host.disk.remove_file(&self.path.join(SOUND));
            let why = self.reason();
            tracing::error!(directory = %self.path.display(), why, "log directory failed and is offline; replace or repair the disk and restart the broker");
            self.context.options.events.offline(self.id, &why);
            self.room.notify_waiters();
        }
    }

    /// Releases the lock, so that another process can use the directory.
    pub(crate) fn unlock(&self) {
        self.guard.lock().take();
    }

    /// A group commit ended whose first waiter has waited since `since`.
    pub(crate) fn synced(&self, since: Instant) {
        self.update_sync_health(|sync_health, now| {
            self.sync_waits.observe(now - since);
            sync_health.synced(since, now);
        });
    }

    /// Checks whether writes are stuck, or whether the directory has recovered.
    pub(crate) fn check_syncs(&self) {
        let is_queued = self.queued_bytes.load(Ordering::Relaxed) > 0;
        let is_unsynced = self.has_unsynced_rounds.load(Ordering::Relaxed);
        let waits = (is_queued || is_unsynced) && !self.is_full();
        self.update_sync_health(|sync_health, now| sync_health.check(waits, now));
    }

    fn update_sync_health(&self, note: impl FnOnce(&mut SyncHealth, Instant)) {
        let now = self.context.host.clock.now();
        let mut sync_health = self.sync_health.lock();
        let was_slow = sync_health.slow;
        note(&mut sync_health, now);
        let has_changed = sync_health.slow != was_slow;
        let needs_probe = sync_health.begin_probe();
        drop(sync_health);
        if needs_probe {
            let sync_health = self.sync_health.clone();
            self.probe_sync(move |took, now| sync_health.lock().probed(took, now));
        }
        if has_changed {
            self.report_health();
        }
    }
}
