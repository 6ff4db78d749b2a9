//! The periodic writes of a directory: log starts and closed segments into the manifests, and rows into the table.
//!
//! A checkpoint visits only logs that have changed. It leaves a log alone while the writer truncates, restarts or
//! moves it.

mod journal;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_model::{Durability, Offset, Planted};

use crate::agenda::{Duty, NEVER};
use crate::directory::Directory;
use crate::error::{IfExists, IoContext, StorageError};
use crate::log::{Log, LogState};
use crate::manifest::file::ManifestFile;
use crate::names::FileKind;
use crate::segment_files::SegmentFiles;
use crate::writer::Job;

/// Most manifests that one checkpoint rewrites to make them smaller. Each takes two syncs, and rows wait meanwhile.
const MAX_REWRITES: usize = 32;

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
    let mut doubled = 0;
    for log in logs.iter().filter(|_| syncs_closed) {
        let mut is_done = unless_gone(sync_closed(log))?.is_some();
        if is_done && log.place().manifest.lock().has_doubled() {
            doubled += 1;
            is_done = doubled <= MAX_REWRITES && unless_gone(log.update_manifest())?.is_some();
        }
        if !is_done {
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

/// `None` if the writer has changed the log meanwhile, or its folder is gone. Reads find the latter.
fn unless_gone<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(StorageError::Replaced) => Ok(None),
        other => other.if_exists(),
    }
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
    let removing = Vec::from_iter(moved.iter().filter(|one| one.first_kept.is_some()));
    sync_together(directory, &removing, |one| {
        one.first_kept.map_or(Ok(()), |base| one.log.folder().sync_snapshot(base))?;
        sync_dir_entries(&one.log)
    })?;
    let mut edited = Vec::new();
    for one in moved {
        let describe = |state: &mut LogState| {
            if state.is_at_rest() {
                state.facts.start = state.facts.start.max(one.start.min(state.log_start));
            }
            one.log.manifest_at_rest(state)
        };
        match unless_gone(one.log.with_manifest(describe, ManifestFile::edit))? {
            Some(_) => edited.push(one),
            None => one.log.list(&[Duty::LogStart, Duty::HighWatermark]),
        }
    }
    sync_together(directory, &edited, |one| {
        let is_new = one.log.state().directory_unsynced.load(Ordering::Relaxed);
        if is_new { sync_dir_entries(&one.log) } else { one.log.folder().sync_manifest() }
    })?;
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

/// Calls `sync` for each log, or syncs the whole file system if that is faster.
fn sync_together(
    directory: &Directory,
    moved: &[&MovedStart],
    sync: impl Fn(&MovedStart) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let is_relaxed = moved.iter().any(|one| one.log.durability() == Durability::PageCache);
    if directory.prefers_sync_all(moved.len(), is_relaxed) {
        return directory.sync_all();
    }
    moved.iter().try_for_each(|one| unless_gone(sync(one)).map(drop))
}

/// Syncs the files of complete segments, and lists them as closed in the manifest.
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
    drop(state);
    log.update_manifest()?;
    log.folder().sync_manifest()?;
    let mut state = log.state();
    state.place_of(last).ok_or(StorageError::Replaced)?;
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

/// Syncs the file names in a log's directory, and its manifest and its own name if it is new.
pub(crate) fn sync_dir_entries(log: &Log) -> Result<(), StorageError> {
    let directory_unsynced = log.state().directory_unsynced.load(Ordering::Relaxed);
    let folder = log.folder();
    if directory_unsynced {
        folder.sync_manifest()?;
        log.directory().sync_names()?;
    }
    folder.sync()?;
    if directory_unsynced {
        log.state().directory_unsynced.store(false, Ordering::Relaxed);
    }
    Ok(())
}
