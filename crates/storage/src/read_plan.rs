//! Planned reads. A log plans a read under its lock; the caller loads the bytes without the lock.

use bytes::Bytes;
use millrace_host::Tasks;
use tokio::time::Instant;

use crate::checked_batches::{CheckedBatches, PlaceInFile};
use crate::erasures::{LogErasure, filtered};
use crate::error::ReadError;
use crate::log::DiskRead;

/// The verified batches of a read.
#[derive(Default)]
pub struct Loaded {
    /// Runs of whole batches.
    pub parts: Vec<Bytes>,
    /// Where a file has the one part, if that was read from there and not changed.
    pub(crate) place: Option<PlaceInFile>,
}

impl Loaded {
    pub(crate) fn in_memory(parts: Vec<Bytes>) -> Loaded {
        Loaded { parts, place: None }
    }

    /// The same batches in their file, for a reader that gives their memory back. `None` if they
    /// cannot be sent from there.
    pub fn in_file(self, now: Instant) -> Option<CheckedBatches> {
        CheckedBatches::new(self.place?, self.parts.first()?, now)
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
        Ok(self.load_with_place(tasks).await?.parts)
    }

    /// Like [`ReadPlan::load_verified`], and keeps the place of the batches in their file.
    ///
    /// # Errors
    /// The same.
    pub async fn load_with_place(self, tasks: &Tasks) -> Result<Loaded, ReadError> {
        let Some(read) = self.disk_read else { return Ok(Loaded::in_memory(self.parts)) };
        let erasing = read.log.pending_erasures();
        if !erasing.is_empty() {
            let load = move || Ok(read.load_verified()?.parts.pop());
            return without_erased(tasks, erasing, load).await.map(Loaded::in_memory);
        }
        let loaded = match read.load_verified_from_page_cache() {
            Some(loaded) => loaded,
            None => tasks.blocking(move || read.load_verified()).await?,
        };
        crate::log::invariants::check_verified(&loaded.parts);
        Ok(loaded)
    }

    /// Like [`ReadPlan::load_verified`], on a thread that may wait for the disk.
    pub(crate) fn load_verified_here(self) -> Result<Vec<Bytes>, ReadError> {
        let Some(read) = self.disk_read else { return Ok(self.parts) };
        let erasing = read.log.pending_erasures();
        Ok(read.load_verified()?.parts.into_iter().map(|read| filtered(&erasing, read)).collect())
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
