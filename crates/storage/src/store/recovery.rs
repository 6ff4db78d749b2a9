//! Opens the logs of one directory, on several threads.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_host::{Disk, Mutex};
use millrace_model::{Offset, PartitionId, TopicName};

use super::awaiting_space::AwaitingLog;
use super::open::{Found, PartitionDirectory};
use crate::directory::{Closed, Directory, StoreContext};
use crate::error::{FailedLog, IoContext, OpenFailure, StorageError};
use crate::log::LogState;
use crate::log_loader::progress::RecoveryProgress;
use crate::log_loader::{self, LoadParams};
use crate::names::{self, FileKind, PARTITION_METADATA, SOUND, STRAY_DIRECTORY};
use crate::settings::{LogSettings, StoreOptions};
use crate::text_files::{self, LogCheckpoint};

/// The opened logs of one directory.
#[derive(Default)]
pub(super) struct RecoveredLogs {
    pub(super) logs: Vec<(PartitionId, TopicName, LogState)>,
    pub(super) failed: Vec<FailedLog>,
    pub(super) scanned: usize,
    pub(super) cut_bytes: u64,
    kept: BTreeMap<(TopicName, i32), Closed>,
    pub(super) waiting: Vec<AwaitingLog>,
}

/// State that the threads of one directory share.
struct Work {
    context: Arc<StoreContext>,
    directory: Arc<Directory>,
    clean: bool,
    settings: Arc<LogSettings>,
    progress: Arc<RecoveryProgress>,
    left: Mutex<VecDeque<PartitionDirectory>>,
    gathered: Mutex<RecoveredLogs>,
}

/// Opens all logs of a directory.
pub(super) async fn all(
    context: Arc<StoreContext>,
    options: StoreOptions,
    found: Found,
) -> (Arc<Directory>, RecoveredLogs) {
    let Found { directory, clean, partitions } = found;
    let (directory, total) = (Arc::new(directory), partitions.len());
    let work = Arc::new(Work {
        context: context.clone(),
        directory: directory.clone(),
        clean: clean.is_some(),
        settings: Arc::new(options.default_settings.clone()),
        progress: RecoveryProgress::new(&context.host, &directory.path, total),
        left: Mutex::new(VecDeque::from(partitions)),
        gathered: Mutex::default(),
    });
    let tasks = &context.host.tasks;
    if clean.is_none() && total > 0 {
        let work = work.clone();
        tasks.blocking(move || work.measure()).await;
    }
    let mut threads = Vec::new();
    for _ in 0..options.recovery_threads.clamp(1, total.max(1)) {
        let (work, own) = (work.clone(), tasks.clone());
        let thread = async move { own.blocking(move || work.open_each()).await };
        threads.push(tasks.spawn(thread));
    }
    for thread in threads {
        thread.await.expect("recovery does not panic");
    }
    let mut gathered = std::mem::take(&mut *work.gathered.lock());
    gathered.logs.sort_by_key(|(id, ..)| *id);
    *directory.kept.lock() = std::mem::take(&mut gathered.kept);
    directory.has_logs_awaiting_space.store(!gathered.waiting.is_empty(), Ordering::Relaxed);
    let (settled, all_opened) = (directory.clone(), gathered.failed.is_empty());
    let (settling, scanned) = (context.clone(), gathered.scanned > 0);
    tasks.blocking(move || settle(&settling, &settled, scanned, all_opened)).await;
    (directory, gathered)
}

/// Syncs the recovered files and marks the directory as intact.
fn settle(context: &StoreContext, directory: &Directory, scanned: bool, all_opened: bool) {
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
        directory.fail(context, format!("syncing what was recovered: {error}"));
    } else if all_opened {
        // Without this file the next start after a crash is slower.
        let _ = context.host.disk.open(&sound, OpenMode::Create);
    } else {
        // A sync may have failed.
        let _ = context.host.disk.remove_file(&sound);
    }
}

/// The result of opening one partition directory.
pub(super) enum Opened {
    Log(PartitionId, Box<log_loader::LoadedLog>),
    /// The directory held no batches and was removed.
    Nothing,
}

