//! The periodic writes of a directory: log starts and closed segments into the manifests, and rows into the table.
//!
//! A checkpoint visits only logs that have changed. It leaves a log alone while the writer truncates, restarts or
//! moves it.

mod journal;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_model::{Offset, Planted};

use crate::agenda::{Duty, NEVER};
use crate::directory::Directory;
use crate::error::StorageError;
use crate::file_syncs::{FileSyncs, unless_gone};
use crate::log::{Announce, Log, LogState};
use crate::names::{self, FileKind};
use crate::writer::Job;

/// Whether the offsets of a log describe its files in this directory.
fn is_settled(directory: &Directory, log: &Log, state: &LogState) -> bool {
    let mut is_at_rest = state.is_at_rest();
    is_at_rest |= Planted::CheckpointDuringChange.is_here();
    is_at_rest && std::ptr::eq(&*log.directory(), directory)
}

/// Does these duties for the logs of a directory that have changed.
pub(crate) fn write(directory: &Directory, duties: &[Duty]) -> Result<(), StorageError> {
    let changed = duties.iter().flat_map(|duty| directory.take_due(*duty, NEVER));
    let changed: BTreeMap<u64, Arc<Log>> = changed.map(|log| (log.number, log)).collect();
    let logs: Vec<Arc<Log>> = changed.into_values().collect();
    write_logs(directory, &logs, duties.contains(&Duty::RecoveryPoint)).inspect_err(|_| {
        logs.iter().for_each(|log| log.list(duties));
    })
}

/// Durably stores the log starts and the rows of these logs. With `syncs_closed`, their closed segments too.
pub(crate) fn write_logs(
    directory: &Directory,
    logs: &[Arc<Log>],
    syncs_closed: bool,
) -> Result<(), StorageError> {
    if directory.is_offline() {
        return Ok(());
    }
    store_starts(directory, logs)?;
    for log in logs.iter().filter(|_| syncs_closed) {
        if unless_gone(sync_closed(log))?.is_none() {
            log.list(&[Duty::RecoveryPoint]);
        }
    }
    for log in logs {
        let state = log.state();
        if is_settled(directory, log, &state) {
            log.update_row(&state);
        }
        if state.bounded_high_watermark() > state.durable_end {
            log.list(&[Duty::HighWatermark]);
        }
    }
    directory.flush_table()
}

/// Makes the log starts of these logs durable, and then has the segments before them removed.
pub(crate) fn store_starts(directory: &Directory, logs: &[Arc<Log>]) -> Result<(), StorageError> {
    let moved = Vec::from_iter(logs.iter().filter_map(|log| MovedStart::of(directory, log)));
    let stored = store_moved(directory, &moved);
    if matches!(stored, Err(StorageError::NoSpace)) {
        directory.note_full();
        moved.iter().for_each(MovedStart::make_room);
    }
    stored
}

fn store_moved(directory: &Directory, moved: &[MovedStart]) -> Result<(), StorageError> {
    // The first remaining snapshot has the producers of the removed segments.
    let mut snapshots = FileSyncs::default();
    let mut removing = Vec::new();
    for MovedStart { log, first_kept, .. } in moved {
        if let Some(base) = first_kept {
            snapshots.add_file(&log.folder(), names::file(*base, FileKind::Snapshot));
            removing.push(&**log);
        }
    }
    sync_with_folders(directory, snapshots, &removing)?;
    let mut manifests = FileSyncs::default();
    let mut edited = Vec::new();
    for one in moved {
        let describe = |state: &mut LogState| {
            state.check_at_rest()?;
            state.facts.start = state.facts.start.max(one.start.min(state.log_start));
            Ok(one.log.change_of(state, Announce::IfNoneIsPending))
        };
        if unless_gone(one.log.edit_manifest(describe))?.is_some() {
            manifests.add_manifest(&one.log.folder());
            edited.push(one);
        } else {
            one.log.list(&[Duty::LogStart, Duty::HighWatermark]);
        }
    }
    let logs = edited.iter().map(|one| &*one.log);
    let new = Vec::from_iter(logs.filter(|log| log.state().directory_unsynced));
    sync_with_folders(directory, manifests, &new)?;
    for MovedStart { log, start, .. } in &edited {
        let mut state = log.state();
        let start = (*start).min(state.facts.start).max(state.durable_log_start);
        state.durable_log_start = start;
        // Old epochs are dropped only now. Until the new start is durable, a crash may bring back their records.
        state.epochs.truncate_from_start(start);
        log.remove_deleted_segments(&state);
    }
    if !edited.is_empty() {
        let ids = Vec::from_iter(edited.iter().map(|one| one.log.id()));
        directory.context.options.events.start_moved(&ids);
    }
    Ok(())
}

