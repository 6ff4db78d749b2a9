//! Checks the partition folders of a log directory that are symbolic links, before the start opens any.

use std::path::{Path, PathBuf};

use millrace_host::Disk;
use millrace_host::disk::DirectoryEntry;

use crate::error::{IoContext, StorageError};
use crate::files::Folder;
use crate::names::{self, DELETED_DIRECTORY, FUTURE_DIRECTORY, STRAY_DIRECTORY};
use crate::settings::LogDirectory;

/// A link with the name of a log's folder.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Link {
    /// The name is that of a folder which is deleted or set aside. Such a link loses to any other.
    is_retired: bool,
    path: PathBuf,
    target: PathBuf,
}

/// Removes those links among the `entries` of `root` whose targets the node also finds under another path. Otherwise
/// the start would take the two paths for two copies, and the removal of one would remove the files of both.
///
/// # Errors
/// As [`check_targets`].
pub(crate) fn check(
    root: &Folder,
    entries: &mut Vec<DirectoryEntry>,
    directories: &[LogDirectory],
) -> Result<(), StorageError> {
    let disk = &*root.disk;
    check_targets(root, entries)?;
    let own = links_among(disk, &root.path, entries);
    if own.is_empty() {
        return Ok(());
    }
    let paths = || directories.iter().map(|directory| &directory.path);
    let homes = Vec::from_iter(paths().filter_map(|path| disk.real_path(path).ok()));
    let links_in = |path: &PathBuf| links_among(disk, path, &disk.list(path).unwrap_or_default());
    let all = Vec::from_iter(paths().flat_map(links_in));
    for link in own {
        let is_at_home = homes.iter().any(|home| link.target.parent() == Some(home));
        let name = link.target.file_name().and_then(|name| name.to_str());
        let is_listed = is_at_home && name.is_some_and(is_log_folder);
        if is_listed || all.iter().any(|other| other.target == link.target && *other < link) {
            tracing::info!(link = %link.path.display(), target = %link.target.display(), "removing a symbolic link, since the broker finds its target without it; no record is affected");
            disk.remove_file(&link.path).doing("removing", &link.path)?;
            root.sync()?;
            entries.retain(|entry| Some(entry.name.as_ref()) != link.path.file_name());
        }
    }
    Ok(())
}

/// Fails if the link of a partition has no target. Its disk is probably not mounted. Without that disk, a replay would
/// drop the partition's entries in the journal, and a decryption would remove the keys of its segments.
pub(crate) fn check_targets(root: &Folder, entries: &[DirectoryEntry]) -> Result<(), StorageError> {
    let is_broken = |entry: &&DirectoryEntry| {
        entry.is_link && !entry.is_directory && names::parse_partition(&entry.name).is_some()
    };
    if let Some(broken) = entries.iter().find(is_broken) {
        return Err(StorageError::Offline(format!(
            "{} is a symbolic link whose target is missing. Mount the disk that has the partition's directory, \
             and try again. If that disk is lost, remove the link",
            root.path.join(&broken.name).display()
        )));
    }
    Ok(())
}

fn links_among(disk: &dyn Disk, directory: &Path, entries: &[DirectoryEntry]) -> Vec<Link> {
    let link = |entry: &DirectoryEntry| {
        let path = directory.join(&entry.name);
        let target = disk.real_path(&path).ok()?;
        Some(Link { is_retired: names::parse_partition(&entry.name).is_none(), path, target })
    };
    entries
        .iter()
        .filter(|entry| entry.is_link && is_log_folder(&entry.name))
        .filter_map(link)
        .collect()
}

fn is_log_folder(name: &str) -> bool {
    let suffixes = [DELETED_DIRECTORY, FUTURE_DIRECTORY, STRAY_DIRECTORY];
    names::parse_partition(name).is_some() || suffixes.iter().any(|suffix| name.ends_with(suffix))
}
