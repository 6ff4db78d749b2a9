//! Partition directories that failed to open. They are kept until replication confirms that another
//! replica has the data.

use std::sync::atomic::Ordering;

use millrace_model::{PartitionId, TopicName};
use tokio::sync::oneshot;

use super::making::MakerJob;
use super::{OpenDirectory, Store, StoreInner};
use crate::checkpoints;
use crate::directory::{Closed, Directory};
use crate::error::{IfExists, OpenFailure, StorageError};
use crate::names::{self, LogName, STRAY_DIRECTORY};

impl Store {
    /// Why the directory of this partition failed to open; `None` if it did not. A log
    /// whose directory is missing counts as damaged.
    pub fn unusable(&self, topic: &TopicName, index: i32) -> Option<OpenFailure> {
        let name = (topic.clone(), index);
        let mut directories = self.0.working_directories();
        if directories.any(|directory| !directory.table.lock().missing_named(&name).is_empty()) {
            return Some(OpenFailure::Damaged);
        }
        self.0.unusable.lock().get(&name)?.flaw
    }

    /// The partitions whose directories failed to open.
    pub fn failed_partitions(&self) -> Vec<(TopicName, i32)> {
        let mut names: Vec<LogName> = self.0.unusable.lock().keys().cloned().collect();
        for directory in self.0.working_directories() {
            names.extend(directory.table.lock().missing().map(|(name, _)| name.clone()));
        }
        names
    }

    /// Renames the directory of a partition that failed to open with `-stray`, if there is one. Its
    /// files stay. If the directory is missing, forgets that it had records.
    pub async fn rename_failed_to_stray(
        &self,
        topic: &TopicName,
        index: i32,
    ) -> Result<(), StorageError> {
        let key = (topic.clone(), index);
        let (reply, done) = oneshot::channel();
        self.0.makers.of(topic, index).submit(MakerJob::GiveUp(key, reply));
        done.await.unwrap_or_else(|_| Err(StorageError::closed()))
    }
}

impl StoreInner {
    /// Drops the rows of this name that have no folder, but for that of the partition `kept`.
    pub(super) fn forget_missing(&self, name: &LogName, kept: Option<PartitionId>) {
        for directory in self.working_directories() {
            let missing = directory.table.lock().missing_named(name);
            missing
                .into_iter()
                .filter(|id| Some(*id) != kept)
                .for_each(|id| directory.drop_row(id));
        }
    }

    /// Runs on the maker of the name, so no new folder can take the name meanwhile.
    pub(super) fn rename_failed_to_stray(&self, key: &LogName) -> Result<(), StorageError> {
        if self.closed.load(Ordering::SeqCst) {
            return Err(StorageError::closed());
        }
        self.forget_missing(key, None);
        if !self.unusable.lock().contains_key(key) {
            return Ok(());
        }
        // Just after a move, the checkpoints of two directories name a log.
        for OpenDirectory { directory, .. } in &self.directories {
            if directory.kept.lock().get(key) == Some(&Closed::Damaged) {
                directory.stop_keeping(key);
                set_aside(directory, key).inspect_err(|_| {
                    directory.kept.lock().insert(key.clone(), Closed::Damaged);
                })?;
            }
        }
        self.unusable.lock().remove(key);
        Ok(())
    }
}

/// Removes the checkpoint entries of a log that is given up, and then renames its folder, if it has one.
fn set_aside(directory: &Directory, key: &LogName) -> Result<(), StorageError> {
    let path = directory.path.join(names::partition(&key.0, key.1));
    if let Err(error) = checkpoints::write_departure(directory, key) {
        // On a full disk the next checkpoint removes them.
        directory.fail_if_broken(&error);
    }
    let aside = directory.retired_path(key, STRAY_DIRECTORY);
    if let Some(aside) = directory.rename(&path, aside).if_exists()? {
        tracing::warn!(path = %aside.display(), "renamed a partition directory that could not be opened; it can be deleted when the partition is in sync");
    }
    Ok(())
}
