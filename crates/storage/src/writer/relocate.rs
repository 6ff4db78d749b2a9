//! The last step of a log's move to another directory (Kafka method
//! `LogManager.replaceCurrentWithFutureLog`).
//!
//! Most of the log is in the new directory already, under a name that ends in `-future`. Appends
//! are refused while the rest is copied and synced. Then the new directory gets the partition's
//! name, and the old one is renamed, both durably. Readers change over between the two renames.
//! After a power cut in between, the next start finds the partition in two directories with the
//! same content, and renames one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::{Mutex, Worker};

use super::{Job, Writer};

use crate::directory::Directory;
use crate::error::StorageError;
use crate::file_copy::LogCopy;
use crate::log::{Log, LogLocation, LogMode};
use crate::manifest::file::ManifestFile;
use crate::names::{self, DELETED_DIRECTORY};
use crate::segment_files::SegmentFiles;
use crate::trash;

/// Most bytes of batches that the last step copies. Compaction may have replaced copied segments.
const MAX_LAST_BYTES: u64 = 64 << 20;

/// A log and its new directory.
pub(crate) struct Relocation {
    pub(crate) log: Arc<Log>,
    pub(crate) to: Arc<Directory>,
    pub(crate) writer: Worker<Job>,
    /// The copied files.
    pub(crate) copy: LogCopy,
}

impl Writer {
    /// Moves the log. On an error it stays in its directory.
    pub(super) fn relocate(&mut self, wanted: Relocation) -> Result<(), StorageError> {
        let log = wanted.log.clone();
        let to = wanted.to.clone();
        let name = log.name();
        let done = self.may_change(&log).and_then(|()| {
            let path = to.path.join(names::partition(log.topic(), log.id().index));
            if self.context.host.disk.exists(&path) {
                return Err(to.occupied(path, &name));
            }
            self.relocate_now(wanted).inspect_err(|_| to.drop_row(log.id()))
        });
        self.reopen(&log);
        done
    }

    fn relocate_now(&mut self, wanted: Relocation) -> Result<(), StorageError> {
        let Relocation { log, to, writer, mut copy } = wanted;
        if self.stalled.contains_key(&log.number) {
            return Err(StorageError::NoSpace);
        }
        let state = log.state();
        let segments: Vec<_> = (0..state.segments.len()).map(|place| state.view(place)).collect();
        let active = state.active().base;
        let is_written = state.pending.chunks.is_empty() && state.pending.closing.is_empty();
        drop(state);
        if !is_written || copy.missing_bytes(&segments) > MAX_LAST_BYTES {
            return Err(StorageError::Busy);
        }
        log.write_index(active)?;
        copy.complete(&log.folder(), &segments)?;
        let future = &copy.target;
        let mut manifest = ManifestFile::default();
        let wanted = log.manifest_of(&mut log.state());
        manifest.rewrite(future, wanted)?;
        let row = self.directory.table.lock().get(log.id()).cloned();
        if let Some(row) = row {
            to.table.lock().put_awake(log.id(), row);
        }
        // This also makes the removal of a former namesake's row durable.
        to.flush_table()?;
        let name = names::partition(log.topic(), log.id().index);
        let path = to.rename(&future.path, to.path.join(name))?;
        if let Err(error) = to.sync_names() {
            // It is not known whether the new name survives. The next start would find both
            // directories, with the same content.
            let _ = future.disk.rename(&path, &future.path);
            to.fail(&error);
            return Err(error);
        }
        let folder = Arc::new(self.context.folder(path));
        let manifest = Mutex::new(manifest);
        self.change_over(&log, LogLocation { directory: to, writer, folder, manifest });
        Ok(())
    }

    /// Gives the log its new place, where all files are synced, and renames the old folder.
    fn change_over(&mut self, log: &Log, place: LogLocation) {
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
        state.directory_unsynced.store(false, Ordering::Relaxed);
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

        self.directory.closed_unsynced.lock().remove(log.number);
        self.close_all_files(log, &old_segments);
        old_folder.retire();
        let aside = self.directory.retired_path(&log.name(), DELETED_DIRECTORY);
        let aside = self.directory.rename(&old_folder.path, aside);
        match aside.and_then(|aside| self.directory.sync_names().map(|()| aside)) {
            Ok(aside) => {
                let due = self.context.host.clock.now() + log.settings().file_delete_delay();
                self.directory.trash.lock().add(due, aside, trash::Kind::Directory);
                self.context.maintenance_wakeup.notify_one();
            }
            Err(error) => self.directory.fail(&error),
        }
    }
}
