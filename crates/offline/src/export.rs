//! `millrace storage export`: gives the directories of a node the files of release 0.4.0, so that it can go back.
//!
//! The store exports a log directory when it closes and finds a request there. So the command only leaves requests
//! for a running node. For a stopped one it also opens and closes the store.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millrace_command_support::failure::Failure;
use millrace_host::disk::encrypted::EncryptedDisk;
use millrace_host::encryption::MasterKeys;
use millrace_host::{Disk, Host, disk};
use millrace_model::{BrokerEpoch, DirectoryId, Offset, PartitionId};
use millrace_storage::legacy::{self, EXPORT_REQUEST};
use millrace_storage::{
    LogDirectory, MetaProperties, OwnRuns, StorageError, Store, StoreEvents, StoreOptions,
};

use crate::convert;
use crate::keys::{self, NodeKeys};

/// Longer than the command runs, and than any producer is remembered.
const A_CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The directories of one node.
pub struct Directories {
    /// The log directories; none on a node that is only a controller.
    pub logs: Vec<PathBuf>,
    /// The log directories and the metadata directory.
    pub all: Vec<PathBuf>,
}

struct NoEvents;

impl StoreEvents for NoEvents {
    fn durable(&self, _progress: &[(PartitionId, Offset)]) {}

    fn offline(&self, _directory: DirectoryId, _why: &str) {}
}

impl Directories {
    /// Whether the node has logs, and 0.4.0 can read all of them.
    ///
    /// # Errors
    /// If a directory is not formatted, or its disk fails.
    pub fn are_exported(&self, disk: &dyn Disk) -> Result<bool, Failure> {
        self.all.iter().try_for_each(|path| identity(disk, path).map(drop))?;
        Ok(!self.logs.is_empty() && self.unexported(disk)?.is_empty())
    }

    /// Has a running node export its directories at its next clean shutdown.
    ///
    /// # Errors
    /// If a directory cannot be written.
    pub fn request(&self, disk: &dyn Disk) -> Result<(), Failure> {
        self.all.iter().try_for_each(|path| request(disk, path))
    }

    /// Withdraws a request, and returns whether there was one.
    ///
    /// # Errors
    /// If a disk fails.
    pub fn cancel_request(&self, disk: &dyn Disk) -> Result<bool, Failure> {
        self.all.iter().try_fold(false, |found, path| Ok(remove_request(disk, path)? || found))
    }

    /// Refuses the export if the node's copy of the metadata shows that 0.4.0 can no longer join.
    ///
    /// # Errors
    /// If the upgrade is finalized, or a key is wrong.
    pub fn check_not_finalized(
        &self,
        metadata: &Path,
        master: Option<MasterKeys>,
    ) -> Result<(), Failure> {
        let keys =
            master.map_or(Ok(NodeKeys::none()), |master| NodeKeys::read(master, &self.all))?;
        // Unreadable metadata must not keep a node from going back.
        let stored = millrace_quorum::inspect::replay(&*keys.disk, metadata);
        if stored.is_ok_and(|stored| stored.image.numbers_erasures()) {
            return Err(Failure::new(
                "The cluster has level 10 of millrace.records.version, so release 0.4.0 cannot join it any more. \
                 Nothing was exported.",
            ));
        }
        Ok(())
    }

    /// Exports the directories of a stopped node.
    ///
    /// # Errors
    /// If a directory is in use, a key is wrong, or a disk fails. The node can still start with this release.
    pub async fn export(&self, host: Host, master: Option<MasterKeys>) -> Result<(), Failure> {
        let disk = host.disk.clone();
        let unexported = self.unexported(&*disk)?;
        if let Some(first) = unexported.first() {
            let options = self.store_options(&unexported, host, master)?;
            let (store, report) = Store::open(options).await.map_err(|error| match error {
                StorageError::Locked(path) => convert::in_use(&path),
                error => failed(first, error),
            })?;
            let requested = match report.offline.first() {
                Some((path, why)) => Err(failed(path, why)),
                None => unexported.iter().try_for_each(|path| request(&*disk, path)),
            };
            let closed = store.close(report.clean_shutdown.unwrap_or(BrokerEpoch(-1))).await;
            requested?;
            closed.map_err(|error| failed(first, error))?;
        }
        self.hide_files(&*disk)
    }

