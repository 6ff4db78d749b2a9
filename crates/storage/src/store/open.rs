//! Opens a store: locks the directories, reads them, recovers their logs and starts the writers.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use millrace_host::disk::Cache;
use millrace_host::task::joined;
use millrace_host::{Mutex, RwLock};
use millrace_model::{BrokerEpoch, DirectoryId, Offset, PartitionId};
use tokio::sync::Notify;

use super::making::Makers;
use super::matching::{self, Listing};
use super::moving::Moves;
use super::recovery::{self, RecoveredLogs};
use super::{
    DirectoryState, OpenDirectory, RecoveryReport, Store, StoreInner, maintenance, scrub, twins,
};
use crate::agenda::Agenda;
use crate::cleaner::{self, LogCleaner};
use crate::directory::{Closed, Directory, DirectoryHealth, StoreContext};
use crate::error::{FailedLog, IoContext, StorageError};
use crate::files::Folder;
use crate::journal::{self, Journal};
use crate::keys::cache::KeyCache;
use crate::keys::queue::IndexerQueue;
use crate::legacy;
use crate::log::{Log, key_indexer};
use crate::losses::Losses;
use crate::names::{
    self, CLUSTER_METADATA, DELETED_DIRECTORY, FUTURE_DIRECTORY, LogName, SOUND, STRAY_DIRECTORY,
};
use crate::open_files::OpenFiles;
use crate::settings::{LogDirectory, StoreOptions};
use crate::strays::Strays;
use crate::table::file::{self, FoundTable};
use crate::verdict::Verdict;

use crate::writer::Writer;

/// A journal takes at most one part in so many of its file system, so that a small disk has room for one.
const DISK_PARTS_FOR_JOURNAL: u64 = 16;

/// A locked directory, before its logs are opened.
pub(super) struct LockedDirectory {
    pub(super) directory: Arc<Directory>,
    /// The broker epoch of its clean shutdown.
    pub(super) stop: Option<BrokerEpoch>,
    pub(super) listing: Listing,
}

/// The directory of a partition.
#[derive(Clone)]
pub(super) struct PartitionDirectory {
    pub(super) folder: Arc<Folder>,
    pub(super) key: LogName,
    /// The partition whose row has this name.
    pub(super) expected: Option<PartitionId>,
}

pub(super) async fn store(options: StoreOptions) -> Result<(Store, RecoveryReport), StorageError> {
    let context = context(&options);
    let mut opening = Opening::default();
    opening.recover(&context).await?;
    for (path, why) in &options.unusable {
        opening.add_offline(DirectoryId::default(), path, why);
    }
    let Opening { mut report, directories, lost, logs, clean, has_changed_log } = opening;
    if directories.is_empty() {
        let why: Vec<String> = report.offline.into_iter().map(|(_, why)| why).collect();
        return Err(StorageError::NoDirectory(why.join("; ")));
    }
    report.logs = logs.len();
    for log in logs.values() {
        log.directory().admit(log);
        log.note_change();
    }
    let has_all_folders = matching::report_missing(&directories);
    for OpenDirectory { directory, .. } in &directories {
        report.dormant += directory.table.lock().sums().logs;
    }
    let makers = options.makers.unwrap_or(options.directories.len());
    // As in Kafka, all directories must have the same epoch.
    let one = clean.iter().all(|epoch| *epoch == clean[0]) && report.offline.is_empty();
    report.clean_shutdown = clean[0].filter(|_| one);
    report.is_sealed = report.clean_shutdown.is_some()
        && has_all_folders
        && !has_changed_log
        && report.failed.is_empty();
    let at_a_time = options.max_concurrent_moves.unwrap_or(options.directories.len());
    let moves = Moves::new(at_a_time, context.host.clock.now());
    let inner = Arc::new_cyclic(|inner| StoreInner {
        cleaners: LogCleaner::new(options.cleaner),
        makers: Makers::start(&context.host, makers, inner),
        scrub_rate: AtomicU64::new(options.scrub_bytes_per_second),
        scrub_changed: Notify::new(),
        unusable: Mutex::new(report.failed.iter().filter_map(unusable).collect()),
        context,
        directories,
        lost,
        moves,
        logs: RwLock::new(logs),
        ledger: Mutex::default(),
        closed: AtomicBool::new(false),
        leaving: Mutex::default(),
        has_old_rows: report.dormant > 0,
        inspected: Mutex::default(),
    });
    let host = &inner.context.host;
    host.spawn_essential(&host.tasks, "log maintenance", maintenance::run(Arc::downgrade(&inner)));
    host.spawn_essential(&host.tasks, "log scrub", scrub::run(Arc::downgrade(&inner)));
    host.spawn_essential(
        &host.tasks,
        "key indexer",
        key_indexer::run(Arc::downgrade(&inner.context)),
    );
    host.tasks.spawn(super::size_check::run(Arc::downgrade(&inner)));
    cleaner::start(&inner);
    Ok((Store(inner), report))
}

