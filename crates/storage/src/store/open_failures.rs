//! Partition directories that failed to open. They are kept until replication confirms that another
//! replica has the data.

use millrace_model::TopicName;

use super::{Store, StoreInner};
use crate::error::{OpenFailure, StorageError};
use crate::names::{LogName, STRAY_DIRECTORY};

impl Store {
    /// Why the directory of this partition failed to open; `None` if it did not.
    pub fn unusable(&self, topic: &TopicName, index: i32) -> Option<OpenFailure> {
        self.0.unusable.lock().get(&(topic.clone(), index))?.flaw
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
        let key = (topic.clone(), index);
        self.0.blocking(move |store| store.rename_failed_to_stray(&key)).await
    }
}

impl StoreInner {
    fn rename_failed_to_stray(&self, key: &LogName) -> Result<(), StorageError> {
        let Some(path) = self.unusable.lock().get(key).map(|found| found.path.clone()) else {
            return Ok(());
        };
        let mut directories = self.directories.iter();
        if let Some(open) = directories.find(|open| path.parent() == Some(&open.directory.path)) {
            let aside = open.directory.retired_path(key, STRAY_DIRECTORY);
            let aside = open.directory.rename(&path, aside)?;
            tracing::warn!(path = %aside.display(), "renamed a partition directory that could not be opened; it can be deleted when the partition is in sync");
            open.directory.stop_keeping(key);
        }
        self.unusable.lock().remove(key);
        Ok(())
    }
}
