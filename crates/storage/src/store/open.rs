//! Opens a store: locks the directories, reads them, recovers their logs and starts the writers.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_host::{Disk, Mutex, RwLock};
use millrace_model::{BrokerEpoch, DirectoryId, PartitionId, TopicName};
use tokio::sync::Notify;

use super::moving::Moves;
use super::recovery::{self, RecoveredLogs};
use super::{
    FailedDirectory, FailedPartition, LogsAwaitingSpace, Open, RecoveryReport, Store, StoreInner,
    maintenance, scrub,
};
use crate::cleaner::{self, LogCleaner};
use crate::directory::{Closed, Directory, ScrubCounters, StoreContext};
use crate::error::{FailedLog, IoContext, StorageError};
use crate::log::Log;
use crate::names::{
    self, CLEAN_SHUTDOWN, CLUSTER_METADATA, DELETED_DIRECTORY, FUTURE_DIRECTORY, LOCK, SOUND,
    STRAY_DIRECTORY,
};
use crate::open_files::OpenFiles;
use crate::settings::{LogDirectory, StoreOptions};
use crate::text_files;
use crate::trash::remove_file;
use crate::writer::{Job, Writer};

/// A locked directory, before its logs are opened.
pub(super) struct Found {
    pub(super) directory: Directory,
    /// The marker of a clean shutdown, and the broker epoch in it.
    pub(super) clean: Option<Option<BrokerEpoch>>,
    /// The partition directories.
    pub(super) partitions: Vec<PartitionDirectory>,
}

/// The directory of a partition.
#[derive(Clone, Debug)]
pub(super) struct PartitionDirectory {
    pub(super) name: String,
    pub(super) topic: TopicName,
    pub(super) index: i32,
}

impl PartitionDirectory {
    /// The log's key in checkpoints.
    pub(super) fn key(&self) -> (TopicName, i32) {
        (self.topic.clone(), self.index)
    }
}

pub(super) async fn store(options: StoreOptions) -> Result<(Store, RecoveryReport), StorageError> {
    let context = context(&options);
    let mut opening = Opening::default();
    let mut recovering = Vec::new();
    for wanted in &options.directories {
        let (log_directory, disk) = (wanted.clone(), context.host.disk.clone());
        let looked = context.host.tasks.blocking(move || look(disk.as_ref(), &log_directory)).await;
        match looked {
            Ok(found) => {
                opening.clean.push(found.clean.flatten());
                // Directories are usually on separate disks, so they are recovered at once.
                let recovery = recovery::all(context.clone(), options.clone(), found);
                recovering.push(context.host.tasks.spawn(recovery));
            }
            Err(error @ StorageError::Locked(_)) => return Err(error),
            Err(error) => {
                tracing::error!(path = %wanted.path.display(), %error, "cannot use a log directory; repair it and restart the broker");
                opening.lose(wanted.id, &wanted.path, &error.to_string());
            }
        }
    }
    for recovered in recovering {
        let (directory, gathered) = recovered.await.expect("recovery does not panic");
        opening.add(&context, directory, gathered).await;
    }
    opening.lose_all(&options.unusable);
    let Opening { mut report, directories, lost, logs, clean } = opening;
    report.offline = lost.iter().map(|l| (l.path.clone(), l.why.clone())).collect();
    if directories.is_empty() {
        let why: Vec<String> = lost.into_iter().map(|lost| lost.why).collect();
        return Err(StorageError::NoDirectory(why.join("; ")));
    }
    report.logs = logs.len();
    // As in Kafka, all directories must have the same epoch.
    let one = clean.iter().all(|epoch| *epoch == clean[0]) && report.offline.is_empty();
    report.clean_shutdown = clean[0].filter(|_| one);
    let cleaners = LogCleaner::new(options.cleaner.clone());
    let unusable = report.failed.iter().filter_map(unusable).collect();
    let at_a_time = options.max_concurrent_moves.unwrap_or(options.directories.len());
    let moves = Moves::new(at_a_time, context.host.clock.now());
    let inner = Arc::new_cyclic(|inner| StoreInner {
        cleaners,
        maker: StoreInner::maker(&context.host, inner.clone()),
        scrub_rate: AtomicU64::new(options.scrub_bytes_per_second),
        scrub_changed: Notify::new(),
        unusable: Mutex::new(unusable),
        context,
        options,
        directories,
        lost,
        moves,
        logs: RwLock::new(logs),
        closed: AtomicBool::new(false),
    });
    start_tasks(&inner);
    Ok((Store(inner), report))
}

