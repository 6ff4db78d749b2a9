//! The file `millrace.only-voter`, which says that the logs beside it may be from another history.
//!
//! A node that goes back to a time when it was the only voter leads, and commits records by itself. Its
//! leader epochs and high watermarks then look sound, and mean nothing to the others. So each log directory
//! has the file while its node is the only voter. The metadata folder gets its own file first, and loses it last.
//! If only a log directory has a file, the metadata was replaced, and the logs must be too.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::disk::create_marker;
use millrace_host::{Disk, log_limited};
use millrace_quorum::ONLY_VOTER_FILE;

use millrace_data_path::node::Node;

const NAME: &str = "millrace.only-voter";

/// The content of each file. Only its existence counts.
const LINE: &str =
    "The data beside this file is from a time when this node was the only voter of its cluster.";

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
        let paths = paths(node);
        let look = move || Vec::from_iter(paths.iter().map(|path| disk.exists(path)));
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
        let mut paths = paths(&self.node);
        if !is_wanted {
            // An offline directory may return with its file.
            if paths.len() <= self.node.broker().store.directories().len() {
                paths.remove(0);
            }
            paths.reverse();
        }
        let change = move || {
            paths.iter().all(|path| {
                let changed = set(&*disk, path, is_wanted).inspect_err(|error| {
                    let path = path.display();
                    log_limited!(warn, path, %error, "cannot change {path}; check the disk");
                });
                changed.is_ok()
            })
        };
        self.exists = self.node.host.tasks.blocking(change).await.then_some(is_wanted);
    }
}

/// The file in the folder of the metadata, and then those in the log directories that are online.
fn paths(node: &Node) -> Vec<PathBuf> {
    let directories = node.broker().store.directories().into_iter();
    let online =
        directories.filter(|found| found.offline().is_none()).map(|found| found.path.join(NAME));
    [node.quorum.folder().join(ONLY_VOTER_FILE)].into_iter().chain(online).collect()
}

fn set(disk: &dyn Disk, path: &Path, is_wanted: bool) -> io::Result<()> {
    let folder = path.parent().expect("the file is in a folder");
    if is_wanted {
        create_marker(disk, path, LINE)?;
    } else if disk.exists(path) {
        // Logs that were set aside must not return without the file.
        disk.open_directory(folder)?.sync()?;
        disk.remove_file(path)?;
    }
    disk.open_directory(folder)?.sync()
}
