//! Partition directories that failed to open. They are kept until replication confirms that another
//! replica has the data.

use millrace_model::{PartitionId, TopicName};

use super::{Store, StoreInner};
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
        self.0.blocking(move |store| store.rename_failed_to_stray(&key)).await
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

    fn rename_failed_to_stray(&self, key: &LogName) -> Result<(), StorageError> {
        self.forget_missing(key, None);
        let Some(path) = self.unusable.lock().get(key).map(|found| found.path.clone()) else {
            return Ok(());
        };
        let mut directories = self.directories.iter();
        if let Some(open) = directories.find(|open| path.parent() == Some(&open.directory.path)) {
            let aside = open.directory.retired_path(key, STRAY_DIRECTORY);
            if let Some(aside) = open.directory.rename(&path, aside).if_exists()? {
                tracing::warn!(path = %aside.display(), "renamed a partition directory that could not be opened; it can be deleted when the partition is in sync");
            }
            open.directory.stop_keeping(key);
        }
        // Just after a move, the checkpoints of two directories name a log.
        for directory in self.working_directories().filter(|directory| directory.has_unopened(key))
        {
            let folder = directory.path.join(names::partition(&key.0, key.1));
            if !self.context.host.disk.exists(&folder) {
                directory.stop_keeping(key);
            }
        }
        self.unusable.lock().remove(key);
        Ok(())
    }
}