/// Makes the state that the logs will share.
fn context(options: &StoreOptions) -> Arc<StoreContext> {
    Arc::new(StoreContext {
        host: options.host.clone(),
        options: options.clone(),
        handles: Arc::new(OpenFiles::new(options.max_open_files)),
        tail_bytes: AtomicUsize::new(0),
        producer_expiration: Mutex::new(options.producer_expiration),
        journals_ciphertext: AtomicBool::new(false),
        keeps_tiered: AtomicBool::new(false),
        next_log: AtomicU64::new(0),
        trusted_clock: Mutex::default(),
        writes: AtomicU64::new(0),
        erasures: Default::default(),
        scrubbed: Mutex::default(),
        changed_logs: Mutex::default(),
        maintenance_wakeup: Notify::new(),
        indexer: IndexerQueue::default(),
        key_cache: KeyCache::new(options.key_cache_bytes),
    })
}

/// The entry for a log that failed to open because of its files, not because of its disk.
fn unusable(failed: &FailedLog) -> Option<(LogName, FailedLog)> {
    let name = names::parse_partition(failed.path.file_name()?.to_str()?)?;
    failed.flaw.map(|_| (name, failed.clone()))
}

/// The state of the store so far.
#[derive(Default)]
struct Opening {
    report: RecoveryReport,
    directories: Vec<OpenDirectory>,
    lost: Vec<DirectoryState>,
    logs: BTreeMap<PartitionId, Arc<Log>>,
    /// The broker epoch of each directory's clean shutdown.
    clean: Vec<Option<BrokerEpoch>>,
    /// A log is not as its row says.
    has_changed_log: bool,
}

impl Opening {
    /// Locks all directories and opens their logs.
    async fn recover(&mut self, context: &Arc<StoreContext>) -> Result<(), StorageError> {
        let mut locked = Vec::new();
        for wanted in &context.options.directories {
            let path = wanted.path.clone();
            let id = wanted.id;
            let shared = context.clone();
            match context.host.tasks.blocking(move || lock_directory(shared, &path, id)).await {
                Ok(found) => {
                    self.clean.push(found.stop);
                    locked.push(found);
                }
                Err(error @ StorageError::Locked(_)) => return Err(error),
                Err(error) => {
                    tracing::error!(path = %wanted.path.display(), %error, "cannot use a log directory; repair it and restart the broker");
                    self.add_offline(wanted.id, &wanted.path, &error.to_string());
                }
            }
        }
        let prepare = move || {
            replay_journals(&locked);
            matching::awake_folders(locked)
        };
        let matched = context.host.tasks.blocking(prepare).await;
        // Directories are usually on separate disks, so they are recovered at once.
        let recover = |awake| context.host.tasks.spawn(recovery::all(awake));
        for recovered in Vec::from_iter(matched.into_iter().map(recover)) {
            let (directory, recovered) = joined(recovered).await;
            self.add(directory, recovered).await;
        }
        Ok(())
    }

