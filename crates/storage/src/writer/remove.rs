//! Removes the files of segments before the log start.
//!
//! After a power cut the log must not end before its durable end, even if it is empty. So the first
//! segment that stays is durable before any file is removed, and the log begins there at the
//! latest.

use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::Writer;
use crate::checkpoints;
use crate::error::{IfExists, StorageError};
use crate::log::{Log, LogMode};
use crate::names::{self, FileKind};
use crate::trash;

impl Writer {
    /// Removes segments. If the disk is too full for that, it is tried again when there is space.
    pub(super) fn remove(&mut self, log: &Arc<Log>, bases: Vec<Offset>) {
        if self.directory.is_offline() {
            return;
        }
        match self.remove_segments(log, &bases) {
            Ok(()) => {}
            Err(StorageError::NoSpace) => {
                self.directory.note_full();
                self.unremoved.push((log.clone(), bases));
            }
            Err(error) => self.directory.fail(&error),
        }
    }

    fn remove_segments(&mut self, log: &Log, bases: &[Offset]) -> Result<(), StorageError> {
        let state = log.state();
        let first = state.segments[0].base;
        // A segment that a restart made anew meanwhile is kept.
        let gone: Vec<Offset> = bases.iter().copied().filter(|base| *base < first).collect();
        if state.mode == LogMode::Deleted || gone.is_empty() {
            return Ok(());
        }
        drop(state);
        log.folder().open(&names::file(first, FileKind::Log), OpenMode::Create)?;
        // The first remaining snapshot has the producers of the removed segments.
        log.folder().sync_files(first, &[FileKind::Snapshot])?;
        checkpoints::sync_dir_entries(log)?;
        gone.into_iter().try_for_each(|base| self.discard(log, base, &FileKind::ALL))
    }

    /// Renames the files of a segment, to remove them after a delay. On a full disk they are
    /// removed at once. Otherwise another thread removes them, since that takes long for large
    /// files.
    pub(super) fn discard(
        &mut self,
        log: &Log,
        base: Offset,
        kinds: &[FileKind],
    ) -> Result<(), StorageError> {
        self.close_files(log, base..=base);
        let (folder, delay) = (log.folder(), log.settings().file_delete_delay());
        let waits = !self.directory.is_full() && self.directory.trash.lock().takes_more();
        for kind in kinds {
            let (name, aside) =
                (names::file(base, *kind), names::suffixed(base, *kind, ".deleted"));
            if !waits {
                folder.remove(&name)?;
            } else if folder.rename(&name, &aside).if_exists()?.is_some() {
                let due = self.context.host.clock.now() + delay;
                self.directory.trash.lock().add(due, folder.path.join(aside), trash::Kind::File);
            }
        }
        if waits && delay.is_zero() {
            self.context.maintenance_wakeup.notify_one();
        }
        Ok(())
    }
}
