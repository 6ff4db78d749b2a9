//! Puts a damaged, missing or foreign `meta.properties` back from its copy `millrace.identity`.

use std::path::{Path, PathBuf};

use millrace_config::Config;
use millrace_host::Disk;
use millrace_host::disk::DirectoryEntry;
use millrace_storage::{MetaProperties, StorageError, legacy};

use super::directories;

/// Restores the identity of each directory whose copy is of this node, and of `cluster_id` if that is known.
/// Whatever remains wrong, the caller reports when it reads the files. Waits for the disk.
pub(super) fn restore_identities(config: &Config, cluster_id: Option<&str>, disk: &dyn Disk) {
    for path in directories(config) {
        // A start tries again, and reports the error.
        let _ = show_hidden_files(disk, &path);
    }
    let id_of = |path: &PathBuf| MetaProperties::read(disk, path).ok()??.directory_id;
    let ids = Vec::from_iter(directories(config).iter().filter_map(id_of));
    let is_of_a_neighbour = |found: &MetaProperties, path: &Path| {
        let is_doubled = ids.iter().filter(|id| Some(**id) == found.directory_id).count() > 1;
        is_doubled && MetaProperties::read_copy(disk, path).is_some_and(|copy| copy != *found)
    };
    for path in directories(config) {
        let why = match MetaProperties::read(disk, &path) {
            Err(error) if !error.is_disk_failure() => error.to_string(),
            Ok(Some(found)) if found.node_id != config.node_id => {
                format!("the file is that of node {}", found.node_id)
            }
            Ok(Some(found)) if is_of_a_neighbour(&found, &path) => {
                "the file is that of another directory".to_owned()
            }
            Ok(None) if has_data(disk, &path) => "the file is missing".to_owned(),
            _ => continue,
        };
        let fits = |copy: &MetaProperties| {
            copy.node_id == config.node_id && cluster_id.is_none_or(|id| id == copy.cluster_id)
        };
        let copy = MetaProperties::read_copy(disk, &path).filter(fits);
        if copy.is_some_and(|copy| copy.write(disk, &path).is_ok()) {
            tracing::warn!(directory = %path.display(), why, "restored meta.properties from its copy; check the disk");
        }
    }
}

/// Gives the files of release 0.4.0 and before their present names. A new directory may not exist yet.
pub(super) fn show_hidden_files(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    if disk.exists(directory) { legacy::show_hidden_files(disk, directory) } else { Ok(()) }
}

/// An operator who empties a directory with `rm -r *` leaves its hidden files. Those of an older release are named
/// `millrace.*` by now. That directory counts as new.
fn has_data(disk: &dyn Disk, directory: &Path) -> bool {
    let is_leftover = |entry: &DirectoryEntry| {
        entry.name.starts_with('.')
            || entry.name == "lost+found"
            || (entry.name.starts_with("millrace.") && !entry.is_directory)
    };
    !disk.list(directory).unwrap_or_default().iter().all(is_leftover)
}

/// Gives each directory the copy of its identity. Waits for the disk.
pub(super) fn keep_copies<'a>(disk: &dyn Disk, directories: impl Iterator<Item = &'a PathBuf>) {
    let read = |path: &'a PathBuf| Some((path, MetaProperties::read(disk, path).ok()??));
    let found = Vec::from_iter(directories.filter_map(read));
    for (path, identity) in &found {
        // If two directories have the same id, one file is wrong, and its copy may be right.
        if found
            .iter()
            .all(|(other, its)| other == path || its.directory_id != identity.directory_id)
        {
            identity.keep_copy(disk, path);
        }
    }
}
