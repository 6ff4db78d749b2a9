//! Syncs many files and folders in few round trips to the disk.
//!
//! The writing of all files begins at once. When it has ended, the files are synced on several threads. So the file
//! system commits its own journal once for all of them, and the kernel merges their cache flushes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use millrace_host::disk::{self, Cache, OpenMode};
use millrace_host::{Disk, DiskFile};

use crate::error::{IfExists, IoContext, StorageError};
use crate::files::Folder;
use crate::names::MANIFEST;
use crate::segment_files::SegmentFiles;

/// Background work syncs so many files together. More would fill the queue of the disk, and commits would wait.
pub(crate) const BACKGROUND_GROUP: usize = 32;

/// A start syncs so many files together.
pub(crate) const START_GROUP: usize = 256;

/// Files and folders that are synced in no particular order.
///
/// Whatever has left its log by then is skipped, and so is a missing file: reads and starts find that.
#[derive(Default)]
pub(crate) struct FileSyncs {
    files: Vec<SyncTarget>,
    /// They come last, because the sync of a folder commits the file system's journal at once.
    folders: Vec<SyncTarget>,
    /// The folders whose manifests are among the files.
    manifests: BTreeSet<PathBuf>,
}

enum SyncTarget {
    Batches(Arc<SegmentFiles>),
    File(Arc<Folder>, String),
    Names(Arc<Folder>),
}

/// A target whose sync is under way.
struct OpenTarget<'a> {
    target: &'a SyncTarget,
    /// The file with bytes to write.
    file: Option<Arc<dyn DiskFile>>,
}

impl FileSyncs {
    /// Adds the written batches of a segment.
    pub(crate) fn add_batches(&mut self, segment: &Arc<SegmentFiles>) {
        self.files.push(SyncTarget::Batches(segment.clone()));
    }

    /// Adds the content of a file.
    pub(crate) fn add_file(&mut self, folder: &Arc<Folder>, name: impl Into<String>) {
        self.files.push(SyncTarget::File(folder.clone(), name.into()));
    }

    /// Adds the manifest in a folder, unless that was added before.
    pub(crate) fn add_manifest(&mut self, folder: &Arc<Folder>) {
        if self.manifests.insert(folder.path.clone()) {
            self.add_file(folder, MANIFEST);
        }
    }

    /// Adds the names in a folder.
    pub(crate) fn add_names(&mut self, folder: &Arc<Folder>) {
        self.folders.push(SyncTarget::Names(folder.clone()));
    }

    /// Syncs everything, with at most `group_size` files open at a time.
    pub(crate) fn run(self, disk: &dyn Disk, group_size: usize) -> Result<(), StorageError> {
        let mut group = Vec::new();
        for target in self.files.iter().chain(&self.folders) {
            group.extend(target.open()?);
            if group.len() >= group_size {
                sync_group(disk, &std::mem::take(&mut group))?;
            }
        }
        sync_group(disk, &group)
    }
}

fn sync_group(disk: &dyn Disk, group: &[OpenTarget<'_>]) -> Result<(), StorageError> {
    let files = || group.iter().filter_map(|open| Some((open.target, open.file.as_deref()?)));
    if files().count() > 1 {
        files().for_each(|(_, file)| file.begin_writeback(0, 0));
        files().try_for_each(|(target, file)| target.wait_for_writeback(file))?;
    }
    disk::side_by_side(disk, group, OpenTarget::sync)
}

impl SyncTarget {
    /// `None` if the target is gone.
    fn open(&self) -> Result<Option<OpenTarget<'_>>, StorageError> {
        let file = match self {
            SyncTarget::Batches(segment) => Some(segment.unsynced_file()?),
            SyncTarget::File(folder, name) => {
                unless_gone(folder.open(name, OpenMode::Read))?.map(|file| Some(file.handle))
            }
            SyncTarget::Names(_) => Some(None),
        };
        Ok(file.map(|file| OpenTarget { target: self, file }))
    }

    fn wait_for_writeback(&self, file: &dyn DiskFile) -> Result<(), StorageError> {
        match self {
            SyncTarget::Batches(segment) => segment.wait_for_writeback(file),
            SyncTarget::File(folder, name) => {
                folder.in_turn(name, || file.wait_for_writeback(0, 0))
            }
            SyncTarget::Names(_) => Ok(()),
        }
    }
}

impl OpenTarget<'_> {
    fn sync(&self) -> Result<(), StorageError> {
        match (self.target, &self.file) {
            // Without a file, this waits for another thread's sync of the same batches.
            (SyncTarget::Batches(segment), _) => segment.sync_batches(),
            (SyncTarget::File(folder, name), Some(file)) => {
                folder.in_turn(name, || file.sync_data())
            }
            (SyncTarget::File(..), None) => Ok(()),
            (SyncTarget::Names(folder), _) => unless_gone(folder.sync()).map(drop),
        }
    }
}

/// `None` if the writer has changed the log meanwhile, or if a file or folder is missing.
pub(crate) fn unless_gone<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(StorageError::Replaced) => Ok(None),
        other => other.if_exists(),
    }
}

/// [Settles](disk::settle) those of these files of an earlier run that exist.
pub(crate) fn settle(disk: &dyn Disk, paths: &[PathBuf], cache: Cache) -> Result<(), StorageError> {
    for group in paths.chunks(START_GROUP) {
        let mut files = Vec::new();
        for path in group {
            if let Some(file) =
                disk.open(path, OpenMode::Read).doing("opening", path).if_exists()?
            {
                file.begin_writeback(0, 0);
                files.push((path, file));
            }
        }
        disk::side_by_side(disk, &files, |(path, file)| {
            disk::settle(&**file, cache).doing("syncing", path)
        })?;
    }
    Ok(())
}
