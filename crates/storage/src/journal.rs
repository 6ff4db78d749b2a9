//! The journal of a log directory. It makes small writes to any number of logs durable with one round trip to the disk.
//!
//! The writer writes each batch into its segment as always. In place of syncing each of those segments, a group
//! commit writes one frame with all their new bytes into the journal, and syncs that. After a power cut, [`replay`]
//! puts the bytes back into the segments.
//!
//! The journal has two files. When one is full, commits go on in the other one, and a *journal checkpoint* syncs the
//! segments of the full one, a few at a time. That file is then overwritten from its beginning, so that a sync
//! changes no metadata.
//!
//! **Invariants**
//! - A key, a segment and a position name the same bytes for ever. So an outdated frame does no harm, and the
//!   journal needs no record of where its valid frames begin.
//! - A frame is overwritten or removed only after its segments are synced.
//! - Batches in the journal are durable, but not *synced*: no manifest counts on them.

mod codec;
mod file;
mod pace;
mod replay;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use millrace_host::Mutex;
use millrace_model::Offset;

use crate::agenda::LogRef;
use crate::error::StorageError;
use crate::files::Folder;
use crate::names::JOURNAL_FILES;
use crate::segment_files::SegmentFiles;
use file::{Afterwards, JournalFile};
use pace::Pace;

pub use codec::{JournalEntry, entries};
pub(crate) use replay::replay;
pub use replay::replay_journal;

/// The largest size of one file, which bounds what a start reads.
const MAX_FILE_BYTES: u64 = 512 << 20;

/// Whether a log's next batches may go into the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum JournalUse {
    /// The log has not been written since it was opened or cut. Many logs wake for one batch, and need no key.
    #[default]
    Unwritten,
    /// The log needs a new key first.
    Unkeyed,
    /// The manifest has a key for the log, and all written batches are synced, in the journal, or part of a commit.
    Keyed,
}

/// What a journal needs of its log directory. All calls may wait for the disk.
pub(crate) trait JournalOwner {
    /// Syncs the name of a new file.
    fn sync_names(&self) -> Result<(), StorageError>;
    /// Syncs the segments of these logs. After any failure of the directory, this fails too.
    fn sync_segments(&self, logs: &[JournaledLog]) -> Result<(), StorageError>;
    /// Takes the directory offline.
    fn fail(&self, error: &StorageError);
}

/// The two files of a directory's journal.
pub(crate) struct Journal {
    root: Folder,
    /// The size at which a file is full; 0 if the directory uses no journal.
    file_bytes: u64,
    /// Held during a checkpoint. A thread takes the four locks in this order.
    turn: Mutex<()>,
    /// The file that takes frames. Held during a write and its sync.
    current: Mutex<JournalFile>,
    other: Mutex<JournalFile>,
    /// The checkpoint of the other file. No thread waits for the disk while it holds this lock.
    pace: Mutex<Pace>,
    /// The bytes that the current file can still take. The writer reads this while a commit holds the file.
    bytes_left: AtomicU64,
    /// The files have changed places since the last call of [`Journal::clear_if_quiet`].
    has_switched: AtomicBool,
}

/// A log whose segment may lack batches after a power cut.
#[derive(Clone)]
pub(crate) struct JournaledLog {
    pub(crate) number: u64,
    pub(crate) log: LogRef,
    pub(crate) segment: Arc<SegmentFiles>,
    /// The offset that follows the last batch in the journal's file.
    pub(crate) end: Offset,
}

impl Journal {
    /// A journal of at most `bytes` in both files together. [`replay`] must remove the files of an earlier run
    /// before any other call. A directory whose replay fails is not used at all.
    pub(crate) fn new(root: Folder, bytes: u64, suits_direct_writes: bool) -> Journal {
        let file_bytes = (bytes / 2).min(MAX_FILE_BYTES);
        let missing =
            |name| Mutex::new(JournalFile::missing(name, file_bytes, suits_direct_writes));
        let [current, other] = JOURNAL_FILES.map(missing);
        Journal {
            root,
            file_bytes,
            turn: Mutex::default(),
            current,
            other,
            pace: Mutex::default(),
            bytes_left: AtomicU64::new(file_bytes),
            has_switched: AtomicBool::new(false),
        }
    }

    pub(crate) fn is_used(&self) -> bool {
        self.file_bytes > 0
    }

    /// The size of the largest frame that the journal can take now, while the disk has `spare_bytes` beyond its
    /// reserve. The journal must not take the space that the logs need, or that its own replay needs.
    pub(crate) fn room(&self, spare_bytes: u64) -> u64 {
        if spare_bytes < 2 * JOURNAL_FILES.len() as u64 * self.file_bytes {
            0
        } else if self.pace.lock().remaining_logs > 0 {
            self.bytes_left.load(Ordering::Relaxed)
        } else {
            self.file_bytes
        }
    }

