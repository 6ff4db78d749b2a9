//! A disk in memory. At a crash it may lose unsynced changes, as a real one may, and tests can make it
//! fail. One seed decides which changes survive, so a run can be repeated.
//!
//! After a crash:
//!
//! - Of the writes to a file since its last sync, any set of sectors survives. The new length may
//!   survive without the bytes.
//! - Of the changes to a directory since its last sync, the first ones survive, in their order. A file
//!   whose name did not survive is gone, even if its content was synced.
//! - Writes before a failed sync are lost, even if a later sync succeeds.
//!
//! A write may also fail in the background, and only the next sync of its file reports that. As on Linux, the
//! report may get lost once the file is closed.

mod tree;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use rand::RngExt;

use super::{DirectoryEntry, Disk, DiskDirectory, DiskFile, OpenMode, Space};
use crate::Mutex;
use tree::{FileTree, InodeId};

/// An operation that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOperation {
    /// Opening a file.
    Open,
    /// Reading a file.
    Read,
    /// Writing to a file or changing its length. Half of the bytes are written.
    Write,
    /// Syncing a file or a directory.
    Sync,
    /// Renaming.
    Rename,
}

/// A failure that a test asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFault {
    /// The operation.
    pub operation: DiskOperation,
    /// Only files whose path contained this when they were opened.
    pub path_contains: String,
    /// How many operations succeed before the first failure.
    pub after: u32,
    /// How many operations fail.
    pub times: u32,
    /// The error number; `EIO` is 5.
    pub errno: i32,
}

impl DiskFault {
    /// An I/O error at every such operation from now on.
    pub fn permanent(operation: DiskOperation, path_contains: &str) -> DiskFault {
        DiskFault {
            operation,
            path_contains: path_contains.to_owned(),
            after: 0,
            times: u32::MAX,
            errno: rustix::io::Errno::IO.raw_os_error(),
        }
    }
}

/// The disks of one simulated machine; clones are the same disks.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

struct DiskState {
    tree: FileTree,
    /// Raised by a crash. Files opened before it no longer work.
    incarnation: u64,
    capacity: u64,
    faults: Vec<DiskFault>,
    locks: Vec<PathBuf>,
    syncs: u64,
    changes: u64,
    uncached_writes: u64,
    /// The number of open handles of each file or directory that has any.
    handles: BTreeMap<InodeId, usize>,
    open: usize,
    max_open: usize,
    /// The number of changes until the power fails.
    changes_until_crash: Option<u64>,
    suits_direct_writes: bool,
}

impl SimDisk {
    /// An empty disk.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk(Arc::new(Mutex::new(DiskState::new(FileTree::new(seed)))))
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }

    /// The disk as processes see it until the next crash; after that everything through it fails.
    pub fn mount(&self) -> Arc<dyn Disk> {
        let state = self.0.clone();
        let incarnation = self.state().incarnation;
        Arc::new(MountedDisk { state, incarnation })
    }

    /// A copy with the synced state only: the least that this disk has after a crash.
    pub fn synced_copy(&self) -> SimDisk {
        let tree = self.state().tree.synced_copy();
        SimDisk(Arc::new(Mutex::new(DiskState::new(tree))))
    }

    /// Sets whether the file system suits direct writes; it does by default.
    pub fn set_suits_direct_writes(&self, suits: bool) {
        self.state().suits_direct_writes = suits;
    }

    /// Makes all files and names durable, as the command `sync` does.
    pub fn sync_everything(&self) {
        self.state().tree.sync_everything();
    }

    /// The system writes all unsynced bytes in the background, and the disk refuses them. Reads still return them.
    pub fn fail_writeback(&self) {
        self.state().tree.fail_writeback();
    }

    /// The system is short of memory, and drops the files that are not open from its cache. Their failed writes are
    /// never reported.
    pub fn evict_closed_files(&self) {
        let state = &mut *self.state();
        state.tree.evict(|inode| !state.handles.contains_key(&inode));
    }

    /// A power failure: unsynced changes may be lost, and open files no longer work.
    pub fn crash(&self) {
        self.state().crash();
    }

    /// A power failure after this many more creations, writes, syncs, renames and removals.
    pub fn crash_after(&self, changes: u64) {
        self.state().changes_until_crash = Some(changes);
    }

    /// The number of crashes so far.
    pub fn crashes(&self) -> u64 {
        self.state().incarnation
    }

    /// The processes end without a power failure: nothing is lost, and open files no longer work.
    pub fn kill(&self) {
        let mut state = self.state();
        state.incarnation += 1;
        state.locks.clear();
        state.changes_until_crash = None;
    }

    /// Sets the size of the file system.
    pub fn set_capacity(&self, bytes: u64) {
        self.state().capacity = bytes;
    }

    /// The size of all files.
    pub fn used(&self) -> u64 {
        self.state().tree.used()
    }

    /// Successful syncs so far.
    pub fn syncs(&self) -> u64 {
        self.state().syncs
    }

    /// Creations, writes, syncs, renames and removals so far.
    pub fn changes(&self) -> u64 {
        self.state().changes
    }

    /// The number of writes that were meant to pass by the page cache.
    pub fn uncached_writes(&self) -> u64 {
        self.state().uncached_writes
    }

    /// The most files and directories that were open at once.
    pub fn max_open(&self) -> usize {
        self.state().max_open
    }

    /// Adds a fault.
    pub fn inject(&self, fault: DiskFault) {
        self.state().faults.push(fault);
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.state().faults.clear();
    }

    /// Flips a bit of a file, even of synced bytes, as bit rot does.
    pub fn flip_bit(&self, path: &Path, position: u64) -> io::Result<()> {
        self.state().tree.flip_bit(path, position)
    }
}

