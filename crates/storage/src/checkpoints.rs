//! Writes the checkpoint files of a directory, after syncing what they promise.
//!
//! Everything before a recovery point is synced: batches, indexes of closed segments and leader
//! epochs. So a truncation lowers the recovery point first. The files know logs by name. So a
//! checkpoint holds one lock while it reads the offsets of logs and writes them. It visits only logs
//! that have changed, and leaves the entries of a log alone while the writer truncates, restarts or
//! moves it.

pub(crate) mod epoch_files;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use millrace_host::disk::OpenMode;
use millrace_model::{Offset, PartitionId, Planted};

use crate::agenda::{Duty, NEVER};
use crate::checkpoint_contents::CheckpointContents;
use crate::directory::Directory;
use crate::error::{IfExists, IoContext, StorageError};
use crate::log::{Log, LogMode, LogState};
use crate::names::{FileKind, LogName};
use crate::segment_files::SegmentFiles;
use crate::text_files::LogCheckpoint;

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

    /// The duties that a checkpoint of these files fulfills.
    fn duties(self) -> Vec<Duty> {
        let duties = [
            (self.recovery_points, Duty::RecoveryPoint),
            (self.log_starts, Duty::LogStart),
            (self.high_watermarks, Duty::HighWatermark),
        ];
        duties.into_iter().filter_map(|(is_written, duty)| is_written.then_some(duty)).collect()
    }

    /// Sets the offsets of a log for these files.
    fn fill(self, entry: &mut LogCheckpoint, log: &Log, state: &LogState) {
        if self.recovery_points && epoch_files::is_current(log, state) {
            let unsynced = state.unsynced_closed_segments.first().copied();
            entry.recovery_point = Some(state.synced_end.min(unsynced.unwrap_or(state.synced_end)));
        }
        if self.recovery_points && entry.recovery_point != Some(state.log_end) {
            // The sync that moves the recovery point does not list the log.
            log.list(&[Duty::RecoveryPoint]);
        }
        if self.log_starts && !state.has_doubtful_start() {
            // Unlike Kafka, we also write a log start that is the base of the first segment, because
            // the files of deleted segments may come back after a crash.
            let start = Some(state.log_start).filter(|start| *start > Offset::ZERO);
            *entry = entry.with_start(start, log.id().topic);
        }
        if self.high_watermarks {
            // A start trusts the epoch file up to the high watermark.
            let has_epochs = epoch_files::is_current(log, state);
            let wanted = state.high_watermark_to_checkpoint();
            // The next start must find a contradiction again.
            if !state.is_doubtful && (has_epochs || Some(wanted) < entry.high_watermark) {
                *entry = entry.with_high_watermark(wanted, log.id(), state.epoch_before(wanted));
            }
            if !has_epochs || state.bounded_high_watermark() > state.durable_end {
                log.list(&[Duty::HighWatermark]);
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

impl Directory {
    /// The entries of a log in the checkpoint files.
    pub(crate) fn checkpoint_of(&self, name: &LogName) -> LogCheckpoint {
        lock(self).get(name)
    }
}

/// Locks the entries of a directory, adds those of logs that have woken, and removes those of logs
/// that have left it.
fn lock(directory: &Directory) -> MutexGuard<'_, CheckpointContents> {
    let mut contents = directory.checkpoints.lock();
    let departed = std::mem::take(&mut *directory.departed.lock());
    let woken = directory.table.lock().take_woken();
    for (id, name, entry) in woken {
        contents.set(&name, entry);
        contents.woken.push(id);
    }
    for name in departed.iter().filter(|name| !directory.holds(name)) {
        contents.set(name, LogCheckpoint::default());
    }
    contents
}

/// Makes the entries durable. No woken log has a row afterwards, so its offsets can be lowered.
fn flush(directory: &Directory, contents: &mut CheckpointContents) -> Result<(), StorageError> {
    // A log that has fallen asleep loses its entries only when its row is durable.
    directory.flush_table()?;
    let context = &directory.context;
    contents.write(&context.folder(&directory.path), context.history.stamp().run)?;
    directory.name_syncs.check()?;
    directory.table.lock().settle(std::mem::take(&mut contents.woken));
    directory.flush_table()
}

/// Changes the checkpoint of one log, which is named by topic and partition.
fn change(
    directory: &Directory,
    name: LogName,
    change: impl FnOnce(&mut LogCheckpoint),
) -> Result<(), StorageError> {
    let mut contents = lock(directory);
    let before = contents.get(&name);
    let mut entry = before;
    change(&mut entry);
    contents.set(&name, entry);
    flush(directory, &mut contents).inspect_err(|_| {
        // The caller will not change the log.
        contents.set(&name, before);
        directory.mark_high_watermarks_changed();
    })
}

/// Writes that a log is compacted up to `end`, unless it has changed since `generation`.
pub(crate) fn note_cleaned(log: &Log, end: Offset, generation: u64) -> Result<(), StorageError> {
    let mut result = Err(StorageError::Replaced);
    change(&log.directory(), log.name(), |entry| {
        let mut state = log.state();
        if state.mode == LogMode::Open && state.generation == generation {
            entry.cleaned = Some(end);
            log.note_compacted(&mut state, end);
            result = Ok(());
        }
    })?;
    result
}

/// Lowers the recovery point of a log to `to`, before it is truncated. It lowers the high watermark
/// too, or a start would take what was cut off for lost records.
pub(crate) fn lower_recovery_point(log: &Log, to: Offset) -> Result<(), StorageError> {
    lower_ends(&log.directory(), log.name(), to)
}

/// Lowers all offsets that say how far a log reaches, durably.
pub(crate) fn lower_ends(
    directory: &Directory,
    name: LogName,
    to: Offset,
) -> Result<(), StorageError> {
    change(directory, name, |entry| {
        entry.recovery_point = entry.recovery_point.map(|point| point.min(to));
        entry.cleaned = entry.cleaned.map(|cleaned| cleaned.min(to));
        if entry.high_watermark > Some(to) {
            entry.high_watermark = Some(to);
            entry.high_watermark_tag = None;
        }
    })
}

/// Prepares the files for a log that begins anew at `at`, in a segment with this base.
pub(crate) fn restart_at(log: &Log, at: Offset, base: Offset) -> Result<(), StorageError> {
    // A crash may leave only the first of the old segments, or none. The log must not end before
    // `at` then: its replica may be in sync, and would give offsets a second time.
    let has_offsets_to_keep = at.min(log.bounds().durable_end) > Offset::ZERO;
    change(&log.directory(), log.name(), |entry| {
        // For a new replica the name of the segment is enough.
        let lowered = entry.start_of(log.id().topic).map(|start| start.min(at));
        let start = if base < at || has_offsets_to_keep { Some(at) } else { lowered };
        *entry = entry.with_start(start, log.id().topic);
        entry.recovery_point = None;
        entry.cleaned = None;
        // A crash may leave a part of the old segments. The rest is not lost then.
        entry.high_watermark = None;
        entry.high_watermark_tag = None;
    })
}

/// Writes the offsets of a log into the files of its new directory, before it moves there.
pub(crate) fn adopt(log: &Log, to: &Directory) -> Result<(), StorageError> {
    let old = log.directory().checkpoint_of(&log.name());
    let from = log.directory();
    if from.table.lock().get(log.id()).is_some() {
        // A row that stays behind only makes the next start look for the log in all directories.
        let _ = flush(&from, &mut lock(&from));
    }
    change(to, log.name(), |entry| {
        let state = log.state();
        let ends = LogCheckpoint {
            recovery_point: Some(state.written_end),
            cleaned: old.cleaned,
            ..LogCheckpoint::default()
        };
        let committed = state.high_watermark_to_checkpoint();
        let ends = if state.is_doubtful {
            // The next start must find the contradiction again.
            let LogCheckpoint { high_watermark, high_watermark_tag, .. } = old;
            LogCheckpoint { high_watermark, high_watermark_tag, ..ends }
        } else {
            ends.with_high_watermark(committed, log.id(), state.epoch_before(committed))
        };
        *entry = if state.has_doubtful_start() {
            let LogCheckpoint { log_start, start_tag, .. } = old;
            LogCheckpoint { log_start, start_tag, ..ends }
        } else {
            ends.with_start(Some(state.log_start), log.id().topic)
        };
    })
}

/// Removes the offsets and the row of an earlier log with this name, durably. The same write removes
/// those of all other logs that have left.
pub(crate) fn forget(directory: &Directory, name: &LogName) -> Result<(), StorageError> {
    let mut contents = lock(directory);
    contents.set(name, LogCheckpoint::default());
    if contents.is_stale(name) {
        return flush(directory, &mut contents);
    }
    directory.flush_removals()
}

/// Makes it durable that a log has left, unless the files do not name it.
pub(crate) fn write_departure(directory: &Directory, name: &LogName) -> Result<(), StorageError> {
    let mut contents = lock(directory);
    if contents.is_stale(name) { flush(directory, &mut contents) } else { Ok(()) }
}

/// Writes checkpoints of the logs of a directory that have changed.
pub(crate) fn write(directory: &Directory, which: CheckpointKinds) -> Result<(), StorageError> {
    let duties = which.duties();
    let changed = duties.iter().flat_map(|duty| directory.take_due(*duty, NEVER));
    let changed: BTreeMap<u64, Arc<Log>> = changed.map(|log| (log.number, log)).collect();
    let logs: Vec<Arc<Log>> = changed.into_values().collect();
    write_logs(directory, &logs, which).inspect_err(|_| {
        logs.iter().for_each(|log| log.list(&duties));
    })
}

/// Writes checkpoints with the current offsets of these logs. Other logs keep their entries.
pub(crate) fn write_logs(
    directory: &Directory,
    logs: &[Arc<Log>],
    which: CheckpointKinds,
) -> Result<(), StorageError> {
    if which == CheckpointKinds::default() || directory.is_offline() {
        return Ok(());
    }
    if which.recovery_points {
        for log in logs {
            match sync_closed(log) {
                // The segments that stay are synced by the next checkpoint.
                Err(StorageError::Replaced) => log.list(&[Duty::RecoveryPoint]),
                synced => synced?,
            }
        }
    }
    if which.recovery_points || which.high_watermarks {
        // High watermarks are written more often than recovery points. After a crash the epoch
        // files must be recent, to find batches with a wrong epoch.
        epoch_files::write(directory, logs)?;
    }
    let mut contents = lock(directory);
    for log in logs {
        let state = log.state();
        if is_settled(directory, log, &state) {
            let name = log.name();
            let mut entry = contents.get(&name);
            which.fill(&mut entry, log, &state);
            contents.set(&name, entry);
        }
    }
    flush(directory, &mut contents)?;
    if which.log_starts {
        // The lock is still held, so a restart of the log cannot come in between.
        let moved = note_durable_starts(directory, &contents, logs);
        drop(contents);
        if !moved.is_empty() {
            directory.context.options.events.start_moved(&moved);
        }
    }
    Ok(())
}

/// Records which log starts are durable now. Returns the logs for which that is new.
fn note_durable_starts(
    directory: &Directory,
    written: &CheckpointContents,
    logs: &[Arc<Log>],
) -> Vec<PartitionId> {
    let mut moved = Vec::new();
    for log in logs {
        let Some(start) = written.get(&log.name()).start_of(log.id().topic) else {
            continue;
        };
        let mut state = log.state();
        let start = start.min(state.log_start);
        if is_settled(directory, log, &state) && start > state.durable_log_start {
            state.durable_log_start = start;
            // Old epochs are dropped only now. Until the new start is durable, a crash may bring
            // back their records.
            state.epochs.truncate_from_start(start);
            log.list(&[Duty::HighWatermark, Duty::RecoveryPoint]);
            moved.push(log.id());
        }
    }
    moved
}

/// Syncs the files of complete segments.
pub(crate) fn sync_closed(log: &Log) -> Result<(), StorageError> {
    let state = log.state();
    let files_at = |base: &Offset| state.segments[state.floor(*base)].files.clone();
    let closed: Vec<_> = state.unsynced_closed_segments.iter().map(files_at).collect();
    drop(state);
    let Some(last) = closed.last() else { return Ok(()) };
    log.directory().sync_closed_files(log.number)?;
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
        folder.sync_topic_id()?;
        log.directory().sync_names()?;
    }
    folder.sync()?;
    if directory_unsynced {
        log.state().directory_unsynced.store(false, Ordering::Relaxed);
    }
    Ok(())
}
