//! Reads the records of one partition for a consumer. It knows no request or response of an API.
//!
//! Records in the log's memory are shared, not copied; others are read from the disk or the tier.
//! Each read reserves its records in the node's memory budget, and gets smaller as that budget fills.

mod cold;
mod empty_batches;
mod in_file;

use bytes::Bytes;
use millrace_host::{Reservation, log_limited};
use millrace_metadata::Image;
use millrace_model::limits::{MAX_STEPPED_OFFSETS, MIN_SKIPPED_BYTES, RECORDS_PIECE_BYTES};
use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionId};
use millrace_partition::{Reader, RecordsPlan, WakeBudget};
use millrace_protocol::batch::{BatchHeader, batches, stand_in};
use millrace_replication::{FetchIsolation, ReadRequest, Replica};
use millrace_storage::{AbortedTransaction, Loaded, ReadError, ReadPlan};

use super::errors::{code_of_read, code_of_records};
use crate::node::Node;
pub use cold::{Origin, or_download};
use empty_batches::{Bounds, needs_stand_in};
pub use empty_batches::{Selection, SkipBudget};

/// How often one read of a partition is planned, if each plan is outdated or lacks memory.
const READ_ATTEMPTS: usize = 4;

/// Reads partitions for one request of a consumer.
pub struct PartitionReader<'a> {
    /// The broker that has the replicas.
    pub node: &'a Node,
    /// The cluster's metadata at the start of the request.
    pub image: &'a Image,
    /// Whether a read ends at the last stable offset, and names its aborted transactions.
    pub read_committed: bool,
    /// Whether a follower may serve a read (KIP-392).
    pub allow_follower: bool,
    /// Whether the client inspects this very replica. It then gets empty batches too, and is served
    /// by a replica that has stopped following.
    pub as_stored: bool,
    /// Whether a read may leave its batches in their file. It has no [`Selection::parts`] then.
    pub may_leave_in_file: bool,
    /// Names another broker at which the consumer should read a partition from an offset.
    pub preferred_replica: &'a (dyn Fn(&Replica, Offset) -> Option<BrokerId> + Sync),
}

/// What a consumer wants of one partition.
pub struct PartitionRequest<'a> {
    /// The partition's replica on this broker.
    pub replica: &'a Replica,
    /// The first offset to read.
    pub from: Offset,
    /// Most bytes of batches.
    pub max_bytes: usize,
    /// Whether the response has no records yet. The read then returns its first batch even if that
    /// is larger than `max_bytes`, and waits for memory if none is free.
    pub at_least_one: bool,
    /// The leader epoch that the consumer knows.
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// The leader epoch of the record before `from`, as the consumer knows it (KIP-320).
    pub last_fetched_epoch: Option<LeaderEpoch>,
}

/// The result of reading a partition once.
pub struct PartitionRead {
    /// What the read found besides batches, or why it failed.
    pub outcome: Result<PartitionStatus, ErrorCode>,
    /// The batches for the consumer.
    pub batches: Selection,
    /// The size of `batches`.
    pub bytes: usize,
    /// The memory that `batches` hold.
    pub reservation: Reservation,
    /// Whether the consumer must be answered at once, since a wait would not bring more records.
    pub must_answer: bool,
    /// Where the batches come from.
    pub origin: Origin,
}

/// A partition at the time of a read.
pub struct PartitionStatus {
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable: Offset,
    /// The first offset of the log.
    pub log_start: Offset,
    /// If the consumer's position diverges from the log: the last common epoch, and its end offset.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// The broker at which the consumer should read instead. The read has no batches then.
    pub preferred_replica: Option<BrokerId>,
    /// The aborted transactions in the batches; empty without `read_committed`.
    pub aborted: Vec<AbortedTransaction>,
}

impl PartitionRead {
    /// The size of the batches if they have a record, else 0. An empty batch alone must not end a
    /// consumer's wait, or a client that cannot pass that batch would spin.
    pub fn record_bytes(&self) -> usize {
        if self.batches.has_records { self.bytes } else { 0 }
    }