/// Why a partition directory was not opened.
pub(super) struct Failure {
    id: Option<PartitionId>,
    flaw: Option<OpenFailure>,
    pub(super) error: StorageError,
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Failure {
        // Other errors may be gone at the next start.
        let damaged = matches!(error, StorageError::Corrupt { .. }) || error.is_missing_file();
        let (id, flaw) = (None, damaged.then_some(OpenFailure::Damaged));
        Failure { id, flaw, error }
    }
}

impl Work {
    fn open_each(&self) {
        loop {
            let next = self.left.lock().pop_front();
            let Some(named) = next.filter(|_| !self.directory.is_offline()) else {
                return;
            };
            let (context, directory) = (&self.context, &self.directory);
            let opening = Opening {
                context,
                directory,
                clean: self.clean,
                settings: &self.settings,
                progress: &self.progress,
            };
            let opened = opening.open(&named);
            if let Err(failure) = &opened
                && failure.error.is_disk_failure()
            {
                return directory.fail(context, failure.error.to_string());
            }
            self.gather(named, opened);
        }
    }

    /// Measures the bytes to scan, for the progress messages.
    fn measure(&self) {
        let partitions: Vec<PartitionDirectory> = self.left.lock().iter().cloned().collect();
        let disk = self.context.host.disk.as_ref();
        let mut bytes = 0;
        for named in partitions {
            let point =
                checkpoint_of(&self.directory, &named.key()).recovery_point.unwrap_or_default();
            let path = self.directory.path.join(&named.name);
            match log_loader::unflushed_bytes(disk, &path, point) {
                Ok(more) => bytes += more,
                Err(error) if error.is_disk_failure() => {
                    return self.directory.fail(&self.context, error.to_string());
                }
                // Opening the log will report the error.
                Err(_) => {}
            }
        }
        self.progress.begin(bytes);
    }

    fn gather(&self, named: PartitionDirectory, opened: Result<Opened, Failure>) {
        let mut gathered = self.gathered.lock();
        match opened {
            Ok(Opened::Nothing) => {}
            Ok(Opened::Log(id, recovered)) => {
                gathered.scanned += recovered.scanned;
                gathered.cut_bytes += recovered.cut_bytes;
                gathered.logs.push((id, named.topic, recovered.state));
            }
            Err(Failure { id, flaw, error }) => {
                let path = self.directory.path.join(&named.name);
                let why = error.to_string();
                tracing::error!(path = %path.display(), why, "cannot open a partition; its directory stays as it is until another replica has the data");
                let no_room = matches!(error, StorageError::NoSpace);
                let closed = if no_room { Closed::NoRoom } else { Closed::Damaged };
                gathered.kept.insert(named.key(), closed);
                if no_room {
                    let clean = self.clean;
                    gathered.waiting.push(AwaitingLog { id, named, clean });
                }
                gathered.failed.push(FailedLog { id, path, flaw, why });
            }
        }
        drop(gathered);
        self.progress.log_done();
    }
}

fn checkpoint_of(directory: &Directory, key: &(TopicName, i32)) -> LogCheckpoint {
    directory.checkpoints.lock().get(key).copied().unwrap_or_default()
}

/// What is needed to open a partition directory.
pub(super) struct Opening<'a> {
    pub(super) context: &'a StoreContext,
    pub(super) directory: &'a Directory,
    /// After a clean shutdown.
    pub(super) clean: bool,
    pub(super) settings: &'a Arc<LogSettings>,
    pub(super) progress: &'a Arc<RecoveryProgress>,
}

