//! Removes the files of segments before the log start.
//!
//! After a power cut the log must not end before its durable end, even if it is empty. So the first
//! segment that stays is durable before any file is removed, and the log begins there at the
//! latest.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::Writer;
use crate::checkpoints;
use crate::error::{IoContext, StorageError};
use crate::log::{Log, LogMode};
use crate::names::{self, FileKind};
use crate::segment;
use crate::trash::{self, remove_file};

impl Writer {
    /// Removes segments. If the disk is too full for that, it is tried again when there is space.
    pub(super) fn remove(&mut self, log: &Arc<Log>, bases: Vec<Offset>) {
        if self.directory.is_offline() {
            return;
        }
        match self.remove_segments(log, &bases) {
            Ok(()) => {}
            Err(StorageError::NoSpace) => {
                self.directory.note_full(&self.context);
                self.unremoved.push((log.clone(), bases));
            }
            Err(error) => self.directory.fail(&self.context, error.to_string()),
        }
    }

    fn remove_segments(&mut self, log: &Log, bases: &[Offset]) -> Result<(), StorageError> {
        let (first, mut gone) = {
            let state = log.state();
            if state.mode == LogMode::Deleted {
                return Ok(());
            }
            // A segment that a restart made anew meanwhile is kept.
            let gone = |base: &&Offset| state.segments.iter().all(|s| s.base != **base);
            let gone: Vec<Offset> = bases.iter().filter(gone).copied().collect();
            (state.segments[0].base, gone)
        };
        gone.retain(|base| *base < first);
        if gone.is_empty() {
            return Ok(());
        }
        let (disk, directory) = (self.context.host.disk.clone(), log.path());
        segment::open(disk.as_ref(), &directory, first, FileKind::Log, OpenMode::Create)?;
        // The first remaining snapshot has the producers of the removed segments.
        let snapshot =
            segment::open_if_exists(disk.as_ref(), &directory, first, FileKind::Snapshot)?;
        if let Some(snapshot) = snapshot {
            snapshot.sync_data().doing("syncing", &directory)?;
        }
        checkpoints::sync_dir_entries(&self.context, log)?;
        let delay = log.state().settings.file_delete_delay_ms;
        for base in gone {
            self.discard(log, base, &FileKind::ALL, delay)?;
        }
        Ok(())
    }

    /// Renames the files of a segment, to remove them after `delay_ms`. On a full disk they are
    /// removed at once. Otherwise another thread removes them, since that takes long for large
    /// files.
    pub(super) fn discard(
        &mut self,
        log: &Log,
        base: Offset,
        kinds: &[FileKind],
        delay_ms: i64,
    ) -> Result<(), StorageError> {
        if kinds.contains(&FileKind::Log) {
            self.dirty.remove(&(log.number, base));
            self.context.handles.forget_segment(log.place().files, base);
        }
        let (disk, directory) = (self.context.host.disk.as_ref(), log.path());
        let delay = Duration::from_millis(u64::try_from(delay_ms).unwrap_or(0));
        let waits = !self.directory.is_full() && self.directory.trash.lock().takes_more();
        for kind in kinds {
            let path = directory.join(names::file(base, *kind));
            if !waits {
                remove_file(disk, &path)?;
                continue;
            }
            let aside = directory.join(names::deleted_file(base, *kind));
            if trash::set_aside(disk, &path, &aside)? {
                let due = self.context.host.clock.now() + delay;
                self.directory.trash.lock().add(due, aside, trash::Kind::File);
            }
        }
        if waits && delay.is_zero() {
            self.context.maintenance_wakeup.notify_one();
        }
        Ok(())
    }
}
