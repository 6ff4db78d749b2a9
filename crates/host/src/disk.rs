//! Disks: files are read and written at offsets, and every loss-relevant step is a call of its own.
//!
//! All calls may block, so they are made from a [`crate::Worker`] or from `Tasks::blocking`, never
//! from a task that serves sockets; the exceptions say so. What a returned call promises after a
//! power cut: a write nothing until [`DiskFile::sync_data`]; a create, rename or remove nothing
//! until [`DiskDirectory::sync`] of the directory that holds the name.
//!
//! There is no call that syncs a whole file system. Linux's `syncfs` waits for the data of other programs, reports
//! their old errors, misses linked folders, and succeeds without writing on a file system that has turned read-only.

mod direct;
pub mod encrypted;
pub mod paced;
pub mod sim;
mod syncing;
mod system;

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::marker::PhantomData;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use millrace_model::Timestamp;
use millrace_model::limits::FILE_SHORTAGE_PAUSE;
use rustix::buffer::spare_capacity;
use rustix::io::Errno;

use self::encrypted::{Ciphertext, StoredFile};
pub use self::syncing::{Cache, settle, side_by_side};
use self::system::{Native, SystemCalls};
use crate::keys::DirectoryKeys;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Must exist; writes are refused.
    Read,
    /// Must exist.
    ReadWrite,
    /// Made if it does not exist.
    Create,
    /// Must not exist.
    CreateNew,
}

/// An entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryEntry {
    /// The name within the directory.
    pub name: String,
    /// Whether the entry is a directory, or a symbolic link to one.
    pub is_directory: bool,
    /// Whether the entry is a symbolic link.
    pub is_link: bool,
}

/// The files of one machine.
pub trait Disk: Send + Sync + 'static {
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens a directory, to sync it.
    fn open_directory(&self, path: &Path) -> io::Result<Arc<dyn DiskDirectory>>;
    /// Makes a directory and those above it.
    fn create_directories(&self, path: &Path) -> io::Result<()>;
    /// The entries of a directory, ordered by name.
    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>>;
    /// Whether there is a file or directory.
    fn exists(&self, path: &Path) -> bool;
    /// Gives a file or directory another name, replacing a file that has it.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with all it holds. For a symbolic link, that is the link and the files of its target.
    fn remove_directory(&self, path: &Path) -> io::Result<()>;
    /// Bytes a user may still write, and the size of the file system.
    fn space(&self, path: &Path) -> io::Result<Space>;
    /// Locks a file for this process until the guard is dropped; `WouldBlock` if another holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>>;
    /// A file's length, and where the disk tells it, the time of its last change since 1970.
    fn stat(&self, path: &Path) -> io::Result<(u64, Option<Duration>)> {
        Ok((self.open(path, OpenMode::Read)?.len()?, None))
    }
    /// Removes a directory if it is empty, in one step. A disk that cannot do so leaves it.
    fn remove_empty_directory(&self, _path: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Gives a file a second name, which must not exist. Not every file system can.
    fn link(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The absolute path without symbolic links.
    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_owned())
    }
    /// The most threads that [`side_by_side`] uses for this disk. A simulation has only one.
    fn sync_threads(&self) -> usize {
        1
    }
    /// The keys of the encrypted directory that holds `path`, for a caller that seals its own files.
    /// Waits for no disk.
    fn keys_of(&self, _path: &Path) -> Option<DirectoryKeys> {
        None
    }
    /// The keys of all encrypted directories, since an operator may have moved a sealed file from one to another.
    /// Waits for no disk.
    fn all_keys(&self) -> Vec<DirectoryKeys> {
        Vec::new()
    }
}

/// Room on a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Free bytes.
    pub free_bytes: u64,
    /// Total bytes.
    pub total_bytes: u64,
}

