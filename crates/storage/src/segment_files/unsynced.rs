//! The batches of a segment that are written and not synced, and the sync that makes them durable.
//!
//! A broker may write to more segments than it can keep open, so a segment's file may be closed before its sync. The
//! kernel then keeps the report of a failed write only while it has the file in its cache. If the kernel has dropped
//! the file, it has dropped the file's pages too, so a read shows what the disk has. A sync through a new descriptor
//! therefore reads the batches back and verifies their checksums.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};

use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::{Durability, Offset};

use super::SegmentFiles;
use crate::error::{IfExists, StorageError};
use crate::names::FileKind;
use crate::scan::{Scanned, Scanner};
use crate::sync_turns::failed_sync;

/// What was written to a segment since its last sync began.
#[derive(Clone)]
pub(super) struct UnsyncedBatches {
    /// The descriptor of the first write. While it stays open, its sync reports every failed write.
    descriptor: Weak<dyn DiskFile>,
    /// The offset that follows the first write.
    first_end: Offset,
    /// The bytes to read back. `None` under page-cache durability, which promises no sync and may leave gigabytes.
    promised: Option<Range<u64>>,
}

impl SegmentFiles {
    /// Notes that the writer has written the `bytes` of the segment through `file`. The batches end at offset `end`.
    pub(crate) fn note_written(
        &self,
        file: &Arc<dyn DiskFile>,
        bytes: Range<u64>,
        end: Offset,
        durability: Durability,
    ) {
        let mut unsynced = self.unsynced.lock();
        let unsynced = unsynced.get_or_insert_with(|| {
            let descriptor = Arc::downgrade(file);
            Box::new(UnsyncedBatches { descriptor, first_end: end, promised: None })
        });
        let start = unsynced.promised.as_ref().map_or(bytes.start, |earlier| earlier.start);
        unsynced.promised = (durability == Durability::Fsync).then_some(start..bytes.end);
    }

    /// Whether a sync has begun for all written batches that end at or before `end`.
    pub(crate) fn is_synced_up_to(&self, end: Offset) -> bool {
        self.unsynced.lock().as_ref().is_none_or(|unsynced| unsynced.first_end > end)
    }

    /// The file, if it has unsynced batches. May wait for the disk.
    pub(crate) fn unsynced_file(&self) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        let descriptor = self.unsynced.lock().as_ref().map(|batches| batches.descriptor.upgrade());
        match descriptor {
            Some(None) => self.reopen(),
            descriptor => Ok(descriptor.flatten()),
        }
    }

    /// Waits while pages of `file`, which belongs to this segment, are on their way to the disk.
    pub(crate) fn wait_for_writeback(&self, file: &dyn DiskFile) -> Result<(), StorageError> {
        self.syncs.run_steps(|| file.wait_for_writeback(0, 0).map_err(|error| self.failed(error)))
    }

    /// Makes all written batches durable. Makes no call to the disk if there are none.
    pub(crate) fn sync_batches(&self) -> Result<(), StorageError> {
        self.syncs.run_steps(|| {
            let Some(unsynced) = self.unsynced.lock().take() else { return Ok(()) };
            if let Some(file) = unsynced.descriptor.upgrade() {
                return file.sync_data().map_err(|error| self.failed(error));
            }
            let Some(file) = self.reopen()? else { return Ok(()) };
            file.sync_data().map_err(|error| self.failed(error))?;
            let verified = unsynced.promised.map_or(Ok(()), |bytes| read_back(&*file, bytes));
            // A truncation may have shortened the file meanwhile.
            if self.check().is_ok() { verified.map_err(|error| self.failed(error)) } else { Ok(()) }
        })
    }

    /// `None` if the segment has left the log, or if another program has removed its file. Reads and starts find that.
    fn reopen(&self) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        match self.open_uncached(FileKind::Log, OpenMode::Read) {
            Err(StorageError::Replaced) => Ok(None),
            opened => opened.if_exists(),
        }
    }

    fn failed(&self, error: io::Error) -> StorageError {
        failed_sync(&self.path(FileKind::Log), error)
    }
}

/// Fails unless these bytes of a file are intact batches.
fn read_back(file: &dyn DiskFile, bytes: Range<u64>) -> io::Result<()> {
    let mut scanner = Scanner::whole(file, bytes.start, bytes.end);
    loop {
        match scanner.next_verified()? {
            Scanned::Batch(..) => {}
            Scanned::End => return Ok(()),
            Scanned::Torn(why) => {
                return Err(io::Error::other(format!("the disk has lost a write: {why}")));
            }
        }
    }
}
