//! The empty file `.millrace-only-voter`, which says that the logs beside it may be from another history.
//!
//! A node that goes back to a time when it was the only voter leads, and commits records by itself. Its
//! leader epochs and high watermarks then look sound, and mean nothing to the others. So each log directory
//! has the file while its node is the only voter. A node that finds the file, and has not started as
//! the only voter, never saw its quorum grow. Its metadata was replaced, and its logs must be too.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_host::{Disk, log_limited};

use crate::node::Node;

const NAME: &str = ".millrace-only-voter";

/// The file in all log directories of a node.
pub(super) struct OnlyVoterMark {
    node: Arc<Node>,
    /// Whether all directories have the file, or none; `None` if only some have it.
    exists: Option<bool>,
    /// The logs may be from another history, and are not set aside yet.
    pub(super) has_foreign_logs: bool,
}

impl OnlyVoterMark {
    /// Looks for the file at the start of a node.
    pub(super) async fn find(node: &Arc<Node>) -> OnlyVoterMark {
        let (disk, directories) = (node.host.disk.clone(), online_directories(node));
        let look = move || Vec::from_iter(directories.iter().map(|at| disk.exists(&at.join(NAME))));
        let found = node.host.tasks.blocking(look).await;
        let is_found = found.contains(&true);
        OnlyVoterMark {
            node: node.clone(),
            exists: (!found.contains(&!is_found)).then_some(is_found),
            has_foreign_logs: is_found && !node.quorum.started_as_only_voter(),
        }
    }

    /// Writes or removes the file, durably, if the voters have changed.
    pub(super) async fn update(&mut self) {
        let is_wanted = self.has_foreign_logs || self.node.quorum.is_only_voter();
        if self.exists == Some(is_wanted) {
            return;
        }
        let (disk, directories) = (self.node.host.disk.clone(), online_directories(&self.node));
        let change = move || {
            let mut has_worked = true;
            for directory in directories {
                if let Err(error) = set(&*disk, &directory, is_wanted) {
                    let directory = directory.display();
                    log_limited!(warn, directory, %directory, %error, "cannot change {NAME}; check the disk");
                    has_worked = false;
                }
            }
            has_worked
        };
        self.exists = self.node.host.tasks.blocking(change).await.then_some(is_wanted);
    }
}

fn online_directories(node: &Node) -> Vec<PathBuf> {
    let directories = node.broker().store.directories().into_iter();
    directories.filter(|found| found.offline().is_none()).map(|found| found.path).collect()
}

fn set(disk: &dyn Disk, directory: &Path, is_wanted: bool) -> io::Result<()> {
    let path = directory.join(NAME);
    if is_wanted {
        disk.open(&path, OpenMode::Create)?;
    } else if disk.exists(&path) {
        disk.remove_file(&path)?;
    }
    disk.open_directory(directory)?.sync()
}
