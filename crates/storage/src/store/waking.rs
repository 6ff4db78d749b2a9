//! What the makers do with the folders of dormant logs: wake them, rename them, and open them for
//! the scrub. One maker has all jobs for a name, so these never overlap.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_host::log_grouped;
use millrace_model::{Offset, PartitionId, Planted};

use super::making::CreateLog;
use super::matching::is_of_another_topic;
use super::open::PartitionDirectory;
use super::recovery::{self, Failure};
use super::{OpenDirectory, StoreInner};
use crate::agenda::Duty;
use crate::directory::{Closed, Directory};
use crate::error::{FailedLog, IfExists, OpenFailure, StorageError};
use crate::log::{Log, LogMode, LogState};
use crate::log_loader::{LoadParams, LoadedLog};
use crate::names::{self, LogName};
use crate::table::{RowState, TableRow};
use crate::writer::Reply;

/// A log that is open, and waits until its wake is durable.
pub(super) struct Waking {
    pub(super) job: CreateLog,
    pub(super) log: Arc<Log>,
    /// The owner was asked to wake it.
    pub(super) is_wanted: bool,
}

/// The folder of a dormant log, which waits until the removal of its row is durable.
pub(super) struct Retiring {
    directory: Arc<Directory>,
    name: LogName,
    from: PathBuf,
    to: PathBuf,
    reply: Reply<Option<PathBuf>>,
}

impl Retiring {
    /// Renames the folder, and replies with its new path. The first call syncs for all that wait.
    pub(super) fn finish(self, store: &StoreInner) {
        let Retiring { directory, name, from, to, reply } = self;
        store.forget_offsets(&name);
        let flushed = directory.flush_removals_if_space();
        // Not synced: what comes back after a power cut belongs to no partition.
        let renamed = flushed.and_then(|()| directory.rename(&from, to).if_exists());
        let _ = reply.send(renamed.inspect_err(|error| directory.fail_if_broken(error)));
    }
}

fn path_of(directory: &Directory, id: PartitionId, row: &TableRow) -> PathBuf {
    directory.path.join(names::partition(&row.topic, id.index))
}

/// Opens the folder of a dormant log as after a clean shutdown; `None` if it is gone.
fn load(
    directory: &Arc<Directory>,
    id: PartitionId,
    row: &TableRow,
) -> Result<Option<LoadedLog>, Failure> {
    let folder = Arc::new(directory.context.folder(path_of(directory, id, row)));
    if !folder.disk.exists(&folder.path) {
        // A disk that fails finds no folder either.
        directory.context.folder(&directory.path).open(names::LOCK, OpenMode::Read)?;
        return Ok(None);
    }
    let named = PartitionDirectory { folder, key: row.name(id) };
    let open = |clean| {
        let params = LoadParams::of_dormant(directory.clone(), row, clean);
        let opened = recovery::open_at(&params, &named, row.checkpoint(id), Some(id))?;
        Ok::<_, Failure>(opened.map(|(_, loaded)| loaded))
    };
    match open(true) {
        Ok(Some(loaded)) if !is_as_row_says(&loaded, row) => {}
        Err(Failure { error: StorageError::Corrupt { .. }, .. }) => {}
        opened => return opened,
    }
    log_grouped!(
        warn,
        named.folder.path.display(),
        "the files of a partition changed while it was dormant; checking them as after a crash"
    );
    let mut loaded = open(false)?;
    // Older segments may be back, beside a mark that a running compaction has made since.
    loaded.iter_mut().for_each(|loaded| loaded.state.forget_compaction());
    if let Some(why) = loaded.as_ref().and_then(|loaded| contradiction(loaded, row)) {
        return Err(StorageError::corrupt(&named.folder.path, why).into());
    }
    if directory.can_sync_all {
        let root = directory.context.host.disk.open_directory(&directory.path);
        let synced = root.and_then(|root| root.sync_filesystem());
        synced.map_err(|error| StorageError::io("syncing", &directory.path, error))?;
    }
    Ok(loaded)
}

fn size_of(loaded: &LoadedLog) -> u64 {
    loaded.state.live_segments().iter().map(|segment| segment.size).sum()
}

/// Whether the files have the row's epoch for the row's last record, unless that is deleted.
fn has_last_epoch(state: &LogState, row: &TableRow) -> bool {
    state.log_start >= row.log_end || state.epochs.epoch_at(row.log_end.plus(-1)) == row.last_epoch
}

fn is_as_row_says(loaded: &LoadedLog, row: &TableRow) -> bool {
    let state = &loaded.state;
    size_of(loaded) == row.size_bytes && state.log_end == row.log_end && has_last_epoch(state, row)
}

