//! The last step of a log's move to another directory (Kafka method
//! `LogManager.replaceCurrentWithFutureLog`).
//!
//! Most of the log is in the new directory already, under a name that ends in `-future`. Appends
//! are refused while the rest is copied and synced. Then the new directory gets the partition's
//! name, and the old one is renamed, both durably. After a power cut in between, the next start
//! finds the partition in two directories with the same content, and renames one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::Worker;

use super::{ALL_SEGMENTS, Job, Writer};
use crate::checkpoints;
use crate::directory::Directory;
use crate::error::StorageError;
use crate::file_copy::{CopiedLengths, copy_rest};
use crate::files::Folder;
use crate::log::Log;
use crate::names::{self, DELETED_DIRECTORY, LEADER_EPOCHS};
use crate::text_files;
use crate::trash;

/// A log and its new directory.
pub(crate) struct Relocation {
    pub(crate) log: Arc<Log>,
    pub(crate) to: Arc<Directory>,
    pub(crate) writer: Worker<Job>,
    /// The copied files.
    pub(crate) future: Folder,
    pub(crate) copied: CopiedLengths,
    /// The generation of the log when they were copied.
    pub(crate) generation: u64,
}

impl Writer {
    /// Moves the log. On an error it stays in its directory.
    pub(super) fn relocate(&mut self, wanted: &Relocation) -> Result<(), StorageError> {
        let log = &wanted.log;
        let done = self.may_change(log).and_then(|()| self.relocate_now(wanted));
        self.reopen(log);
        wanted.to.kept.lock().remove(&log.name());
        if done.is_ok() {
            wanted.to.mark_high_watermarks_changed();
            self.directory.mark_high_watermarks_changed();
        }
        done
    }

    fn relocate_now(&mut self, wanted: &Relocation) -> Result<(), StorageError> {
        let Relocation { log, to, future, .. } = wanted;
        let active = {
            let state = log.state();
            if !state.pending.chunks.is_empty() {
                return Err(StorageError::NoSpace);
            }
            if state.generation != wanted.generation {
                return Err(StorageError::Busy);
            }
            state.active().base
        };
        log.write_index(active)?;
        copy_rest(&log.folder(), future, &wanted.copied)?;
        let epochs = text_files::encode_epochs(log.state().epochs.entries());
        text_files::replace(future.disk.as_ref(), &future.path.join(LEADER_EPOCHS), epochs)?;
        checkpoints::adopt(log, to)?;
        let name = names::partition(log.topic(), log.id().index);
        let place = to.rename(&future.path, to.path.join(name))?;
        if let Err(error) = to.sync_names() {
            // It is not known whether the new name survives. The next start would find both
            // directories, with the same content.
            let _ = future.disk.rename(&place, &future.path);
            to.fail(&error);
            return Err(error);
        }
        let aside = self.directory.retired_path(&log.name(), DELETED_DIRECTORY);
        let aside = self.directory.rename(&log.path(), aside);
        let aside = aside.and_then(|aside| self.directory.sync_names().map(|()| aside));
        self.close_files(log, ALL_SEGMENTS);
        log.relocated(to.clone(), wanted.writer.clone());
        note_relocated(log);
        match aside {
            Ok(aside) => {
                let due = self.context.host.clock.now() + log.settings().file_delete_delay();
                self.directory.trash.lock().add(due, aside, trash::Kind::Directory);
                self.context.maintenance_wakeup.notify_one();
            }
            Err(error) => self.directory.fail(&error),
        }
        Ok(())
    }
}

/// All files are synced, and none is open.
fn note_relocated(log: &Log) {
    let mut state = log.state();
    state.synced_end = state.written_end;
    state.durable_end = state.durable_end.max(state.written_end);
    state.unsynced_closed_segments.clear();
    state.unsynced_dir_entries = false;
    state.directory_unsynced.store(false, Ordering::Relaxed);
    state.epochs.changed = false;
    state.invalidate();
    state.validate();
}
