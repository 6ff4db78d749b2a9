//! The errors of storage, by what a caller can do about them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::disk::encrypted::UnreadableHeader;
use millrace_model::{LeaderEpoch, Offset, PartitionId};
use millrace_protocol::batch::{OversizedRecord, Refusal};
use thiserror::Error;

/// Why the store, or a change of one log, failed.
#[derive(Clone, Debug, Error)]
pub enum StorageError {
    /// Another process holds the directory's lock.
    #[error("log directory {} is used by another process", .0.display())]
    Locked(PathBuf),
    /// No log directory works.
    #[error("no log directory is usable: {0}")]
    NoDirectory(String),
    /// The log's directory failed earlier.
    #[error("the log directory is offline: {0}")]
    Offline(String),
    /// The file system is full. The same call works again once there is space.
    #[error("no space is left in the log directory")]
    NoSpace,
    /// The log was deleted meanwhile.
    #[error("the log was deleted")]
    Deleted,
    /// A directory of this name exists. It belongs to another topic, or could not be opened.
    #[error("{} exists and is not usable: {why}", path.display())]
    Occupied {
        /// The directory.
        path: PathBuf,
        /// Why the directory cannot be used.
        why: String,
    },
    /// Another truncation or restart of the log is under way.
    #[error("the log is being truncated")]
    Busy,
    /// A truncation has met damage before its offset, and has changed nothing. The log must be repaired first.
    #[error("the log is damaged before the offset of its truncation")]
    DamagedBeforeCut,
    /// The writer has replaced, cut, moved or removed the files meanwhile. The caller begins again.
    #[error("the files of the log were replaced meanwhile")]
    Replaced,
    /// A stored record exceeds a limit that was lowered after its append (INVALID_RECORD).
    #[error("a record has {} bytes; raise max.decompressed.message.bytes from {}", .0.size, .0.limit)]
    Oversized(OversizedRecord),
    /// A file that was durable contradicts itself.
    #[error("{what} is damaged: {why}")]
    Corrupt {
        /// The file or directory.
        what: String,
        /// The contradiction.
        why: String,
    },
    /// The disk returned an error.
    #[error("{what}: {source}")]
    Io {
        /// The operation.
        what: String,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },
}

/// Why batches were not appended. Each variant names Kafka's error code.
#[derive(Clone, Debug, Error)]
pub enum AppendError {
    /// The batch breaks a rule for clients' batches; the refusal has the code.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A leader sent bytes that are no batches, or a checksum is wrong (CORRUPT_MESSAGE).
    #[error("{0}")]
    Corrupt(String),
    /// The batch is larger than a segment (RECORD_LIST_TOO_LARGE).
    #[error(
        "message batch size is {size} bytes, which exceeds the maximum configured segment size of {limit}"
    )]
    LargerThanSegment {
        /// Bytes of the batch.
        size: usize,
        /// `segment.bytes`.
        limit: u64,
    },
    /// An earlier batch of this producer is missing (OUT_OF_ORDER_SEQUENCE_NUMBER).
    #[error("{0}")]
    OutOfOrderSequence(String),
    /// The producer has sent an earlier batch, which was refused or truncated, and must send that
    /// one again first (NOT_LEADER_OR_FOLLOWER).
    #[error("the previous batch of this producer is not in the log and must be sent again first")]
    PreviousBatchMissing,
    /// A newer instance of the producer has written (INVALID_PRODUCER_EPOCH).
    #[error("{0}")]
    InvalidProducerEpoch(String),
    /// The batch does not fit the producer's transaction, or that has ended (INVALID_TXN_STATE).
    #[error("{0}")]
    InvalidTxnState(String),
    /// The leader epoch changed since the coordinator confirmed the transaction. The producer sends
    /// the batch again (NOT_LEADER_OR_FOLLOWER).
    #[error("the transaction was not confirmed in this leader epoch")]
    NotJoined,
    /// The producer's previous transaction is still open in this log. Its marker went to a newer
    /// leader, which the producer has to find (NOT_LEADER_OR_FOLLOWER).
    #[error("the producer's previous transaction has no marker in this log")]
    MarkerMissing,
    /// A newer coordinator has written a marker (TRANSACTION_COORDINATOR_FENCED).
    #[error("{0}")]
    CoordinatorFenced(String),
    /// The leader epoch is older than the newest in the log (NOT_LEADER_OR_FOLLOWER).
    #[error("epoch {epoch} is older than {newest}, the newest in the log")]
    FencedEpoch {
        /// The epoch of the caller.
        epoch: LeaderEpoch,
        /// The newest epoch in the log.
        newest: LeaderEpoch,
    },
    /// Batches from a leader do not begin at the log end.
    #[error("batches for offset {base} do not continue the log, which ends at {log_end}")]
    NotContiguous {
        /// Where the batches begin.
        base: Offset,
        /// Where the log ends.
        log_end: Offset,
    },
    /// A truncation is under way (NOT_LEADER_OR_FOLLOWER).
    #[error("the log is being truncated")]
    Busy,
    /// The directory is full. Appends work again once there is space (KAFKA_STORAGE_ERROR).
    #[error("no space is left in the log directory")]
    NoSpace,
    /// The directory is offline (KAFKA_STORAGE_ERROR).
    #[error("the log directory is offline")]
    Offline,
    /// The log was deleted (UNKNOWN_TOPIC_OR_PARTITION).
    #[error("the log was deleted")]
    Deleted,
}

