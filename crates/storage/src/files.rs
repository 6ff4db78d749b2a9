//! Files and folders that know their paths, so that each error names the operation and the file.
//! All calls may wait for the disk.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::disk::{OpenMode, UNFINISHED_SUFFIX};
use millrace_host::{Disk, DiskFile, RwLock};
use millrace_model::Offset;

use crate::error::{IfExists, IoContext, StorageError};
use crate::names::{self, FileKind};
use crate::sync_turns::{SyncTurns, failed_sync};

/// A directory of the file system, usually that of one partition.
pub(crate) struct Folder {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: PathBuf,
    /// Held during each call that uses the path.
    usage: RwLock<Usage>,
    /// Group commits, removals and checkpoints sync the folder of a log from their own threads.
    syncs: SyncTurns,
    /// The writer syncs the manifest for a roll while a group commit may be syncing the folder.
    manifest_syncs: SyncTurns,
    /// Removals and tiers sync snapshots. No commit waits for that.
    snapshot_syncs: SyncTurns,
}

/// Whether the path of a [`Folder`] still means that folder.
#[derive(Clone, Copy)]
enum Usage {
    InUse,
    Retired,
    Closed,
}

/// An open file.
pub(crate) struct NamedFile {
    pub(crate) handle: Arc<dyn DiskFile>,
    pub(crate) path: PathBuf,
}

impl Folder {
    pub(crate) fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Folder {
        Folder {
            disk,
            path,
            usage: RwLock::new(Usage::InUse),
            syncs: SyncTurns::default(),
            manifest_syncs: SyncTurns::default(),
            snapshot_syncs: SyncTurns::default(),
        }
    }

    /// Ends the use of the folder, before it is renamed. Waits for calls that are under way. Later
    /// calls fail with [`StorageError::Replaced`], so they cannot reach a new folder of this name.
    pub(crate) fn retire(&self) {
        *self.usage.write() = Usage::Retired;
    }

    /// Like [`Folder::retire`], when the store closes. No folder takes its place, so callers must not try again.
    pub(crate) fn close(&self) {
        *self.usage.write() = Usage::Closed;
    }

    fn call<T>(
        &self,
        what: &str,
        path: &Path,
        call: impl FnOnce(&dyn Disk) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        let usage = self.usage.read();
        match *usage {
            Usage::InUse => call(self.disk.as_ref()).doing(what, path),
            Usage::Retired => Err(StorageError::Replaced),
            Usage::Closed => Err(StorageError::closed()),
        }
    }

    /// The names of all entries, sorted.
    pub(crate) fn list(&self) -> Result<Vec<String>, StorageError> {
        let entries = self.call("listing", &self.path, |disk| disk.list(&self.path))?;
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    pub(crate) fn open(&self, name: &str, mode: OpenMode) -> Result<NamedFile, StorageError> {
        let path = self.path.join(name);
        let handle = self.call("opening", &path, |disk| disk.open(&path, mode))?;
        Ok(NamedFile { handle, path })
    }

    /// Opens a file of a segment for reading.
    pub(crate) fn reader(&self, base: Offset, kind: FileKind) -> Result<NamedFile, StorageError> {
        self.open(&names::file(base, kind), OpenMode::Read)
    }

    /// Creates or overwrites a file, without a sync.
    pub(crate) fn write(&self, name: &str, content: Bytes) -> Result<NamedFile, StorageError> {
        self.write_from(name, 0, content)
    }

    /// Writes `content` at position `at` of a file. At position 0 it replaces the whole content.
    pub(crate) fn write_from(
        &self,
        name: &str,
        at: u64,
        content: Bytes,
    ) -> Result<NamedFile, StorageError> {
        let file = self.open(name, OpenMode::Create)?;
        // ext4 writes a truncated file to the disk when it is closed, even one that was empty.
        if at == 0 && file.len()? > 0 {
            file.set_len(0)?;
        }
        if !content.is_empty() {
            file.write_at(content, at)?;
        }
        Ok(file)
    }

    /// Makes `content` the end of an index file, from position `at` on. It overwrites in place, since
    /// to free a block and to allocate it again takes the file system much longer.
    pub(crate) fn replace_from(
        &self,
        name: &str,
        at: u64,
        content: Bytes,
    ) -> Result<(), StorageError> {
        let file = self.open(name, OpenMode::Create)?;
        let end = at + content.len() as u64;
        if file.len()? > end {
            file.set_len(end)?;
        }
        if content.is_empty() { Ok(()) } else { file.write_at(content, at) }
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        let from = self.path.join(from);
        self.call("renaming", &from, |disk| disk.rename(&from, &self.path.join(to)))
    }

    /// Removes a file. A missing one is no error.
    pub(crate) fn remove(&self, name: &str) -> Result<(), StorageError> {
        let path = self.path.join(name);
        self.call("removing", &path, |disk| disk.remove_file(&path)).if_exists().map(drop)
    }

    /// Durably removes those of `names` by which an operator accepts a loss, so that they hold for no later one.
    pub(crate) fn remove_orders(&self, names: &BTreeSet<String>) -> Result<(), StorageError> {
        let orders = Vec::from_iter(names.iter().filter(|name| names::is_order(name)));
        for name in &orders {
            self.remove(name).map_err(|error| self.blame_owner(error))?;
        }
        if orders.is_empty() { Ok(()) } else { self.sync() }
    }

    /// Durably replaces a file, so that a power cut leaves the old or the new one.
    pub(crate) fn replace(&self, name: &str, content: Bytes) -> Result<(), StorageError> {
        let unfinished = format!("{name}{UNFINISHED_SUFFIX}");
        let mut renamed = self.write(&unfinished, content).and_then(|file| file.sync());
        // In the turn of the manifest: a sync of the new file must not succeed before the file's name is durable.
        let synced = self.manifest_syncs.run_steps(|| {
            renamed = renamed.clone().and_then(|()| self.rename(&unfinished, name));
            if renamed.is_ok() { self.sync() } else { Ok(()) }
        });
        renamed.and(synced).inspect_err(|_| {
            // The disk may be short of space. If this fails too, the next start removes the file.
            let _ = self.remove(&unfinished);
        })
    }

    /// An operator may have made the folder as another user. That fails this log, and not the whole disk.
    pub(crate) fn blame_owner(&self, error: StorageError) -> StorageError {
        let why = "the broker has no permission to remove files here; change the owner of this directory to the user that runs the broker, and restart the broker";
        if error.is_denied() { StorageError::corrupt(&self.path, why) } else { error }
    }

    /// Syncs the names in the folder.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        let folder = self.call("syncing", &self.path, |disk| disk.open_directory(&self.path))?;
        self.syncs.run(&self.path, || folder.sync())
    }