    /// The offset after the last batch.
    pub fn next_offset(&self) -> Option<Offset> {
        if let Origin::File { next_offset, .. } = self.origin {
            return Some(next_offset);
        }
        let last = batches(self.batches.parts.last()?).filter_map(Result::ok).last()?;
        last.header().ok().map(|header| header.next_offset())
    }

    /// Whether the log has more for the consumer than this read at `from` returned. A read ends early at
    /// a limit of bytes, and at the end of a segment.
    pub fn ends_early(&self, from: Offset, read_committed: bool) -> bool {
        let Ok(status) = &self.outcome else { return false };
        let end = if read_committed { status.last_stable } else { status.high_watermark };
        self.origin.pending().is_none() && self.next_offset().unwrap_or(from) < end
    }

    /// If the read at `from` has only a batch that is empty from there on, replaces that by its
    /// [`stand_in`].
    ///
    /// At a lone empty batch KafkaJS stays for ever, kafka-python 2.0 raises an error, and kafka-go
    /// may go back to offset 1. kafka-go also stays in a compressed batch that has lost its last records.
    /// All of them pass a stand-in, but kafka-go only before its deadline.
    pub fn replace_lone_empty_batch(&mut self, from: Offset) {
        let [batch] = self.batches.parts.as_slice() else { return };
        let Ok(header) = BatchHeader::parse(batch) else { return };
        if header.size != batch.len() || !needs_stand_in(&header, batch, from) {
            return;
        }
        let Some(batch) = stand_in(&header, from) else { return };
        self.hold(Selection { parts: vec![batch.freeze()], ..Selection::default() }, 0);
        // kafka-python 2.0 takes a last offset of 0 for none. It stays, and must not spin.
        let last = header.last_offset().get();
        self.must_answer |= last > 0 && last - from.get() < MAX_STEPPED_OFFSETS;
    }

    /// Takes `batches`, which lie in a read of `loaded` bytes. A read without records holds no
    /// memory, since the request may wait for memory for its next partition.
    fn hold(&mut self, mut batches: Selection, loaded: usize) {
        let held = if batches.has_records {
            loaded
        } else {
            batches.detach();
            0
        };
        self.reservation.grow_to(held);
        self.reservation.shrink_to(held);
        self.bytes = batches.parts.iter().map(Bytes::len).sum();
        self.batches = batches;
    }
}