/// Why a read failed.
#[derive(Clone, Debug, Error)]
pub enum ReadError {
    /// The offset is not in the log (OFFSET_OUT_OF_RANGE).
    #[error("offset {from} is outside of the log, which holds {log_start} to {log_end}")]
    OutOfRange {
        /// The offset asked for.
        from: Offset,
        /// First offset of the log.
        log_start: Offset,
        /// The offset the next record will get.
        log_end: Offset,
    },
    /// These offsets are damaged on the disk. Other offsets can be read (CORRUPT_MESSAGE).
    #[error("the log is damaged on its disk from offset {from} to {to}")]
    Damaged {
        /// The first offset that cannot be read.
        from: Offset,
        /// The first readable offset after the damage.
        to: Offset,
    },
    /// The segment was compacted, truncated or moved during the read. The caller asks again.
    #[error("the log changed while it was read")]
    Changed,
    /// The first batch exceeds the memory that [`crate::ReadPlan::within`] has named. The caller gets
    /// that much, and asks again.
    #[error("a batch of {bytes} bytes exceeds the memory for its read")]
    NoRoom {
        /// The size of the batch.
        bytes: usize,
    },
    /// The directory is offline (KAFKA_STORAGE_ERROR).
    #[error("the log directory is offline")]
    Offline,
    /// The log was deleted (UNKNOWN_TOPIC_OR_PARTITION).
    #[error("the log was deleted")]
    Deleted,
    /// The disk returned an error, or bytes that were never written (KAFKA_STORAGE_ERROR).
    #[error(transparent)]
    Storage(StorageError),
}

impl From<StorageError> for ReadError {
    fn from(error: StorageError) -> ReadError {
        match error {
            StorageError::Replaced => ReadError::Changed,
            other => ReadError::Storage(other),
        }
    }
}

impl StorageError {
    /// An error of the disk, with the operation and the file.
    pub(crate) fn io(what: &str, path: &Path, source: io::Error) -> StorageError {
        if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return StorageError::NoSpace;
        }
        if let Some(why) = UnreadableHeader::of(&source) {
            return StorageError::corrupt(path, why.to_string());
        }
        StorageError::Io { what: format!("{what} {}", path.display()), source: Arc::new(source) }
    }

    pub(crate) fn closed() -> StorageError {
        StorageError::Offline("the log storage is closed".to_owned())
    }

    pub(crate) fn corrupt(path: &Path, why: impl Into<String>) -> StorageError {
        StorageError::Corrupt { what: path.display().to_string(), why: why.into() }
    }

    /// Whether the disk itself failed. Unreadable content is no failure of the disk.
    pub fn is_disk_failure(&self) -> bool {
        let of_content = [io::ErrorKind::InvalidData, io::ErrorKind::UnexpectedEof];
        matches!(self, StorageError::Io { source, .. } if !of_content.contains(&source.kind()))
    }

    /// Whether a file is missing, or has other content than was written.
    pub(crate) fn is_wrong_file(&self) -> bool {
        match self {
            StorageError::Io { .. } => self.is_missing_file() || !self.is_disk_failure(),
            other => matches!(other, StorageError::Corrupt { .. }),
        }
    }

    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::PermissionDenied)
    }

    pub(crate) fn is_missing_file(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// Adds the operation and the file to an error of the disk.
pub(crate) trait IoContext<T> {
    /// `what` is a verb, such as "writing".
    fn doing(self, what: &str, path: &Path) -> Result<T, StorageError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn doing(self, what: &str, path: &Path) -> Result<T, StorageError> {
        self.map_err(|error| StorageError::io(what, path, error))
    }
}

/// For operations on files that need not exist.
pub(crate) trait IfExists<T> {
    /// Turns the error for a missing file into `None`.
    fn if_exists(self) -> Result<Option<T>, StorageError>;
}

impl<T> IfExists<T> for Result<T, StorageError> {
    fn if_exists(self) -> Result<Option<T>, StorageError> {
        self.map(Some).or_else(|error| if error.is_missing_file() { Ok(None) } else { Err(error) })
    }
}

/// Why a partition directory failed to open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenFailure {
    /// Neither a manifest nor a row names the log, as after a power cut before its first sync. Under fsync
    /// durability no record was acknowledged then.
    NeverSynced,
    /// The log had records, and its folder is gone.
    Missing,
    /// The folder is that of another partition, or its files cannot be read.
    Damaged,
}

/// A partition directory that could not be opened.
#[derive(Clone, Debug)]
pub struct FailedLog {
    /// The partition, if the folder or a row names it.
    pub id: Option<PartitionId>,
    /// The directory. It is not changed.
    pub path: PathBuf,
    /// The kind of failure; `None` if the disk returned an error or was full.
    pub flaw: Option<OpenFailure>,
    /// The error.
    pub why: String,
}