/// An open file; the handle may be used from several threads.
pub trait DiskFile: Send + Sync + 'static {
    /// Reads at `offset`; fewer bytes than asked for only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Like [`DiskFile::read_at`], for `len` bytes in a new buffer.
    fn read_new(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; len];
        let read = self.read_at(&mut buffer, offset)?;
        buffer.truncate(read);
        Ok(buffer)
    }
    /// Reads cached bytes without waiting for the disk, perhaps fewer than asked for; `WouldBlock` if
    /// there is none. May be called from any task.
    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Like [`DiskFile::read_at_nowait`], for at most `len` bytes in a new buffer.
    fn read_cached(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; len];
        let read = self.read_at_nowait(&mut buffer, offset)?;
        buffer.truncate(read);
        Ok(buffer)
    }
    /// Writes all of `bufs`, one after the other, at `offset`.
    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()>;
    /// Like [`DiskFile::write_at`], for many bytes that will hardly be read soon. Where the file system allows
    /// it, they pass by the page cache, and the call waits for the disk. They still need a sync.
    fn write_uncached(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        self.write_at(bufs, offset)
    }
    /// Like [`DiskFile::write_at`], only for an append to an [`encrypted`] file that has content. Returns the bytes as
    /// the disk got them.
    fn write_keeping_ciphertext(&self, _bufs: &[Bytes], _offset: u64) -> io::Result<Ciphertext> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The file below the encryption, into which a [`Ciphertext`] can be put back. `None` if there is no such layer,
    /// or if the file has no content.
    fn below_encryption(&self) -> io::Result<Option<StoredFile>> {
        Ok(None)
    }
    /// Whether a write may continue the file. An [`encrypted`] one may refuse that.
    fn takes_appends(&self) -> io::Result<bool> {
        Ok(true)
    }
    /// Makes all writes survive a power cut (fdatasync; `F_FULLFSYNC` on macOS). After an error the
    /// state of the data is unknown, and a later success does not change that.
    ///
    /// The sync covers the writes through all handles of the file. It reports a failed write once to each handle that
    /// was open at that time. If none was, the next handle gets the error, unless the system has dropped the file
    /// from its cache by then.
    fn sync_data(&self) -> io::Result<()>;
    /// Drops the clean pages of the file from the cache, so that the next read comes from the disk.
    /// After a failed sync the cache may hold bytes that never reached the disk. Only Linux drops them. If the file
    /// system has no blocks for such bytes and refuses to read them, the file then ends before them, as after a
    /// power cut. Call this only after a sync.
    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }
    /// A hint that a range of the file will hardly be read soon: its clean pages leave the cache, and
    /// the writing of its dirty pages begins.
    fn drop_cache_range(&self, offset: u64, len: u64) -> io::Result<()> {
        let _ = (offset, len);
        Ok(())
    }
    /// A hint to begin writing the dirty pages of a range to the disk. They stay in the cache. A length of 0
    /// means up to the end of the file, here and in [`DiskFile::wait_for_writeback`].
    fn begin_writeback(&self, _offset: u64, _len: u64) {}
    /// Waits while pages of a range are on their way to the disk, where the system tells. That makes nothing
    /// durable. An error is a failed write of the file, which [`DiskFile::sync_data`] of this handle reports too.
    fn wait_for_writeback(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }
    /// Cuts or extends the file.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reserves this many bytes on the disk without changing the file's length.
    fn reserve(&self, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The file's length in bytes. The system has that in memory, so this may be called from any task.
    fn len(&self) -> io::Result<u64>;
    /// When the content last changed at the latest, where the file system tells. Retention deletes by this
    /// time, so it is never before the file came to this disk, whatever time a copy or a restore has set.
    fn modified(&self) -> io::Result<Timestamp> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Whether the file holds nothing.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Whether [`DiskFile::send_cached`] works at `offset` now. It never does for an [`encrypted`] file, or
    /// where the file system refuses reads that must not wait.
    fn can_send_from(&self, _offset: u64) -> bool {
        false
    }
    /// Gives up to `len` bytes from `offset` on to a socket without copying them (sendfile). Returns how many
    /// it took, or `None` if the page cache lacks them. May be called from any task.
    fn send_cached(
        &self,
        _socket: BorrowedFd<'_>,
        _offset: u64,
        _len: usize,
    ) -> io::Result<Option<usize>> {
        Ok(None)
    }
}

