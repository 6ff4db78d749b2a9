//! The files and directories of a simulated disk: their current and their durable state.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path};

use millrace_model::set_of;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::disk::DirectoryEntry;

/// The size of a sector, which a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

/// Identifies a file or directory, whatever its name.
pub(super) type InodeId = u64;

const ROOT: InodeId = 0;

enum Inode {
    File(File),
    Directory(Directory),
}

#[derive(Default)]
struct File {
    current: Vec<u8>,
    durable: Vec<u8>,
    /// Changes since the last sync.
    pending: Vec<FileChange>,
    /// A write has failed in the background, and no sync has reported that yet.
    has_unreported_error: bool,
}

enum FileChange {
    Write(usize, Vec<u8>),
    SetLen(usize),
}

#[derive(Default)]
struct Directory {
    current: BTreeMap<String, InodeId>,
    durable: BTreeMap<String, InodeId>,
    pending: Vec<NameChange>,
}

enum NameChange {
    Set(String, InodeId),
    Remove(String),
    Rename(String, String),
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, InodeId>) {
        match self {
            NameChange::Set(name, inode) => {
                names.insert(name.clone(), *inode);
            }
            NameChange::Remove(name) => {
                names.remove(name);
            }
            NameChange::Rename(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
        }
    }
}

/// The whole disk.
pub(super) struct FileTree {
    inodes: BTreeMap<InodeId, Inode>,
    next: InodeId,
    pub(super) rng: StdRng,
}

fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

fn overwrite(content: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    let end = at + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[at..end].copy_from_slice(bytes);
}

