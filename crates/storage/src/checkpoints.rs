//! Writes the checkpoint files of a directory, after syncing what they promise.
//!
//! Everything before a recovery point is synced: batches, indexes of closed segments and leader
//! epochs. So a truncation lowers the recovery point first. The offsets of a checkpoint are read
//! under the lock under which they are written.

pub(crate) mod epoch_files;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_model::{Offset, PartitionId, TopicName};

use crate::directory::{Closed, Directory, StoreContext};
use crate::error::{IoContext, StorageError};
use crate::log::{Log, LogMode};
use crate::names::{FileKind, PARTITION_METADATA};
use crate::segment;
use crate::text_files::{Checkpoints, LogCheckpoint, write_checkpoints};

/// The files that a checkpoint writes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CheckpointKinds {
    pub(crate) recovery_points: bool,
    pub(crate) log_starts: bool,
    pub(crate) high_watermarks: bool,
}

impl CheckpointKinds {
    pub(crate) const ALL: CheckpointKinds =
        CheckpointKinds { recovery_points: true, log_starts: true, high_watermarks: true };

    fn is_none(self) -> bool {
        !(self.recovery_points || self.log_starts || self.high_watermarks)
    }

    /// Removes the offsets of a log from these files.
    fn clear(self, noted: &mut LogCheckpoint) {
        if self.recovery_points {
            (noted.recovery_point, noted.cleaned) = (None, None);
        }
        if self.log_starts {
            noted.log_start = None;
        }
        if self.high_watermarks {
            noted.high_watermark = None;
        }
    }

    /// Sets the offsets of a log for these files; `before` has the written ones.
    fn fill(self, noted: &mut LogCheckpoint, log: &Log, before: &LogCheckpoint) {
        if self.recovery_points {
            let point = recovery_point(log, before.recovery_point.unwrap_or_default());
            (noted.recovery_point, noted.cleaned) = (Some(point), before.cleaned);
        }
        if self.log_starts {
            let state = log.state();
            // A restart of the log writes the log start itself. Kafka writes no log start that is
            // the base of the first segment; but removed files may come back after a crash.
            let start = match state.mode {
                LogMode::Open | LogMode::Closed => Some(state.log_start),
                LogMode::Changing | LogMode::Deleted => before.log_start,
            };
            noted.log_start = start.filter(|start| *start > Offset::ZERO);
        }
        if self.high_watermarks {
            noted.high_watermark = Some(log.high_watermark_to_checkpoint());
        }
    }
}

fn key(log: &Log) -> (TopicName, i32) {
    (log.topic().clone(), log.id().index)
}

/// Changes the checkpoint of one log, which is named by topic and partition.
fn change(
    context: &StoreContext,
    directory: &Directory,
    name: (TopicName, i32),
    change: impl FnOnce(&mut LogCheckpoint) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let mut written = directory.checkpoints.lock();
    let before = written.get(&name).copied().unwrap_or_default();
    let mut log = before;
    change(&mut log)?;
    if log == before {
        return Ok(());
    }
    let mut next = written.clone();
    next.insert(name, log);
    write_checkpoints(context.host.disk.as_ref(), &directory.path, &mut written, &next)
}

/// The offset up to which a log was compacted.
pub(crate) fn cleaned_to(log: &Log) -> Option<Offset> {
    let directory = log.directory();
    let checkpoints = directory.checkpoints.lock();
    checkpoints.get(&key(log))?.cleaned
}

/// Writes that a log is compacted up to `end`.
pub(crate) fn note_cleaned(
    context: &StoreContext,
    log: &Log,
    end: Offset,
) -> Result<(), StorageError> {
    change(context, &log.directory(), key(log), |noted| {
        let state = log.state();
        if state.mode != LogMode::Open {
            return Err(StorageError::Busy);
        }
        noted.cleaned = Some(end.min(state.log_end));
        Ok(())
    })
}

/// Lowers the recovery point of a log to `to`, before it is truncated.
pub(crate) fn lower_recovery_point(
    context: &StoreContext,
    log: &Log,
    to: Offset,
) -> Result<(), StorageError> {
    change(context, &log.directory(), key(log), |noted| {
        noted.recovery_point = noted.recovery_point.map(|point| point.min(to));
        noted.cleaned = noted.cleaned.map(|cleaned| cleaned.min(to));
        Ok(())
    })
}

/// Prepares the files for a log that becomes empty and begins at `at`.
pub(crate) fn restart_at(
    context: &StoreContext,
    log: &Log,
    at: Offset,
) -> Result<(), StorageError> {
    change(context, &log.directory(), key(log), |noted| {
        noted.log_start = noted.log_start.map(|start| start.min(at));
        (noted.recovery_point, noted.cleaned) = (None, None);
        Ok(())
    })
}

