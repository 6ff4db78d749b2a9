//! Objects as files below a folder.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_host::disk::{read_file, replace_file};
use millrace_host::{Disk, Host};
use millrace_tools::failure::Failure;

use super::{Listed, Listing};
use crate::limits::MAX_OBJECT_BYTES;

/// A folder, which need not exist yet.
pub struct Folder {
    host: Host,
    root: PathBuf,
}

impl Folder {
    /// The folder at a path.
    pub fn new(host: &Host, path: &str) -> io::Result<Folder> {
        Ok(Folder { host: host.clone(), root: std::path::absolute(path)? })
    }

    /// Creates and locks the folder. The lock ends with the process at the latest.
    pub fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        create_directory(&*self.host.disk, &self.root)?;
        self.host.disk.lock(&self.root.join("lock")).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => {
                io::Error::other("another backup is running; wait for its end")
            }
            _ => error,
        })
    }

    /// Runs `work` with the path of a key, on a thread that may wait for the disk.
    pub async fn run<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&dyn Disk, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let disk = self.host.disk.clone();
        let path = self.root.join(key);
        Ok(self.host.tasks.blocking(move || work(&*disk, &path)).await?)
    }
}

/// A file, if it exists.
pub fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<Bytes>> {
    match read_file(disk, path, MAX_OBJECT_BYTES as u64) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        content => Ok(Some(content?.into())),
    }
}

/// Writes and syncs a file, unless it exists. The caller holds the folder's lock.
pub fn create(disk: &dyn Disk, path: &Path, content: Bytes) -> io::Result<bool> {
    if disk.exists(path) {
        return Ok(false);
    }
    create_directory(disk, parent(path)?)?;
    replace_file(disk, path, content).map(|()| true)
}

/// The files below a directory whose own key is `prefix`.
pub fn list(disk: &dyn Disk, path: &Path, prefix: &str) -> io::Result<Listing> {
    let entries = match disk.list(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries?,
    };
    let mut listing = Listing::new();
    for entry in entries {
        let key = format!("{prefix}{}", entry.name);
        if entry.is_directory {
            listing.extend(list(disk, &path.join(entry.name), &format!("{key}/"))?);
            continue;
        }
        let found = match std::fs::metadata(path.join(entry.name)) {
            // A restore holds no lock, so a backup may prune or rename meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            found => found?,
        };
        let stamp = format!("{}.{:09}", found.mtime(), found.mtime_nsec());
        listing.insert(key, Listed { bytes: Some(found.len()), stamp: Some(stamp) });
    }
    Ok(listing)
}

/// Deletes a file durably, and its directory if that is empty then.
pub fn delete(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let directory = disk.open_directory(parent(path)?)?;
    disk.remove_file(path)?;
    directory.sync()?;
    // Unlike `Disk::remove_directory`, this fails while the directory has files.
    let _ = std::fs::remove_dir(parent(path)?);
    Ok(())
}

/// Creates a directory and those above it, so that their names survive a power cut.
fn create_directory(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.exists(path) {
        return Ok(());
    }
    create_directory(disk, parent(path)?)?;
    disk.create_directories(path)?;
    disk.open_directory(parent(path)?)?.sync()
}

fn parent(path: &Path) -> io::Result<&Path> {
    path.parent().ok_or_else(|| ErrorKind::InvalidInput.into())
}
