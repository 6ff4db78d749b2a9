//! The writer's two steps at the end of a log's move to another directory (Kafka method
//! `LogManager.replaceCurrentWithFutureLog`). Other logs wait for them, so they take one sync in all.
//!
//! The writer freezes the log, and the mover completes the copy, whose name ends in `-future`. Then the writer durably
//! gives the copy the partition's name, and renames the old folder. Readers change over between the two renames.
//! After a power cut in between, the next start finds the partition in two directories with the same content, and
//! renames one.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::{Mutex, Worker};
use millrace_model::Offset;

use super::{Job, Writer};
use crate::directory::Directory;
use crate::error::StorageError;
use crate::file_copy::UnwrittenIndexes;
use crate::files::Folder;
use crate::log::{Log, LogLocation, LogMode};
use crate::manifest::file::ManifestFile;
use crate::names::{self, DELETED_DIRECTORY};
use crate::segment_files::SegmentFiles;

/// A log and its new directory.
pub(crate) struct Relocation {
    pub(crate) log: Arc<Log>,
    pub(crate) to: Arc<Directory>,
    pub(crate) writer: Worker<Job>,
    /// The folder with the complete, synced copy.
    pub(crate) future: Arc<Folder>,
    /// The manifest in that folder.
    pub(crate) manifest: ManifestFile,
}

impl Writer {
    /// Returns what the files of a log still lack. They do not change until the move ends.
    pub(super) fn freeze(&self, log: &Log) -> Result<UnwrittenIndexes, StorageError> {
        self.may_change(log)?;
        if self.stalled.contains_key(&log.number) {
            return Err(StorageError::NoSpace);
        }
        let state = log.state();
        let active = state.active().base;
        let is_written = state.pending.chunks.is_empty() && state.pending.closing.is_empty();
        drop(state);
        if !is_written {
            return Err(StorageError::Busy);
        }
        let index = log.unwritten_index(active);
        Ok(UnwrittenIndexes {
            base: active,
            index,
            transactions: log.unwritten_txn_index(active, true),
        })
    }

    /// Switches a frozen log to its copy, and returns the new path of the old folder. The caller syncs that name.
    pub(super) fn relocate(&self, wanted: Relocation) -> Result<PathBuf, StorageError> {
        let Relocation { log, to, writer, future, manifest } = wanted;
        self.may_change(&log)?;
        let path = to.path.join(names::partition(log.topic(), log.id().index));
        if self.context.host.disk.exists(&path) {
            return Err(to.occupied(path, &log.name()));
        }
        let path = to.rename(&future.path, path)?;
        if let Err(error) = to.sync_names() {
            // It is not known whether the new name survives. The next start would find both
            // directories, with the same content.
            let _ = future.disk.rename(&path, &future.path);
            to.fail(&error);
            return Err(error);
        }
        let folder = Arc::new(self.context.folder(path));
        let manifest = Mutex::new(manifest);
        self.change_over(&log, LogLocation { directory: to, writer, folder, manifest })
    }

    /// Gives the log its new place, where all files are synced, and renames the old folder.
    fn change_over(&self, log: &Log, place: LogLocation) -> Result<PathBuf, StorageError> {
        let old_folder = log.folder();
        let mut state = log.state();
        let old_segments = state.retire_from(0);
        for segment in &mut state.segments {
            let cache = self.context.handles.clone();
            segment.files = SegmentFiles::new(segment.base, place.folder.clone(), cache);
        }
        state.synced_end = state.written_end;
        state.durable_end = state.durable_end.max(state.written_end);
        state.unsynced_closed_segments.clear();
        state.unsynced_dir_entries = false;
        state.directory_unsynced = false;
        state.has_unsynced_edit = false;
        state.changed_from = Offset::ZERO;
        state.keeps_evidence = false;
        // A log that was deleted meanwhile has left its directory already.
        if state.mode != LogMode::Deleted {
            place.directory.admit(log);
            self.directory.release(log);
        } else {
            place.directory.drop_row(log.id());
        }
        self.directory.drop_row(log.id());
        log.set_place(place);
        log.listed.store(0, Ordering::SeqCst);
        log.update_key_index(&state);
        drop(state);

        old_segments.iter().for_each(|segment| segment.close());
        old_folder.retire();
        let aside = self.directory.retired_path(&log.name(), DELETED_DIRECTORY);
        let renamed = self.directory.rename(&old_folder.path, aside.clone());
        // The log has moved in any case. The caller's sync fails if the directory is offline.
        self.directory.fail_on_error(renamed.map(drop));
        Ok(aside)
    }
}
