//! Planned reads. A log plans a read under its lock; the caller loads the bytes without the lock.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::{DiskFile, Tasks};

use crate::erasures::{LogErasure, filtered};
use crate::error::ReadError;
use crate::log::DiskRead;

/// A range of a segment file. It stays readable after the segment was deleted or compacted, as
/// long as it is held.
#[derive(Clone)]
pub struct FileRange {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) position: u64,
    pub(crate) len: usize,
}

impl FileRange {
    /// Bytes of the range.
    pub fn len(&self) -> usize {
        self.len
    }

    /// A number that ranges share if they hold the same open file. It is unique while one of them lives.
    pub fn file_id(&self) -> usize {
        Arc::as_ptr(&self.file).addr()
    }

    /// Whether nothing is left of the range.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Takes off the first `len` bytes, or all if there are fewer.
    pub fn split_to(&mut self, len: usize) -> FileRange {
        let len = len.min(self.len);
        let first = FileRange { len, ..self.clone() };
        self.position += len as u64;
        self.len -= len;
        first
    }

    /// Reads the range: at once if it is in the page cache, else on a blocking thread.
    ///
    /// # Errors
    /// If the disk fails, or the file has become shorter.
    pub async fn read(&self, tasks: &Tasks) -> io::Result<Bytes> {
        let mut buffer = vec![0; self.len];
        let cached = self.file.read_at_nowait(&mut buffer, self.position);
        if cached.is_ok_and(|read| read == self.len) {
            return Ok(buffer.into());
        }
        let FileRange { file, position, len } = self.clone();
        let reading = tasks.blocking(move || {
            if file.read_at(&mut buffer, position)? < len {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            Ok(buffer)
        });
        reading.await.map(Bytes::from)
    }
}

/// Batches that a [`crate::Log`] found in memory, or a read that will find them on disk.
pub struct ReadPlan {
    /// Empty if there is a disk read.
    parts: Vec<Bytes>,
    disk_read: Option<Box<DiskRead>>,
    /// The generation of the log when the read was planned.
    pub(crate) generation: u64,
}

impl ReadPlan {
    /// Nothing to read.
    pub fn empty() -> ReadPlan {
        ReadPlan::of(Vec::new(), 0)
    }

    pub(crate) fn of(parts: Vec<Bytes>, generation: u64) -> ReadPlan {
        ReadPlan { parts, disk_read: None, generation }
    }

    pub(crate) fn on_disk(read: DiskRead, generation: u64) -> ReadPlan {
        ReadPlan { parts: Vec::new(), disk_read: Some(Box::new(read)), generation }
    }

    /// Whether there is nothing to read.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty() && !self.needs_disk()
    }

    /// Whether the batches must be read from disk.
    pub fn needs_disk(&self) -> bool {
        self.disk_read.is_some()
    }

    /// Bytes of the batches. For a disk read this is the limit, which a single batch may exceed.
    pub fn len(&self) -> usize {
        let in_memory = self.parts.iter().map(Bytes::len).sum();
        self.disk_read.as_ref().map_or(in_memory, |read| read.max_bytes)
    }

    /// The same plan for a reader with memory for `bytes`, which are [`ReadPlan::len`] at least. If
    /// its single batch is larger, loading fails with [`ReadError::NoRoom`] before it is read.
    #[must_use]
    pub fn within(mut self, bytes: usize) -> ReadPlan {
        if let Some(read) = &mut self.disk_read {
            read.room = bytes;
        }
        self
    }

    /// The batches that are in memory; none if the plan needs the disk.
    pub fn parts(&self) -> &[Bytes] {
        &self.parts
    }

    /// Like [`ReadPlan::load`], but verifies checksums, offsets and epochs of batches from disk.
    ///
    /// # Errors
    /// [`ReadError::Damaged`] if the disk returns other bytes than were written. The store reports
    /// new damage through [`crate::StoreEvents::damaged`].
    pub async fn load_verified(self, tasks: &Tasks) -> Result<Vec<Bytes>, ReadError> {
        let Some(read) = self.disk_read else { return Ok(self.parts) };
        let erasing = read.log.pending_erasures();
        if !erasing.is_empty() {
            return without_erased(tasks, erasing, move || read.load_verified()).await;
        }
        match read.load_verified_from_page_cache() {
            Some(bytes) if bytes.is_empty() => Ok(Vec::new()),
            Some(bytes) => Ok(vec![bytes]),
            None => tasks.blocking(move || read.load_verified()).await.map(Vec::from_iter),
        }
    }

    /// Like [`ReadPlan::load_verified`], on a thread that may wait for the disk.
    pub(crate) fn load_verified_here(self) -> Result<Vec<Bytes>, ReadError> {
        let Some(read) = self.disk_read else { return Ok(self.parts) };
        let erasing = read.log.pending_erasures();
        Ok(Vec::from_iter(read.load_verified()?.map(|read| filtered(&erasing, read))))
    }

    /// Returns the batches: at once from memory or the page cache, else from a blocking thread.
    pub async fn load(self, tasks: &Tasks) -> Result<Vec<Bytes>, ReadError> {
        let Some(read) = self.disk_read else { return Ok(self.parts) };
        let erasing = read.log.pending_erasures();
        if !erasing.is_empty() {
            return without_erased(tasks, erasing, move || read.load()).await;
        }
        match read.load_from_page_cache() {
            Some(bytes) if bytes.is_empty() => Ok(Vec::new()),
            Some(bytes) => Ok(vec![bytes]),
            None => tasks.blocking(move || read.load()).await.map(Vec::from_iter),
        }
    }
}

/// Loads batches of a log that is not rewritten yet, and leaves the erased records out.
async fn without_erased(
    tasks: &Tasks,
    erasing: Vec<LogErasure>,
    load: impl FnOnce() -> Result<Option<Bytes>, ReadError> + Send + 'static,
) -> Result<Vec<Bytes>, ReadError> {
    let loading = move || Ok(Vec::from_iter(load()?.map(|read| filtered(&erasing, read))));
    tasks.blocking(loading).await
}
