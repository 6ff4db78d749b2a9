//! Deleted files. They stay under another name for `file.delete.delay.ms`, so that an operator can
//! take them back, and are then removed. A full disk removes them at once.

use std::collections::BTreeMap;
use std::path::PathBuf;

use millrace_host::Disk;
use tokio::time::Instant;

use crate::error::{IfExists, IoContext, StorageError};

/// Largest number of renamed files and directories in one log directory; further ones are removed
/// at once.
const MAX_WAITING: usize = 100_000;

/// The renamed files and directories of one log directory.
#[derive(Debug, Default)]
pub(crate) struct Trash {
    waiting: BTreeMap<(Instant, PathBuf), Kind>,
}

/// What a path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    File,
    Directory,
}

pub(crate) type TrashItem = (PathBuf, Kind);

impl Trash {
    /// Whether the trash has room for another item.
    pub(crate) fn takes_more(&self) -> bool {
        self.waiting.len() < MAX_WAITING
    }

    /// When the oldest item must be removed.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.waiting.first_key_value().map(|((due, _), _)| *due)
    }

    pub(crate) fn add(&mut self, due: Instant, path: PathBuf, kind: Kind) {
        self.waiting.insert((due, path), kind);
    }

    /// The folders of deleted logs.
    pub(crate) fn folders(&self) -> Vec<PathBuf> {
        let folders = self.waiting.iter().filter(|(_, kind)| **kind == Kind::Directory);
        folders.map(|((_, path), _)| path.clone()).collect()
    }

    /// Takes out what is due. If the disk is full, everything is due.
    pub(crate) fn take_due(&mut self, now: Instant, is_full: bool) -> Vec<TrashItem> {
        let mut due = Vec::new();
        while let Some(first) = self.waiting.first_entry()
            && (is_full || first.key().0 <= now)
        {
            let ((_, path), kind) = first.remove_entry();
            due.push((path, kind));
        }
        due
    }
}

/// Removes files and directories. A missing one is no error.
pub(crate) fn remove(disk: &dyn Disk, items: &[TrashItem]) -> Result<(), StorageError> {
    for (path, kind) in items {
        let removed = match kind {
            Kind::File => disk.remove_file(path),
            Kind::Directory => disk.remove_directory(path),
        };
        removed.doing("removing", path).if_exists()?;
    }
    Ok(())
}

/// The bytes of the files in these folders. What has been removed meanwhile counts as empty.
pub(crate) fn size_of(disk: &dyn Disk, folders: &[PathBuf]) -> u64 {
    let files = folders.iter().flat_map(|folder| {
        disk.list(folder).unwrap_or_default().into_iter().map(|entry| folder.join(entry.name))
    });
    files.filter_map(|file| disk.stat(&file).ok()).map(|(bytes, _)| bytes).sum()
}