/// Starts the background tasks.
fn start_tasks(inner: &Arc<StoreInner>) {
    let host = &inner.context.host;
    host.spawn_essential(&host.tasks, "log maintenance", maintenance::run(Arc::downgrade(inner)));
    host.spawn_essential(&host.tasks, "log scrub", scrub::run(Arc::downgrade(inner)));
    cleaner::start(inner);
}

/// The shared state, before there are logs.
fn context(options: &StoreOptions) -> Arc<StoreContext> {
    Arc::new(StoreContext {
        host: options.host.clone(),
        events: options.events.clone(),
        handles: OpenFiles::new(options.max_open_files),
        tail_bytes: AtomicUsize::new(0),
        tail_budget_bytes: options.tail_budget_bytes,
        followed_cache_bytes: options.followed_cache_bytes,
        producer_expiration_ms: AtomicU64::new(millis(options.producer_expiration)),
        next_log: AtomicU64::new(0),
        reserve_bytes: options.reserve_bytes,
        trusted_clock: Mutex::default(),
        writes: AtomicU64::new(0),
        scrubbed: ScrubCounters::default(),
        maintenance_wakeup: Notify::new(),
    })
}

pub(super) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn unusable(failed: &FailedLog) -> Option<((TopicName, i32), FailedPartition)> {
    let name = failed.path.file_name()?.to_str()?;
    let (path, flaw) = (failed.path.clone(), failed.flaw?);
    Some((names::parse_partition(name)?, FailedPartition { path, flaw }))
}

/// The state of the store so far.
#[derive(Default)]
struct Opening {
    report: RecoveryReport,
    directories: Vec<Open>,
    lost: Vec<FailedDirectory>,
    logs: BTreeMap<PartitionId, Arc<Log>>,
    /// The broker epoch of each directory's clean shutdown.
    clean: Vec<Option<BrokerEpoch>>,
}

impl Opening {
    /// Adds the logs of one directory and starts its writer.
    async fn add(
        &mut self,
        context: &Arc<StoreContext>,
        directory: Arc<Directory>,
        gathered: RecoveredLogs,
    ) {
        if directory.is_offline() {
            // Another process may use the directory.
            directory.unlock();
            return self.lose(directory.id, &directory.path, &directory.reason());
        }
        let writer = start_writer(context, &directory);
        self.report.scanned_segments += gathered.scanned;
        self.report.cut_bytes += gathered.cut_bytes;
        self.report.failed.extend(gathered.failed);
        for (id, topic, state) in gathered.logs {
            let (directory, writer) = (directory.clone(), writer.clone());
            let log = Log::new(id, topic, directory, context.clone(), writer, state);
            let log = match self.logs.remove(&id) {
                Some(other) => self.choose(context, other, log).await,
                None => log,
            };
            self.logs.insert(id, log);
        }
        let awaiting_space = Arc::new(Mutex::new(LogsAwaitingSpace::new(gathered.waiting)));
        self.directories.push(Open { directory, writer, awaiting_space });
    }

    /// Chooses between two logs of one partition: keeps the longer one and renames the other. That
    /// happens when a move was interrupted at its end, or when a directory came back.
    async fn choose(&mut self, context: &StoreContext, one: Arc<Log>, two: Arc<Log>) -> Arc<Log> {
        let reach = |log: &Log| (log.last_epoch(), log.bounds().log_end);
        let (kept, other) = if reach(&two) > reach(&one) { (two, one) } else { (one, two) };
        let (id, from) = (other.id(), other.path());
        let unique = context.host.random.uuid();
        let aside = names::retired(other.topic(), id.index, unique, STRAY_DIRECTORY);
        let aside = other.directory().path.join(aside);
        tracing::warn!(kept = %kept.path().display(), aside = %aside.display(), "found a partition in two directories; renamed the shorter log");
        let disk = context.host.disk.clone();
        let renaming = move || disk.rename(&from, &aside).doing("renaming", &from);
        if let Err(error) = context.host.tasks.blocking(renaming).await {
            let key = (other.topic().clone(), id.index);
            other.directory().kept.lock().insert(key, Closed::Damaged);
            self.report.failed.push(FailedLog {
                id: Some(id),
                path: other.path(),
                flaw: None,
                why: error.to_string(),
            });
        }
        kept
    }