impl DiskState {
    fn new(tree: FileTree) -> DiskState {
        DiskState {
            tree,
            incarnation: 0,
            capacity: u64::MAX,
            faults: Vec::new(),
            locks: Vec::new(),
            syncs: 0,
            changes: 0,
            uncached_writes: 0,
            handles: BTreeMap::new(),
            open: 0,
            max_open: 0,
            changes_until_crash: None,
            suits_direct_writes: true,
        }
    }

    fn crash(&mut self) {
        self.incarnation += 1;
        self.locks.clear();
        self.changes_until_crash = None;
        self.tree.crash();
    }

    /// Counts a change. The power may fail instead.
    fn begin_change(&mut self, incarnation: u64) -> io::Result<()> {
        self.check_incarnation(incarnation)?;
        self.changes += 1;
        match &mut self.changes_until_crash {
            Some(0) => {
                self.crash();
                self.check_incarnation(incarnation)
            }
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn check_operation(
        &mut self,
        incarnation: u64,
        operation: DiskOperation,
        path: &Path,
    ) -> io::Result<()> {
        self.check_incarnation(incarnation)?;
        let path = path.to_string_lossy();
        for fault in &mut self.faults {
            if fault.operation != operation || !path.contains(&fault.path_contains) {
                continue;
            }
            if fault.after > 0 {
                fault.after -= 1;
            } else if fault.times > 0 {
                fault.times = fault.times.saturating_sub(u32::from(fault.times != u32::MAX));
                return Err(io::Error::from_raw_os_error(fault.errno));
            }
        }
        Ok(())
    }

    fn check_incarnation(&self, incarnation: u64) -> io::Result<()> {
        if self.incarnation == incarnation {
            return Ok(());
        }
        Err(io::Error::other("the simulated machine went down"))
    }

    /// How many of `wanted` new bytes fit.
    fn available_bytes(&self, wanted: u64) -> u64 {
        match self.capacity {
            u64::MAX => wanted,
            capacity => wanted.min(capacity.saturating_sub(self.tree.used())),
        }
    }
}

fn disk_full() -> io::Error {
    rustix::io::Errno::NOSPC.into()
}

/// The disk between two crashes.
struct MountedDisk {
    state: Arc<Mutex<DiskState>>,
    incarnation: u64,
}

impl MountedDisk {
    fn state(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.state.lock();
        state.check_incarnation(self.incarnation)?;
        Ok(state)
    }

    fn open_handle(
        &self,
        state: &mut DiskState,
        inode: InodeId,
        path: &Path,
        writable: bool,
    ) -> Arc<OpenHandle> {
        *state.handles.entry(inode).or_default() += 1;
        state.open += 1;
        state.max_open = state.max_open.max(state.open);
        Arc::new(OpenHandle {
            state: self.state.clone(),
            incarnation: self.incarnation,
            inode,
            path: path.to_owned(),
            writable,
        })
    }
}

impl Disk for MountedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state()?;
        state.check_operation(self.incarnation, DiskOperation::Open, path)?;
        let inode = match (state.tree.file(path), mode) {
            (Ok(_), OpenMode::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Ok(inode), _) => inode,
            (Err(error), OpenMode::Create | OpenMode::CreateNew)
                if error.kind() == io::ErrorKind::NotFound =>
            {
                if state.available_bytes(1) == 0 {
                    return Err(disk_full());
                }
                state.begin_change(self.incarnation)?;
                state.tree.create_file(path)?
            }
            (Err(error), _) => return Err(error),
        };
        Ok(self.open_handle(&mut state, inode, path, mode != OpenMode::Read))
    }

