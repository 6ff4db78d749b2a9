//! Writes the leader epoch files. A change of leaders changes those of many logs, so they share
//! their syncs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_model::Durability;

use crate::directory::Directory;
use crate::error::{IoContext, StorageError};
use crate::files::NamedFile;
use crate::log::{Log, LogLocation, LogMode, LogState};
use crate::names::LEADER_EPOCHS;
use crate::text_files;

/// From this number of files on, two syncs of the file system are faster than two syncs of each
/// file.
const SYNC_ALL_FROM: usize = 4;

/// The same if a log has page-cache durability. A sync of the file system then writes all its unsynced
/// batches at once, and appends stall meanwhile.
const SYNC_ALL_FROM_RELAXED: usize = 64;

/// The new content of one log's file.
struct EpochFile {
    place: Arc<LogLocation>,
    text: String,
    /// The number of changes that the text includes.
    changes: u64,
}

/// Whether the file of a log has its current epochs.
pub(crate) fn is_current(log: &Log, state: &LogState) -> bool {
    log.place().written_epoch_changes.load(Ordering::SeqCst) == state.epochs.changes()
}

/// Writes the changed leader epochs of these logs, durably. Skips logs that leave the directory
/// meanwhile.
pub(crate) fn write(directory: &Directory, logs: &[Arc<Log>]) -> Result<(), StorageError> {
    // Waits for files that another thread is writing: the caller needs those to be durable too.
    let _writing = directory.writing_epochs.lock();
    let files: Vec<EpochFile> = logs.iter().filter_map(|log| changed(directory, log)).collect();
    let is_relaxed = logs.iter().any(|log| log.durability() == Durability::PageCache);
    let sync_all_from = if is_relaxed { SYNC_ALL_FROM_RELAXED } else { SYNC_ALL_FROM };
    if directory.can_sync_all && files.len() >= sync_all_from {
        replace_together(directory, &files)?;
    } else {
        files.iter().try_for_each(|file| unless_gone(file.replace()))?;
    }
    for file in files {
        file.place.written_epoch_changes.store(file.changes, Ordering::SeqCst);
    }
    Ok(())
}

fn changed(directory: &Directory, log: &Log) -> Option<EpochFile> {
    let state = log.state();
    let place = log.place();
    let is_here = std::ptr::eq(&*place.directory, directory) && state.mode != LogMode::Dormant;
    (is_here && !is_current(log, &state)).then(|| EpochFile {
        place,
        text: text_files::encode_epochs(log.id(), state.epochs.entries()),
        changes: state.epochs.changes(),
    })
}

fn temporary_name() -> String {
    format!("{LEADER_EPOCHS}.tmp")
}

impl EpochFile {
    fn write_temporary(&self) -> Result<NamedFile, StorageError> {
        self.place.folder.write(&temporary_name(), self.text.clone().into())
    }

    fn rename(&self) -> Result<(), StorageError> {
        self.place.folder.rename(&temporary_name(), LEADER_EPOCHS)
    }

    fn replace(&self) -> Result<(), StorageError> {
        self.write_temporary()?.sync()?;
        self.rename()?;
        self.place.folder.sync()
    }
}

/// A folder that is gone needs no file any more.
fn unless_gone<T>(result: Result<T, StorageError>) -> Result<(), StorageError> {
    match result {
        Ok(_) | Err(StorageError::Replaced) => Ok(()),
        Err(error) if error.is_missing_file() => Ok(()),
        Err(error) => Err(error),
    }
}

fn replace_together(directory: &Directory, files: &[EpochFile]) -> Result<(), StorageError> {
    let root = &directory.path;
    // A file descriptor of its own, so that the writer's descriptor still reports a failed write.
    let file_system = directory.context.host.disk.open_directory(root).doing("opening", root)?;
    files.iter().try_for_each(|file| unless_gone(file.write_temporary()))?;
    file_system.sync_filesystem().doing("syncing", root)?;
    files.iter().try_for_each(|file| unless_gone(file.rename()))?;
    file_system.sync_filesystem().doing("syncing", root)
}