    /// Completes the export that was requested of a node, if any, when the node has stopped.
    ///
    /// # Errors
    /// If a disk fails.
    pub fn complete(&self, disk: &dyn Disk) -> Result<(), Failure> {
        let is_requested = self.all.iter().any(|path| disk.exists(&path.join(EXPORT_REQUEST)));
        let is_exported = |path: &PathBuf| legacy::is_exported(disk, path).unwrap_or(false);
        if is_requested && self.logs.iter().all(is_exported) {
            self.hide_files(disk)
        } else {
            Ok(())
        }
    }

    fn unexported(&self, disk: &dyn Disk) -> Result<Vec<&Path>, Failure> {
        let mut paths = Vec::new();
        for path in &self.logs {
            if !legacy::is_exported(disk, path).map_err(|error| failed(path, error))? {
                paths.push(path.as_path());
            }
        }
        Ok(paths)
    }

    /// The last step, which also covers the metadata directory.
    fn hide_files(&self, disk: &dyn Disk) -> Result<(), Failure> {
        for path in &self.all {
            legacy::hide_files(disk, path).map_err(|error| failed(path, error))?;
            remove_request(disk, path)?;
        }
        Ok(())
    }

    /// A store of the directories `paths` that neither deletes nor rewrites a record.
    fn store_options(
        &self,
        paths: &[&Path],
        mut host: Host,
        master: Option<MasterKeys>,
    ) -> Result<StoreOptions, Failure> {
        let disk = host.disk.clone();
        if let Some(master) = master {
            let all = keys::read_all(&*disk, &master, &self.all)?.into_iter().flatten().collect();
            host.disk = Arc::new(EncryptedDisk::new(disk.clone(), all, host.random.clone()));
        }
        let mut directories = Vec::new();
        for path in paths.iter().copied() {
            // An export that was interrupted may have hidden the runs.
            legacy::show_hidden_files(&*disk, path).map_err(|error| failed(path, error))?;
            let id = identity(&*disk, path)?.directory_id.unwrap_or_default();
            directories.push(LogDirectory { path: path.to_owned(), id });
        }
        let mut options = StoreOptions::new(directories, host, Arc::new(NoEvents));
        let known = millrace_quorum::store_runs(&*disk, &self.all);
        options.runs = OwnRuns { current: 0, known: Some(known) };
        options.default_settings.delete = false;
        options.cleaner.enabled = false;
        options.scrub_bytes_per_second = 0;
        options.initial_task_delay = A_CENTURY;
        options.producer_expiration = A_CENTURY;
        Ok(options)
    }
}

fn identity(disk: &dyn Disk, path: &Path) -> Result<MetaProperties, Failure> {
    let found = MetaProperties::read(disk, path).map_err(|error| failed(path, error))?;
    found.ok_or_else(|| Failure::new(format!("The directory {} is not formatted.", path.display())))
}

fn request(disk: &dyn Disk, path: &Path) -> Result<(), Failure> {
    let line = "The next clean shutdown exports this directory for release 0.4.0. Remove this file to cancel that.";
    let made = disk::create_marker(disk, &path.join(EXPORT_REQUEST), line);
    made.and_then(|()| disk.open_directory(path)?.sync()).map_err(|error| failed(path, error))
}

/// Returns whether there was a request.
fn remove_request(disk: &dyn Disk, path: &Path) -> Result<bool, Failure> {
    let request = path.join(EXPORT_REQUEST);
    if !disk.exists(&request) {
        return Ok(false);
    }
    let removed = disk.remove_file(&request).and_then(|()| disk.open_directory(path)?.sync());
    removed.map(|()| true).map_err(|error| failed(path, error))
}

fn failed(path: &Path, why: impl Display) -> Failure {
    Failure::new(format!(
        "Cannot export {}: {why}; correct that and run the command again, or start the node with \
         this release.",
        path.display()
    ))
}