/// Why the files of a log cannot be those of its row, nor newer ones. Damage whose offsets are known
/// does not count here, so that the rest of the log can be read.
fn contradiction(loaded: &LoadedLog, row: &TableRow) -> Option<String> {
    let state = &loaded.state;
    let end = state.log_end;
    let size = size_of(loaded);
    // A row also counts segments before its log start. Retention may remove them while the log falls asleep.
    let has_fewer_segments = state.live_segments().len() < row.segments as usize;
    let had_deleted_segments = end == row.log_end && (has_fewer_segments || row.log_start >= end);
    let explains_size = end > row.log_end
        || had_deleted_segments
        || state.log_start > row.log_start
        || loaded.may_have_damaged_batches
        || state.segments.iter().any(|segment| segment.ends_early);
    let (now, before) = if size == row.size_bytes && end != row.log_end {
        // No batch follows the last one, so only the row can show that its offset is wrong.
        (format!("it ends at offset {end}"), format!("the same bytes ended at {}", row.log_end))
    } else if size < row.size_bytes && !explains_size {
        (format!("it has {size} bytes"), format!("it had {}", row.size_bytes))
    } else if !has_last_epoch(state, row) && !loaded.may_have_damaged_batches && end == row.log_end
    {
        let epoch = state.epochs.last();
        (format!("it ends in epoch {epoch}"), format!("it ended in {}", row.last_epoch))
    } else if state.epochs.last() < row.last_epoch && state.log_start < end {
        let epoch = state.epochs.last();
        (format!("its newest epoch is {epoch}"), format!("that was {}", row.last_epoch))
    } else {
        return None;
    };
    Some(format!("{now}, but {before} when it became dormant"))
}

impl StoreInner {
    /// Opens the log of a row and queues the record of its wake. `None` if the row is dropped,
    /// because the log never had a record and its folder is gone.
    pub(super) fn begin_wake(
        &self,
        open: &OpenDirectory,
        row: &TableRow,
        job: &CreateLog,
    ) -> Result<Option<Arc<Log>>, StorageError> {
        let directory = &open.directory;
        let id = job.id;
        directory.check_online()?;
        self.end_inspection(id);
        let path = path_of(directory, id, row);
        let loaded =
            if row.state == RowState::Missing { Ok(None) } else { load(directory, id, row) };
        let mut loaded = match loaded {
            Ok(Some(loaded)) => loaded,
            Ok(None) if directory.note_missing(id, row) => {
                self.context.changed_logs.lock().insert(id);
                return Err(StorageError::Occupied { path, why: "it is missing".to_owned() });
            }
            Ok(None) => return Ok(None),
            Err(failure) => return Err(self.wake_failed(directory, id, row, failure)),
        };
        loaded.state.settings = Arc::new(job.settings.clone());
        let topic = row.topic.clone();
        let log = Log::new(id, topic, directory.clone(), open.writer.clone(), loaded.state);
        loaded.suspects.extend(directory.table.lock().suspects(id).into_iter().flatten());
        log.verify_suspects(&loaded.suspects);
        directory.table.lock().set_state(id, RowState::Waking);
        Ok(Some(log))
    }

    /// Treats a folder that cannot be opened as a start does.
    fn wake_failed(
        &self,
        directory: &Directory,
        id: PartitionId,
        row: &TableRow,
        failure: Failure,
    ) -> StorageError {
        let has_lock = self.context.host.disk.exists(&directory.path.join(names::LOCK));
        if failure.flaw.is_none() || !has_lock {
            directory.fail_if_broken(&failure.error);
            return failure.error;
        }
        let path = path_of(directory, id, row);
        let why = failure.error.to_string();
        tracing::error!(path = %path.display(), why, "cannot open a partition; its directory stays as it is until another replica has the data");
        let flaw = Some(OpenFailure::Damaged);
        let failed = FailedLog { id: Some(id), path: path.clone(), flaw, why: why.clone() };
        directory.kept.lock().insert(row.name(id), Closed::Damaged);
        self.unusable.lock().insert(row.name(id), failed);
        directory.table.lock().set_state(id, RowState::Woken);
        self.context.changed_logs.lock().insert(id);
        // If this fails, the next wake finds the damage again.
        let _ = directory.flush_table();
        StorageError::Occupied { path, why }
    }

    /// Makes these wakes durable, with one sync for each directory, and hands out the logs.
    pub(super) fn finish_wakes(&self, wakes: Vec<Waking>) {
        for directory in self.working_directories() {
            if Planted::AckBeforeAwake.is_here() {
                break;
            }
            if wakes.iter().any(|waking| Arc::ptr_eq(&waking.log.directory(), directory)) {
                // A full disk must not keep readers and retention out. It refuses appends and
                // truncations until the wake is durable. After other errors nothing is published.
                let _ = directory.flush_table();
            }
        }
        for Waking { job, log, is_wanted } in wakes {
            let published = self.publish(&log);
            if published.is_ok() && is_wanted {
                // The log may sleep again before the next retention check.
                self.retain_logs(Duty::Retention, self.context.trusted_now(), vec![log.clone()]);
            }
            let _ = job.reply.send(published.map(|()| log));
        }
    }

    fn publish(&self, log: &Arc<Log>) -> Result<(), StorageError> {
        let directory = log.directory();
        directory.check_online()?;
        let mut logs = self.logs.write();
        if self.closed.load(Ordering::SeqCst) {
            return Err(StorageError::closed());
        }
        directory.admit(log);
        directory.table.lock().set_state(log.id(), RowState::Woken);
        logs.insert(log.id(), log.clone());
        drop(logs);
        // Verifying damage may have listed the log before the store had it.
        log.has_changed.store(false, Ordering::SeqCst);
        log.note_change();
        Ok(())
    }