    fn open_directory(&self, path: &Path) -> io::Result<Arc<dyn DiskDirectory>> {
        let mut state = self.state()?;
        let inode = state.tree.directory(path)?;
        Ok(self.open_handle(&mut state, inode, path, false))
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state()?;
        state.begin_change(self.incarnation)?;
        state.tree.create_directories(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.state()?.tree.list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.state().is_ok_and(|state| state.tree.find(path).is_ok())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state()?;
        state.check_operation(self.incarnation, DiskOperation::Rename, from)?;
        state.begin_change(self.incarnation)?;
        state.tree.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state()?;
        state.begin_change(self.incarnation)?;
        state.tree.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state()?;
        state.tree.file(path)?;
        state.begin_change(self.incarnation)?;
        state.tree.remove(path)
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state()?;
        state.tree.directory(path)?;
        state.begin_change(self.incarnation)?;
        state.tree.remove(path)
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        let state = self.state()?;
        let free_bytes = state.available_bytes(u64::MAX);
        Ok(Space { free_bytes, total_bytes: state.capacity })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let mut state = self.state()?;
        if state.locks.iter().any(|held| held == path) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        if state.tree.find(path).is_err() {
            state.tree.create_file(path)?;
        }
        state.locks.push(path.to_owned());
        let state = self.state.clone();
        let incarnation = self.incarnation;
        Ok(Box::new(HeldLock { state, incarnation, path: path.to_owned() }))
    }
}

struct HeldLock {
    state: Arc<Mutex<DiskState>>,
    incarnation: u64,
    path: PathBuf,
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if state.incarnation == self.incarnation {
            state.locks.retain(|held| *held != self.path);
        }
    }
}

/// An open file or directory.
struct OpenHandle {
    state: Arc<Mutex<DiskState>>,
    incarnation: u64,
    inode: InodeId,
    path: PathBuf,
    writable: bool,
}

impl Drop for OpenHandle {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.open -= 1;
        if let Entry::Occupied(mut handles) = state.handles.entry(self.inode) {
            *handles.get_mut() -= 1;
            if *handles.get() == 0 {
                handles.remove();
            }
        }
    }
}

impl OpenHandle {
    fn begin_operation(&self, operation: DiskOperation) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.state.lock();
        state.check_operation(self.incarnation, operation, &self.path)?;
        Ok(state)
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.writable {
            return Ok(());
        }
        Err(io::ErrorKind::PermissionDenied.into())
    }

    /// Writes as many bytes as fit.
    fn write_what_fits(&self, state: &mut DiskState, bytes: &[u8], offset: u64) -> io::Result<()> {
        let end = offset + bytes.len() as u64;
        let grows = end.saturating_sub(state.tree.len(self.inode)?);
        let missing = grows - state.available_bytes(grows);
        let fits = bytes.len() - usize::try_from(missing).unwrap_or(0).min(bytes.len());
        state.tree.write(self.inode, offset, &bytes[..fits])?;
        if fits < bytes.len() { Err(disk_full()) } else { Ok(()) }
    }

    fn sync_inode(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        let checked = state.check_operation(self.incarnation, DiskOperation::Sync, &self.path);
        state.begin_change(self.incarnation)?;
        state.tree.sync(self.inode, checked.is_ok())?;
        state.syncs += u64::from(checked.is_ok());
        checked
    }
}

impl DiskFile for OpenHandle {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.begin_operation(DiskOperation::Read)?.tree.read(self.inode, offset, buf)
    }

    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.begin_operation(DiskOperation::Read)?;
        if state.tree.rng.random_bool(0.5) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        // Like the kernel, it returns no bytes only at the end of the file. Half of the reads are whole.
        let len = state.tree.rng.random_range(0..=2 * buf.len()).max(1).min(buf.len());
        state.tree.read(self.inode, offset, &mut buf[..len])
    }

    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut state = self.state.lock();
        let checked = state.check_operation(self.incarnation, DiskOperation::Write, &self.path);
        state.begin_change(self.incarnation)?;
        let mut offset = offset;
        for buf in bufs {
            let len = if checked.is_ok() { buf.len() } else { buf.len() / 2 };
            self.write_what_fits(&mut state, &buf[..len], offset)?;
            if len < buf.len() {
                break;
            }
            offset += buf.len() as u64;
        }
        checked
    }

    fn write_uncached(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        self.state.lock().uncached_writes += 1;
        self.write_at(bufs, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync_inode()
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.begin_operation(DiskOperation::Read)?.tree.drop_cache(self.inode)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut state = self.begin_operation(DiskOperation::Write)?;
        state.begin_change(self.incarnation)?;
        state.tree.set_len(self.inode, len)
    }

    fn len(&self) -> io::Result<u64> {
        self.begin_operation(DiskOperation::Read)?.tree.len(self.inode)
    }
}