impl Opening<'_> {
    /// Opens a partition directory.
    pub(super) fn open(&self, named: &PartitionDirectory) -> Result<Opened, Failure> {
        let disk = self.context.host.disk.as_ref();
        let path = self.directory.path.join(&named.name);
        let Some(id) = self.identify(&path, named)? else {
            return Ok(Opened::Nothing);
        };
        let noted = checkpoint_of(self.directory, &named.key());
        let known = LoadParams {
            clean: self.clean,
            maybe_unsynced: self.directory.maybe_unsynced,
            recovery_point: noted.recovery_point.unwrap_or_default(),
            log_start: noted.log_start.unwrap_or_default(),
            high_watermark: noted.high_watermark.unwrap_or_default(),
            settings: self.settings.clone(),
            now: self.context.host.clock.wall(),
            random: self.context.host.random.clone(),
            progress: self.progress.clone(),
        };
        let failed = |error| Failure { id: Some(id), ..Failure::from(error) };
        let recovered = log_loader::open(disk, &path, &known).map_err(failed)?;
        if recovered.scanned > 0 && !self.directory.can_sync_all {
            sync_files(disk, &path).map_err(failed)?;
        }
        Ok(Opened::Log(id, Box::new(recovered)))
    }

    /// The partition of a directory; `None` if it held no batches and was removed.
    fn identify(
        &self,
        path: &Path,
        named: &PartitionDirectory,
    ) -> Result<Option<PartitionId>, Failure> {
        let disk = self.context.host.disk.as_ref();
        let identity = path.join(PARTITION_METADATA);
        let text = text_files::read_identity(disk, &identity)?;
        let index = named.index;
        let why = match text.as_deref().map(text_files::decode_partition_metadata) {
            Some(Ok(topic)) => return Ok(Some(PartitionId { topic, index })),
            Some(Err(why)) => why,
            None => "it is missing".to_owned(),
        };
        if has_no_batches(disk, path)? {
            disk.remove_directory(path).doing("removing", path)?;
            return Ok(None);
        }
        let flaw = Some(self.flaw(text.as_deref(), &named.key()));
        let (id, error) = (None, StorageError::corrupt(&identity, why));
        Err(Failure { id, flaw, error })
    }

    /// The kind of failure of an unreadable `partition.metadata`. After a power cut a small
    /// unsynced file is complete, or has only zeros.
    fn flaw(&self, identity: Option<&str>, key: &(TopicName, i32)) -> OpenFailure {
        let noted = checkpoint_of(self.directory, key);
        let is_noted = |offset: Option<Offset>| offset.is_some_and(|at| at > Offset::ZERO);
        let lost = identity.is_none_or(|text| text.bytes().all(|byte| byte == 0));
        if !lost || self.clean || is_noted(noted.recovery_point) {
            return OpenFailure::Damaged;
        }
        if is_noted(noted.high_watermark) {
            OpenFailure::MissingTopicId
        } else {
            OpenFailure::NeverSynced
        }
    }
}

/// Renames a partition's directory, so that it is kept and not used.
pub(super) fn set_aside(
    context: &StoreContext,
    directory: &Directory,
    path: &Path,
    (topic, index): &(TopicName, i32),
) -> Result<(), StorageError> {
    let unique = context.host.random.uuid();
    let aside = names::retired(topic, *index, unique, STRAY_DIRECTORY);
    let aside = directory.path.join(aside);
    context.host.disk.rename(path, &aside).doing("renaming", path)?;
    tracing::warn!(path = %aside.display(), "renamed a partition directory that could not be opened; it can be deleted when the partition is in sync");
    Ok(())
}

/// Whether a partition's directory has no batches.
fn has_no_batches(disk: &dyn Disk, path: &Path) -> Result<bool, StorageError> {
    for entry in disk.list(path).doing("listing", path)? {
        if let Some((_, FileKind::Log)) = names::parse_file(&entry.name) {
            let file = path.join(&entry.name);
            let opened = disk.open(&file, OpenMode::Read);
            if opened.and_then(|file| file.len()).doing("reading", &file)? > 0 {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Syncs all files of a partition's directory and the directory itself.
fn sync_files(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    for entry in disk.list(path).doing("listing", path)? {
        let file = path.join(&entry.name);
        let opened = disk.open(&file, OpenMode::ReadWrite);
        opened.and_then(|file| file.sync_data()).doing("syncing", &file)?;
    }
    disk.open_directory(path).and_then(|d| d.sync()).doing("syncing", path)
}
