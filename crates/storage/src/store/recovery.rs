//! Opens the logs of one directory, on several threads.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use millrace_host::disk::{Cache, OpenMode};
use millrace_host::task::joined;
use millrace_host::{Mutex, log_grouped, log_limited};
use millrace_model::{PartitionId, TopicName};

use super::awaiting_space::{AwaitingLog, LogsAwaitingSpace};
use super::matching::AwakeFolders;
use super::open::PartitionDirectory;
use crate::directory::{Closed, Directory};
use crate::error::{FailedLog, IfExists, IoContext, OpenFailure, StorageError};
use crate::file_syncs::{self, FileSyncs};
use crate::files::Folder;
use crate::legacy;
use crate::log_loader::{self, LoadParams, LoadedLog};
use crate::manifest::file::{self as manifest_file, ManifestFile};
use crate::names::{self, FileKind, MANIFEST, SOUND};
use crate::table::RowState;

/// The number of threads, unless it is set. Many small logs mostly wait for short reads, which a disk
/// serves side by side.
const LOGS_FOR_A_THREAD: usize = 500;
const LEAST_THREADS: usize = 2;
const MOST_THREADS: usize = 16;

/// The opened logs of one directory.
#[derive(Default)]
pub(super) struct RecoveredLogs {
    pub(super) logs: Vec<(TopicName, LoadedLog)>,
    pub(super) failed: Vec<FailedLog>,
    pub(super) waiting: LogsAwaitingSpace,
}

/// State that the threads of one directory share.
struct Recovery {
    params: LoadParams,
    partitions: Vec<PartitionDirectory>,
    /// The first of the partitions that no thread has taken in this pass.
    next: AtomicUsize,
    recovered: Mutex<RecoveredLogs>,
}

/// The files that may have unsynced bytes after a crash.
#[derive(Default)]
struct Unflushed {
    files: Vec<PathBuf>,
    /// About the bytes that must be scanned.
    bytes: u64,
}

/// Opens the logs of a directory that are not dormant.
pub(super) async fn all(awake: AwakeFolders) -> (Arc<Directory>, RecoveredLogs) {
    let AwakeFolders { directory, clean, folders: partitions } = awake;
    let total = partitions.len();
    let params = LoadParams::new(directory.clone(), clean, total);
    let next = AtomicUsize::new(0);
    let work = Arc::new(Recovery { params, partitions, next, recovered: Mutex::default() });
    let tasks = &directory.context.host.tasks;
    let options = &directory.context.options;
    let by_logs = (total / LOGS_FOR_A_THREAD).clamp(LEAST_THREADS, MOST_THREADS);
    let threads = options.recovery_threads.unwrap_or(by_logs).clamp(1, total.max(1));
    if !clean && total > 0 {
        let unflushed = work.on_threads(threads, Recovery::measure_each).await;
        work.params.progress.begin(unflushed.iter().map(|found| found.bytes).sum());
        let directory = directory.clone();
        tasks.blocking(move || settle(&directory, unflushed)).await;
    }
    work.on_threads(threads, Recovery::open_each).await;
    let mut recovered = std::mem::take(&mut *work.recovered.lock());
    recovered.logs.sort_by_key(|(_, log)| log.id);
    directory.has_logs_awaiting_space.store(!recovered.waiting.logs.is_empty(), Ordering::Relaxed);
    let all_opened = recovered.failed.is_empty();
    let is_short = recovered.logs.iter().any(|(_, log)| log.state.missing_records_end.is_some());
    let mut syncs = FileSyncs::default();
    for (_, log) in &recovered.logs {
        add_scanned(&mut syncs, log, !clean);
    }
    let has_changed =
        directory.cache == Cache::Doubtful || recovered.logs.iter().any(|(_, log)| log.scanned > 0);
    let syncs = has_changed.then_some(syncs);
    let finish = move || {
        sync_recovered(&work.params.directory, syncs, all_opened);
        note_losses(&work.params, is_short || !all_opened);
    };
    tasks.blocking(finish).await;
    (directory, recovered)
}

/// Remembers a crash for as long as logs lack records, since their rows are from before it.
fn note_losses(params: &LoadParams, has_incomplete_log: bool) {
    let directory = &params.directory;
    let lacks_records = has_incomplete_log || directory.table.lock().missing().next().is_some();
    if !directory.is_offline()
        && let Err(error) = directory.losses.note_start(params.clean, lacks_records)
    {
        directory.fail_if_broken(&error);
    }
}

/// Makes what the last run has left in the page cache durable, before the logs are read. They count as synced then.
fn settle(directory: &Directory, unflushed: Vec<Unflushed>) {
    let mut paths = Vec::from_iter(unflushed.into_iter().flat_map(|found| found.files));
    paths.sort_unstable();
    let disk = &*directory.context.host.disk;
    directory.fail_on_error(file_syncs::settle(disk, &paths, directory.cache));
}