    /// Adds the logs of one directory and starts its writer.
    async fn add(&mut self, directory: Arc<Directory>, recovered: RecoveredLogs) {
        if directory.is_offline() {
            // Another process may use the directory.
            directory.unlock();
            return self.add_offline(directory.id, &directory.path, &directory.reason());
        }
        let context = &directory.context;
        let mut writer = Writer::new(directory.clone());
        let writer = context.host.tasks.worker("log-writer", move |jobs| writer.handle(jobs));
        self.report.failed.extend(recovered.failed);
        for (topic, loaded) in recovered.logs {
            let id = loaded.id;
            let row_end = directory.table.lock().get(id).map_or(Offset::ZERO, |row| row.log_end);
            self.has_changed_log |=
                loaded.verdict != Verdict::Whole || loaded.state.log_end != row_end;
            self.report.scanned_segments += loaded.scanned;
            self.report.cut_bytes += loaded.cut_bytes;
            let log = Log::new(
                id,
                topic,
                directory.clone(),
                writer.clone(),
                loaded.state,
                loaded.manifest,
            );
            if !loaded.suspects.is_empty() {
                let log = log.clone();
                context.host.tasks.blocking(move || log.verify_suspects(&loaded.suspects)).await;
            }
            let log = match self.logs.remove(&id) {
                Some(other) => self.choose(context, other, log).await,
                None => log,
            };
            self.logs.insert(id, log);
        }
        let awaiting_space = Arc::new(Mutex::new(recovered.waiting));
        self.directories.push(OpenDirectory { directory, writer, awaiting_space });
    }

    /// Chooses between two logs of one partition, and sets the other aside. That happens when a move
    /// was interrupted at its end, or when a directory came back.
    async fn choose(&mut self, context: &StoreContext, one: Arc<Log>, two: Arc<Log>) -> Arc<Log> {
        let (kept, other) = if twins::wins(&two, &one) { (two, one) } else { (one, two) };
        let pair = (kept.clone(), other.clone());
        let set_aside = move || twins::set_aside(&pair.0, &pair.1);
        if let Err(error) = context.host.tasks.blocking(set_aside).await {
            other.directory().kept.lock().insert(other.name(), Closed::Damaged);
            let id = Some(other.id());
            let path = other.path();
            self.report.failed.push(FailedLog { id, path, flaw: None, why: error.to_string() });
        }
        kept
    }

    fn add_offline(&mut self, id: DirectoryId, path: &Path, why: &str) {
        let health = DirectoryHealth::Offline(why.to_owned());
        self.lost.push(DirectoryState {
            id,
            path: path.to_owned(),
            health,
            space: Default::default(),
            is_cordoned: false,
        });
        self.report.offline.push((path.to_owned(), why.to_owned()));
    }
}