    fn lose_all(&mut self, unusable: &[(PathBuf, String)]) {
        for (path, why) in unusable {
            self.lose(DirectoryId::default(), path, why);
        }
    }

    fn lose(&mut self, id: DirectoryId, path: &Path, why: &str) {
        self.lost.push(FailedDirectory { id, path: path.to_owned(), why: why.to_owned() });
    }
}

fn start_writer(
    context: &Arc<StoreContext>,
    directory: &Arc<Directory>,
) -> millrace_host::Worker<Job> {
    let mut writer = Writer::new(context.clone(), directory.clone());
    context.host.tasks.worker("log-writer", move |jobs| writer.handle(jobs))
}

/// Makes a directory that survives a power cut.
fn make_directory(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    disk.create_directories(path).doing("making", path)?;
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    let synced = disk.open_directory(parent).and_then(|d| d.sync());
    synced.doing("syncing", parent)
}

/// Locks a directory and lists its partitions.
fn look(disk: &dyn Disk, wanted: &LogDirectory) -> Result<Found, StorageError> {
    let path = &wanted.path;
    if !disk.exists(path) {
        make_directory(disk, path)?;
    }
    let lock_path = path.join(LOCK);
    let guard = match disk.lock(&lock_path) {
        Ok(guard) => guard,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            return Err(StorageError::Locked(path.clone()));
        }
        Err(error) => return Err(StorageError::io("locking", &lock_path, error)),
    };
    let root = disk.open_directory(path).doing("opening", path)?;
    let marker = path.join(CLEAN_SHUTDOWN);
    let clean = text_files::read_identity(disk, &marker)?
        .map(|text| text_files::decode_clean_shutdown(&text));
    if clean.is_some() {
        // Removed first, so that a crash during this start does not find it.
        remove_file(disk, &marker)?;
        root.sync().doing("syncing", path)?;
    }
    let checkpoints = text_files::read_checkpoints(disk, path)?;
    let mut partitions = Vec::new();
    for entry in disk.list(path).doing("listing", path)? {
        if !entry.is_directory || entry.name == CLUSTER_METADATA {
            continue;
        }
        // The original of an interrupted copy is in another directory.
        if entry.name.ends_with(DELETED_DIRECTORY) || entry.name.ends_with(FUTURE_DIRECTORY) {
            let left = path.join(&entry.name);
            disk.remove_directory(&left).doing("removing", &left)?;
        } else if let Some((topic, index)) = names::parse_partition(&entry.name) {
            partitions.push(PartitionDirectory { name: entry.name, topic, index });
        } else if !entry.name.ends_with(STRAY_DIRECTORY) {
            tracing::debug!(name = entry.name, "ignoring a directory that belongs to no partition");
        }
    }
    let directory = Directory {
        path: path.clone(),
        id: wanted.id,
        maybe_unsynced: clean.is_none() && !disk.exists(&path.join(SOUND)),
        can_sync_all: root.syncfs_reports_errors(),
        root,
        guard: Mutex::new(Some(guard)),
        offline: OnceLock::new(),
        full: AtomicBool::new(false),
        low: AtomicBool::new(false),
        reported: Mutex::default(),
        sync_health: Mutex::default(),
        free_bytes: AtomicU64::new(u64::MAX),
        queued_bytes: AtomicUsize::new(0),
        room: Notify::new(),
        checkpoints: Mutex::new(checkpoints),
        kept: Mutex::default(),
        has_logs_awaiting_space: AtomicBool::new(false),
        unsynced_logs: Mutex::default(),
        writing_epochs: Mutex::default(),
        log_starts_changed: AtomicBool::new(false),
        high_watermarks_changed: AtomicBool::new(true),
        trash: Mutex::default(),
    };
    Ok(Found { directory, clean, partitions })
}
