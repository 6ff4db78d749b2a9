//! Each directory of a node names all directories that the node had at its last start.
//!
//! The mount point of a missing disk looks like a new directory. Only its neighbours can tell the
//! two apart. Kafka and older releases ignore the file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use millrace_config::{Config, ConfigError, refuse};
use millrace_host::Disk;
use millrace_host::disk::{read_file, replace_file};
use millrace_model::DirectoryId;
use millrace_model::limits::MAX_DIRECTORY_LIST_BYTES;
use millrace_quorum::METADATA_FOLDER;

/// A line for each directory: its id, a space, and its path. The line [`END`] follows.
const FILE: &str = "millrace.directories";

/// Shows that the file was not cut.
const END: &str = "end\n";

/// Directories by their ids.
type Directories = BTreeMap<DirectoryId, PathBuf>;

/// What the formatted directories of a starting node know.
#[derive(Default)]
pub(super) struct Neighbours {
    /// The directories that the node had, without those that this start has found.
    lacking: Directories,
    /// Whether the node has run, and none of its directories has the list.
    is_unknown: bool,
}

impl Neighbours {
    /// Reads the lists in the formatted directories. Waits for the disk.
    pub(super) fn read(disk: &dyn Disk, formatted: &[(PathBuf, Option<DirectoryId>)]) -> Self {
        let lists = Vec::from_iter(formatted.iter().filter_map(|(path, _)| read_list(disk, path)));
        let has_run = |path: &Path| {
            [".lock", METADATA_FOLDER].iter().any(|name| disk.exists(&path.join(name)))
        };
        let is_unknown = lists.is_empty() && formatted.iter().any(|(path, _)| has_run(path));
        let mut lacking = Directories::from_iter(lists.into_iter().flatten());
        lacking.retain(|id, _| formatted.iter().all(|(_, found)| *found != Some(*id)));
        Neighbours { lacking, is_unknown }
    }

    /// Refuses to format `empty` if it may be the mount point of a directory that the node had.
    /// A directory that has failed is not missing.
    pub(super) fn check_is_new(
        &self,
        config: &Config,
        cluster_id: &str,
        empty: &[PathBuf],
        unusable: &[(PathBuf, String)],
    ) -> Result<(), ConfigError> {
        let missing = self.lacking.values().filter(|path| !is_among(unusable, path));
        let missing = Vec::from_iter(missing);
        let suspect = empty.iter().find(|path| missing.contains(path)).or_else(|| empty.first());
        let Some(suspect) = suspect else { return Ok(()) };
        let why = match missing.first() {
            Some(_) if missing.contains(&suspect) => "this node had data there".to_owned(),
            Some(path) => format!("this node lacks its directory {}", path.display()),
            None if self.is_unknown => "this node may have had data there".to_owned(),
            None => return Ok(()),
        };
        let is_dynamic = config.is_controller && config.quorum_voters.is_empty();
        let joining = if is_dynamic { " --no-initial-controllers" } else { "" };
        refuse(format!(
            "The directory {} is not formatted, and {why}; mount the disk, or if it is new or was \
             replaced, run: millrace format --ignore-formatted{joining} --cluster-id={cluster_id} \
             -c server.properties",
            suspect.display()
        ))
    }

    /// Writes the list into each directory in use, unless it is there. A directory that has failed
    /// stays in the list. One that was replaced, or dropped from the settings, leaves it. Waits for
    /// the disk.
    pub(super) fn record(
        self,
        disk: &dyn Disk,
        in_use: &Directories,
        unusable: &[(PathBuf, String)],
    ) {
        let (mut all, gone): (Directories, Directories) =
            self.lacking.into_iter().partition(|(_, path)| is_among(unusable, path));
        for (id, path) in gone {
            tracing::warn!(path = %path.display(), %id, "this node no longer has a directory that it had at its last start; replicas that were not moved to another directory are fetched again where other brokers have them");
        }
        all.extend(in_use.clone());
        let outdated = in_use.values().filter(|path| read_list(disk, path).as_ref() != Some(&all));
        let outdated = Vec::from_iter(outdated);
        // A power cut must not take away a new directory that a list names.
        for parent in outdated.iter().flat_map(|path| path.ancestors().skip(1)) {
            // The node may lack the right to open a folder that it has not made.
            let _ = disk.open_directory(parent).and_then(|parent| parent.sync());
        }
        let lines = all.iter().map(|(id, path)| format!("{id} {}\n", path.display()));
        let text = String::from_iter(lines) + END;
        for path in outdated {
            // A node must start on a full disk too.
            if let Err(error) = replace_file(disk, &path.join(FILE), text.clone().into()) {
                tracing::warn!(path = %path.display(), %error, "cannot write the list of this node's directories; the next start tries again");
            }
        }
    }
}

fn is_among(unusable: &[(PathBuf, String)], path: &Path) -> bool {
    unusable.iter().any(|(failed, _)| failed == path)
}

/// The list in a directory; `None` if it is missing or unreadable.
fn read_list(disk: &dyn Disk, directory: &Path) -> Option<Directories> {
    let bytes = read_file(disk, &directory.join(FILE), MAX_DIRECTORY_LIST_BYTES).ok()?;
    let entry = |line: &str| {
        let (id, path) = line.split_once(' ')?;
        Some((id.parse().ok()?, PathBuf::from(path)))
    };
    str::from_utf8(&bytes).ok()?.strip_suffix(END)?.lines().map(entry).collect()
}
