//! Removes the segments before the log start.
//!
//! The writer chooses the segments. Then `log-remover` records their removal durably; see `remover`. Then the writer
//! takes them out of the log. Only appends and other removals overlap those steps: every other job ends them first.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::disk::OpenMode;

use super::Writer;
use super::remover::{Removal, StartMark, Step};
use crate::error::{IfExists, StorageError};
use crate::log::{Log, LogMode};
use crate::names::{self, FileKind};
use crate::segment_files::SegmentFiles;
use crate::{start_mark, trash};

/// What follows the removal that a log has under way.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterRemoval {
    Nothing,
    /// The log start has moved again.
    Another,
}

impl Writer {
    /// Begins to remove the segments before the log start. If the disk is too full for that, it is tried
    /// again when there is space.
    pub(super) fn begin_removal(&mut self, log: &Arc<Log>) {
        if let Some(after) = self.removing.get_mut(&log.number) {
            *after = AfterRemoval::Another;
        } else if !self.directory.is_offline() {
            let begun = self.choose_segments(log);
            self.note_outcome(log, begun);
        }
    }

    /// Takes out the segments whose removal is durable.
    pub(super) fn end_removals(&mut self) {
        for (removal, mark) in self.remover.take_unmarked() {
            let after = self.removing.remove(&removal.log.number);
            if self.directory.is_offline() {
                continue;
            }
            let ended = mark.and_then(|mark| self.take_out(&removal, mark));
            self.note_outcome(&removal.log, ended);
            if after == Some(AfterRemoval::Another) {
                self.begin_removal(&removal.log);
            }
        }
    }

    /// Returns when no removal is under way.
    pub(super) fn finish_removals(&mut self) {
        self.remover.finish();
        while self.remover.has_unmarked() {
            self.end_removals();
            self.remover.finish();
        }
    }

    fn note_outcome(&mut self, log: &Arc<Log>, outcome: Result<(), StorageError>) {
        match outcome {
            Ok(()) => {}
            Err(StorageError::NoSpace) => {
                self.directory.note_full();
                self.unremoved.insert(log.number, log.clone());
            }
            Err(error) => self.directory.fail(&error),
        }
    }

    fn choose_segments(&mut self, log: &Arc<Log>) -> Result<(), StorageError> {
        let state = log.state();
        if matches!(state.mode, LogMode::Deleted | LogMode::Closed | LogMode::Dormant) {
            return Ok(());
        }
        let deleted = &state.segments[..state.floor(state.log_start)];
        // A segment stays while writes to it are pending.
        let count = deleted.iter().take_while(|segment| segment.written == segment.size).count();
        let is_stalled = self.stalled.contains_key(&log.number);
        let awaits_space = count < deleted.len() && is_stalled;
        let first = state.segments[count].base;
        let has_pending_work = state.pending.queued;
        drop(state);
        // The log start has moved, and a copy of the folder must show in which store.
        match log.renew_stamp(0) {
            Err(StorageError::NoSpace) => {}
            renewed => renewed?,
        }
        if count == 0 {
            return if awaits_space { Err(StorageError::NoSpace) } else { Ok(()) };
        }
        if has_pending_work && !is_stalled {
            // That may be the indexes of these segments, or the snapshot that follows them.
            self.commit(BTreeMap::from([(log.number, log.clone())]));
        }
        log.folder().open(&names::file(first, FileKind::Log), OpenMode::Create)?;
        self.removing.insert(log.number, AfterRemoval::Nothing);
        self.remover.add(Step::Unmark(Removal { log: log.clone(), count, first, awaits_space }));
        Ok(())
    }

    /// Takes the segments out of the log, and discards their files.
    fn take_out(&mut self, removal: &Removal, mark: StartMark) -> Result<(), StorageError> {
        let Removal { ref log, count, first, awaits_space } = *removal;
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
        if mark == StartMark::Lacking {
            self.directory.note_full();
        }
        removed.iter().try_for_each(|files| self.discard(log, files, &FileKind::ALL))?;
        if mark == StartMark::Lacking {
            start_mark::write(&log.folder(), log.id(), first, &log.context.history)?;
        }
        if log.durable_log_start() < first {
            self.remover.add(Step::SyncNames(log.clone()));
        }
        if awaits_space { Err(StorageError::NoSpace) } else { Ok(()) }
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