    /// Runs a step of the sync of the file `name`. If other threads sync that file too, they take turns.
    pub(crate) fn in_turn(
        &self,
        name: &str,
        step: impl FnOnce() -> io::Result<()>,
    ) -> Result<(), StorageError> {
        let step = || step().map_err(|error| failed_sync(&self.path.join(name), error));
        match names::parse_file(name) {
            Some((_, FileKind::Snapshot)) => self.snapshot_syncs.run_steps(step),
            None if name == names::MANIFEST => self.manifest_syncs.run_steps(step),
            _ => step(),
        }
    }

    /// Syncs the manifest, if it exists.
    pub(crate) fn sync_manifest(&self) -> Result<(), StorageError> {
        self.sync_file(names::MANIFEST)
    }

    /// Syncs the producer snapshot of a segment, if it exists.
    pub(crate) fn sync_snapshot(&self, base: Offset) -> Result<(), StorageError> {
        self.sync_file(&names::file(base, FileKind::Snapshot))
    }

    fn sync_file(&self, name: &str) -> Result<(), StorageError> {
        let Some(file) = self.open(name, OpenMode::Read).if_exists()? else { return Ok(()) };
        self.in_turn(name, || file.handle.sync_data())
    }

    /// Syncs these files of a segment, as far as they exist.
    pub(crate) fn sync_files(&self, base: Offset, kinds: &[FileKind]) -> Result<(), StorageError> {
        kinds.iter().try_for_each(|kind| self.sync_file(&names::file(base, *kind)))
    }
}

impl NamedFile {
    /// Runs `read` on the file and adds the path to its error.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&dyn DiskFile) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        read(self.handle.as_ref()).doing("reading", &self.path)
    }

    pub(crate) fn len(&self) -> Result<u64, StorageError> {
        self.read(|file| file.len())
    }

    pub(crate) fn set_len(&self, len: u64) -> Result<(), StorageError> {
        self.handle.set_len(len).doing("truncating", &self.path)
    }

    pub(crate) fn write_at(&self, bytes: Bytes, at: u64) -> Result<(), StorageError> {
        self.handle.write_at(&[bytes], at).doing("writing", &self.path)
    }

    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.handle.sync_data().doing("syncing", &self.path)
    }
}

/// Reads a whole file; `None` if it has more than `limit` bytes.
pub(crate) fn read_whole(file: &dyn DiskFile, limit: u64) -> io::Result<Option<Vec<u8>>> {
    let len = Some(file.len()?).filter(|len| *len <= limit);
    let Some(len) = len.and_then(|len| usize::try_from(len).ok()) else { return Ok(None) };
    let mut content = vec![0; len];
    let read = file.read_at(&mut content, 0)?;
    content.truncate(read);
    Ok(Some(content))
}
