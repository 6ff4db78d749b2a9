//! Removes the segments before the log start.
//!
//! After a power cut the log must not end before its durable end, even if it is empty. So the first
//! segment that stays is durable before any file is removed, and the log begins there at the
//! latest. The start mark is durable before a segment loses its own mark, so that a start can tell this from a loss.

use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::Writer;
use crate::checkpoints;
use crate::error::{IfExists, StorageError};
use crate::log::{Log, LogMode};
use crate::names::{self, FileKind};
use crate::segment_files::SegmentFiles;
use crate::{start_mark, trash};

impl Writer {
    /// Removes the segments before the log start. If the disk is too full for that, it is tried
    /// again when there is space.
    pub(super) fn remove_deleted(&mut self, log: &Arc<Log>) {
        if self.directory.is_offline() {
            return;
        }
        match self.remove_segments(log) {
            Ok(()) => {}
            Err(StorageError::NoSpace) => {
                self.directory.note_full();
                self.unremoved.insert(log.number, log.clone());
            }
            Err(error) => self.directory.fail(&error),
        }
    }

    fn remove_segments(&mut self, log: &Log) -> Result<(), StorageError> {
        let state = log.state();
        if matches!(state.mode, LogMode::Deleted | LogMode::Closed | LogMode::Dormant) {
            return Ok(());
        }
        let deleted = &state.segments[..state.floor(state.log_start)];
        // A segment stays while writes to it are pending.
        let count = deleted.iter().take_while(|segment| segment.written == segment.size).count();
        let awaits_space = count < deleted.len() && self.stalled.contains_key(&log.number);
        let first = state.segments[count].base;
        drop(state);
        // The log start has moved, and a copy of the folder must show in which store.
        match log.renew_stamp(0) {
            Err(StorageError::NoSpace) => {}
            renewed => renewed?,
        }
        if count > 0 {
            self.remove_first(log, count, first)?;
            if log.durable_log_start() < first {
                checkpoints::sync_dir_entries(log)?;
            }
        }
        if awaits_space { Err(StorageError::NoSpace) } else { Ok(()) }
    }

    /// Removes `count` segments, so that the log's files begin with the one at `first`.
    fn remove_first(&mut self, log: &Log, count: usize, first: Offset) -> Result<(), StorageError> {
        let folder = log.folder();
        folder.open(&names::file(first, FileKind::Log), OpenMode::Create)?;
        // The first remaining snapshot has the producers of the removed segments.
        folder.sync_files(first, &[FileKind::Snapshot])?;
        let is_marked = match start_mark::write(&folder, log.id(), first, &log.context.history) {
            // Only the removal can make room. Until the mark follows, a crash looks like damage.
            Err(StorageError::NoSpace) => false,
            marked => marked.map(|()| true)?,
        };
        if log.durable_log_start() < first {
            checkpoints::sync_dir_entries(log)?;
        }
        // A start takes a segment for lost as long as it has its mark.
        let state = log.state();
        let old = Vec::from_iter((0..count).map(|place| state.view(place)));
        drop(state);
        old.iter().try_for_each(|segment| log.remove_segment_mark(segment))?;
        checkpoints::sync_dir_entries(log)?;

        let mut state = log.state();
        let removed: Vec<_> = state.segments.drain(..count).map(|segment| segment.files).collect();
        removed.iter().for_each(|files| files.retire());
        state.unsynced_closed_segments.retain(|base| *base >= first);
        state.pending.closing.retain(|base| *base >= first);
        state.pending.snapshots.retain(|(offset, _)| *offset >= first);
        // A removed segment that was never synced may come back torn, and end the log there.
        state.unsynced_dir_entries = true;
        drop(state);
        log.note_change();
        if !is_marked {
            self.directory.note_full();
        }
        removed.iter().try_for_each(|files| self.discard(log, files, &FileKind::ALL))?;
        if is_marked {
            Ok(())
        } else {
            start_mark::write(&folder, log.id(), first, &log.context.history)
        }
    }

    /// Renames the files of a retired segment, to remove them after a delay. On a full disk they are
    /// removed at once. Otherwise another thread removes them, since that takes long for large
    /// files.
    pub(super) fn discard(
        &mut self,
        log: &Log,
        segment: &SegmentFiles,
        kinds: &[FileKind],
    ) -> Result<(), StorageError> {
        self.close_files(log, segment);
        let folder = &segment.folder;
        let delay = log.settings().file_delete_delay();
        let waits = !self.directory.is_full() && self.directory.trash.lock().takes_more();
        for kind in kinds {
            let name = names::file(segment.base, *kind);
            let aside = names::suffixed(segment.base, *kind, ".deleted");
            let renamed = waits.then(|| folder.rename(&name, &aside).if_exists());
            match renamed {
                Some(Ok(None)) => {}
                Some(Ok(Some(()))) => {
                    let due = self.context.host.clock.now() + delay;
                    let path = folder.path.join(aside);
                    self.directory.trash.lock().add(due, path, trash::Kind::File);
                }
                // A longer name needs space too.
                None | Some(Err(StorageError::NoSpace)) => folder.remove(&name)?,
                Some(Err(error)) => return Err(error),
            }
        }
        if waits && delay.is_zero() {
            self.context.maintenance_wakeup.notify_one();
        }
        Ok(())
    }
}
