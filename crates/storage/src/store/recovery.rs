//! Opens the logs of one directory, on several threads.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_host::task::joined;
use millrace_host::{Mutex, log_grouped};
use millrace_model::{Offset, PartitionId, TopicName};

use super::awaiting_space::{AwaitingLog, LogsAwaitingSpace};
use super::matching::{self, Listing};
use super::open::{LockedDirectory, PartitionDirectory};
use crate::checkpoints;
use crate::directory::{Closed, Directory};
use crate::error::{FailedLog, IfExists, IoContext, OpenFailure, StorageError};
use crate::files::Folder;
use crate::log_loader::{self, LoadParams, LoadedLog};
use crate::names::{self, ACCEPT_LOSS, FileKind, PARTITION_METADATA, SOUND};
use crate::text_files::{self, LogCheckpoint};

/// The number of threads, unless it is set. Many small logs mostly wait for short reads, which a disk
/// serves side by side.
const LOGS_FOR_A_THREAD: usize = 500;
const LEAST_THREADS: usize = 2;
const MOST_THREADS: usize = 16;

/// The opened logs of one directory.
#[derive(Default)]
pub(super) struct RecoveredLogs {
    pub(super) logs: Vec<(PartitionId, TopicName, LoadedLog)>,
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

/// Opens the logs of a directory that are not dormant. Its folders are those of `listings[own]`.
pub(super) async fn all(
    found: LockedDirectory,
    listings: Arc<Vec<Listing>>,
    own: usize,
) -> (Arc<Directory>, RecoveredLogs) {
    let LockedDirectory { directory, clean, .. } = found;
    let directory = Arc::new(directory);
    let matched = directory.clone();
    let awake = move || {
        let folders = matching::awake_folders(&matched, &listings, own);
        folders.inspect_err(|error| matched.fail(error)).unwrap_or_default()
    };
    let partitions = directory.context.host.tasks.blocking(awake).await;
    let total = partitions.len();
    let params = LoadParams::new(directory.clone(), clean.is_some(), total);
    let next = AtomicUsize::new(0);
    let work = Arc::new(Recovery { params, partitions, next, recovered: Mutex::default() });
    let tasks = &directory.context.host.tasks;
    let options = &directory.context.options;
    let by_logs = (total / LOGS_FOR_A_THREAD).clamp(LEAST_THREADS, MOST_THREADS);
    let threads = options.recovery_threads.unwrap_or(by_logs).clamp(1, total.max(1));
    if clean.is_none() && total > 0 {
        let bytes = work.on_threads(threads, Recovery::measure_each).await;
        work.params.progress.begin(bytes.into_iter().sum());
    }
    work.on_threads(threads, Recovery::open_each).await;
    let mut recovered = std::mem::take(&mut *work.recovered.lock());
    recovered.logs.sort_by_key(|(id, ..)| *id);
    directory.has_logs_awaiting_space.store(!recovered.waiting.logs.is_empty(), Ordering::Relaxed);
    let scanned = recovered.logs.iter().any(|(.., log)| log.scanned > 0);
    let all_opened = recovered.failed.is_empty();
    tasks.blocking(move || sync_recovered(&work.params.directory, scanned, all_opened)).await;
    (directory, recovered)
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

/// An opened partition directory; `None` if it never had a synced batch and was removed.
type Opened = Option<(PartitionId, LoadedLog)>;

/// Why a partition directory was not opened.
pub(super) struct Failure {
    id: Option<PartitionId>,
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
                Ok(None) => {}
                Ok(Some((id, log))) => {
                    self.recovered.lock().logs.push((id, named.key.0.clone(), log))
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
            let point = directory.checkpoint_of(&named.key).recovery_point.unwrap_or_default();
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
        if named.folder.disk.exists(&path) {
            tracing::error!(path = %path.display(), why, "cannot open a partition; its directory stays as it is until another replica has the data");
        } else {
            report_missing_folder(&path);
        }
        let no_space = matches!(error, StorageError::NoSpace);
        let closed = if no_space { Closed::NoSpace } else { Closed::Damaged };
        self.params.directory.kept.lock().insert(named.key.clone(), closed);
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
        "the directory of a partition with records is missing; an in-sync replica will supply them. If there is none, put the directory back and restart the broker"
    );
}

/// Opens a partition directory.
pub(super) fn open(params: &LoadParams, named: &PartitionDirectory) -> Result<Opened, Failure> {
    open_at(params, named, params.directory.checkpoint_of(&named.key), None)
}

/// Opens a partition directory with these offsets. They hold for the partition `expected` only.
pub(super) fn open_at(
    params: &LoadParams,
    named: &PartitionDirectory,
    checkpoint: LogCheckpoint,
    expected: Option<PartitionId>,
) -> Result<Opened, Failure> {
    let PartitionDirectory { folder, key } = named;
    let identity = folder.path.join(PARTITION_METADATA);
    let text = text_files::read_identity(folder.disk.as_ref(), &identity)?;
    let topic = text.as_deref().ok_or_else(|| "it is missing".to_owned());
    let id = match topic.and_then(|text| text_files::decode_identity_of(key.1, text)) {
        Ok(topic) => PartitionId { topic, index: key.1 },
        Err(_) if may_begin_anew(params, folder, checkpoint)? => {
            if checkpoint.has_records() {
                accept_loss(params, named, checkpoint, Offset::ZERO)?;
            }
            let removed =
                folder.disk.remove_directory(&folder.path).doing("removing", &folder.path);
            removed.map_err(|error| folder.blame_owner(error))?;
            return Ok(None);
        }
        // No power cut explains this: the write of a checkpoint syncs the names of all folders.
        Err(why) if !folder.disk.exists(&folder.path) => {
            return Err(StorageError::corrupt(&folder.path, why).into());
        }
        Err(why) => {
            let flaw = Some(classify(text.as_deref(), checkpoint, params.clean));
            return Err(Failure { id: None, flaw, error: StorageError::corrupt(&identity, why) });
        }
    };
    if expected.is_some_and(|expected| expected != id) {
        return Err(StorageError::corrupt(&identity, "it names another topic").into());
    }
    let failed = |error| Failure { id: Some(id), ..Failure::from(error) };
    let checkpoint = LogCheckpoint { log_start: checkpoint.start_of(id.topic), ..checkpoint };
    let maybe_kafkas = !text.is_some_and(|text| text_files::has_checksum(&text));
    let log =
        log_loader::open(folder, key, id, params, checkpoint, maybe_kafkas).map_err(failed)?;
    if log.scanned > 0 && !params.directory.can_sync_all {
        let synced = folder.list().and_then(|names| folder.sync_named(&names));
        synced.and_then(|()| folder.sync()).map_err(failed)?;
    }
    if log.accepts_loss {
        accept_loss(params, named, checkpoint, log.state.log_end).map_err(failed)?;
    }
    Ok(Some((id, log)))
}

/// Whether a folder without an identity has no batches, and either had none or may lose them.
fn may_begin_anew(
    params: &LoadParams,
    folder: &Folder,
    checkpoint: LogCheckpoint,
) -> Result<bool, StorageError> {
    let is_accepted =
        || params.may_accept_loss && folder.disk.exists(&folder.path.join(ACCEPT_LOSS));
    Ok((!checkpoint.has_records() || is_accepted()) && has_no_batches(folder)?)
}

/// Forgets the records of a log from `end` on, as an operator has ordered. The order is removed last, so
/// a crash repeats this, and a later loss needs a new order.
fn accept_loss(
    params: &LoadParams,
    PartitionDirectory { folder, key }: &PartitionDirectory,
    checkpoint: LogCheckpoint,
    end: Offset,
) -> Result<(), StorageError> {
    checkpoints::lower_ends(&params.directory, key.clone(), end)?;
    let former_end = checkpoint.recovery_point.max(checkpoint.high_watermark).unwrap_or_default();
    if former_end > end {
        tracing::warn!(path = %folder.path.display(), %end, %former_end, "accepting that records are lost at the end of this log, as its file {ACCEPT_LOSS} orders; their offsets are used again");
    }
    folder.end_acceptance()
}

/// The kind of failure of an unreadable `partition.metadata`. After a power cut a small unsynced
/// file is complete, or has only zeros.
fn classify(identity: Option<&str>, checkpoint: LogCheckpoint, clean: bool) -> OpenFailure {
    let lost = identity.is_none_or(|text| text.bytes().all(|byte| byte == 0));
    if !lost || clean || checkpoint.has_synced_records() {
        OpenFailure::Damaged
    } else if checkpoint.high_watermark > Some(Offset::ZERO) {
        OpenFailure::MissingTopicId
    } else {
        OpenFailure::NeverSynced
    }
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