    /// Makes the `entries` of these `logs` durable, and returns the size of their frame. Returns `None` if there is no
    /// room for the frame, and the caller must sync the segments. One call runs at a time.
    pub(crate) fn write(
        &self,
        directory: &impl JournalOwner,
        entries: Vec<JournalEntry>,
        logs: Vec<JournaledLog>,
    ) -> Result<Option<u64>, StorageError> {
        let frame = codec::encode(entries);
        let bytes = frame.iter().map(|part| part.len() as u64).sum();
        let mut current = self.current.lock();
        let is_full = current.position + bytes > self.file_bytes;
        if bytes > self.file_bytes || (is_full && !self.switch(&mut current)) {
            return Ok(None);
        }
        self.has_switched.fetch_or(is_full, Ordering::Relaxed);
        match current.append(&self.root, directory, frame, bytes) {
            Ok(()) => {}
            Err(StorageError::NoSpace) => return Ok(None),
            Err(error) => return Err(error),
        }
        self.bytes_left.store(self.file_bytes - current.position, Ordering::Relaxed);
        current.logs.extend(logs.into_iter().map(|log| (log.number, log)));
        Ok(Some(bytes))
    }

    /// Notes a group commit of these `bytes`, with or without the journal. Returns whether the caller must have
    /// [`Journal::continue_checkpoint`] called soon.
    pub(crate) fn note_commit(&self, bytes: u64) -> bool {
        let mut pace = self.pace.lock();
        pace.committed_bytes += bytes;
        pace.due_logs(self.file_bytes) > 0
    }

    /// Has the files change places, unless the other one still waits for its checkpoint.
    fn switch(&self, current: &mut JournalFile) -> bool {
        let mut other = self.other.lock();
        let is_free = other.logs.is_empty();
        if is_free {
            std::mem::swap(current, &mut other);
            current.position = 0;
            self.bytes_left.store(self.file_bytes, Ordering::Relaxed);
            *self.pace.lock() = Pace::begin(other.logs.len());
        }
        is_free
    }

    /// Syncs the segments of the full file that are due, and frees the file after the last one. Waits for the disk.
    pub(crate) fn continue_checkpoint(
        &self,
        directory: &impl JournalOwner,
    ) -> Result<(), StorageError> {
        let _turn = self.turn.lock();
        let due_logs = self.pace.lock().due_logs(self.file_bytes);
        if due_logs == 0 { Ok(()) } else { self.free_other(directory, due_logs, Afterwards::Reuse) }
    }

    /// Removes every frame that was written before this call. The caller syncs the names if it must. Waits for
    /// the disk.
    pub(crate) fn empty(&self, directory: &impl JournalOwner) -> Result<(), StorageError> {
        self.free_both(directory, Afterwards::Remove)
    }

    /// Clears the journal unless commits are overwriting it anyway. So a record that is deleted from its log does
    /// not stay here, and rows catch up with the batches. Waits for the disk.
    pub(crate) fn clear_if_quiet(&self, directory: &impl JournalOwner) -> Result<(), StorageError> {
        if self.has_switched.swap(false, Ordering::Relaxed) {
            Ok(())
        } else {
            self.free_both(directory, Afterwards::Clear)
        }
    }

    fn free_both(
        &self,
        directory: &impl JournalOwner,
        then: Afterwards,
    ) -> Result<(), StorageError> {
        let _turn = self.turn.lock();
        self.free_other(directory, usize::MAX, then)?;
        // This fails only if a commit has just done the same.
        self.switch(&mut self.current.lock());
        self.free_other(directory, usize::MAX, then)
    }

    /// Syncs the segments of at most `most_logs` logs of the other file, and frees the file if no log is left. The
    /// caller has the turn.
    fn free_other(
        &self,
        directory: &impl JournalOwner,
        most_logs: usize,
        then: Afterwards,
    ) -> Result<(), StorageError> {
        let mut other = self.other.lock();
        if !other.logs.is_empty() {
            // Commits must not wait for the syncs. They cannot switch to the file while it has logs.
            let logs = Vec::from_iter(other.logs.values().take(most_logs).cloned());
            drop(other);
            directory.sync_segments(&logs)?;
            other = self.other.lock();
            for log in &logs {
                other.logs.remove(&log.number);
            }
            self.pace.lock().remaining_logs = other.logs.len();
        }
        if other.logs.is_empty() { other.free(&self.root, then) } else { Ok(()) }
    }
}
