//! Partition directories that failed to open. They are kept until replication confirms that another
//! replica has the data.

use std::path::PathBuf;

use millrace_model::TopicName;

use super::{Store, StoreInner, recovery};
use crate::error::{OpenFailure, StorageError};

/// A partition directory that failed to open.
pub(super) struct FailedPartition {
    pub(super) path: PathBuf,
    pub(super) flaw: OpenFailure,
}

impl Store {
    /// Why the directory of this partition failed to open; `None` if it did not.
    pub fn unusable(&self, topic: &TopicName, index: i32) -> Option<OpenFailure> {
        let unusable = self.0.unusable.lock();
        unusable.get(&(topic.clone(), index)).map(|found| found.flaw)
    }

    /// The partitions whose directories failed to open.
    pub fn failed_partitions(&self) -> Vec<(TopicName, i32)> {
        self.0.unusable.lock().keys().cloned().collect()
    }

    /// Renames the directory of a partition that failed to open with `-stray`, if there is one. Its
    /// files stay.
    pub async fn rename_failed_to_stray(
        &self,
        topic: &TopicName,
        index: i32,
    ) -> Result<(), StorageError> {
        let (inner, key) = (self.0.clone(), (topic.clone(), index));
        let tasks = &self.0.context.host.tasks;
        tasks.blocking(move || inner.rename_failed_to_stray(&key)).await
    }
}

impl StoreInner {
    fn rename_failed_to_stray(&self, key: &(TopicName, i32)) -> Result<(), StorageError> {
        let Some(path) = self.unusable.lock().get(key).map(|found| found.path.clone()) else {
            return Ok(());
        };
        let mut directories = self.directories.iter();
        if let Some(open) = directories.find(|open| path.parent() == Some(&open.directory.path)) {
            recovery::set_aside(&self.context, &open.directory, &path, key)?;
            open.directory.kept.lock().remove(key);
        }
        self.unusable.lock().remove(key);
        Ok(())
    }
}
