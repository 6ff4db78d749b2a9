//! Writes the checkpoint files of a directory, after syncing what they promise.
//!
//! Everything before a recovery point is synced: batches, indexes of closed segments and leader
//! epochs. So a truncation lowers the recovery point first. The files know logs by name. So a
//! checkpoint holds one lock while it lists the logs, reads their offsets and writes them. It leaves
//! the entries of a log alone while the writer truncates, restarts or moves it.

pub(crate) mod epoch_files;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_model::{Offset, PartitionId, Planted};

use crate::directory::Directory;
use crate::error::{IfExists, IoContext, StorageError};
use crate::log::{Log, LogMode, LogState};
use crate::names::{FileKind, LogName, PARTITION_METADATA};
use crate::segment_files::SegmentFiles;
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
            entry.recovery_point = None;
            entry.cleaned = None;
        }
        if self.log_starts {
            entry.log_start = None;
        }
        if self.high_watermarks {
            entry.high_watermark = None;
        }
    }

    /// Sets the offsets of a log for these files.
    fn fill(self, entry: &mut LogCheckpoint, log: &Log, state: &LogState) {
        if self.recovery_points && epoch_files::is_current(log, state) {
            let unsynced = state.unsynced_closed_segments.first().copied();
            entry.recovery_point = Some(state.synced_end.min(unsynced.unwrap_or(state.synced_end)));
        }
        if self.log_starts {
            // Unlike Kafka, we also write a log start that is the base of the first segment, because
            // the files of deleted segments may come back after a crash.
            entry.log_start = Some(state.log_start).filter(|start| *start > Offset::ZERO);
        }
        if self.high_watermarks {
            entry.high_watermark = Some(state.high_watermark_to_checkpoint());
            if state.bounded_high_watermark() > state.durable_end {
                log.directory().mark_high_watermarks_changed();
            }
        }
    }
}

