//! The machine's own disk, which counts what is read of segments, and can hold up syncs.

use std::io::{self, Write};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use millrace_host::disk::{DirectoryEntry, OpenMode, RealDisk, Space};
use millrace_host::{Disk, DiskDirectory, DiskFile};
use tokio::sync::{RwLock, RwLockWriteGuard};

#[derive(Clone, Default)]
pub struct CountingDisk {
    read_bytes: Arc<AtomicUsize>,
    sent_bytes: Arc<AtomicUsize>,
    /// Whether files can be sent to sockets. That is imitated, since not every file system allows it.
    sends: Arc<AtomicBool>,
    syncs: Arc<RwLock<()>>,
}

impl CountingDisk {
    /// A disk whose files can be sent to sockets, until [`CountingDisk::evict`].
    pub fn sending() -> CountingDisk {
        CountingDisk { sends: Arc::new(true.into()), ..CountingDisk::default() }
    }

    /// From now on the page cache seems to lack all that is to be sent.
    pub fn evict(&self) {
        self.sends.store(false, Ordering::Relaxed);
    }

    /// Bytes that went from files to sockets so far.
    pub fn sent_bytes(&self) -> usize {
        self.sent_bytes.load(Ordering::Relaxed)
    }

    /// Bytes read of all segments so far.
    pub fn read_bytes(&self) -> usize {
        self.read_bytes.load(Ordering::Relaxed)
    }

    /// No segment, journal or table of replicas is synced until the guard is dropped.
    pub async fn hold_syncs(&self) -> RwLockWriteGuard<'_, ()> {
        self.syncs.write().await
    }
}

struct CountingFile(Arc<dyn DiskFile>, CountingDisk);

impl CountingFile {
    fn count(&self, read: io::Result<usize>) -> io::Result<usize> {
        self.1.read_bytes.fetch_add(*read.as_ref().unwrap_or(&0), Ordering::Relaxed);
        read
    }
}

impl Disk for CountingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = RealDisk.open(path, mode)?;
        let is_segment = path.extension().is_some_and(|extension| extension == "log");
        let name = path.to_string_lossy();
        let is_watched =
            is_segment || name.contains("millrace.replicas") || name.contains("millrace.journal");
        Ok(if is_watched { Arc::new(CountingFile(file, self.clone())) } else { file })
    }

    fn open_directory(&self, path: &Path) -> io::Result<Arc<dyn DiskDirectory>> {
        RealDisk.open_directory(path)
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_directories(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        RealDisk.list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        RealDisk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_directory(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        RealDisk.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        RealDisk.lock(path)
    }
}

impl DiskFile for CountingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.count(self.0.read_at(buf, offset))
    }

    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.count(self.0.read_at_nowait(buf, offset))
    }

    fn can_send_from(&self, _offset: u64) -> bool {
        self.1.sends.load(Ordering::Relaxed)
    }

    fn send_cached(
        &self,
        socket: BorrowedFd<'_>,
        offset: u64,
        len: usize,
    ) -> io::Result<Option<usize>> {
        if !self.can_send_from(offset) {
            return Ok(None);
        }
        let mut socket = std::fs::File::from(socket.try_clone_to_owned()?);
        let sent = socket.write(&self.0.read_new(len, offset)?)?;
        self.1.sent_bytes.fetch_add(sent, Ordering::Relaxed);
        Ok(Some(sent))
    }

    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        self.0.write_at(bufs, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        drop(self.1.syncs.blocking_read());
        self.0.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
}
