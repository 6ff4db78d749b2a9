//! The partition of an internal topic, as the driver of its coordinator sees it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use millrace_host::Tasks;
use millrace_model::{LeaderEpoch, Offset, Timestamp};
use millrace_protocol::batch::{Origin, UnvalidatedBatch};
use millrace_replication::{
    Acks, AppendFailure, FetchIsolation, ReadFailure, ReadRequest, Replica, Waiter,
};
use millrace_storage::{AppendError, Marker, ReadError};
use tokio::time::Instant;

/// The offsets of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOffsets {
    /// The offset of the log's first record.
    pub log_start: Offset,
    /// The offset the next record gets.
    pub log_end: Offset,
    /// All records below this offset are committed.
    pub high_watermark: Offset,
    /// The latest moment at which no other broker can have led. It is now, unless this broker is cut off.
    pub led_alone_at: Option<Instant>,
}

/// This broker does not lead the partition in this epoch, or its disk has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipLost;

/// Why a read failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogReadError {
    /// Compaction or retention has changed the log: read again, from the log start if that is later.
    OffsetsChanged,
    /// This broker does not lead any more.
    LeadershipLost,
    /// The log cannot be read now.
    Unreadable(String),
}

/// A partition that this broker leads, in one leader epoch.
pub trait CoordinatorLog: Send + Sync + 'static {
    /// The leader epoch that this log is bound to.
    fn epoch(&self) -> LeaderEpoch;

    /// Returns when this broker leads the partition in this epoch.
    fn wait_until_leading(&self)
    -> impl Future<Output = Result<LogOffsets, LeadershipLost>> + Send;

    /// The offsets of the log.
    ///
    /// # Errors
    /// If this broker no longer leads the partition in this epoch.
    fn offsets(&self) -> Result<LogOffsets, LeadershipLost>;

    /// Resolves when the high watermark, the role or the epoch may have changed.
    fn wait_for_change(&self) -> impl Future<Output = ()> + Send;

    /// Returns when the log's writer has room for more.
    fn wait_for_queue_capacity(&self) -> impl Future<Output = ()> + Send;

    /// Whether the log's writer has room for more.
    fn has_room(&self) -> bool;

    /// Appends a batch with acks=all; returns the new end of the log.
    ///
    /// # Errors
    /// If the log refuses the batch. Nothing is appended.
    fn append(&self, batch: BytesMut) -> Result<Offset, AppendFailure>;

    /// Appends a transaction's marker. Returns its offset, or `None` if that transaction had ended.
    ///
    /// # Errors
    /// If the log refuses the marker. Nothing is appended.
    fn end_transaction(&self, marker: Marker) -> Result<Option<Offset>, AppendFailure>;

    /// The time by which the broker's logs expire; `None` if the log knows no other than the wall clock's.
    fn trusted_time(&self) -> Option<Timestamp> {
        None
    }

    /// The largest batch the log takes.
    fn max_batch_bytes(&self) -> usize;

    /// Reads batches, beginning with the one that contains `from`.
    fn read(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> impl Future<Output = Result<Vec<Bytes>, LogReadError>> + Send;
}

/// A replica in one leader epoch.
pub struct ReplicaLog {
    replica: Arc<Replica>,
    epoch: LeaderEpoch,
    waiter: Waiter,
    tasks: Tasks,
}

impl ReplicaLog {
    /// The replica from `epoch` on; it need not lead yet.
    pub fn new(replica: Arc<Replica>, epoch: LeaderEpoch, tasks: Tasks) -> ReplicaLog {
        let waiter = Waiter::new();
        replica.watch(&waiter);
        ReplicaLog { replica, epoch, waiter, tasks }
    }

    fn read_offsets(&self) -> Result<LogOffsets, ReadFailure> {
        let view = self.replica.offsets(Some(self.epoch), false)?;
        Ok(LogOffsets {
            log_start: view.log_start,
            log_end: view.log_end,
            high_watermark: view.high_watermark,
            led_alone_at: self.replica.led_alone_at(self.epoch),
        })
    }
}

impl CoordinatorLog for ReplicaLog {
    fn trusted_time(&self) -> Option<Timestamp> {
        self.replica.open_log().map(|log| log.trusted_time())
    }

    fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    async fn wait_until_leading(&self) -> Result<LogOffsets, LeadershipLost> {
        loop {
            match self.read_offsets() {
                Ok(offsets) => return Ok(offsets),
                Err(ReadFailure::NotLeader | ReadFailure::UnknownEpoch { .. }) => {}
                Err(_) => return Err(LeadershipLost),
            }
            self.wait_for_change().await;
        }
    }

    fn offsets(&self) -> Result<LogOffsets, LeadershipLost> {
        self.read_offsets().map_err(|_| LeadershipLost)
    }

    async fn wait_for_change(&self) {
        self.waiter.woken().await;
    }

    async fn wait_for_queue_capacity(&self) {
        self.replica.log().wait_for_queue_capacity().await;
    }

    fn has_room(&self) -> bool {
        self.replica.log().has_room()
    }

    fn append(&self, batch: BytesMut) -> Result<Offset, AppendFailure> {
        let batch =
            UnvalidatedBatch::of(batch, Origin::Coordinator).map_err(AppendError::Refused)?;
        let appended = self.replica.append_in(self.epoch, batch, Acks::All)?;
        Ok(appended.last.next())
    }

    fn end_transaction(&self, marker: Marker) -> Result<Option<Offset>, AppendFailure> {
        let appended = self.replica.append_marker(self.epoch, marker)?;
        Ok((!appended.duplicate).then_some(appended.last))
    }

    fn max_batch_bytes(&self) -> usize {
        self.replica.log().settings().max_message_bytes
    }

    async fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<Bytes>, LogReadError> {
        let request = ReadRequest {
            from,
            max_bytes,
            at_least_one: true,
            upper: FetchIsolation::LogEnd,
            current_leader_epoch: Some(self.epoch),
            last_fetched_epoch: None,
            allow_follower: false,
        };
        let read = self.replica.read(&request).map_err(|failure| match failure {
            ReadFailure::OutOfRange { .. } => LogReadError::OffsetsChanged,
            ReadFailure::Storage(why) => LogReadError::Unreadable(why),
            damaged @ ReadFailure::Damaged { .. } => LogReadError::Unreadable(damaged.to_string()),
            _ => LogReadError::LeadershipLost,
        })?;
        read.plan.load_verified(&self.tasks).await.map_err(|error| match error {
            ReadError::Changed | ReadError::OutOfRange { .. } => LogReadError::OffsetsChanged,
            ReadError::Deleted => LogReadError::LeadershipLost,
            ReadError::Offline
            | ReadError::NoRoom { .. }
            | ReadError::Damaged { .. }
            | ReadError::Storage(_) => LogReadError::Unreadable(error.to_string()),
        })
    }
}
