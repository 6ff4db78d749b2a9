//! Logs that could not be opened because the disk was full: recovery after a crash writes indexes
//! anew. They are opened when there is space, or renamed when the partition is deleted.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_model::PartitionId;
use tokio::time::Instant;

use super::open::PartitionDirectory;
use super::recovery::{Opened, Opening};
use super::{Open, Store, StoreInner};
use crate::directory::{Closed, Directory};
use crate::error::{IoContext, StorageError};
use crate::log::Log;
use crate::log_loader::progress::RecoveryProgress;
use crate::names;

/// Shortest time between two attempts, since each may scan a log from its recovery point on.
const LEAST_PAUSE: Duration = Duration::from_secs(1);

/// Time until the next attempt if there is no more space than at the last one.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The logs of one directory that wait for space.
#[derive(Default)]
pub(super) struct LogsAwaitingSpace {
    logs: Vec<AwaitingLog>,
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
    pub(super) fn new(logs: Vec<AwaitingLog>) -> LogsAwaitingSpace {
        LogsAwaitingSpace { logs, tried: None }
    }

    fn may_try(&self, now: Instant, free_bytes: u64) -> bool {
        let Some((at, free_then)) = self.tried else {
            return true;
        };
        let pause = if free_bytes > free_then { LEAST_PAUSE } else { LONGEST_PAUSE };
        now >= at + pause
    }
}

impl Directory {
    /// A log was opened or renamed and no longer waits.
    fn stop_awaiting_space(&self, named: &PartitionDirectory, unopened: &LogsAwaitingSpace) {
        self.kept.lock().remove(&named.key());
        let awaits = !unopened.logs.is_empty();
        self.has_logs_awaiting_space.store(awaits, Ordering::Relaxed);
        self.mark_high_watermarks_changed();
    }
}

impl StoreInner {
    /// Opens the waiting logs if there may be enough space.
    pub(super) fn open_logs_awaiting_space(&self, open: &Open, now: Instant) {
        let directory = &open.directory;
        if !directory.has_logs_awaiting_space.load(Ordering::Relaxed) {
            return;
        }
        let mut unopened = open.awaiting_space.lock();
        let free_bytes = directory.free_bytes.load(Ordering::Relaxed);
        if !unopened.may_try(now, free_bytes) {
            return;
        }
        while let Some(waiting) = unopened.logs.pop() {
            let path = directory.path.join(&waiting.named.name);
            match self.open_now(open, &waiting) {
                Ok(()) => {
                    tracing::info!(path = %path.display(), "opened a partition that had waited for disk space");
                    directory.stop_awaiting_space(&waiting.named, &unopened);
                }
                Err(StorageError::NoSpace) => {
                    unopened.logs.push(waiting);
                    unopened.tried = Some((now, free_bytes));
                    return;
                }
                Err(error) if error.is_disk_failure() => {
                    return directory.fail(&self.context, error.to_string());
                }
                Err(error) => {
                    tracing::error!(path = %path.display(), %error, "cannot open a partition; its directory stays as it is until another replica has the data");
                    directory.stop_awaiting_space(&waiting.named, &unopened);
                    directory.kept.lock().insert(waiting.named.key(), Closed::Damaged);
                }
            }
        }
    }

    fn open_now(&self, open: &Open, waiting: &AwaitingLog) -> Result<(), StorageError> {
        let directory = &open.directory;
        let settings = Arc::new(self.options.default_settings.clone());
        let opening = Opening {
            context: &self.context,
            directory,
            clean: waiting.clean,
            settings: &settings,
            progress: &RecoveryProgress::new(&self.context.host, &directory.path, 1),
        };
        let opened = opening.open(&waiting.named);
        let Opened::Log(id, recovered) = opened.map_err(|failure| failure.error)? else {
            return Ok(());
        };
        if recovered.scanned > 0 && directory.can_sync_all {
            let synced = directory.root.sync_filesystem();
            synced.doing("syncing", &directory.path)?;
        }
        let log = Log::new(
            id,
            waiting.named.topic.clone(),
            directory.clone(),
            self.context.clone(),
            open.writer.clone(),
            recovered.state,
        );
        let mut logs = self.logs.write();
        if let Some(other) = logs.get(&id) {
            let why = format!("the partition is in {} already", other.path().display());
            return Err(StorageError::corrupt(&log.path(), why));
        }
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

    /// Renames the directory of a waiting log, which needs no space.
    pub(super) async fn retire_if_awaiting_space(
        &self,
        id: PartitionId,
        suffix: &'static str,
    ) -> Result<Option<PathBuf>, StorageError> {
        let awaits = |open: &Open| open.directory.has_logs_awaiting_space.load(Ordering::Relaxed);
        if !self.0.directories.iter().any(awaits) {
            return Ok(None);
        }
        let inner = self.0.clone();
        let tasks = &self.0.context.host.tasks;
        tasks.blocking(move || inner.retire_awaiting_space(id, suffix)).await
    }
}

impl StoreInner {
    fn retire_awaiting_space(
        &self,
        id: PartitionId,
        suffix: &str,
    ) -> Result<Option<PathBuf>, StorageError> {
        for open in self.working() {
            let directory = &open.directory;
            let mut unopened = open.awaiting_space.lock();
            let found = unopened.logs.iter().position(|log| log.id == Some(id));
            let Some(place) = found else { continue };
            let named = &unopened.logs[place].named;
            let (random, disk) = (&self.context.host.random, &self.context.host.disk);
            let from = directory.path.join(&named.name);
            let to = names::retired(&named.topic, id.index, random.uuid(), suffix);
            let to = directory.path.join(to);
            disk.rename(&from, &to).doing("renaming", &from)?;
            let waiting = unopened.logs.remove(place);
            directory.stop_awaiting_space(&waiting.named, &unopened);
            return Ok(Some(to));
        }
        Ok(None)
    }
}