/// Adds the syncs that a log needs if it was scanned. With `is_settled`, its segments and its manifest need none.
fn add_scanned(syncs: &mut FileSyncs, log: &LoadedLog, is_settled: bool) {
    if log.scanned == 0 {
        return;
    }
    let active = log.state.active();
    let folder = &active.files.folder;
    syncs.add_names(folder);
    if !is_settled {
        syncs.add_manifest(folder);
        for base in log.state.unsynced_closed_segments.iter().chain([&active.base]) {
            syncs.add_file(folder, names::file(*base, FileKind::Log));
        }
    }
}

/// Runs the syncs of the recovered logs, and marks the directory as intact.
fn sync_recovered(directory: &Directory, syncs: Option<FileSyncs>, all_opened: bool) {
    if directory.is_offline() {
        return;
    }
    let sync = |syncs| directory.sync_now(syncs).and_then(|()| directory.sync_names());
    let synced = syncs.map_or(Ok(()), sync);
    let sound = directory.path.join(SOUND);
    if let Err(error) = synced {
        directory.fail(format!("syncing what was recovered: {error}"));
    } else if all_opened {
        // Without this file the next start after a crash is slower.
        let marker = directory.context.host.disk.open(&sound, OpenMode::Create);
        // A probe of the disk overwrites this byte.
        let _ = marker.and_then(|file| file.write_at(&[Bytes::from_static(b"\n")], 0));
    } else {
        // A sync may have failed.
        let _ = directory.context.host.disk.remove_file(&sound);
    }
}

/// Why a partition directory was not opened.
pub(super) struct Failure {
    pub(super) id: Option<PartitionId>,
    pub(super) flaw: Option<OpenFailure>,
    pub(super) error: StorageError,
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Failure {
        // Other errors may be gone at the next start.
        let damaged = match error {
            StorageError::Corrupt { .. } => true,
            StorageError::Io { .. } => error.is_missing_file() || !error.is_disk_failure(),
            _ => false,
        };
        Failure { id: None, flaw: damaged.then_some(OpenFailure::Damaged), error }
    }
}

impl Recovery {
    /// Makes one pass over the partitions, and returns the result of each thread.
    async fn on_threads<T: Send + 'static>(
        self: &Arc<Self>,
        threads: usize,
        pass: fn(&Recovery) -> T,
    ) -> Vec<T> {
        self.next.store(0, Ordering::Relaxed);
        let tasks = &self.params.directory.context.host.tasks;
        let start = |_| {
            let work = self.clone();
            let own = tasks.clone();
            tasks.spawn(async move { own.blocking(move || pass(&work)).await })
        };
        let mut results = Vec::new();
        for thread in Vec::from_iter((0..threads).map(start)) {
            results.push(joined(thread).await);
        }
        results
    }

    /// The next partition of this pass, unless the directory has failed.
    fn take_next(&self) -> Option<&PartitionDirectory> {
        let named = self.partitions.get(self.next.fetch_add(1, Ordering::Relaxed));
        named.filter(|_| !self.params.directory.is_offline())
    }

    fn open_each(&self) {
        let directory = &self.params.directory;
        while let Some(named) = self.take_next() {
            match open_unsynced(&self.params, named) {
                Ok(log) => {
                    let id = log.as_ref().map(|log| log.id);
                    if let Some(expected) = named.expected.filter(|expected| Some(*expected) != id)
                    {
                        directory.note_missing(expected);
                    }
                    self.recovered.lock().logs.extend(log.map(|log| (named.key.0.clone(), log)));
                }
                Err(failure) if failure.error.is_disk_failure() => {
                    return directory.fail(failure.error);
                }
                Err(failure) => self.note_failure(named.clone(), failure),
            }
            self.params.progress.advance(1, 0);
        }
    }

    /// Finds the files to settle, and measures the bytes to scan.
    fn measure_each(&self) -> Unflushed {
        let mut unflushed = Unflushed::default();
        while let Some(named) = self.take_next() {
            // Opening the log will report a lost folder and other errors.
            if let Err(error) = self.measure(named, &mut unflushed).if_exists()
                && error.is_disk_failure()
            {
                self.params.directory.fail(error);
            }
        }
        unflushed
    }

    fn measure(
        &self,
        named: &PartitionDirectory,
        unflushed: &mut Unflushed,
    ) -> Result<(), StorageError> {
        let directory = &self.params.directory;
        let folder = &named.folder;
        let row_end = |id| directory.table.lock().get(id).map(|row| row.log_end);
        let names = folder.list()?;
        let synced_end = named.expected.and_then(row_end).unwrap_or_default();
        let segments = log_loader::unflushed_segments(&names, synced_end);
        let files = match directory.cache {
            Cache::Trusted => [&segments[..], &[MANIFEST.to_owned()]].concat(),
            // An index may hold an unreported error too, which would fail its next sync.
            Cache::Doubtful => names,
        };
        unflushed.files.extend(files.iter().map(|name| folder.path.join(name)));
        for name in &segments {
            unflushed.bytes += folder.open(name, OpenMode::Read)?.len()?;
        }
        Ok(())
    }

    fn note_failure(&self, named: PartitionDirectory, Failure { id, flaw, error }: Failure) {
        let path = named.folder.path.clone();
        let why = error.to_string();
        if flaw == Some(OpenFailure::NeverSynced) {
            log_grouped!(
                warn,
                path.display(),
                "the power failed before the first sync of a new partition, so its files are set aside. Under page-cache durability, this replica has lost the partition's records, and fetches them from another replica if there is one"
            );
        } else {
            report_failure(&path, &why);
        }
        let no_space = matches!(error, StorageError::NoSpace);
        let closed = if no_space { Closed::NoSpace } else { Closed::Damaged };
        self.params.directory.kept.lock().insert(named.key.clone(), closed);
        if let Some(expected) = named.expected.filter(|_| !no_space) {
            self.params.directory.note_missing(expected);
        }
        let mut recovered = self.recovered.lock();
        if no_space {
            recovered.waiting.logs.push(AwaitingLog { id, named, clean: self.params.clean });
        }
        recovered.failed.push(FailedLog { id, path, flaw, why });
    }
}

