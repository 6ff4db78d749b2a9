//! The empty file `.millrace-only-voter`, which says that the logs beside it may be from another history.
//!
//! A node that goes back to a time when it was the only voter leads, and commits records by itself. Its
//! leader epochs and high watermarks then look sound, and mean nothing to the others. So each log directory
//! has the file while its node is the only voter. The metadata folder gets it first, and loses it last. If only
//! a log directory has it, the metadata was replaced, and the logs must be too.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_host::{Disk, log_limited};

use crate::node::Node;

const NAME: &str = ".millrace-only-voter";

/// The file in all directories of a node.
pub(super) struct OnlyVoterMark {
    node: Arc<Node>,
    /// Whether all directories have the file, or none; `None` if only some have it.
    exists: Option<bool>,
    /// The logs may be from another history. They must be set aside before the first update.
    pub(super) has_foreign_logs: bool,
}

impl OnlyVoterMark {
    /// Looks for the file at the start of a node.
    pub(super) async fn find(node: &Arc<Node>) -> OnlyVoterMark {
        let disk = node.host.disk.clone();
        let folders = folders(node);
        let look = move || Vec::from_iter(folders.iter().map(|at| disk.exists(&at.join(NAME))));
        let found = node.host.tasks.blocking(look).await;
        let is_found = found.contains(&true);
        OnlyVoterMark {
            node: node.clone(),
            exists: (!found.contains(&!is_found)).then_some(is_found),
            has_foreign_logs: is_found && !found[0] && !node.quorum.is_only_voter(),
        }
    }

    /// Writes or removes the file, durably, if the voters have changed.
    pub(super) async fn update(&mut self) {
        let is_wanted = self.node.quorum.is_only_voter();
        if self.exists == Some(is_wanted) {
            return;
        }
        let disk = self.node.host.disk.clone();
        let mut folders = folders(&self.node);
        if !is_wanted {
            // An offline directory may return with its file.
            if folders.len() <= self.node.broker().store.directories().len() {
                folders.remove(0);
            }
            folders.reverse();
        }
        let change = move || {
            folders.iter().all(|folder| {
                let changed = set(&*disk, folder, is_wanted).inspect_err(|error| {
                    let folder = folder.display();
                    log_limited!(warn, folder, %folder, %error, "cannot change {NAME}; check the disk");
                });
                changed.is_ok()
            })
        };
        self.exists = self.node.host.tasks.blocking(change).await.then_some(is_wanted);
    }
}

/// The folder of the metadata, and then the log directories that are online.
fn folders(node: &Node) -> Vec<PathBuf> {
    let directories = node.broker().store.directories().into_iter();
    let online = directories.filter(|found| found.offline().is_none()).map(|found| found.path);
    [node.quorum.folder()].into_iter().chain(online).collect()
}

fn set(disk: &dyn Disk, folder: &Path, is_wanted: bool) -> io::Result<()> {
    let path = folder.join(NAME);
    if is_wanted {
        disk.open(&path, OpenMode::Create)?;
    } else if disk.exists(&path) {
        // Logs that were set aside must not return without the file.
        disk.open_directory(folder)?.sync()?;
        disk.remove_file(&path)?;
    }
    disk.open_directory(folder)?.sync()
}
