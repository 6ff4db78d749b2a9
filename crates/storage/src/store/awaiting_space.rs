//! Logs that could not be opened because the disk was full: recovery after a crash writes indexes
//! anew. They are opened when there is space, or renamed when the partition is deleted.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_host::log_grouped;
use millrace_model::PartitionId;
use tokio::time::Instant;

use super::open::PartitionDirectory;
use super::{OpenDirectory, Store, StoreInner, recovery};
use crate::directory::{Closed, Directory};
use crate::error::StorageError;
use crate::log_loader::LoadParams;

/// Shortest time between two attempts, since each may scan a log from its recovery point on.
const LEAST_PAUSE: Duration = Duration::from_secs(1);

/// Time until the next attempt if there is no more space than at the last one.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The logs of one directory that wait for space.
#[derive(Default)]
pub(super) struct LogsAwaitingSpace {
    pub(super) logs: Vec<AwaitingLog>,
    /// Time and free bytes of the last attempt.
    tried: Option<(Instant, u64)>,
}

/// A log that waits for space.
pub(super) struct AwaitingLog {
    pub(super) id: Option<PartitionId>,
    pub(super) named: PartitionDirectory,
    /// The directory was closed cleanly.
    pub(super) clean: bool,
}

impl LogsAwaitingSpace {
    fn may_try(&self, now: Instant, free_bytes: u64) -> bool {
        let Some((at, free_then)) = self.tried else { return true };
        let pause = if free_bytes > free_then { LEAST_PAUSE } else { LONGEST_PAUSE };
        now >= at + pause
    }
}

impl Directory {
    pub(super) fn awaits_space(&self) -> bool {
        self.has_logs_awaiting_space.load(Ordering::Relaxed)
    }

    /// A log was opened or renamed and no longer waits.
    fn stop_awaiting_space(&self, named: &PartitionDirectory, unopened: &LogsAwaitingSpace) {
        self.stop_keeping(&named.key);
        let awaits = !unopened.logs.is_empty();
        self.has_logs_awaiting_space.store(awaits, Ordering::Relaxed);
    }
}

impl StoreInner {
    /// Opens the waiting logs if there may be enough space.
    pub(super) fn open_logs_awaiting_space(&self, open: &OpenDirectory, now: Instant) {
        let directory = &open.directory;
        if !directory.awaits_space() {
            return;
        }
        let mut unopened = open.awaiting_space.lock();
        let free_bytes = directory.free_bytes.load(Ordering::Relaxed);
        if !unopened.may_try(now, free_bytes) {
            return;
        }
        while let Some(waiting) = unopened.logs.pop() {
            let path = &waiting.named.folder.path;
            match self.open_now(open, &waiting.named, waiting.clean) {
                Ok(()) => {
                    log_grouped!(
                        info,
                        path.display(),
                        "opened a partition that had waited for disk space"
                    );
                    directory.stop_awaiting_space(&waiting.named, &unopened);
                }
                Err(StorageError::NoSpace) => {
                    unopened.logs.push(waiting);
                    unopened.tried = Some((now, free_bytes));
                    return;
                }
                Err(error) if error.is_disk_failure() => return directory.fail(&error),
                Err(error) => {
                    recovery::report_failure(path, &error.to_string());
                    waiting.named.expected.into_iter().for_each(|id| directory.note_missing(id));
                    directory.kept.lock().insert(waiting.named.key, Closed::Damaged);
                    let awaits = !unopened.logs.is_empty();
                    directory.has_logs_awaiting_space.store(awaits, Ordering::Relaxed);
                }
            }
        }
    }

    /// Renames the directory of a waiting log, which needs no space.
    pub(super) fn retire_awaiting_space(
        &self,
        id: PartitionId,
        suffix: &str,
    ) -> Result<Option<PathBuf>, StorageError> {
        for OpenDirectory { directory, awaiting_space, .. } in self.working() {
            let mut unopened = awaiting_space.lock();
            if let Some(place) = unopened.logs.iter().position(|log| log.id == Some(id)) {
                let PartitionDirectory { folder, key, .. } = &unopened.logs[place].named;
                directory.drop_row(id);
                directory.flush_removals_if_space()?;
                let to = directory.rename(&folder.path, directory.retired_path(key, suffix))?;
                directory.stop_awaiting_space(&unopened.logs.remove(place).named, &unopened);
                return Ok(Some(to));
            }
        }
        Ok(None)
    }

    /// Opens a folder that the start has not opened. With `clean`, it was closed cleanly.
    pub(super) fn open_now(
        &self,
        open: &OpenDirectory,
        named: &PartitionDirectory,
        clean: bool,
    ) -> Result<(), StorageError> {
        let directory = &open.directory;
        let params = LoadParams::new(directory.clone(), clean, 1);
        let opened = recovery::open(&params, named).map_err(|failure| failure.error)?;
        let Some(loaded) = opened else { return Ok(()) };
        let id = loaded.id;
        let topic = named.key.0.clone();
        let log = open.new_log(id, topic, loaded.state, loaded.manifest);
        log.verify_suspects(&loaded.suspects);
        let mut logs = self.logs.write();
        if let Some(other) = logs.get(&id) {
            let why = format!("the partition is in {} already", other.path().display());
            return Err(StorageError::corrupt(&log.path(), why));
        }
        directory.admit(&log);
        log.note_change();
        logs.insert(id, log);
        Ok(())
    }
}

impl Store {
    /// The partitions whose logs wait for space to be opened.
    pub fn unopened(&self) -> Vec<PartitionId> {
        let mut ids = Vec::new();
        for open in self.0.working() {
            let unopened = open.awaiting_space.lock();
            ids.extend(unopened.logs.iter().filter_map(|waiting| waiting.id));
        }
        ids
    }
}
