//! Writes the leader epoch files. A change of leaders changes those of many logs, so they share
//! their syncs.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::Disk;
use millrace_host::disk::OpenMode;

use crate::directory::{Directory, StoreContext};
use crate::error::{IoContext, StorageError};
use crate::log::Log;
use crate::names::LEADER_EPOCHS;
use crate::text_files;

/// From this number of files on, two syncs of the file system are faster than two syncs of each
/// file.
const SYNC_ALL_FROM: usize = 4;

/// Writes the changed leader epochs of these logs, durably. Skips logs that are being deleted.
pub(crate) fn write(
    context: &StoreContext,
    directory: &Directory,
    logs: &[Arc<Log>],
) -> Result<(), StorageError> {
    // Callers rely on all files, also on those that another thread is writing.
    let _writing = directory.writing_epochs.lock();
    let changed: Vec<&Arc<Log>> = logs.iter().filter(|log| log.state().epochs.changed).collect();
    if changed.is_empty() {
        return Ok(());
    }
    let texts: Vec<(PathBuf, String)> = changed.iter().map(|log| take(log)).collect();
    let disk = context.host.disk.as_ref();
    let written = if directory.can_sync_all && texts.len() >= SYNC_ALL_FROM {
        replace_together(disk, directory, texts)
    } else {
        replace_each(disk, texts)
    };
    if written.is_err() {
        for log in changed {
            log.state().epochs.changed = true;
        }
    }
    written
}

/// The path and the new content of a log's file.
fn take(log: &Log) -> (PathBuf, String) {
    let mut state = log.state();
    state.epochs.changed = false;
    let text = text_files::encode_epochs(state.epochs.entries());
    (log.path().join(LEADER_EPOCHS), text)
}

fn replace_each(disk: &dyn Disk, texts: Vec<(PathBuf, String)>) -> Result<(), StorageError> {
    for (path, text) in texts {
        unless_deleted(text_files::replace(disk, &path, text))?;
    }
    Ok(())
}

fn replace_together(
    disk: &dyn Disk,
    directory: &Directory,
    texts: Vec<(PathBuf, String)>,
) -> Result<(), StorageError> {
    let root = &directory.path;
    // A file descriptor of its own, so that the writer's descriptor still reports a failed write.
    let file_system = disk.open_directory(root).doing("opening", root)?;
    let mut renames = Vec::with_capacity(texts.len());
    for (path, text) in texts {
        let beside = PathBuf::from(format!("{}.tmp", path.display()));
        let written = disk.open(&beside, OpenMode::Create).and_then(|file| {
            file.set_len(0)?;
            file.write_at(&[Bytes::from(text)], 0)
        });
        unless_deleted(written.doing("writing", &beside))?;
        renames.push((beside, path));
    }
    file_system.sync_filesystem().doing("syncing", root)?;
    for (beside, path) in renames {
        unless_deleted(disk.rename(&beside, &path).doing("renaming", &beside))?;
    }
    file_system.sync_filesystem().doing("syncing", root)
}

fn unless_deleted(done: Result<(), StorageError>) -> Result<(), StorageError> {
    match done {
        Err(error) if error.is_missing_file() => Ok(()),
        other => other,
    }
}