    /// Drops the row of a dormant log. The reply is [`StorageError::Replaced`] if it has woken
    /// meanwhile.
    pub(super) fn begin_retiring(
        &self,
        id: PartitionId,
        suffix: &str,
        reply: Reply<Option<PathBuf>>,
    ) -> Option<Retiring> {
        let answer = match self.row_of(id) {
            _ if self.closed.load(Ordering::SeqCst) => Err(StorageError::closed()),
            None => Err(StorageError::Replaced),
            Some((open, row)) => {
                let directory = &open.directory;
                self.end_inspection(id);
                let is_missing = row.state == RowState::Missing;
                let is_foreign = if self.has_old_rows && !is_missing {
                    is_of_another_topic(directory, id, &row)
                } else {
                    Ok(false)
                };
                if matches!(is_foreign, Ok(true)) {
                    // Before the row goes, so that the partition of the folder does not count as empty.
                    directory.kept.lock().insert(row.name(id), Closed::Damaged);
                }
                directory.drop_row(id);
                self.context.changed_logs.lock().insert(id);
                match is_foreign {
                    Ok(false) if is_missing => Ok(None),
                    Ok(false) => {
                        let from = path_of(directory, id, &row);
                        let name = row.name(id);
                        let to = directory.retired_path(&name, suffix);
                        let directory = directory.clone();
                        return Some(Retiring { directory, name, from, to, reply });
                    }
                    Ok(true) => self.open_newer_namesake(open, id, &row).map(|()| None),
                    Err(error) => Err(error).inspect_err(|error| directory.fail(error)),
                }
            }
        };
        let _ = reply.send(answer);
        None
    }

    /// Opens the folder that an outdated row has hidden. It belongs to another topic of the same name.
    fn open_newer_namesake(
        &self,
        open: &OpenDirectory,
        id: PartitionId,
        row: &TableRow,
    ) -> Result<(), StorageError> {
        let directory = &open.directory;
        log_grouped!(
            warn,
            path_of(directory, id, row).display(),
            "the replica table is older than this partition; opening it as after a crash"
        );
        directory.flush_removals_if_space()?;
        self.open_found_folder(open, row.name(id))
    }

    /// Opens a dormant log for the scrub alone. A wake or a deletion ends the reads of its segments.
    pub(super) fn inspect(&self, id: PartitionId) -> Result<Arc<Log>, StorageError> {
        let found = self.row_of(id).filter(|(_, row)| row.state == RowState::Dormant);
        let (open, row) = found.ok_or(StorageError::Replaced)?;
        let directory = &open.directory;
        directory.check_online()?;
        if self.closed.load(Ordering::SeqCst) {
            return Err(StorageError::closed());
        }
        match load(directory, id, &row) {
            Ok(Some(LoadedLog { mut state, .. })) if state.log_end == row.log_end => {
                state.mode = LogMode::Dormant;
                let log = Log::new(id, row.topic, directory.clone(), open.writer.clone(), state);
                self.inspected.lock().insert(id, log.weak());
                Ok(log)
            }
            Err(Failure { flaw: None, error, .. }) => {
                directory.fail_if_broken(&error);
                Err(error)
            }
            // The wake finds the same, and reports it.
            Ok(_) | Err(_) => {
                self.note_suspect(directory, id, None);
                Err(StorageError::Replaced)
            }
        }
    }

    pub(super) fn end_inspection(&self, id: PartitionId) {
        let inspected = self.inspected.lock().remove(&id);
        if let Some(log) = inspected.and_then(|log| log.upgrade()) {
            let retired = log.state().retire_from(0);
            retired.iter().for_each(|files| files.close());
        }
    }

    /// Asks the owner to wake a damaged log, since only an awake replica is repaired.
    pub(super) fn note_suspect(&self, directory: &Directory, id: PartitionId, at: Option<Offset>) {
        directory.table.lock().note_suspect(id, at);
        self.context.options.events.wake_wanted(&[id]);
    }
}

impl Directory {
    /// The folder of a row is gone. Returns false, and drops the row, if the log never had a record.
    pub(super) fn note_missing(&self, id: PartitionId, row: &TableRow) -> bool {
        if row.log_end == Offset::ZERO {
            self.drop_row(id);
            return false;
        }
        if row.state != RowState::Missing {
            self.report_missing(id, row);
            self.table.lock().set_state(id, RowState::Missing);
            self.mark_high_watermarks_changed();
        }
        true
    }

    pub(super) fn report_missing(&self, id: PartitionId, row: &TableRow) {
        recovery::report_missing_folder(&path_of(self, id, row));
    }

    /// Removes a row. That is durable with the next checkpoint, or before a folder is made or renamed.
    pub(super) fn drop_row(&self, id: PartitionId) {
        self.table.lock().remove(id);
        self.mark_high_watermarks_changed();
    }
}
