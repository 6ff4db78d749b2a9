//! Writes the checkpoint files of a directory, after syncing what they promise.
//!
//! Everything before a recovery point is synced: batches, indexes of closed segments and leader
//! epochs. So a truncation lowers the recovery point first. A checkpoint holds one lock while it
//! reads the offsets of the logs and writes them, so it cannot undo that.

pub(crate) mod epoch_files;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_model::{Offset, PartitionId};

use crate::directory::{Closed, Directory};
use crate::error::StorageError;
use crate::log::{Log, LogMode};
use crate::names::{FileKind, LogName, PARTITION_METADATA};
use crate::text_files::{Checkpoints, LogCheckpoint, write_checkpoints};

/// The files that a checkpoint writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckpointKinds {
    pub(crate) recovery_points: bool,
    pub(crate) log_starts: bool,
    pub(crate) high_watermarks: bool,
}

impl CheckpointKinds {
    pub(crate) const ALL: CheckpointKinds =
        CheckpointKinds { recovery_points: true, log_starts: true, high_watermarks: true };

    /// Removes the offsets of a log from these files.
    fn clear(self, entry: &mut LogCheckpoint) {
        if self.recovery_points {
            (entry.recovery_point, entry.cleaned) = (None, None);
        }
        if self.log_starts {
            entry.log_start = None;
        }
        if self.high_watermarks {
            entry.high_watermark = None;
        }
    }

    /// Sets the offsets of a log for these files; `before` has the written ones.
    fn fill(self, entry: &mut LogCheckpoint, log: &Log, before: &LogCheckpoint) {
        if self.recovery_points {
            let point = recovery_point(log, before.recovery_point.unwrap_or_default());
            (entry.recovery_point, entry.cleaned) = (Some(point), before.cleaned);
        }
        if self.log_starts {
            let state = log.state();
            // While the log is being changed, `restart_at` owns this entry. Unlike Kafka, we also
            // write a log start that is the base of the first segment, because the files of deleted
            // segments may come back after a crash.
            let start = match state.mode {
                LogMode::Open | LogMode::Closed => Some(state.log_start),
                LogMode::Changing | LogMode::Deleted => before.log_start,
            };
            entry.log_start = start.filter(|start| *start > Offset::ZERO);
        }
        if self.high_watermarks {
            entry.high_watermark = Some(log.high_watermark_to_checkpoint());
        }
    }
}

/// Changes the checkpoint of one log, which is named by topic and partition.
fn change(
    directory: &Directory,
    name: LogName,
    change: impl FnOnce(&mut LogCheckpoint),
) -> Result<(), StorageError> {
    let mut written = directory.checkpoints.lock();
    let before = written.get(&name).copied().unwrap_or_default();
    let mut log = before;
    change(&mut log);
    if log == before {
        return Ok(());
    }
    let mut next = written.clone();
    next.insert(name, log);
    write_checkpoints(&directory.context.folder(&directory.path), &mut written, &next)
}

/// Writes that a log is compacted up to `end`.
pub(crate) fn note_cleaned(log: &Log, end: Offset) -> Result<(), StorageError> {
    let mut result = Ok(());
    change(&log.directory(), log.name(), |entry| {
        let state = log.state();
        match state.mode {
            LogMode::Open => entry.cleaned = Some(end.min(state.log_end)),
            _ => result = Err(StorageError::Busy),
        }
    })?;
    result
}

/// Lowers the recovery point of a log to `to`, before it is truncated.
pub(crate) fn lower_recovery_point(log: &Log, to: Offset) -> Result<(), StorageError> {
    change(&log.directory(), log.name(), |entry| {
        entry.recovery_point = entry.recovery_point.map(|point| point.min(to));
        entry.cleaned = entry.cleaned.map(|cleaned| cleaned.min(to));
    })
}

/// Prepares the files for a log that becomes empty and begins at `at`.
pub(crate) fn restart_at(log: &Log, at: Offset) -> Result<(), StorageError> {
    change(&log.directory(), log.name(), |entry| {
        entry.log_start = entry.log_start.map(|start| start.min(at));
        (entry.recovery_point, entry.cleaned) = (None, None);
    })
}

/// Writes the offsets of a log into the files of its new directory, before it moves there. They are
/// kept until the move ends.
pub(crate) fn adopt(log: &Log, to: &Directory) -> Result<(), StorageError> {
    let cleaned = log.directory().checkpoint_of(&log.name()).cleaned;
    to.kept.lock().insert(log.name(), Closed::Damaged);
    change(to, log.name(), |entry| {
        let state = log.state();
        *entry = LogCheckpoint {
            recovery_point: Some(state.written_end),
            log_start: Some(state.log_start),
            high_watermark: Some(state.high_watermark),
            cleaned,
        };
    })
}