/// Locks a directory and lists its folders.
fn lock_directory(
    context: Arc<StoreContext>,
    path: &Path,
    id: DirectoryId,
) -> Result<LockedDirectory, StorageError> {
    let folder = context.folder(path);
    let disk = folder.disk.as_ref();
    if !disk.exists(path) {
        disk.create_directories(path).doing("making", path)?;
        path.parent().map_or(Ok(()), |parent| context.folder(parent).sync())?;
    }
    let guard = crate::encryption::lock(disk, path)?;
    let root = disk.open_directory(path).doing("opening", path)?;
    let runs = &context.options.runs;
    legacy::directory::convert(&folder, runs.current)?;
    let has_failed = !disk.exists(&path.join(SOUND));
    let table_cache = if has_failed { Cache::Doubtful } else { Cache::Trusted };
    let FoundTable { table, file: table_file, stop } = file::read(&folder, runs, table_cache)?;
    let strays = Strays::default();
    let listing = list_folders(&folder, &strays, &context.options.directories)?;
    let losses = Losses::read(context.folder(path))?;
    let total_bytes = disk.space(path).doing("measuring", path)?.total_bytes;
    let journal_bytes = context.options.journal_bytes.min(total_bytes / DISK_PARTS_FOR_JOURNAL);
    let directory = Directory {
        is_encrypted: disk.keys_of(path).is_some(),
        journal: Journal::new(folder, journal_bytes, root.suits_direct_writes()),
        allows_direct_writes: root.suits_direct_writes() && !context.options.followers_serve_reads,
        context,
        path: path.to_owned(),
        id,
        cache: if stop.is_some() { Cache::Trusted } else { table_cache },
        name_syncs: Default::default(),
        root,
        guard: Mutex::new(Some(guard)),
        offline: OnceLock::new(),
        full: AtomicBool::new(false),
        low: AtomicBool::new(false),
        very_low: AtomicBool::new(false),
        is_cordoned: AtomicBool::new(false),
        is_above_limit: AtomicBool::new(false),
        reported: Mutex::default(),
        sync_health: Arc::default(),
        sync_times: Arc::default(),
        sync_waits: Arc::default(),
        total_bytes: AtomicU64::new(0),
        free_bytes: AtomicU64::new(u64::MAX),
        queued_bytes: AtomicUsize::new(0),
        has_unsynced_rounds: AtomicBool::new(false),
        room: Notify::new(),
        table: Mutex::new(table),
        table_file: Mutex::new(table_file),
        table_lags: AtomicBool::new(false),
        logs: Mutex::default(),
        reserved_logs: AtomicUsize::new(0),
        agenda: Agenda::default(),
        kept: Mutex::default(),
        has_logs_awaiting_space: AtomicBool::new(false),
        checkpoint_wanted: AtomicBool::new(false),
        rows_changed: AtomicBool::new(true),
        trash: Mutex::default(),
        strays,
        losses,
    };
    Ok(LockedDirectory { directory: Arc::new(directory), stop, listing })
}

/// Replays the journals that a crash has left. A directory that cannot do so goes offline, and keeps its journal.
fn replay_journals(locked: &[LockedDirectory]) {
    let directories = || locked.iter().map(|found| &found.directory);
    let roots = Vec::from_iter(directories().map(|one| one.context.folder(&one.path)));
    for (directory, root) in directories().zip(&roots) {
        match journal::replay(root, &roots, directory.cache) {
            Ok(()) => {}
            Err(StorageError::NoSpace) => directory.fail(
                "the disk is too full to restore the records from the journal. Nothing is lost: \
                 free as much space as the files millrace.journal.* use, but do not remove those \
                 files, and start the broker again",
            ),
            Err(error) => directory.fail(format!("replaying the journal: {error}")),
        }
    }
}

/// Lists the folders of a log directory, and removes those that are deleted or incomplete.
fn list_folders(
    root: &Folder,
    strays: &Strays,
    directories: &[LogDirectory],
) -> Result<Listing, StorageError> {
    let mut folders = Vec::new();
    let mut entries = root.disk.list(&root.path).doing("listing", &root.path)?;
    crate::links::check(root, &mut entries, directories)?;
    for entry in entries {
        if !entry.is_directory || entry.name == CLUSTER_METADATA {
            continue;
        }
        // The original of an interrupted copy is in another directory.
        if entry.name.ends_with(DELETED_DIRECTORY) || entry.name.ends_with(FUTURE_DIRECTORY) {
            let path = root.path.join(&entry.name);
            root.disk.remove_directory(&path).doing("removing", &path)?;
        } else if entry.name.ends_with(STRAY_DIRECTORY) {
            strays.add(&root.disk, root.path.join(&entry.name));
        } else {
            folders.push(entry.name);
        }
    }
    Ok(Listing::of(folders))
}