fn to_index(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

impl FileTree {
    pub(super) fn new(seed: u64) -> FileTree {
        let root = Inode::Directory(Directory::default());
        let inodes = BTreeMap::from([(ROOT, root)]);
        FileTree { inodes, next: ROOT + 1, rng: StdRng::seed_from_u64(seed) }
    }

    fn path_names(path: &Path) -> impl Iterator<Item = String> + use<'_> {
        path.components().filter_map(|part| match part {
            Component::Normal(name) => Some(name.to_string_lossy().into_owned()),
            _ => None,
        })
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<InodeId> {
        let mut inode = ROOT;
        for name in FileTree::path_names(path) {
            let Some(Inode::Directory(directory)) = self.inodes.get(&inode) else {
                return Err(not_found());
            };
            inode = *directory.current.get(&name).ok_or_else(not_found)?;
        }
        Ok(inode)
    }

    pub(super) fn file(&self, path: &Path) -> io::Result<InodeId> {
        let inode = self.find(path)?;
        match self.inodes.get(&inode) {
            Some(Inode::File(_)) => Ok(inode),
            Some(Inode::Directory(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(not_found()),
        }
    }

    pub(super) fn directory(&self, path: &Path) -> io::Result<InodeId> {
        let inode = self.find(path)?;
        match self.inodes.get(&inode) {
            Some(Inode::Directory(_)) => Ok(inode),
            Some(Inode::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(not_found()),
        }
    }

    fn directory_mut(&mut self, inode: InodeId) -> io::Result<&mut Directory> {
        match self.inodes.get_mut(&inode) {
            Some(Inode::Directory(directory)) => Ok(directory),
            _ => Err(not_found()),
        }
    }

    fn file_mut(&mut self, inode: InodeId) -> io::Result<&mut File> {
        match self.inodes.get_mut(&inode) {
            Some(Inode::File(file)) => Ok(file),
            _ => Err(not_found()),
        }
    }

    fn change_names(&mut self, directory: InodeId, change: NameChange) -> io::Result<()> {
        let directory = self.directory_mut(directory)?;
        change.apply(&mut directory.current);
        directory.pending.push(change);
        Ok(())
    }

    fn add_inode(&mut self, parent: InodeId, name: String, inode: Inode) -> io::Result<InodeId> {
        let id = self.next;
        self.next += 1;
        self.inodes.insert(id, inode);
        self.change_names(parent, NameChange::Set(name, id))?;
        Ok(id)
    }

    /// The parent directory of `path`, and its name there.
    fn parent(&self, path: &Path) -> io::Result<(InodeId, String)> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        let parent = self.directory(path.parent().unwrap_or_else(|| Path::new("/")))?;
        Ok((parent, name.to_string_lossy().into_owned()))
    }

    pub(super) fn create_file(&mut self, path: &Path) -> io::Result<InodeId> {
        let (parent, name) = self.parent(path)?;
        self.add_inode(parent, name, Inode::File(File::default()))
    }

    pub(super) fn create_directories(&mut self, path: &Path) -> io::Result<()> {
        let mut inode = ROOT;
        for name in FileTree::path_names(path) {
            let found = self.directory_mut(inode)?.current.get(&name).copied();
            inode = match found {
                Some(found) => found,
                None => self.add_inode(inode, name, Inode::Directory(Directory::default()))?,
            };
        }
        Ok(())
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let inode = self.directory(path)?;
        let Some(Inode::Directory(directory)) = self.inodes.get(&inode) else {
            return Err(not_found());
        };
        let entry = |(name, inode): (&String, &InodeId)| DirectoryEntry {
            name: name.clone(),
            is_directory: matches!(self.inodes.get(inode), Some(Inode::Directory(_))),
            is_link: false,
        };
        Ok(directory.current.iter().map(entry).collect())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let inode = self.find(from)?;
        let (old_parent, old) = self.parent(from)?;
        let (new_parent, new) = self.parent(to)?;
        if old_parent == new_parent {
            return self.change_names(old_parent, NameChange::Rename(old, new));
        }
        self.change_names(new_parent, NameChange::Set(new, inode))?;
        self.change_names(old_parent, NameChange::Remove(old))
    }

    pub(super) fn link(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let inode = self.file(from)?;
        if self.find(to).is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let (parent, name) = self.parent(to)?;
        self.change_names(parent, NameChange::Set(name, inode))
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        self.change_names(parent, NameChange::Remove(name))
    }

    pub(super) fn len(&self, inode: InodeId) -> io::Result<u64> {
        match self.inodes.get(&inode) {
            Some(Inode::File(file)) => Ok(file.current.len() as u64),
            _ => Err(not_found()),
        }
    }

    pub(super) fn read(&self, inode: InodeId, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let Some(Inode::File(file)) = self.inodes.get(&inode) else {
            return Err(not_found());
        };
        let rest = file.current.get(to_index(offset)?..).unwrap_or(&[]);
        let len = rest.len().min(buf.len());
        buf[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    pub(super) fn write(&mut self, inode: InodeId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let at = to_index(offset)?;
        let file = self.file_mut(inode)?;
        if !bytes.is_empty() {
            overwrite(&mut file.current, at, bytes);
            file.pending.push(FileChange::Write(at, bytes.to_vec()));
        }
        Ok(())
    }

    pub(super) fn set_len(&mut self, inode: InodeId, len: u64) -> io::Result<()> {
        let len = to_index(len)?;
        let file = self.file_mut(inode)?;
        file.current.resize(len, 0);
        file.pending.push(FileChange::SetLen(len));
        Ok(())
    }

    /// Syncs a node. If the sync fails, the changes since the last one are lost.
    pub(super) fn sync(&mut self, inode: InodeId, success: bool) -> io::Result<()> {
        match self.inodes.get_mut(&inode).ok_or_else(not_found)? {
            Inode::File(file) => {
                let pending = std::mem::take(&mut file.pending);
                for change in pending.iter().filter(|_| success) {
                    match change {
                        FileChange::Write(at, bytes) => overwrite(&mut file.durable, *at, bytes),
                        FileChange::SetLen(len) => file.durable.resize(*len, 0),
                    }
                }
                if std::mem::take(&mut file.has_unreported_error) {
                    return Err(rustix::io::Errno::IO.into());
                }
            }
            Inode::Directory(directory) => {
                let pending = std::mem::take(&mut directory.pending);
                for change in pending.iter().filter(|_| success) {
                    change.apply(&mut directory.durable);
                }
            }
        }
        Ok(())
    }

    /// Drops the cached content of a file: the disk's state and unsynced writes remain.
    pub(super) fn drop_cache(&mut self, inode: InodeId) -> io::Result<()> {
        let file = self.file_mut(inode)?;
        let mut current = file.durable.clone();
        for change in &file.pending {
            match change {
                FileChange::Write(at, bytes) => overwrite(&mut current, *at, bytes),
                FileChange::SetLen(len) => current.resize(*len, 0),
            }
        }
        file.current = current;
        Ok(())
    }

    pub(super) fn sync_everything(&mut self) {
        for inode in Vec::from_iter(self.inodes.keys().copied()) {
            // Like the command, this reports no errors.
            let _ = self.sync(inode, true);
        }
    }

    /// Loses the unsynced changes of all files, and has their next syncs report that.
    pub(super) fn fail_writeback(&mut self) {
        for inode in self.inodes.values_mut() {
            if let Inode::File(file) = inode {
                file.has_unreported_error |= !std::mem::take(&mut file.pending).is_empty();
            }
        }
    }

    /// Drops the files for which `is_evicted` from the cache, together with their unreported errors.
    pub(super) fn evict(&mut self, is_evicted: impl Fn(InodeId) -> bool) {
        for (_, inode) in self.inodes.iter_mut().filter(|(id, _)| is_evicted(**id)) {
            if let Inode::File(file) = inode
                && file.pending.is_empty()
            {
                file.has_unreported_error = false;
                file.current.clone_from(&file.durable);
            }
        }
    }

    pub(super) fn used(&self) -> u64 {
        let size = |inode: &Inode| match inode {
            Inode::File(file) => file.current.len() as u64,
            Inode::Directory(_) => 0,
        };
        // Removed files take room until the next crash collects them. Tests with a full disk do not
        // depend on that.
        self.reachable().iter().filter_map(|id| self.inodes.get(id)).map(size).sum()
    }

    fn reachable(&self) -> Vec<InodeId> {
        let mut found = vec![ROOT];
        let mut next = 0;
        while let Some(id) = found.get(next) {
            if let Some(Inode::Directory(directory)) = self.inodes.get(id) {
                found.extend(directory.current.values());
            }
            next += 1;
        }
        // A file may have several names.
        found.sort_unstable();
        found.dedup();
        found
    }

    pub(super) fn crash(&mut self) {
        let rng = &mut self.rng;
        for inode in self.inodes.values_mut() {
            match inode {
                Inode::File(file) => file.crash(rng),
                Inode::Directory(directory) => {
                    let pending = std::mem::take(&mut directory.pending);
                    let survivors = rng.random_range(0..=pending.len());
                    for change in &pending[..survivors] {
                        change.apply(&mut directory.durable);
                    }
                    directory.current = directory.durable.clone();
                }
            }
        }
        let alive: BTreeSet<InodeId> = set_of(self.reachable());
        self.inodes.retain(|id, _| alive.contains(id));
    }

    /// The state after a crash in which no unsynced change survives.
    pub(super) fn synced_copy(&self) -> FileTree {
        let synced_only = |inode: &Inode| match inode {
            Inode::File(file) => Inode::File(File {
                current: file.durable.clone(),
                durable: file.durable.clone(),
                ..File::default()
            }),
            Inode::Directory(directory) => Inode::Directory(Directory {
                current: directory.durable.clone(),
                durable: directory.durable.clone(),
                pending: Vec::new(),
            }),
        };
        FileTree {
            inodes: self.inodes.iter().map(|(id, inode)| (*id, synced_only(inode))).collect(),
            next: self.next,
            rng: StdRng::seed_from_u64(0),
        }
    }

    pub(super) fn flip_bit(&mut self, path: &Path, position: u64) -> io::Result<()> {
        let inode = self.file(path)?;
        let at = to_index(position)?;
        let file = self.file_mut(inode)?;
        for content in [&mut file.current, &mut file.durable] {
            if let Some(byte) = content.get_mut(at) {
                *byte ^= 1;
            }
        }
        Ok(())
    }
}

impl File {
    fn crash(&mut self, rng: &mut StdRng) {
        let pending = std::mem::take(&mut self.pending);
        self.has_unreported_error = false;
        let fate = rng.random_range(0..3);
        for change in pending.iter().filter(|_| fate > 0) {
            match change {
                FileChange::SetLen(len) => {
                    if fate == 1 || rng.random_bool(0.5) {
                        self.durable.resize(*len, 0);
                    }
                }
                FileChange::Write(at, bytes) if fate == 1 => {
                    overwrite(&mut self.durable, *at, bytes)
                }
                FileChange::Write(at, bytes) => write_torn(&mut self.durable, *at, bytes, rng),
            }
        }
        self.current.clone_from(&self.durable);
    }
}

/// Writes some sectors of `bytes`, and perhaps the length of all of them.
fn write_torn(content: &mut Vec<u8>, at: usize, bytes: &[u8], rng: &mut StdRng) {
    let mut done = 0;
    while done < bytes.len() {
        let in_sector = SECTOR_BYTES - (at + done) % SECTOR_BYTES;
        let len = in_sector.min(bytes.len() - done);
        if rng.random_bool(0.5) {
            overwrite(content, at + done, &bytes[done..done + len]);
        }
        done += len;
    }
    let end = at + bytes.len();
    if content.len() < end && rng.random_bool(0.5) {
        content.resize(end, 0);
    }
}
