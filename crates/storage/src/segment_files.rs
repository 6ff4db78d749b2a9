//! The files of one segment, as an object that readers hold. See `OWNERSHIP.md`.
//!
//! A name such as `00000000000000000000.log` means different files over time. An object means the
//! same bytes for as long as it lives: the writer retires it before it renames, removes or cuts its
//! files. Every access checks that afterwards, so it returns these bytes or
//! [`StorageError::Replaced`].

mod key_index;
mod unsynced;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millrace_host::disk::OpenMode;
use millrace_host::{DiskFile, Mutex};
use millrace_model::{Offset, dev_assert};

use crate::error::{IoContext, StorageError};
use crate::files::{Folder, NamedFile};
use crate::names::{self, FileKind};
use crate::open_files::{FileKey, OpenFiles, SegmentNumber};
use crate::sync_turns::SyncTurns;
pub(crate) use key_index::{IndexFile, KeyIndex};
use unsynced::UnsyncedBatches;

/// Open files by kind.
pub(crate) type Handles = Vec<(FileKind, Arc<dyn DiskFile>)>;

/// The files of one segment in one folder.
pub(crate) struct SegmentFiles {
    pub(crate) base: Offset,
    pub(crate) number: SegmentNumber,
    pub(crate) folder: Arc<Folder>,
    cache: Arc<OpenFiles>,
    retired: AtomicBool,
    /// The files of a compacted segment, until they have their final names.
    unnamed: Mutex<Handles>,
    unsynced: Mutex<Option<Box<UnsyncedBatches>>>,
    /// Group commits and checkpoints sync the batches from their own threads.
    syncs: SyncTurns,
    /// The key index, once it is needed.
    pub(crate) key_index: Mutex<Option<Arc<KeyIndex>>>,
}

impl SegmentFiles {
    /// The files with this base in a folder. They need not exist yet.
    pub(crate) fn new(base: Offset, folder: Arc<Folder>, cache: Arc<OpenFiles>) -> Arc<Self> {
        Arc::new(SegmentFiles {
            base,
            number: cache.next_number(),
            folder,
            cache,
            retired: AtomicBool::new(false),
            unnamed: Mutex::default(),
            unsynced: Mutex::default(),
            syncs: SyncTurns::default(),
            key_index: Mutex::default(),
        })
    }

    /// A new object in the same folder.
    pub(crate) fn sibling(&self, base: Offset) -> Arc<SegmentFiles> {
        SegmentFiles::new(base, self.folder.clone(), self.cache.clone())
    }

    /// The path of a file, for messages.
    pub(crate) fn path(&self, kind: FileKind) -> PathBuf {
        self.folder.path.join(names::file(self.base, kind))
    }

    /// Fails if the segment is no longer a part of its log.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        if self.retired.load(Ordering::SeqCst) { Err(StorageError::Replaced) } else { Ok(()) }
    }

    /// Runs `read` on a file; may wait for the disk. If the segment was retired meanwhile, neither
    /// the result nor the error of `read` counts.
    pub(crate) fn read<T>(
        &self,
        kind: FileKind,
        read: impl FnOnce(&dyn DiskFile) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        let file = self.open(kind)?;
        self.checked(kind, read(file.as_ref()))
    }

    /// Like [`SegmentFiles::read`], for files that are read once or that the writer makes anew.
    pub(crate) fn read_uncached<T>(
        &self,
        kind: FileKind,
        read: impl FnOnce(&dyn DiskFile) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        let file = self.open_uncached(kind, OpenMode::Read)?;
        self.checked(kind, read(file.as_ref()))
    }

    /// The result of a read of one of the files, unless the segment was retired meanwhile.
    pub(crate) fn checked<T>(
        &self,
        kind: FileKind,
        read: io::Result<T>,
    ) -> Result<T, StorageError> {
        self.check()?;
        read.or_else(|error| Err(error).doing("reading", &self.path(kind)))
    }

    /// A file if it is open. Waits for no disk.
    pub(crate) fn cached(&self, kind: FileKind) -> Option<Arc<dyn DiskFile>> {
        self.cache.get(FileKey { segment: self.number, kind })
    }

    /// Makes the next read open the files by their names.
    pub(crate) fn open_anew(&self) {
        self.cache.close(self.number);
    }

    /// Opens a file through the cache; may wait for the disk. A truncation changes a file in place,
    /// so the caller must pass what it reads through [`SegmentFiles::checked`].
    pub(crate) fn open(&self, kind: FileKind) -> Result<Arc<dyn DiskFile>, StorageError> {
        self.open_cached(kind, OpenMode::ReadWrite)
    }

    /// Opens the `.log` file for the writer, and creates it if necessary.
    pub(crate) fn open_to_write(&self) -> Result<NamedFile, StorageError> {
        let handle = self.open_cached(FileKind::Log, OpenMode::Create)?;
        Ok(NamedFile { handle, path: self.path(FileKind::Log) })
    }

    fn open_cached(
        &self,
        kind: FileKind,
        mode: OpenMode,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        if let Some(file) = self.cached(kind) {
            return Ok(file);
        }
        let file = self.open_uncached(kind, mode)?;
        let file = self.cache.insert(FileKey { segment: self.number, kind }, file);
        // A handle that is cached late would hold the disk space of a removed file.
        self.check().inspect_err(|_| self.cache.close(self.number))?;
        Ok(file)
    }

    /// Opens a file with a handle of its own; may wait for the disk.
    pub(crate) fn open_uncached(
        &self,
        kind: FileKind,
        mode: OpenMode,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        if let Some((_, file)) = self.unnamed.lock().iter().find(|(held, _)| *held == kind) {
            return Ok(file.clone());
        }
        let opened = self.folder.open(&names::file(self.base, kind), mode);
        // If the segment is still in use now, the name was its own during the call.
        self.check()?;
        Ok(opened?.handle)
    }

    /// Gives the `.log` file a second name; may wait for the disk. False if that is not possible.
    pub(crate) fn link(&self, to: &Path) -> Result<bool, StorageError> {
        let is_named = self.unnamed.lock().is_empty();
        let is_linked = is_named && self.folder.disk.link(&self.path(FileKind::Log), to).is_ok();
        // If the segment is still in use now, the name was its own during the call.
        self.check().map(|()| is_linked)
    }

    /// Serves these handles in the place of the names, until [`SegmentFiles::note_named`].
    pub(crate) fn hold_unnamed(&self, handles: Handles) {
        *self.unnamed.lock() = handles;
    }

    /// The files have their final names.
    pub(crate) fn note_named(&self) {
        let handles = std::mem::take(&mut *self.unnamed.lock());
        drop(handles);
    }

    /// Ends the use of the files. The writer calls this under the log's lock, before it changes them.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::SeqCst);
    }

    /// Closes the cached handles of a retired segment; may wait for the disk.
    pub(crate) fn close(&self) {
        dev_assert!(self.check().is_err(), "a reader would open the files again");
        self.cache.close(self.number);
        let key_index = self.key_index.lock().take();
        drop(key_index);
    }
}

impl std::fmt::Debug for SegmentFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "segment {} ({:?})", self.base, self.number)
    }
}
