//! Writes the leader epoch files. A change of leaders changes those of many logs, so they share
//! their syncs.

use std::sync::Arc;

use crate::directory::Directory;
use crate::error::{IfExists, IoContext, StorageError};
use crate::files::Folder;
use crate::log::Log;
use crate::names::LEADER_EPOCHS;
use crate::text_files;

/// From this number of files on, two syncs of the file system are faster than two syncs of each
/// file.
const SYNC_ALL_FROM: usize = 4;

/// Writes the changed leader epochs of these logs, durably. Skips logs that are being deleted.
pub(crate) fn write(directory: &Directory, logs: &[Arc<Log>]) -> Result<(), StorageError> {
    // Waits for files that another thread is writing: the caller needs those to be durable too.
    let _writing = directory.writing_epochs.lock();
    let changed: Vec<&Arc<Log>> = logs.iter().filter(|log| log.state().epochs.changed).collect();
    let texts: Vec<(Folder, String)> = changed.iter().map(|log| take(log)).collect();
    let written = if directory.can_sync_all && texts.len() >= SYNC_ALL_FROM {
        replace_together(directory, texts)
    } else {
        texts.into_iter().try_for_each(|(Folder { disk, path }, text)| {
            text_files::replace(&*disk, &path.join(LEADER_EPOCHS), text).if_exists().map(drop)
        })
    };
    if written.is_err() {
        for log in changed {
            log.state().epochs.changed = true;
        }
    }
    written
}

/// The folder and the new content of a log's file.
fn take(log: &Log) -> (Folder, String) {
    let mut state = log.state();
    state.epochs.changed = false;
    (log.folder(), text_files::encode_epochs(state.epochs.entries()))
}

fn replace_together(
    directory: &Directory,
    texts: Vec<(Folder, String)>,
) -> Result<(), StorageError> {
    let (root, temporary) = (&directory.path, format!("{LEADER_EPOCHS}.tmp"));
    // A file descriptor of its own, so that the writer's descriptor still reports a failed write.
    let file_system = directory.context.host.disk.open_directory(root).doing("opening", root)?;
    for (folder, text) in &texts {
        folder.write(&temporary, text.clone().into()).if_exists()?;
    }
    file_system.sync_filesystem().doing("syncing", root)?;
    for (folder, _) in &texts {
        folder.rename(&temporary, LEADER_EPOCHS).if_exists()?;
    }
    file_system.sync_filesystem().doing("syncing", root)
}