/// An open directory.
pub trait DiskDirectory: Send + Sync + 'static {
    /// Makes the names in it survive a power cut.
    fn sync(&self) -> io::Result<()>;
    /// Whether [`DiskFile::write_uncached`] saves work for the files in this directory.
    fn suits_direct_writes(&self) -> bool;
}

/// What [`replace_file`] adds to the name of a file until it is whole.
pub const UNFINISHED_SUFFIX: &str = ".tmp";

/// Writes `content` to `path` so that after a power cut the file is either the old or the new one:
/// write beside it, sync, rename, sync the directory. A write that fails leaves nothing behind, since
/// the disk may be short of space.
pub fn replace_file(disk: &dyn Disk, path: &Path, content: Bytes) -> io::Result<()> {
    let temporary = PathBuf::from(format!("{}{UNFINISHED_SUFFIX}", path.display()));
    let file = disk.open(&temporary, OpenMode::Create)?;
    let write = || {
        file.set_len(0)?;
        file.write_at(&[content], 0)?;
        file.sync_data()?;
        disk.rename(&temporary, path)
    };
    write().inspect_err(|_| {
        // If this fails too, the next write of the same file takes the leftover's place.
        let _ = disk.remove_file(&temporary);
    })?;
    let parent = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    disk.open_directory(parent)?.sync()
}

/// Creates a file that counts by its existence. Its one `line` tells an operator what it means, and is left out
/// if the disk is full. The caller syncs the directory.
pub fn create_marker(disk: &dyn Disk, path: &Path, line: &str) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    let _ = file.write_at(&[format!("{line}\n").into()], 0).and_then(|()| file.sync_data());
    Ok(())
}

/// Reads a whole file of at most `limit` bytes; `InvalidData` if it is larger.
pub fn read_file(disk: &dyn Disk, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = file.len()?;
    if len > limit {
        let what = format!("{} has {len} bytes, more than the {limit} allowed", path.display());
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    let mut content = vec![0; usize::try_from(len).map_err(io::Error::other)?];
    let read = file.read_at(&mut content, 0)?;
    content.truncate(read);
    Ok(content)
}

/// The machine's own disks.
pub struct RealDisk;

/// The kernel merges the cache flushes of concurrent syncs. With flushes of 1 ms, 1,500 syncs took 1.3 s on one
/// thread, 0.7 s on four, and 0.3 s on sixteen.
const MAX_SYNC_THREADS: usize = 16;

impl RealDisk {
    /// Durably removes the files in the target of a link. Folders in it stay, since the target may be the root of
    /// a file system, and they are not the broker's.
    fn empty_link_target(&self, link: &Path) -> io::Result<()> {
        for entry in self.list(link)?.iter().filter(|entry| !entry.is_directory) {
            fs::remove_file(link.join(&entry.name))?;
        }
        self.open_directory(link)?.sync()
    }
}

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(mode != OpenMode::Read);
        match mode {
            OpenMode::Read | OpenMode::ReadWrite => {}
            OpenMode::Create => {
                options.create(true);
            }
            OpenMode::CreateNew => {
                options.create_new(true);
            }
        }
        Ok(Arc::new(RealFile::<Native>::new(outlasting_shortage(|| options.open(path))?)))
    }

    fn open_directory(&self, path: &Path) -> io::Result<Arc<dyn DiskDirectory>> {
        Ok(Arc::new(RealDirectory::<Native>::new(outlasting_shortage(|| File::open(path))?)))
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let mut entries = Vec::new();
        for entry in outlasting_shortage(|| fs::read_dir(path))? {
            let entry = entry?;
            // A name that is not UTF-8 is none of ours.
            let Ok(name) = entry.file_name().into_string() else { continue };
            match entry.file_type() {
                Ok(kind) => {
                    let is_link = kind.is_symlink();
                    let is_directory = kind.is_dir() || (is_link && entry.path().is_dir());
                    entries.push(DirectoryEntry { name, is_directory, is_link });
                }
                // Where a listing has no types, this is a further call, and the name may be gone by then.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        if path.is_symlink() && path.is_dir() {
            self.empty_link_target(path)?;
        }
        outlasting_shortage(|| fs::remove_dir_all(path))
    }

    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        fs::canonicalize(path)
    }

    fn sync_threads(&self) -> usize {
        MAX_SYNC_THREADS
    }

    fn remove_empty_directory(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn stat(&self, path: &Path) -> io::Result<(u64, Option<Duration>)> {
        let found = fs::metadata(path)?;
        Ok((found.len(), found.modified()?.duration_since(UNIX_EPOCH).ok()))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(Space {
            free_bytes: stat.f_bavail * stat.f_frsize,
            total_bytes: stat.f_blocks * stat.f_frsize,
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let options = OpenOptions::new().create(true).truncate(false).write(true).clone();
        let file = options.open(path)?;
        rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
        Ok(Box::new(file))
    }
}

/// Repeats a call while the process or the system has too many open files. That shortage passes, and must
/// not be taken for a failed disk.
fn outlasting_shortage<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error)
                if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) =>
            {
                crate::log_limited!(
                    warn,
                    "",
                    "the limit of open files is reached, so work on the disks waits; raise it"
                );
                std::thread::sleep(FILE_SHORTAGE_PAUSE);
            }
            outcome => return outcome,
        }
    }
}

