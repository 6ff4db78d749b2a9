//! Removes the segments before the log start. The manifest no longer lists them, so the removal needs no sync.

use millrace_model::Offset;

use super::{Job, MAX_SEGMENTS_IN_A_JOB, Writer};
use crate::error::{IfExists, StorageError};
use crate::log::{Log, LogMode};
use crate::names::{self, FileKind};
use crate::segment_files::SegmentFiles;
use crate::trash;

impl Writer {
    /// Takes the segments before `start` out of the log, and discards their files.
    pub(super) fn remove_deleted(&self, log: &Log, start: Offset) -> Result<(), StorageError> {
        let mut state = log.state();
        // A move reads the files, and asks for the removal again when it ends.
        if !matches!(state.mode, LogMode::Open | LogMode::Changing) || self.directory.is_offline() {
            return Ok(());
        }
        let deleted = &state.segments[..state.floor(start.min(state.log_start))];
        // A segment stays while writes to it are pending.
        let written = deleted.iter().take_while(|segment| segment.written == segment.size);
        let count = written.take(MAX_SEGMENTS_IN_A_JOB).count();
        if count == MAX_SEGMENTS_IN_A_JOB {
            log.submit(Job::RemoveDeleted(log.arc(), start));
        }
        let removed: Vec<_> = state.segments.drain(..count).map(|segment| segment.files).collect();
        removed.iter().for_each(|files| files.retire());
        let first = state.segments[0].base;
        state.unsynced_closed_segments.retain(|base| *base >= first);
        state.pending.closing.retain(|base| *base >= first);
        state.pending.snapshots.retain(|(offset, _)| *offset >= first);
        drop(state);
        log.note_change();
        removed.iter().try_for_each(|files| self.discard(log, files, &FileKind::ALL))
    }

    /// Renames the files of a retired segment, to remove them after a delay. On a full disk they are
    /// removed at once. Otherwise another thread removes them, since that takes long for large
    /// files.
    pub(super) fn discard(
        &self,
        log: &Log,
        segment: &SegmentFiles,
        kinds: &[FileKind],
    ) -> Result<(), StorageError> {
        segment.close();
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