/// Writes the offsets of a log into the files of its new directory, before it moves there. They are
/// kept until the log is one of that directory.
pub(crate) fn adopt(context: &StoreContext, log: &Log, to: &Directory) -> Result<(), StorageError> {
    let cleaned = cleaned_to(log);
    to.kept.lock().insert(key(log), Closed::Damaged);
    change(context, to, key(log), |noted| {
        let state = log.state();
        *noted = LogCheckpoint {
            recovery_point: Some(state.written_end),
            log_start: Some(state.log_start),
            high_watermark: Some(state.high_watermark),
            cleaned,
        };
        Ok(())
    })
}

/// Removes the offsets of an earlier log with this name.
pub(crate) fn forget(
    context: &StoreContext,
    directory: &Directory,
    name: &(TopicName, i32),
) -> Result<(), StorageError> {
    change(context, directory, name.clone(), |noted| {
        *noted = LogCheckpoint::default();
        Ok(())
    })
}

/// Writes checkpoints of all logs of a directory.
pub(crate) fn write(
    context: &StoreContext,
    directory: &Directory,
    logs: &[Arc<Log>],
    which: CheckpointKinds,
) -> Result<(), StorageError> {
    if which.is_none() || directory.is_offline() {
        return Ok(());
    }
    if which.recovery_points {
        for log in logs {
            sync_closed(context, log)?;
        }
    }
    if which.recovery_points || which.high_watermarks {
        // High watermarks are written more often than recovery points. After a crash the epoch
        // files must be recent, to find batches with a wrong epoch.
        epoch_files::write(context, directory, logs)?;
    }
    let mut written = directory.checkpoints.lock();
    let mut next = written.clone();
    {
        let kept = directory.kept.lock();
        let gone = next.iter_mut().filter(|(name, _)| !kept.contains_key(*name));
        gone.for_each(|(_, noted)| which.clear(noted));
    }
    for log in logs {
        let before = written.get(&key(log)).copied().unwrap_or_default();
        which.fill(next.entry(key(log)).or_default(), log, &before);
    }
    write_checkpoints(context.host.disk.as_ref(), &directory.path, &mut written, &next)?;
    if which.log_starts {
        // The lock is still held, so a restart of the log cannot come in between.
        let moved = note_durable_starts(&written, logs);
        drop(written);
        if !moved.is_empty() {
            context.events.start_moved(&moved);
        }
    }
    Ok(())
}

/// Records which log starts are durable now. Returns the logs for which that is new.
fn note_durable_starts(written: &Checkpoints, logs: &[Arc<Log>]) -> Vec<PartitionId> {
    let mut moved = Vec::new();
    for log in logs {
        let Some(start) = written.get(&key(log)).and_then(|noted| noted.log_start) else {
            continue;
        };
        let mut state = log.state();
        let start = start.min(state.log_start);
        if state.mode == LogMode::Open && start > state.durable_log_start {
            state.durable_log_start = start;
            // Not earlier: after a crash the log may begin at the old start, and needs its epochs
            // from there.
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
fn sync_closed(context: &StoreContext, log: &Log) -> Result<(), StorageError> {
    let (closed, generation) = {
        let state = log.state();
        (state.unsynced_closed_segments.clone(), state.generation)
    };
    if closed.is_empty() {
        return Ok(());
    }
    let (disk, directory) = (context.host.disk.as_ref(), log.path());
    for base in &closed {
        for kind in [FileKind::Log, FileKind::Index, FileKind::TimeIndex] {
            if let Some(file) = segment::open_if_exists(disk, &directory, *base, kind)? {
                file.sync_data().doing("syncing", &directory)?;
            }
        }
    }
    sync_dir_entries(context, log)?;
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
pub(crate) fn sync_dir_entries(context: &StoreContext, log: &Log) -> Result<(), StorageError> {
    let directory_unsynced = log.state().directory_unsynced.load(Ordering::Relaxed);
    let (disk, path) = (context.host.disk.as_ref(), log.path());
    if directory_unsynced {
        let identity = path.join(PARTITION_METADATA);
        let file = disk.open(&identity, OpenMode::Read).doing("opening", &identity)?;
        file.sync_data().doing("syncing", &identity)?;
        log.directory().root.sync().doing("syncing", &log.directory().path)?;
    }
    disk.open_directory(&path).and_then(|d| d.sync()).doing("syncing", &path)?;
    if directory_unsynced {
        log.state().directory_unsynced.store(false, Ordering::Relaxed);
    }
    Ok(())
}
