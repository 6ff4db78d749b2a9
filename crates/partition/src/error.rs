//! Why a partition gives no answer.

use millrace_replication::ReadFailure;

/// Why a partition gives no answer on this broker.
#[derive(Debug, thiserror::Error)]
pub enum RecordsError {
    /// The cluster has no such partition.
    #[error("the partition does not exist")]
    Unknown,
    /// This broker has no replica of it, or has stopped leading it.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The replica refuses the reader.
    #[error(transparent)]
    Refused(#[from] ReadFailure),
    /// A new leader does not know yet what is committed.
    #[error("the leader does not know yet what is committed")]
    Unsettled,
    /// A batch is larger than `max.decompressed.message.bytes` allows.
    #[error("a batch is too large to be searched")]
    Oversized,
    /// Records on the disk or in the store are damaged or missing.
    #[error("{0}")]
    Damaged(String),
    /// The disk or the store has failed. Another attempt may succeed.
    #[error("{0}")]
    Unreadable(String),
    /// The store has not answered before the deadline.
    #[error("the object store has not responded in time")]
    TimedOut,
}
