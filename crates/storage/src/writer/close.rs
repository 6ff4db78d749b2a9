//! The clean shutdown of a directory: all files are written, synced and complete, so that the next
//! start does not scan them.
//!
//! Files are opened one at a time, since there may be more logs than file descriptors.

use std::sync::Arc;

use millrace_model::Offset;

use super::Writer;

use crate::error::{IfExists, StorageError};
use crate::log::Log;
use crate::manifest::file::ManifestFile;
use crate::names::{self, FileKind};
use crate::producers;

impl Writer {
    /// Completes the files of these logs, which are in `LogMode::Closed`.
    pub(super) fn close(&mut self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        let has_work = |log: &&Arc<Log>| !log.state().pending.is_empty();
        let last = logs.iter().filter(has_work).map(|log| (log.number, log.clone())).collect();
        self.commit(last);
        self.directory.check_online()?;
        if !self.stalled.is_empty() {
            return Err(StorageError::NoSpace);
        }

        logs.iter().try_for_each(|log| self.complete(log))?;
        self.directory.journal.empty(&*self.directory)?;
        self.sync_dirty_files()?;
        if !self.directory.can_sync_all {
            logs.iter().try_for_each(|log| log.folder().sync())?;
            self.directory.sync_names()?;
        }
        for log in logs {
            let mut state = log.state();
            state.synced_end = state.written_end;
            state.durable_end = state.written_end;
            state.unsynced_closed_segments.clear();
        }
        Ok(())
    }

    /// Completes the files of one log, and syncs them unless the whole file system is synced later.
    pub(super) fn complete(&self, log: &Arc<Log>) -> Result<(), StorageError> {
        let mut state = log.state();
        state.active_mut().add_time();
        let base = state.active().base;
        let index = &state.active().index;
        let end = state.log_end;
        let needs_snapshot = state.snapshot_end < end && end > Offset::ZERO;
        // The next start must meet the damage again.
        let knows_producers = !state.has_doubtful_producers && end > state.unknown_producers_end;
        let snapshot =
            (needs_snapshot && knows_producers).then(|| producers::encode(&state.producers));
        let last_epoch = state.epoch_before(end);
        let needs_index = needs_snapshot || !index.offsets.is_empty() || !index.times.is_empty();
        let unsynced = state.unsynced_closed_segments.clone();
        drop(state);
        if needs_index {
            log.write_index(base)?;
        }
        log.write_time_checksum(base)?;
        log.write_txn_index(base, true)?;
        if !log.state().keeps_evidence {
            let edit = |file: &mut ManifestFile, folder: &_, wanted| file.edit(folder, wanted);
            // A folder that was removed is damage of one log, and the next start finds it.
            log.with_manifest(|state| Ok(log.manifest_of(state)), edit).if_exists()?;
        }
        let folder = log.folder();
        if let Some(content) = snapshot {
            let content = log.tag_snapshot(content, end, last_epoch);
            let file = folder.write(&names::file(end, FileKind::Snapshot), content)?;
            if !self.directory.can_sync_all {
                file.sync()?;
            }
            log.state().snapshot_end = end;
        }
        if self.directory.can_sync_all {
            return Ok(());
        }
        for base in unsynced.into_iter().chain([base]) {
            folder.sync_files(base, &FileKind::ALL)?;
        }
        folder.sync_manifest()
    }
}
