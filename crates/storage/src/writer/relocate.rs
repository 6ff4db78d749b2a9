//! The last step of a log's move to another directory (Kafka method
//! `LogManager.replaceCurrentWithFutureLog`).
//!
//! Most of the log is in the new directory already, under a name that ends in `-future`. Appends
//! are refused while the rest is copied and synced. Then the new directory gets the partition's
//! name, and the old one is renamed, both durably. After a power cut in between, the next start
//! finds the partition in two directories with the same content, and renames one.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::{Disk, Worker};

use super::{Job, Writer};
use crate::checkpoints;
use crate::directory::Directory;
use crate::error::{IoContext, StorageError};
use crate::file_copy::{CopiedLengths, copy_rest};
use crate::log::{Log, LogMode};
use crate::names::{self, DELETED_DIRECTORY, LEADER_EPOCHS};
use crate::text_files;
use crate::trash;

/// A log and its new directory.
pub(crate) struct Relocation {
    pub(crate) log: Arc<Log>,
    pub(crate) to: Arc<Directory>,
    pub(crate) writer: Worker<Job>,
    /// The copied files.
    pub(crate) future: PathBuf,
    pub(crate) copied: CopiedLengths,
    /// The generation of the log when they were copied.
    pub(crate) generation: u64,
}

impl Writer {
    /// Moves the log. On an error it stays in its directory.
    pub(super) fn relocate(&mut self, wanted: &Relocation) -> Result<(), StorageError> {
        let log = &wanted.log;
        let done = self.may_change(log).and_then(|()| self.relocate_now(wanted));
        let mut state = log.state();
        if state.mode == LogMode::Changing {
            state.mode = LogMode::Open;
        }
        drop(state);
        let key = (log.topic().clone(), log.id().index);
        wanted.to.kept.lock().remove(&key);
        if done.is_ok() {
            wanted.to.mark_high_watermarks_changed();
            self.directory.mark_high_watermarks_changed();
        }
        done
    }

    fn relocate_now(&mut self, wanted: &Relocation) -> Result<(), StorageError> {
        let Relocation { log, to, .. } = wanted;
        let disk = self.context.host.disk.clone();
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
        self.write_index(log, active)?;
        let from = log.path();
        let place = to.path.join(names::partition(log.topic(), log.id().index));
        self.fill(wanted, &from)?;
        disk.rename(&wanted.future, &place).doing("renaming", &wanted.future)?;
        if let Err(error) = to.root.sync().doing("syncing", &to.path) {
            // It is not known whether the new name survives. The next start would find both
            // directories, with the same content.
            let _ = disk.rename(&place, &wanted.future);
            to.fail(&self.context, error.to_string());
            return Err(error);
        }
        let aside = self.set_aside(log, &from);
        self.forget_files(log);
        log.relocated(to.clone(), wanted.writer.clone());
        note_relocated(log);
        match aside {
            Ok(aside) => self.trash_directory(log, aside),
            Err(error) => self.directory.fail(&self.context, error.to_string()),
        }
        Ok(())
    }

    /// Copies the rest and syncs it, under the preliminary name.
    fn fill(&self, wanted: &Relocation, from: &Path) -> Result<(), StorageError> {
        let (disk, log) = (self.context.host.disk.as_ref(), &wanted.log);
        copy_rest(disk, from, &wanted.future, &wanted.copied)?;
        let epochs = text_files::encode_epochs(log.state().epochs.entries());
        text_files::replace(disk, &wanted.future.join(LEADER_EPOCHS), epochs)?;
        checkpoints::adopt(&self.context, log, &wanted.to)
    }

    fn set_aside(&self, log: &Log, from: &Path) -> Result<PathBuf, StorageError> {
        let unique = self.context.host.random.uuid();
        let name = names::retired(log.topic(), log.id().index, unique, DELETED_DIRECTORY);
        let aside = self.directory.path.join(name);
        let disk: &dyn Disk = self.context.host.disk.as_ref();
        disk.rename(from, &aside).doing("renaming", from)?;
        self.directory.root.sync().doing("syncing", &self.directory.path)?;
        Ok(aside)
    }

    fn trash_directory(&self, log: &Log, aside: PathBuf) {
        let delay = u64::try_from(log.settings().file_delete_delay_ms).unwrap_or(0);
        let due = self.context.host.clock.now() + std::time::Duration::from_millis(delay);
        let mut trash = self.directory.trash.lock();
        trash.add(due, aside, trash::Kind::Directory);
        drop(trash);
        self.context.maintenance_wakeup.notify_one();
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
