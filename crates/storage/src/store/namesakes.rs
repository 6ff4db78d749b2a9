//! Folders that take the name of a new log, and that the start did not open. An outdated row may have hidden
//! such a folder, or an operator has put it back while the broker ran. It is opened as a start would open it.

use std::path::Path;
use std::sync::Arc;

use millrace_host::log_grouped;
use millrace_model::{PartitionId, TopicName};

use super::open::PartitionDirectory;
use super::{OpenDirectory, Store, StoreInner, recovery};
use crate::directory::Closed;
use crate::error::{FailedLog, OpenFailure, StorageError};
use crate::names::{self, LogName};
use crate::text_files;

/// A log that is being deleted or set aside.
#[derive(Debug, Default)]
pub(super) struct Leaving {
    /// How many calls have begun that, and have not succeeded.
    pub(super) calls: usize,
    /// The name of its folder, while that is about to be renamed.
    pub(super) name: Option<LogName>,
}

impl Store {
    /// The awake log that has the folder name of partition `id`, and belongs to another topic.
    pub fn namesake(&self, id: PartitionId, topic: &TopicName) -> Option<PartitionId> {
        let name = (topic.clone(), id.index);
        let named = self.0.working_directories().filter_map(|found| found.log_named(&name));
        named.map(|log| log.id()).find(|other| *other != id)
    }
}

impl StoreInner {
    /// Opens the folder of this name, unless the store knows it. Runs on the maker of the name.
    pub(super) fn open_if_unknown(
        &self,
        open: &OpenDirectory,
        name: &LogName,
    ) -> Result<(), StorageError> {
        let directory = &open.directory;
        let disk = self.context.host.disk.as_ref();
        let path = directory.path.join(names::partition(&name.0, name.1));
        // In the order in which a log passes these states: it is awake, sleeps, leaves, and is renamed.
        let is_kept = directory.kept.lock().contains_key(name);
        let is_known =
            is_kept || directory.log_named(name).is_some() || self.is_held_or_leaving(&path, name);
        if is_known || !disk.exists(&path) {
            return Ok(());
        }
        log_grouped!(
            warn,
            path.display(),
            "a directory already exists at the path of a new replica; recovering it as after a \
             crash"
        );
        directory.kept.lock().insert(name.clone(), Closed::Damaged);
        self.open_found_folder(open, name.clone(), None)
    }

    /// Opens an unusable folder of this name as the log of `id`, if nothing in it names another partition.
    pub(super) fn open_as(
        &self,
        open: &OpenDirectory,
        name: &LogName,
        id: PartitionId,
    ) -> Result<(), StorageError> {
        let is_nameless = |failed: &FailedLog| failed.id.is_none();
        let is_wanted = self.unusable.lock().get(name).is_some_and(is_nameless);
        if is_wanted && open.directory.has_unopened(name) {
            self.open_found_folder(open, name.clone(), Some(id))?;
        }
        Ok(())
    }

    /// Whether the partition in `folder` has a log or a row, or is leaving. The name counts too, since the
    /// folder's identity can be lost or another one.
    fn is_held_or_leaving(&self, folder: &Path, name: &LogName) -> bool {
        let topic = text_files::topic_of_folder(&self.context.folder(folder));
        let owner = topic.ok().flatten().map(|topic| PartitionId { topic, index: name.1 });
        let is_its = |(id, log): (&PartitionId, &Leaving)| {
            Some(*id) == owner || log.name.as_ref() == Some(name)
        };
        owner.is_some_and(|id| !matches!(self.find(id), (None, None)))
            || self.leaving.lock().iter().any(is_its)
    }

    /// Opens a folder that its directory keeps as damaged. If that fails, the folder counts as unusable.
    pub(super) fn open_found_folder(
        &self,
        open: &OpenDirectory,
        key: LogName,
        expected: Option<PartitionId>,
    ) -> Result<(), StorageError> {
        let directory = &open.directory;
        let path = directory.path.join(names::partition(&key.0, key.1));
        let folder = Arc::new(self.context.folder(path.clone()));
        let named = PartitionDirectory { folder, key, expected };
        match self.open_now(open, &named, false) {
            Ok(()) => {
                self.unusable.lock().remove(&named.key);
                directory.stop_keeping(&named.key);
            }
            Err(error) if error.is_disk_failure() => {
                directory.fail(&error);
                return Err(error);
            }
            Err(error) => {
                let why = error.to_string();
                recovery::report_failure(&path, &why);
                let failed = FailedLog { id: None, path, flaw: Some(OpenFailure::Damaged), why };
                self.unusable.lock().insert(named.key, failed);
            }
        }
        Ok(())
    }
}