impl DiskDirectory for OpenHandle {
    fn sync(&self) -> io::Result<()> {
        self.sync_inode()
    }

    fn suits_direct_writes(&self) -> bool {
        self.state.lock().suits_direct_writes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(disk: &dyn Disk, path: &Path, bytes: &'static [u8], at: u64) -> Arc<dyn DiskFile> {
        let file = disk.open(path, OpenMode::Create).unwrap();
        file.write_at(&[Bytes::from_static(bytes)], at).unwrap();
        file
    }

    fn read(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
        super::super::read_file(disk, path, 1 << 20)
    }

    #[test]
    fn what_was_synced_survives_a_crash() {
        let mut kept = 0;
        let mut lost = 0;
        for seed in millrace_testkit::cases::seeds(50) {
            let sim = SimDisk::new(seed);
            let disk = sim.mount();
            let dir = Path::new("/a/b");
            let path = Path::new("/a/b/file");
            disk.create_directories(dir).unwrap();
            let file = write(disk.as_ref(), path, b"synced", 0);
            file.sync_data().unwrap();
            for dir in ["/", "/a", "/a/b"] {
                disk.open_directory(Path::new(dir)).unwrap().sync().unwrap();
            }
            file.write_at(&[Bytes::from_static(b" and not")], 6).unwrap();
            write(disk.as_ref(), Path::new("/a/b/other"), b"x", 0).sync_data().unwrap();
            sim.crash();
            assert!(file.write_at(&[Bytes::from_static(b"late")], 0).is_err());
            assert!(disk.list(dir).is_err(), "an old life is dead");
            let disk = sim.mount();
            let found = read(disk.as_ref(), path).unwrap();
            assert_eq!(&found[..6], b"synced");
            if disk.exists(Path::new("/a/b/other")) { kept += 1 } else { lost += 1 }
        }
        assert!(kept > 5 && lost > 5, "{kept} names survived and {lost} did not");
    }

    #[test]
    fn after_a_failed_sync_later_ones_prove_nothing() {
        let sim = SimDisk::new(1);
        let disk = sim.mount();
        let path = Path::new("/file");
        let file = write(disk.as_ref(), path, b"doomed", 0);
        disk.open_directory(Path::new("/")).unwrap().sync().unwrap();
        sim.inject(DiskFault { times: 1, ..DiskFault::permanent(DiskOperation::Sync, "file") });
        assert!(file.sync_data().is_err());
        file.sync_data().unwrap();
        assert_eq!(read(disk.as_ref(), path).unwrap(), b"doomed");
        file.drop_cache().unwrap();
        assert_eq!(read(disk.as_ref(), path).unwrap(), b"");
        sim.crash();
        assert_eq!(read(sim.mount().as_ref(), path).unwrap(), b"");
    }

    #[test]
    fn a_full_disk_takes_what_fits() {
        let sim = SimDisk::new(1);
        sim.set_capacity(4);
        let disk = sim.mount();
        let file = disk.open(Path::new("/file"), OpenMode::Create).unwrap();
        let error = file.write_at(&[Bytes::from_static(b"123456")], 0).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(file.len().unwrap(), 4);
        sim.set_capacity(6);
        file.write_at(&[Bytes::from_static(b"123456")], 0).unwrap();
    }

    #[test]
    fn one_seed_gives_one_outcome() {
        let outcome = |seed| {
            let sim = SimDisk::new(seed);
            let disk = sim.mount();
            for n in 0..20u8 {
                let path = PathBuf::from(format!("/{n}"));
                let file = disk.open(&path, OpenMode::Create).unwrap();
                file.write_at(&[Bytes::from(vec![n; 2000])], 0).unwrap();
            }
            disk.open_directory(Path::new("/")).unwrap().sync().unwrap();
            sim.crash();
            let disk = sim.mount();
            (0..20u8)
                .map(|n| read(disk.as_ref(), &PathBuf::from(format!("/{n}"))).unwrap())
                .collect::<Vec<_>>()
        };
        assert_eq!(outcome(5), outcome(5));
        assert_ne!(outcome(5), outcome(6));
    }
}