struct RealFile<S>(File, PhantomData<S>);

impl<S> RealFile<S> {
    fn new(file: File) -> Self {
        RealFile(file, PhantomData)
    }
}

/// Buffers of one vectored write; the kernel takes no more (IOV_MAX).
const MAX_VECTORED_BUFFERS: usize = 1024;

impl<S: SystemCalls> DiskFile for RealFile<S> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match self.0.read_at(&mut buf[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    /// The memory is not filled with zeros first. That would take half as long as the read.
    fn read_new(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        let mut buffer = Vec::with_capacity(len);
        while buffer.len() < len {
            let position = offset + buffer.len() as u64;
            match rustix::io::pread(&self.0, spare_capacity(&mut buffer), position) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        buffer.truncate(len);
        Ok(buffer)
    }

    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        S::read_at_nowait(&self.0, buf, offset)
    }

    fn read_cached(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        S::read_cached(&self.0, len, offset)
    }

    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        let mut offset = offset;
        for chunk in bufs.chunks(MAX_VECTORED_BUFFERS) {
            let mut slices: Vec<IoSlice<'_>> = chunk.iter().map(|b| IoSlice::new(b)).collect();
            let mut slices = &mut slices[..];
            IoSlice::advance_slices(&mut slices, 0);
            while !slices.is_empty() {
                match rustix::io::pwritev(&self.0, slices, offset) {
                    Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Ok(written) => {
                        offset += written as u64;
                        IoSlice::advance_slices(&mut slices, written);
                    }
                    Err(Errno::INTR) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    fn write_uncached(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        match S::reopen_direct(&self.0) {
            Some(direct) => direct::write(self, &direct, bufs, offset),
            None => self.write_at(bufs, offset),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()?;
        syncing::check_writable(&self.0)
    }

    fn drop_cache(&self) -> io::Result<()> {
        S::drop_cache_range(&self.0, 0, 0)?;
        S::cut_lost_blocks(&self.0)
    }

    fn drop_cache_range(&self, offset: u64, len: u64) -> io::Result<()> {
        S::drop_cache_range(&self.0, offset, len)
    }

    fn begin_writeback(&self, offset: u64, len: u64) {
        S::begin_writeback(&self.0, offset, len);
    }

    fn wait_for_writeback(&self, offset: u64, len: u64) -> io::Result<()> {
        S::wait_for_writeback(&self.0, offset, len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        S::reserve(&self.0, len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn modified(&self) -> io::Result<Timestamp> {
        let found = self.0.metadata()?;
        let (seconds, nanos) =
            (found.mtime(), found.mtime_nsec()).max((found.ctime(), found.ctime_nsec()));
        Ok(Timestamp(seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000)))
    }

    fn can_send_from(&self, offset: u64) -> bool {
        S::can_send_from(&self.0, offset)
    }

    fn send_cached(
        &self,
        socket: BorrowedFd<'_>,
        offset: u64,
        len: usize,
    ) -> io::Result<Option<usize>> {
        S::send_cached(&self.0, socket, offset, len)
    }
}

struct RealDirectory<S>(File, PhantomData<S>);

impl<S> RealDirectory<S> {
    fn new(file: File) -> Self {
        RealDirectory(file, PhantomData)
    }
}

impl<S: SystemCalls> DiskDirectory for RealDirectory<S> {
    fn sync(&self) -> io::Result<()> {
        self.0.sync_all()?;
        syncing::check_writable(&self.0)
    }

    fn suits_direct_writes(&self) -> bool {
        S::suits_direct_writes(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_hold_what_was_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = RealDisk.open(&path, OpenMode::CreateNew).unwrap();
        let parts: Vec<Bytes> =
            (0..3000u32).map(|n| Bytes::from(n.to_be_bytes().to_vec())).collect();
        file.write_at(&parts, 8).unwrap();
        file.sync_data().unwrap();
        assert_eq!(file.len().unwrap(), 8 + 4 * 3000);
        let mut four = [0; 4];
        assert_eq!(file.read_at(&mut four, 8 + 4 * 2999).unwrap(), 4);
        assert_eq!(u32::from_be_bytes(four), 2999);
        assert_eq!(file.read_at(&mut four, 8 + 4 * 3000).unwrap(), 0);
        assert!(RealDisk.open(&path, OpenMode::CreateNew).is_err());
    }

    #[test]
    fn a_file_does_not_get_older_when_its_time_is_set_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = RealDisk.open(&path, OpenMode::CreateNew).unwrap();
        let made = file.modified().unwrap();
        std::fs::File::open(&path).unwrap().set_modified(UNIX_EPOCH).unwrap();
        assert!(file.modified().unwrap() >= made);
    }

    #[test]
    fn a_replaced_file_is_whole_and_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        replace_file(&RealDisk, &path, Bytes::from_static(b"a longer first content")).unwrap();
        replace_file(&RealDisk, &path, Bytes::from_static(b"second")).unwrap();
        assert_eq!(read_file(&RealDisk, &path, 100).unwrap(), b"second");
        assert!(read_file(&RealDisk, &path, 3).is_err());
    }

    #[test]
    fn a_shortage_of_files_is_waited_out_and_other_errors_are_not() {
        let mut errors = [Errno::MFILE, Errno::NFILE, Errno::IO].into_iter();
        let failed = outlasting_shortage::<()>(|| Err(errors.next().unwrap().into()));
        assert_eq!(Errno::from_io_error(&failed.unwrap_err()), Some(Errno::IO));
    }

    #[test]
    fn a_linked_directory_is_listed_as_one_and_loses_its_files_with_the_link() {
        let home = tempfile::tempdir().unwrap();
        let target = tempfile::tempdir().unwrap();
        fs::write(target.path().join("segment"), "records").unwrap();
        fs::create_dir(target.path().join("lost+found")).unwrap();
        std::os::unix::fs::symlink(target.path(), home.path().join("linked")).unwrap();
        std::os::unix::fs::symlink(target.path().join("gone"), home.path().join("broken")).unwrap();
        let listed = |path| {
            let entries = RealDisk.list(path).unwrap().into_iter();
            Vec::from_iter(entries.map(|entry| (entry.name, entry.is_directory)))
        };
        assert_eq!(listed(home.path()), [("broken".into(), false), ("linked".into(), true)]);
        RealDisk.remove_directory(&home.path().join("linked")).unwrap();
        assert_eq!(listed(home.path()), [("broken".into(), false)]);
        assert_eq!(listed(target.path()), [("lost+found".into(), true)]);
    }

    #[test]
    fn a_lock_is_held_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let held = RealDisk.lock(&path).unwrap();
        assert_eq!(RealDisk.lock(&path).err().unwrap().kind(), io::ErrorKind::WouldBlock);
        drop(held);
        assert!(RealDisk.lock(&path).is_ok());
    }
}