impl PartitionReader<'_> {
    /// Reads a partition, and reads on for as long as it finds only empty batches. All partitions
    /// of one response share `budget`.
    pub async fn read(
        &self,
        request: &PartitionRequest<'_>,
        budget: &mut SkipBudget,
    ) -> PartitionRead {
        budget.begin_partition();
        let mut from = request.from;
        loop {
            let mut read = self.read_from(request, from).await;
            let Some(skipped) = read.batches.skipped.take() else { return read };
            if budget.spend(skipped.read_bytes) {
                from = skipped.next;
                continue;
            }
            if budget.is_spent_on_partition() {
                // Most clients go on behind an empty batch. With no batch at all, none would.
                read.bytes = skipped.batch.len();
                read.batches.parts.push(skipped.batch);
            }
            return PartitionRead { must_answer: true, ..read };
        }
    }

    /// Answers with the offsets alone, where [`Partition::read_without_log`] does. The epochs are those
    /// of [`PartitionRequest`].
    ///
    /// [`Partition::read_without_log`]: millrace_partition::Partition::read_without_log
    pub fn read_without_log(
        &self,
        id: PartitionId,
        from: Offset,
        current_leader_epoch: Option<LeaderEpoch>,
        last_fetched_epoch: Option<LeaderEpoch>,
        wakes: &mut WakeBudget,
    ) -> Option<PartitionRead> {
        let partition = self.node.broker().partitions.get(id);
        let reader =
            Reader { leader_epoch: current_leader_epoch, allow_follower: self.allow_follower };
        let offsets = match partition.read_without_log(reader, from, last_fetched_epoch, wakes)? {
            Ok(offsets) => offsets,
            Err(error) => return Some(self.failed(code_of_records(error))),
        };
        let status = PartitionStatus {
            high_watermark: offsets.high_watermark,
            last_stable: offsets.last_stable,
            log_start: offsets.log_start,
            diverging: None,
            preferred_replica: None,
            aborted: Vec::new(),
        };
        Some(self.without_records(Ok(status), false))
    }

    /// The result for a partition that cannot be read.
    pub fn failed(&self, error: ErrorCode) -> PartitionRead {
        self.without_records(Err(error), true)
    }

    async fn read_from(&self, request: &PartitionRequest<'_>, from: Offset) -> PartitionRead {
        let mut attempts_left = READ_ATTEMPTS;
        let mut large_batch_bytes = 0;
        loop {
            attempts_left -= 1;
            match self.try_read(request, from, &mut large_batch_bytes).await {
                Err(_) if attempts_left > 0 => {}
                // A follower is being truncated, or memory is short. The client will ask again.
                Ok(read) | Err(read) => return read,
            }
        }
    }

    /// Plans a read and loads its batches.
    ///
    /// # Errors
    /// A result without records, if the segment left the log in between, or if other readers took
    /// the memory. A new plan finds the segment's successor, a smaller size, or the client's error.
    /// Also if the first batch is larger than planned. The next attempt reserves its `large_batch_bytes`.
    #[expect(clippy::result_large_err, reason = "the other variant has the same size")]
    async fn try_read(
        &self,
        request: &PartitionRequest<'_>,
        from: Offset,
        large_batch_bytes: &mut usize,
    ) -> Result<PartitionRead, PartitionRead> {
        let PartitionRequest { replica, at_least_one, .. } = *request;
        if self.has_stopped_following(replica) {
            return Ok(self.failed(ErrorCode::NotLeaderOrFollower));
        }
        let preferred_replica = (self.preferred_replica)(replica, request.from);
        let is_redirected = preferred_replica.is_some();
        let memory = &self.node.budgets.records;
        let share = (memory.free() / 2).max(RECORDS_PIECE_BYTES);
        let max_bytes = request.max_bytes.min(share);
        let asked = self.read_request(request, from, max_bytes, is_redirected);
        let read = match self.node.broker().partitions.get(replica.id()).read(replica, &asked) {
            Ok(read) => read,
            Err(failure) => return Ok(self.failed(code_of_read(&failure))),
        };
        let status = PartitionStatus {
            high_watermark: read.high_watermark,
            last_stable: read.last_stable,
            log_start: read.log_start,
            diverging: read.diverging,
            preferred_replica,
            aborted: Vec::new(),
        };
        let mut found = self.without_records(Ok(status), is_redirected || read.diverging.is_some());
        let plan = match read.records {
            RecordsPlan::Local(plan) if !plan.is_empty() => plan,
            RecordsPlan::Cold(plan) if !is_redirected => {
                return Ok(self.read_cold(&plan, &asked, found));
            }
            RecordsPlan::Local(_) | RecordsPlan::Cold(_) => return Ok(found),
        };
        // If memory limits the read, waiting for more records would not help.
        found.must_answer |= share < request.max_bytes;
        if memory.free() == 0 {
            if !at_least_one {
                return Ok(found);
            }
            memory.wait_for_room().await;
        }
        // A piece, or a batch that must be sent whole, may overrun the budget. A larger plan may not.
        let planned = plan.len().min(max_bytes);
        if planned > RECORDS_PIECE_BYTES && !found.reservation.try_grow_to(planned) {
            return Err(PartitionRead { must_answer: true, ..found });
        }
        found.reservation.grow_to(plan.len().max(*large_batch_bytes));
        let plan = plan.within(found.reservation.amount().max(RECORDS_PIECE_BYTES));
        let (loaded, aborted) = match self.load(replica, plan).await {
            Ok(loaded) => loaded,
            Err(ReadError::NoRoom { bytes }) => {
                *large_batch_bytes = bytes;
                found.reservation.shrink_to(0);
                return Err(PartitionRead { must_answer: true, ..found });
            }
            Err(ReadError::Changed | ReadError::OutOfRange { .. } | ReadError::Deleted) => {
                found.reservation.shrink_to(0);
                return Err(found);
            }
            Err(error) => return Ok(self.unreadable(request, &error)),
        };
        if let Ok(status) = &mut found.outcome {
            status.aborted = aborted;
        }
        let end = if self.read_committed { read.last_stable } else { read.high_watermark };
        self.hold_loaded(&mut found, loaded, Bounds { end, max_bytes, at_least_one });
        Ok(found)
    }

    /// Gives `read` those of the `loaded` batches that the consumer gets.
    fn hold_loaded(&self, read: &mut PartitionRead, loaded: Loaded, bounds: Bounds) {
        let parts = loaded.parts.clone();
        let loaded_bytes = parts.iter().map(Bytes::len).sum();
        read.hold(self.select(parts, bounds), loaded_bytes);
        if read.bytes == loaded_bytes {
            self.leave_in_file(read, loaded);
        }
    }

    fn select(&self, parts: Vec<Bytes>, bounds: Bounds) -> Selection {
        if self.as_stored {
            Selection::of_all(parts)
        } else {
            Selection::for_consumer(parts, bounds)
        }
    }

    /// Loads and verifies the batches, with their aborted transactions if the consumer needs them.
    /// Not every client verifies checksums, and the checksum does not cover a batch's offset.
    async fn load(
        &self,
        replica: &Replica,
        plan: ReadPlan,
    ) -> Result<(Loaded, Vec<AbortedTransaction>), ReadError> {
        if self.read_committed {
            replica.log().load_with_aborted(plan).await
        } else {
            Ok((plan.load_with_place(&self.node.host.tasks).await?, Vec::new()))
        }
    }

    /// Whether the replica is out of sync and has no room to catch up. A consumer that stays with
    /// it, as aiokafka does with a former leader, would get no further records and no error.
    fn has_stopped_following(&self, replica: &Replica) -> bool {
        let is_out_of_sync = || {
            let partition = self.image.partition(replica.id());
            partition.is_some_and(|partition| !partition.isr.contains(&self.node.id))
        };
        replica.open_log().is_some_and(|log| log.lacks_space())
            && !self.as_stored
            && is_out_of_sync()
    }

    /// `from` lies behind the requested offset if the reader has skipped empty batches.
    fn read_request(
        &self,
        request: &PartitionRequest<'_>,
        from: Offset,
        max_bytes: usize,
        is_redirected: bool,
    ) -> ReadRequest {
        let max_bytes = if is_redirected {
            // A client that is redirected to another replica gets offsets but no records.
            0
        } else if from > request.from {
            // Small limits must not make a run of empty batches take one read for each.
            max_bytes.max(MIN_SKIPPED_BYTES)
        } else {
            max_bytes
        };
        ReadRequest {
            from,
            max_bytes,
            at_least_one: request.at_least_one && !is_redirected,
            upper: if self.read_committed {
                FetchIsolation::LastStable
            } else {
                FetchIsolation::HighWatermark
            },
            current_leader_epoch: request.current_leader_epoch,
            last_fetched_epoch: request.last_fetched_epoch.filter(|_| from == request.from),
            allow_follower: self.allow_follower,
        }
    }

    fn unreadable(&self, request: &PartitionRequest<'_>, error: &ReadError) -> PartitionRead {
        let id = request.replica.id();
        let topic = self.image.topic(id.topic).map_or("", |topic| topic.name.as_str());
        let partition = id.index;
        let offset = request.from;
        log_limited!(warn, format!("{topic}-{partition}"), topic, partition, %offset, %error,
            "cannot read records for a consumer; check the disk of this partition");
        self.failed(match error {
            ReadError::Damaged { .. } => ErrorCode::CorruptMessage,
            _ => ErrorCode::KafkaStorageError,
        })
    }

    fn without_records(
        &self,
        outcome: Result<PartitionStatus, ErrorCode>,
        must_answer: bool,
    ) -> PartitionRead {
        let reservation = Reservation::empty(&self.node.budgets.records);
        PartitionRead {
            outcome,
            batches: Selection::default(),
            bytes: 0,
            reservation,
            must_answer,
            origin: Origin::Log,
        }
    }
}