/// Tells the operator that the folder of a log with records is gone.
pub(super) fn report_missing_folder(path: &Path) {
    log_grouped!(
        error,
        path.display(),
        "the directory of a partition with records is missing. A partition with one replica continues after the lost offsets; any other gets its records from an in-sync replica. If none is in sync, put the directory back and restart the broker"
    );
}

/// Tells the operator that a folder cannot be opened.
pub(super) fn report_failure(path: &Path, why: &str) {
    let path = path.display();
    log_limited!(error, path, %path, why, "cannot open a partition; its directory stays as it is until another replica has the data");
}

/// Opens a partition directory while the store runs. `None` if it has neither an identity nor a batch, and was removed.
pub(super) fn open(
    params: &LoadParams,
    named: &PartitionDirectory,
) -> Result<Option<LoadedLog>, Failure> {
    let loaded = open_unsynced(params, named)?;
    if let Some(log) = loaded.as_ref().filter(|log| log.scanned > 0) {
        let mut syncs = FileSyncs::default();
        add_scanned(&mut syncs, log, false);
        let synced = params.directory.sync_now(syncs).and_then(|()| params.directory.sync_names());
        synced.map_err(|error| Failure { id: Some(log.id), ..Failure::from(error) })?;
    }
    Ok(loaded)
}

/// Like [`open`], and leaves the syncs of a scanned log to the caller.
fn open_unsynced(
    params: &LoadParams,
    named: &PartitionDirectory,
) -> Result<Option<LoadedLog>, Failure> {
    let PartitionDirectory { folder, key, expected } = named;
    let file = ManifestFile::read(folder)?;
    let found = match file.stored() {
        Some(manifest) => Some(manifest.id),
        None => legacy::import::topic_id(folder, Some(key.1))?
            .map(|topic| PartitionId { topic, index: key.1 }),
    };
    let Some(id) = found.or(*expected) else { return open_nameless(params, folder) };
    if id.index != key.1 {
        let why = format!("it is the directory of partition {} of its topic", id.index);
        return Err(StorageError::corrupt(&folder.path, why).into());
    }
    let mut table = params.directory.table.lock();
    if table.get(id).is_some_and(|row| row.state == RowState::Missing && row.topic == key.0) {
        table.set_state(id, RowState::Awake);
    }
    drop(table);
    let failed = |error| Failure { id: Some(id), ..Failure::from(error) };
    log_loader::open(folder, key, id, params, file).map(Some).map_err(failed)
}

/// Handles a folder of which neither a manifest nor a row tells the partition.
fn open_nameless(params: &LoadParams, folder: &Folder) -> Result<Option<LoadedLog>, Failure> {
    if has_no_batches(folder)? {
        let removed = folder.disk.remove_directory(&folder.path).doing("removing", &folder.path);
        removed.map_err(|error| folder.blame_owner(error))?;
        return Ok(None);
    }
    // A write that a power cut has lost leaves zeros, even if a later write has arrived.
    let is_blank = manifest_file::read_bytes(folder)?.iter().take(16).all(|byte| *byte == 0);
    let may_be_new = is_blank && !params.clean;
    let flaw = if may_be_new { OpenFailure::NeverSynced } else { OpenFailure::Damaged };
    let error = StorageError::corrupt(&folder.path.join(MANIFEST), "it is missing or unreadable");
    Err(Failure { id: None, flaw: Some(flaw), error })
}

/// Whether a partition's directory has no batches.
fn has_no_batches(folder: &Folder) -> Result<bool, StorageError> {
    for base in names::bases(&folder.list()?, FileKind::Log) {
        if folder.reader(base, FileKind::Log)?.len()? > 0 {
            return Ok(false);
        }
    }
    Ok(true)
}
