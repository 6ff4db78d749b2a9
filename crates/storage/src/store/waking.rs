//! What the makers do with the folders of dormant logs: wake them, rename them, and open them for
//! the scrub. One maker has all jobs for a name, so these never overlap.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_host::log_grouped;
use millrace_model::{Offset, PartitionId, Planted, TopicName};

use super::making::CreateLog;
use super::matching::is_of_another_topic;
use super::open::PartitionDirectory;
use super::recovery::{self, Failure};
use super::{OpenDirectory, StoreInner};
use crate::agenda::Duty;
use crate::directory::{Closed, Directory};
use crate::error::{FailedLog, IfExists, OpenFailure, StorageError};
use crate::log::{Log, LogMode};
use crate::log_loader::{LoadParams, LoadedLog};
use crate::names;
use crate::table::{RowState, TableRow};
use crate::verdict::Verdict;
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
    from: PathBuf,
    to: PathBuf,
    reply: Reply<Option<PathBuf>>,
}

impl Retiring {
    /// Renames the folder, and replies with its new path. The first call syncs for all that wait.
    pub(super) fn finish(self) {
        let Retiring { directory, from, to, reply } = self;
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
    let named = PartitionDirectory { folder, key: row.name(id), expected: Some(id) };
    // The files were synced before the log got its row. A file that has grown since is scanned.
    let params = LoadParams::new(directory.clone(), true, 1);
    let loaded = recovery::open(&params, &named)?;
    if loaded.as_ref().is_some_and(|loaded| loaded.id != id) {
        return Err(StorageError::corrupt(&named.folder.path, "it names another topic").into());
    }
    Ok(loaded)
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
        let is_replaced = || {
            !directory.has_unopened(&row.name(id))
                && directory.log_named(&row.name(id)).is_none()
                && self.context.host.disk.exists(&path.join(names::ACCEPT_LOSS))
        };
        let is_missing = row.state == RowState::Missing && !is_replaced();
        let loaded = if is_missing { Ok(None) } else { load(directory, id, row) };
        let mut loaded = match loaded {
            Ok(Some(loaded)) => loaded,
            Ok(None) if row.known_end() == Offset::ZERO => {
                directory.drop_row(id);
                return Ok(None);
            }
            Ok(None) => {
                if row.state != RowState::Missing {
                    recovery::report_missing_folder(&path);
                    directory.note_missing(id);
                }
                return Err(StorageError::Occupied { path, why: "it is missing".to_owned() });
            }
            Err(failure) => return Err(self.wake_failed(directory, id, row, failure)),
        };
        loaded.state.settings = Arc::new(job.settings.clone());
        let topic = row.topic.clone();
        let log = open.new_log(id, topic, loaded.state, loaded.manifest);
        loaded.suspects.extend(directory.table.lock().suspects(id).into_iter().flatten());
        log.verify_suspects(&loaded.suspects);
        let mut table = directory.table.lock();
        // An accepted loss has made the row awake already.
        if table.get(id).is_some_and(TableRow::is_asleep) {
            table.set_state(id, RowState::Waking);
        }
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
        recovery::report_failure(&path, &why);
        let flaw = Some(OpenFailure::Damaged);
        let failed = FailedLog { id: Some(id), path: path.clone(), flaw, why: why.clone() };
        directory.kept.lock().insert(row.name(id), Closed::Damaged);
        self.unusable.lock().insert(row.name(id), failed);
        directory.note_missing(id);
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
        directory.table.lock().set_state(log.id(), RowState::Awake);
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
                match is_foreign {
                    Ok(false) if is_missing => Ok(None),
                    Ok(false) => {
                        let from = path_of(directory, id, &row);
                        let name = row.name(id);
                        let to = directory.retired_path(&name, suffix);
                        let directory = directory.clone();
                        return Some(Retiring { directory, from, to, reply });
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
        self.open_found_folder(open, row.name(id), None)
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
        // Only a wake may follow an operator's order, since that changes the row.
        let folder = self.context.folder(path_of(directory, id, &row));
        let has_order =
            folder.list().is_ok_and(|names| names.iter().any(|name| names::is_order(name)));
        match if has_order { Ok(None) } else { load(directory, id, &row) } {
            Ok(Some(LoadedLog { mut state, manifest, verdict: Verdict::Whole, .. }))
                if state.log_end == row.log_end =>
            {
                state.mode = LogMode::Dormant;
                let log = open.new_log(id, row.topic, state, manifest);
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
    /// Like [`Directory::drop_row`], unless the log is an operator's copy of a folder under another name.
    pub(crate) fn drop_row_named(&self, id: PartitionId, topic: &TopicName) {
        if self.table.lock().get(id).is_some_and(|row| row.topic == *topic) {
            self.drop_row(id);
        }
    }

    /// Removes a row. That is durable with the next checkpoint, or before a folder is made or renamed.
    pub(crate) fn drop_row(&self, id: PartitionId) {
        self.table.lock().remove(id);
        self.mark_rows_changed();
    }
}