/// A log start that is not durable yet.
struct MovedStart {
    log: Arc<Log>,
    start: Offset,
    /// The base of the first segment that stays, if earlier ones go.
    first_kept: Option<Offset>,
}

impl MovedStart {
    fn of(directory: &Directory, log: &Arc<Log>) -> Option<MovedStart> {
        let state = log.state();
        if state.log_start <= state.durable_log_start || !std::ptr::eq(&*log.directory(), directory)
        {
            return None;
        }
        let first = state.floor(state.log_start);
        let first_kept = (first > 0).then(|| state.segments[first].base);
        let moved = MovedStart { log: log.clone(), start: state.log_start, first_kept };
        if state.segments[..first].iter().all(|segment| segment.is_complete) && !state.is_swapping {
            return Some(moved);
        }
        // The writer has yet to write the snapshot behind these segments, or replaces some of them.
        log.list(&[Duty::LogStart]);
        if directory.full.load(Ordering::Relaxed) {
            directory.checkpoint_wanted.store(true, Ordering::Relaxed);
            moved.make_room();
        } else {
            directory.ask_for_checkpoint();
        }
        None
    }

    /// Has the segments removed before the edit, since only that can make room for it. A crash in between looks
    /// like damage.
    fn make_room(&self) {
        self.log.submit(Job::RemoveDeleted(self.log.clone(), self.start));
    }
}

/// Syncs the files of complete segments, and lists them as closed in the manifest.
pub(crate) fn sync_closed(log: &Log) -> Result<(), StorageError> {
    let state = log.state();
    let files_at = |base: &Offset| state.segments[state.floor(*base)].files.clone();
    let closed: Vec<_> = state.unsynced_closed_segments.iter().map(files_at).collect();
    drop(state);
    let Some(last) = closed.last() else { return Ok(()) };
    let mut syncs = FileSyncs::default();
    for segment in &closed {
        syncs.add_batches(segment);
        for kind in [FileKind::Index, FileKind::TimeIndex] {
            syncs.add_file(&segment.folder, names::file(segment.base, kind));
        }
    }
    log.directory().sync_in_background(syncs)?;
    sync_dir_entries(log)?;
    let mut state = log.state();
    // A compacted or moved segment is synced, and a deleted one need not be. A truncation takes the last one too.
    let place = state.place_of(last).ok_or(StorageError::Replaced)?;
    let synced = state.segments[place + 1].base;
    state.unsynced_closed_segments.retain(|base| *base >= synced);
    state.changed_from = state.changed_from.min(closed[0].base);
    drop(state);
    log.update_manifest()?;
    log.folder().sync_manifest()?;
    let mut state = log.state();
    state.place_of(last).ok_or(StorageError::Replaced)?;
    let end = synced.min(state.durable_end);
    state.raise_synced_end(end);
    Ok(())
}

/// Syncs the file names in a log's directory, and its manifest and its own name if it is new.
pub(crate) fn sync_dir_entries(log: &Log) -> Result<(), StorageError> {
    sync_with_folders(&log.directory(), FileSyncs::default(), &[log])
}

/// Runs `syncs` together with [`sync_dir_entries`] for these logs of a directory.
pub(crate) fn sync_with_folders(
    directory: &Directory,
    mut syncs: FileSyncs,
    logs: &[&Log],
) -> Result<(), StorageError> {
    let new = Vec::from_iter(logs.iter().filter(|log| log.state().directory_unsynced));
    new.iter().for_each(|log| syncs.add_manifest(&log.folder()));
    logs.iter().for_each(|log| syncs.add_names(&log.folder()));
    directory.sync_now(syncs)?;
    if !new.is_empty() {
        directory.sync_names()?;
    }
    new.iter().for_each(|log| log.state().directory_unsynced = false);
    Ok(())
}
