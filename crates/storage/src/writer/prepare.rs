//! Prepares logs for sleep: the writer completes their files, and another thread syncs them, so that
//! no group commit waits for that.

use std::sync::Arc;

use millrace_host::Worker;
use millrace_model::{Offset, Planted};

use super::{Job, Reply, Writer, close};
use crate::directory::Directory;
use crate::error::StorageError;
use crate::file_syncs::FileSyncs;
use crate::log::{Log, LogMode};
use crate::names::{self, FileKind};

/// Logs whose files one round completes. Each takes a few new files, and delays the next commit.
const MAX_PREPARED_IN_A_ROUND: usize = 64;

/// A log that is being prepared.
pub(crate) type Preparation = (Arc<Log>, Reply<()>);

impl Writer {
    /// Completes the files of some of these logs, and leaves the others to the next round.
    pub(super) fn prepare(&mut self, mut wanted: Vec<Preparation>) {
        for (log, reply) in wanted.split_off(wanted.len().min(MAX_PREPARED_IN_A_ROUND)) {
            log.submit(Job::Prepare(log.clone(), reply));
        }
        let mut completed = Vec::new();
        for (log, reply) in wanted {
            match self.complete_for_sleep(&log) {
                Ok(()) => completed.push((log, reply)),
                Err(error) => {
                    self.directory.fail_if_broken(&error);
                    let _ = reply.send(Err(error));
                }
            }
        }
        if !completed.is_empty() {
            self.sleep_syncer.submit(completed);
        }
    }

    fn complete_for_sleep(&self, log: &Arc<Log>) -> Result<(), StorageError> {
        self.directory.check_online()?;
        let state = log.state();
        let is_here = Arc::ptr_eq(&log.directory(), &self.directory);
        if !is_here || state.mode != LogMode::Open || state.is_being_written() {
            return Err(StorageError::Busy);
        }
        let snapshot_before = state.snapshot_end;
        drop(state);
        self.complete(log)?;
        let newest = log.state().snapshot_end;
        if newest == snapshot_before || snapshot_before < Offset::ZERO {
            return Ok(());
        }
        // Each sleep would leave another snapshot. Those at the bases of segments stay.
        let folder = log.folder();
        for offset in names::bases(&folder.list()?, FileKind::Snapshot) {
            if offset < newest && log.state().segment_mut(offset).is_none() {
                folder.remove(&names::file(offset, FileKind::Snapshot))?;
            }
        }
        Ok(())
    }
}

/// Starts the thread that syncs completed logs. All that wait share its syncs.
pub(super) fn start_syncer(directory: Arc<Directory>) -> Worker<Vec<Preparation>> {
    let host = directory.context.host.clone();
    // A strong reference would keep the directory locked for longer than its writer does.
    let directory = Arc::downgrade(&directory);
    host.essential_worker(&host.tasks, "log-sleeper", move |rounds: Vec<Vec<Preparation>>| {
        let Some(directory) = directory.upgrade() else { return };
        let (logs, replies): (Vec<_>, Vec<_>) = rounds.into_iter().flatten().unzip();
        let synced = sync(&directory, &logs).inspect_err(|error| directory.fail_if_broken(error));
        let result = synced.and_then(|()| directory.check_online());
        replies.into_iter().for_each(|reply| _ = reply.send(result.clone()));
    })
}

fn sync(directory: &Directory, logs: &[Arc<Log>]) -> Result<(), StorageError> {
    directory.check_online()?;
    let mut syncs = FileSyncs::default();
    for log in logs {
        match remove_deleted_files(log) {
            Ok(()) => close::add_completed(&mut syncs, log),
            // The log was deleted or moved, so it will not sleep.
            Err(StorageError::Replaced) => {}
            Err(error) => return Err(error),
        }
    }
    if Planted::AsleepBeforeSync.is_here() {
        return Ok(());
    }
    directory.sync_in_background(syncs)?;
    directory.sync_names()
}

/// Removes the files that wait for `file.delete.delay.ms`: after a restart they would stay until the log wakes.
fn remove_deleted_files(log: &Log) -> Result<(), StorageError> {
    let folder = log.folder();
    let names = folder.list()?;
    names
        .iter()
        .filter(|name| names::is_deleted_segment(name))
        .try_for_each(|name| folder.remove(name))
}