/// Removes the offsets of an earlier log with this name.
pub(crate) fn forget(directory: &Directory, name: &LogName) -> Result<(), StorageError> {
    change(directory, name.clone(), |entry| *entry = LogCheckpoint::default())
}

/// Writes checkpoints of all logs of a directory.
pub(crate) fn write(
    directory: &Directory,
    logs: &[Arc<Log>],
    which: CheckpointKinds,
) -> Result<(), StorageError> {
    if which == CheckpointKinds::default() || directory.is_offline() {
        return Ok(());
    }
    if which.recovery_points {
        logs.iter().try_for_each(|log| sync_closed(log))?;
    }
    if which.recovery_points || which.high_watermarks {
        // High watermarks are written more often than recovery points. After a crash the epoch
        // files must be recent, to find batches with a wrong epoch.
        epoch_files::write(directory, logs)?;
    }
    let mut written = directory.checkpoints.lock();
    let mut next = written.clone();
    {
        let kept = directory.kept.lock();
        let gone = next.iter_mut().filter(|(name, _)| !kept.contains_key(*name));
        gone.for_each(|(_, entry)| which.clear(entry));
    }
    for log in logs {
        let before = written.get(&log.name()).copied().unwrap_or_default();
        which.fill(next.entry(log.name()).or_default(), log, &before);
    }
    write_checkpoints(&directory.context.folder(&directory.path), &mut written, &next)?;
    if which.log_starts {
        // The lock is still held, so a restart of the log cannot come in between.
        let moved = note_durable_starts(&written, logs);
        drop(written);
        if !moved.is_empty() {
            directory.context.options.events.start_moved(&moved);
        }
    }
    Ok(())
}

/// Records which log starts are durable now. Returns the logs for which that is new.
fn note_durable_starts(written: &Checkpoints, logs: &[Arc<Log>]) -> Vec<PartitionId> {
    let mut moved = Vec::new();
    for log in logs {
        let Some(start) = written.get(&log.name()).and_then(|entry| entry.log_start) else {
            continue;
        };
        let mut state = log.state();
        let start = start.min(state.log_start);
        if state.mode == LogMode::Open && start > state.durable_log_start {
            state.durable_log_start = start;
            // Old epochs are dropped only now. Until the new start is durable, a crash may bring
            // back their records.
            state.epochs.truncate_from_start(start);
            moved.push(log.id());
        }
    }
    moved
}

/// The largest offset before which everything of the log is synced.
fn recovery_point(log: &Log, before: Offset) -> Offset {
    let state = log.state();
    if state.epochs.changed {
        return before;
    }
    let unsynced = state.unsynced_closed_segments.first().copied();
    state.synced_end.min(unsynced.unwrap_or(state.synced_end))
}

/// Syncs the files of closed segments.
fn sync_closed(log: &Log) -> Result<(), StorageError> {
    let (closed, generation) = {
        let state = log.state();
        (state.unsynced_closed_segments.clone(), state.generation)
    };
    if closed.is_empty() {
        return Ok(());
    }
    for base in &closed {
        log.folder().sync_files(*base, &[FileKind::Log, FileKind::Index, FileKind::TimeIndex])?;
    }
    sync_dir_entries(log)?;
    let mut state = log.state();
    if state.generation == generation {
        state.unsynced_closed_segments.retain(|base| !closed.contains(base));
        let last = closed.last().copied().unwrap_or(Offset::ZERO);
        let next = state.segments.iter().find(|segment| segment.base > last);
        let synced = next.map_or(state.synced_end, |next| next.base);
        state.synced_end = state.synced_end.max(synced.min(state.durable_end));
    }
    Ok(())
}

/// Syncs the file names in a log's directory, and the directory's own name if it is new.
pub(crate) fn sync_dir_entries(log: &Log) -> Result<(), StorageError> {
    let directory_unsynced = log.state().directory_unsynced.load(Ordering::Relaxed);
    let folder = log.folder();
    if directory_unsynced {
        folder.open(PARTITION_METADATA, OpenMode::Read)?.sync()?;
        log.directory().sync_names()?;
    }
    folder.sync()?;
    if directory_unsynced {
        log.state().directory_unsynced.store(false, Ordering::Relaxed);
    }
    Ok(())
}
