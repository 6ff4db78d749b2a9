//! Opens the logs of one directory, on several threads.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_host::task::joined;
use millrace_host::{Mutex, log_grouped, log_limited};
use millrace_model::{PartitionId, TopicName};

use super::awaiting_space::{AwaitingLog, LogsAwaitingSpace};
use super::matching::AwakeFolders;
use super::open::PartitionDirectory;
use crate::directory::{Closed, Directory};
use crate::error::{FailedLog, IfExists, IoContext, OpenFailure, StorageError};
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
        let bytes = work.on_threads(threads, Recovery::measure_each).await;
        work.params.progress.begin(bytes.into_iter().sum());
    }
    work.on_threads(threads, Recovery::open_each).await;
    let mut recovered = std::mem::take(&mut *work.recovered.lock());
    recovered.logs.sort_by_key(|(_, log)| log.id);
    directory.has_logs_awaiting_space.store(!recovered.waiting.logs.is_empty(), Ordering::Relaxed);
    let scanned = recovered.logs.iter().any(|(.., log)| log.scanned > 0);
    let all_opened = recovered.failed.is_empty();
    let is_short = recovered.logs.iter().any(|(_, log)| log.state.missing_records_end.is_some());
    let finish = move || {
        sync_recovered(&work.params.directory, scanned, all_opened);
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

/// Syncs the recovered files and marks the directory as intact.
fn sync_recovered(directory: &Directory, scanned: bool, all_opened: bool) {
    if directory.is_offline() {
        return;
    }
    let synced = match (scanned || directory.maybe_unsynced, directory.can_sync_all) {
        (true, true) => directory.root.sync_filesystem(),
        // The files of each partition are synced already, but the names of their directories are
        // not.
        (true, false) => directory.root.sync(),
        (false, _) => Ok(()),
    };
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
            match open(&self.params, named) {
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

    /// Measures the bytes to scan, for the progress messages.
    fn measure_each(&self) -> u64 {
        let directory = &self.params.directory;
        let mut bytes = 0;
        while let Some(named) = self.take_next() {
            let row_end = |id| directory.table.lock().get(id).map(|row| row.log_end);
            let point = named.expected.and_then(row_end).unwrap_or_default();
            match log_loader::unflushed_bytes(&named.folder, point).if_exists() {
                Err(error) if error.is_disk_failure() => directory.fail(error),
                // Opening the log will report a lost folder and other errors.
                measured => bytes += measured.ok().flatten().unwrap_or(0),
            }
        }
        bytes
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

/// Opens a partition directory. `None` if it has neither an identity nor a batch, and was removed.
pub(super) fn open(
    params: &LoadParams,
    named: &PartitionDirectory,
) -> Result<Option<LoadedLog>, Failure> {
    let PartitionDirectory { folder, key, expected } = named;
    let read =
        if params.maybe_unsynced { ManifestFile::read_from_disk } else { ManifestFile::read };
    let file = read(folder)?;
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
    let log = log_loader::open(folder, key, id, params, file).map_err(failed)?;
    if log.scanned > 0 && !params.directory.can_sync_all {
        let synced = folder.list().and_then(|names| folder.sync_named(&names));
        synced.and_then(|()| folder.sync()).map_err(failed)?;
    }
    Ok(Some(log))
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