/// Whether the offsets of a log describe its files in this directory.
fn is_settled(directory: &Directory, log: &Log, state: &LogState) -> bool {
    let mut is_at_rest = matches!(state.mode, LogMode::Open | LogMode::Closed);
    if Planted::CheckpointDuringChange.is_here() {
        is_at_rest = true;
    }
    is_at_rest && std::ptr::eq(&*log.directory(), directory)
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

/// Writes that a log is compacted up to `end`, unless it has changed since `generation`.
pub(crate) fn note_cleaned(log: &Log, end: Offset, generation: u64) -> Result<(), StorageError> {
    let mut result = Err(StorageError::Replaced);
    change(&log.directory(), log.name(), |entry| {
        let state = log.state();
        if state.mode == LogMode::Open && state.generation == generation {
            entry.cleaned = Some(end);
            result = Ok(());
        }
    })?;
    result
}

/// Lowers the recovery point of a log to `to`, before it is truncated. It lowers the high watermark
/// too, or a start would take what was cut off for lost records.
pub(crate) fn lower_recovery_point(log: &Log, to: Offset) -> Result<(), StorageError> {
    change(&log.directory(), log.name(), |entry| {
        entry.recovery_point = entry.recovery_point.map(|point| point.min(to));
        entry.cleaned = entry.cleaned.map(|cleaned| cleaned.min(to));
        entry.high_watermark = entry.high_watermark.map(|committed| committed.min(to));
    })
}

/// Prepares the files for a log that begins anew at `at`, in a segment with this base.
pub(crate) fn restart_at(log: &Log, at: Offset, base: Offset) -> Result<(), StorageError> {
    // A crash may leave only the first of the old segments, or none. The log must not end before
    // `at` then: its replica may be in sync, and would give offsets a second time.
    let has_offsets_to_keep = at.min(log.bounds().durable_end) > Offset::ZERO;
    change(&log.directory(), log.name(), |entry| {
        // For a new replica the name of the segment is enough.
        let lowered = entry.log_start.map(|start| start.min(at));
        entry.log_start = if base < at || has_offsets_to_keep { Some(at) } else { lowered };
        entry.recovery_point = None;
        entry.cleaned = None;
        // A crash may leave a part of the old segments. The rest is not lost then.
        entry.high_watermark = None;
    })
}

/// Writes the offsets of a log into the files of its new directory, before it moves there.
pub(crate) fn adopt(log: &Log, to: &Directory) -> Result<(), StorageError> {
    let cleaned = log.directory().checkpoint_of(&log.name()).cleaned;
    change(to, log.name(), |entry| {
        let state = log.state();
        *entry = LogCheckpoint {
            recovery_point: Some(state.written_end),
            log_start: Some(state.log_start),
            high_watermark: Some(state.high_watermark_to_checkpoint()),
            cleaned,
        };
    })
}

/// Removes the offsets of an earlier log with this name.
pub(crate) fn forget(directory: &Directory, name: &LogName) -> Result<(), StorageError> {
    change(directory, name.clone(), |entry| *entry = LogCheckpoint::default())
}

/// Writes checkpoints of all logs of a directory. `list` returns the logs that are in it now.
pub(crate) fn write(
    directory: &Directory,
    list: impl Fn() -> Vec<Arc<Log>>,
    which: CheckpointKinds,
) -> Result<(), StorageError> {
    if which == CheckpointKinds::default() || directory.is_offline() {
        return Ok(());
    }
    let mut logs = list();
    if which.recovery_points {
        for log in &logs {
            match sync_closed(log) {
                // The segments that stay are synced by the next checkpoint.
                Ok(()) | Err(StorageError::Replaced) => {}
                Err(error) => return Err(error),
            }
        }
    }
    if which.recovery_points || which.high_watermarks {
        // High watermarks are written more often than recovery points. After a crash the epoch
        // files must be recent, to find batches with a wrong epoch.
        epoch_files::write(directory, &logs)?;
    }
    let mut written = directory.checkpoints.lock();
    // A log that moves here is in `kept` until it is in the list, so `kept` is read first.
    let mut present: BTreeSet<LogName> = directory.kept.lock().keys().cloned().collect();
    let mut current_logs = list();
    if Planted::CheckpointOfOldList.is_here() {
        current_logs.clone_from(&logs);
    }
    logs = current_logs;
    // A log that moves away is in `kept` from before it leaves the list.
    present.extend(directory.kept.lock().keys().cloned());
    let mut next = written.clone();
    for log in &logs {
        let state = log.state();
        if is_settled(directory, log, &state) {
            which.fill(next.entry(log.name()).or_default(), log, &state);
        }
        present.insert(log.name());
    }
    let gone = next.iter_mut().filter(|(name, _)| !present.contains(*name));
    gone.for_each(|(_, entry)| which.clear(entry));
    write_checkpoints(&directory.context.folder(&directory.path), &mut written, &next)?;
    if which.log_starts {
        // The lock is still held, so a restart of the log cannot come in between.
        let moved = note_durable_starts(directory, &written, &logs);
        drop(written);
        if !moved.is_empty() {
            directory.context.options.events.start_moved(&moved);
        }
    }
    Ok(())
}

/// Records which log starts are durable now. Returns the logs for which that is new.
fn note_durable_starts(
    directory: &Directory,
    written: &Checkpoints,
    logs: &[Arc<Log>],
) -> Vec<PartitionId> {
    let mut moved = Vec::new();
    for log in logs {
        let Some(start) = written.get(&log.name()).and_then(|entry| entry.log_start) else {
            continue;
        };
        let mut state = log.state();
        let start = start.min(state.log_start);
        if is_settled(directory, log, &state) && start > state.durable_log_start {
            state.durable_log_start = start;
            // Old epochs are dropped only now. Until the new start is durable, a crash may bring
            // back their records.
            state.epochs.truncate_from_start(start);
            moved.push(log.id());
        }
    }
    moved
}

/// Syncs the files of complete segments.
fn sync_closed(log: &Log) -> Result<(), StorageError> {
    let state = log.state();
    let files_at = |base: &Offset| state.segments[state.floor(*base)].files.clone();
    let closed: Vec<_> = state.unsynced_closed_segments.iter().map(files_at).collect();
    drop(state);
    let Some(last) = closed.last() else { return Ok(()) };
    for segment in &closed {
        match sync_segment(segment) {
            // A compacted or moved segment is synced, and a deleted one need not be. A truncation
            // takes the last one too.
            Ok(()) | Err(StorageError::Replaced) => {}
            Err(error) => return Err(error),
        }
    }
    sync_dir_entries(log)?;
    let mut state = log.state();
    let place = state.place_of(last).ok_or(StorageError::Replaced)?;
    let synced = state.segments[place + 1].base;
    state.unsynced_closed_segments.retain(|base| *base >= synced);
    state.synced_end = state.synced_end.max(synced.min(state.durable_end));
    Ok(())
}

fn sync_segment(segment: &SegmentFiles) -> Result<(), StorageError> {
    for kind in [FileKind::Log, FileKind::Index, FileKind::TimeIndex] {
        // A handle of its own, so that the writer's handle still reports a failed write.
        if let Some(file) = segment.open_uncached(kind, OpenMode::Read).if_exists()? {
            file.sync_data().doing("syncing", &segment.path(kind))?;
        }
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
