//! Reads the partitions of a Fetch request once there are enough bytes.
//!
//! Records in the log's memory are shared, not copied; others are read from the disk. A request
//! that waits holds no records. It adds up the bytes it has seen and reads only what was appended
//! since, then reads everything once more for its answer.

use bytes::Bytes;
use millrace_host::log_limited;
use millrace_metadata::Image;
use millrace_model::limits::{MIN_SEGMENT_BYTES, MIN_SKIPPED_BYTES, RECORDS_PIECE_BYTES};
use millrace_model::{BrokerId, ErrorCode, Offset, PartitionId};
use millrace_protocol::batch::batches;
use millrace_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, PartitionData,
};
use millrace_protocol::{Records, Segment};
use millrace_replication::{FetchIsolation, ReadRequest, ReadResult, Replica, Waiter};
use millrace_storage::{ReadError, ReadPlan};
use tokio::time::Instant;

use super::request::FetchParams;
use super::{preferred, rights};
use crate::api::common::errors::{ReplicaLookup, code_of_read, replica_of};
use crate::api::common::partition_reader::empty_batches::{Bounds, Selection, SkipBudget};
use crate::api::{Context, known_epoch};
use crate::net::connection::memory::MemoryReservation;
use crate::net::connection::records::ResponseRecords;
use crate::node::fetch_sessions::FetchPartition;

/// How often one read of a partition is planned, if its segment leaves the log each time.
const READ_ATTEMPTS: usize = 3;

/// The result of a fetch.
#[derive(Default)]
pub struct Fetched {
    /// The partitions; none if the client is above its quota.
    pub results: Vec<(FetchPartition, PartitionData)>,
    /// The records of those that have some, in the same order.
    pub records: Vec<ResponseRecords>,
    /// How long the client must wait.
    pub throttle_time_ms: i32,
}

/// A requested partition.
struct FetchTarget {
    requested: FetchPartition,
    replica: ReplicaLookup,
    /// `None` if the topic is unknown or denied. The request may still wait for its other partitions.
    id: Option<PartitionId>,
    /// The first offset that was not seen yet.
    next: Offset,
    /// Bytes from the requested offset to `next`.
    seen_bytes: usize,
}

/// The result of reading a partition once.
struct PartitionRead {
    data: PartitionData,
    batches: Selection,
    /// The size of those batches.
    bytes: usize,
    reservation: MemoryReservation,
    /// Whether the client must be answered at once.
    must_answer: bool,
}

impl PartitionRead {
    /// Takes `batches`, which lie in a read of `loaded` bytes. Without records it holds no memory,
    /// since the request may wait for memory for its next partition.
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

    /// The bytes that count for `min_bytes`. An empty batch alone is sent only when the wait is over,
    /// so that a client that cannot pass it does not spin.
    fn record_bytes(&self) -> usize {
        if self.batches.has_records { self.bytes } else { 0 }
    }
}

struct Reader<'a> {
    context: &'a Context,
    image: &'a Image,
    params: &'a FetchParams,
    max_bytes: usize,
}

/// Reads when there are enough bytes, or at the deadline.
pub async fn read_when_ready(
    context: &Context,
    params: &FetchParams,
    requested: Vec<FetchPartition>,
    deadline: Instant,
) -> Fetched {
    let image = context.node.image();
    let look_up = |requested| FetchTarget::look_up(context, &image, params, requested);
    let mut targets: Vec<FetchTarget> = requested.into_iter().map(look_up).collect();
    let limit = context.node.config().limits.fetch_bytes.min(context.meter.max_fetch_bytes());
    let max_bytes = usize::try_from(params.max_bytes).unwrap_or(0).min(limit);
    let mut min_bytes = usize::try_from(params.min_bytes).unwrap_or(0).min(max_bytes);
    let reader = Reader { context, image: &image, params, max_bytes };
    let can_wait = targets.iter().any(|target| target.id.is_some());
    let waiter = Waiter::new();
    let mut is_watching = false;
    let mut seen_before = 0;
    loop {
        let reads = reader.read_all(&targets, seen_before).await;
        let bytes = seen_before + reads.iter().map(PartitionRead::record_bytes).sum::<usize>();
        let is_late = context.node.host.clock.now() >= deadline;
        let must_answer = !can_wait || is_late || reads.iter().any(|read| read.must_answer);
        if must_answer || bytes >= min_bytes {
            if is_late && params.max_wait_ms > 0 && bytes < min_bytes {
                context.node.metrics.fetch_expired();
            }
            if targets.iter().all(FetchTarget::is_rewound) {
                return answer(context, targets, reads);
            }
            targets.iter_mut().for_each(FetchTarget::rewind);
            (seen_before, min_bytes) = (0, 0);
            continue;
        }
        targets.iter_mut().zip(&reads).for_each(|(target, read)| target.advance(read));
        drop(reads);
        seen_before = bytes;
        if is_watching {
            let _ = tokio::time::timeout_at(deadline, waiter.woken()).await;
        } else {
            // Later changes wake the waiter. One more read finds the earlier ones.
            for replica in targets.iter().filter_map(|target| target.replica.as_ref().ok()) {
                replica.watch(&waiter);
            }
            is_watching = true;
        }
    }
}

fn answer(context: &Context, targets: Vec<FetchTarget>, reads: Vec<PartitionRead>) -> Fetched {
    let bytes = reads.iter().map(|read| read.bytes).sum();
    let throttle_time_ms = context.meter.fetched(bytes);
    if throttle_time_ms > 0 {
        return Fetched { throttle_time_ms, ..Fetched::default() };
    }
    context.node.metrics.batches_fetched(reads.len(), bytes);
    let mut records = Vec::new();
    let partitions = targets.into_iter().zip(reads).map(|(target, read)| {
        let PartitionRead { mut data, batches, bytes, reservation, .. } = read;
        let Selection { parts, omitted, .. } = batches;
        if let (Ok(replica), 1..) = (&target.replica, bytes) {
            replica.traffic().fetched(bytes as u64);
        }
        data.records = Some(match target.replica {
            Ok(replica) if bytes >= MIN_SEGMENT_BYTES => {
                let log = replica.log().clone();
                records.push(ResponseRecords::new(log, parts, omitted, reservation));
                Records::of_parts(vec![Segment::Hole(bytes)])
            }
            _ => Records::from(parts),
        });
        (target.requested, data)
    });
    Fetched { results: partitions.collect(), records, throttle_time_ms }
}

impl FetchTarget {
    fn look_up(
        context: &Context,
        image: &Image,
        params: &FetchParams,
        requested: FetchPartition,
    ) -> FetchTarget {
        let topic = rights::readable_topic(context, image, params, &requested.topic);
        let id = topic.map(|topic| PartitionId { topic, index: requested.index });
        let replica = id.and_then(|id| replica_of(context, image, id));
        let next = Offset(requested.offset);
        FetchTarget { requested, replica, id: id.ok(), next, seen_bytes: 0 }
    }

    /// Counts the bytes of `read` and skips them for as long as the request waits.
    fn advance(&mut self, read: &PartitionRead) {
        self.seen_bytes += read.record_bytes();
        self.next = end_of(&read.batches.parts).unwrap_or(self.next);
    }

    /// Whether the next read begins at the requested offset.
    fn is_rewound(&self) -> bool {
        self.next.get() == self.requested.offset
    }

    /// Begins again at the requested offset.
    fn rewind(&mut self) {
        self.seen_bytes = 0;
        self.next = Offset(self.requested.offset);
    }
}

/// The offset after the last batch.
fn end_of(parts: &[Bytes]) -> Option<Offset> {
    let last = batches(parts.last()?).filter_map(Result::ok).last()?;
    last.header().ok().map(|header| header.next_offset())
}

impl Reader<'_> {
    /// Reads every partition once, in turn. `seen_before` bytes count towards the limit.
    async fn read_all(&self, targets: &[FetchTarget], seen_before: usize) -> Vec<PartitionRead> {
        let mut reads = Vec::with_capacity(targets.len());
        let mut seen = seen_before;
        let mut budget = SkipBudget::default();
        for target in targets {
            let read = match &target.replica {
                Ok(replica) => self.read(target, replica, seen, &mut budget).await,
                Err(error) => self.failed(target, *error),
            };
            seen += read.record_bytes();
            reads.push(read);
        }
        reads
    }

    /// Reads a partition, and reads on for as long as it finds only empty batches.
    async fn read(
        &self,
        target: &FetchTarget,
        replica: &Replica,
        seen: usize,
        budget: &mut SkipBudget,
    ) -> PartitionRead {
        budget.begin_partition();
        let mut from = target.next;
        loop {
            let mut read = self.read_from(target, from, replica, seen).await;
            let Some(skipped) = read.batches.skipped.take() else { return read };
            if budget.spend(skipped.read_bytes) {
                from = skipped.next;
                continue;
            }
            if budget.is_spent_on_partition() {
                // Most clients go on behind this batch. Without it, none would.
                read.bytes = skipped.batch.len();
                read.batches.parts.push(skipped.batch);
            }
            return PartitionRead { must_answer: true, ..read };
        }
    }

    async fn read_from(
        &self,
        target: &FetchTarget,
        from: Offset,
        replica: &Replica,
        seen: usize,
    ) -> PartitionRead {
        let mut attempts_left = READ_ATTEMPTS;
        loop {
            attempts_left -= 1;
            match self.try_read(target, from, replica, seen).await {
                Err(_) if attempts_left > 0 => {}
                // A follower is being truncated. The client's next request reads again.
                Ok(read) | Err(read) => return read,
            }
        }
    }

    /// Plans a read and loads its batches.
    ///
    /// # Errors
    /// An answer without records, if the segment left the log in between. A new plan finds its
    /// successor, or the error for the client.
    async fn try_read(
        &self,
        target: &FetchTarget,
        from: Offset,
        replica: &Replica,
        seen: usize,
    ) -> Result<PartitionRead, PartitionRead> {
        if self.has_stopped_following(replica) {
            return Ok(self.failed(target, ErrorCode::NotLeaderOrFollower));
        }
        let preferred = self.params.rack.as_ref().and_then(|rack| {
            preferred::replica_near(self.context, self.image, replica, rack, target.next)
        });
        let memory = &self.context.node.records_memory;
        let share = (memory.free_bytes() / 2).max(RECORDS_PIECE_BYTES);
        let partition_bytes = usize::try_from(target.requested.max_bytes).unwrap_or(0);
        let room = partition_bytes.saturating_sub(target.seen_bytes);
        let room = room.min(self.max_bytes.saturating_sub(seen));
        let max_bytes = room.min(share);
        let at_least_one = seen == 0;
        let request = self.read_request(target, from, max_bytes, at_least_one);
        // A client that is redirected to another replica gets offsets but no records.
        let request = match preferred {
            Some(_) => ReadRequest { max_bytes: 0, at_least_one: false, ..request },
            // Small limits must not make a run of empty batches take one read for each.
            None if from > target.next => {
                ReadRequest { max_bytes: max_bytes.max(MIN_SKIPPED_BYTES), ..request }
            }
            None => request,
        };
        let read = match replica.read(&request) {
            Ok(read) => read,
            Err(failure) => return Ok(self.failed(target, code_of_read(&failure))),
        };
        let data = self.partition_data(target, &read, preferred);
        let mut found = self.without_records(data, preferred.is_some() || read.diverging.is_some());
        if read.plan.is_empty() {
            return Ok(found);
        }
        // If memory limits the read, waiting for `min_bytes` would not help.
        found.must_answer |= share < room;
        if memory.free_bytes() == 0 {
            if seen > 0 {
                return Ok(found);
            }
            memory.wait_for_room().await;
        }
        found.reservation.grow_to(read.plan.len());
        let parts = match self.load(replica, read.plan, &mut found.data).await {
            Ok(parts) => parts,
            Err(ReadError::Changed | ReadError::OutOfRange { .. } | ReadError::Deleted) => {
                found.reservation.shrink_to(0);
                return Err(found);
            }
            Err(error) => return Ok(self.unreadable(target, &error)),
        };
        let loaded = parts.iter().map(Bytes::len).sum();
        let end = if self.params.read_committed { read.last_stable } else { read.high_watermark };
        let batches = if self.params.is_debugging() {
            Selection::of_all(parts)
        } else {
            Selection::for_consumer(parts, Bounds { end, max_bytes, at_least_one })
        };
        found.hold(batches, loaded);
        Ok(found)
    }

    /// Loads the batches, and names their aborted transactions in `data` if the client needs them.
    /// Not every client verifies checksums, and the checksum does not cover a batch's offset.
    async fn load(
        &self,
        replica: &Replica,
        plan: ReadPlan,
        data: &mut PartitionData,
    ) -> Result<Vec<Bytes>, ReadError> {
        let Some(named) = &mut data.aborted_transactions else {
            return plan.load_verified(&self.context.node.host.tasks).await;
        };
        let (parts, aborted) = replica.log().load_with_aborted(plan).await?;
        named.extend(aborted.iter().map(|it| AbortedTransaction {
            producer_id: it.producer.get(),
            first_offset: it.first.get(),
            ..Default::default()
        }));
        Ok(parts)
    }

    /// Whether the replica is out of sync and has no room to catch up. A consumer that stays with
    /// it, as aiokafka does with a former leader, would get no further records and no error.
    fn has_stopped_following(&self, replica: &Replica) -> bool {
        let is_out_of_sync = || {
            let partition = self.image.partition(replica.id());
            partition.is_some_and(|partition| !partition.isr.contains(&self.context.node.id))
        };
        replica.open_log().is_some_and(|log| log.lacks_space())
            && !self.params.is_debugging()
            && is_out_of_sync()
    }

    fn read_request(
        &self,
        target: &FetchTarget,
        from: Offset,
        max_bytes: usize,
        is_first: bool,
    ) -> ReadRequest {
        let params = self.params;
        let last_fetched_epoch = known_epoch(target.requested.last_fetched_epoch);
        ReadRequest {
            from,
            max_bytes,
            at_least_one: is_first,
            upper: if params.read_committed {
                FetchIsolation::LastStable
            } else {
                FetchIsolation::HighWatermark
            },
            current_leader_epoch: known_epoch(target.requested.current_leader_epoch),
            // This epoch applies to the requested offset only, not to a later one.
            last_fetched_epoch: last_fetched_epoch
                .filter(|_| from.get() == target.requested.offset),
            allow_follower: params.rack.is_some() || params.is_debugging(),
        }
    }

    fn partition_data(
        &self,
        target: &FetchTarget,
        read: &ReadResult,
        preferred: Option<BrokerId>,
    ) -> PartitionData {
        let mut data = PartitionData {
            partition_index: target.requested.index,
            high_watermark: read.high_watermark.get(),
            last_stable_offset: read.last_stable.get(),
            log_start_offset: read.log_start.get(),
            aborted_transactions: self.params.read_committed.then(Vec::new),
            preferred_read_replica: preferred.map_or(-1, BrokerId::get),
            ..Default::default()
        };
        if let Some((epoch, end)) = read.diverging {
            data.diverging_epoch = EpochEndOffset::new(epoch.get(), end.get());
        }
        data
    }

    fn unreadable(&self, target: &FetchTarget, error: &ReadError) -> PartitionRead {
        let topic = target.id.and_then(|id| self.image.topic(id.topic));
        let topic = topic.map_or("", |topic| topic.name.as_str());
        let partition = target.requested.index;
        let offset = target.next;
        log_limited!(warn, format!("{topic}-{partition}"), topic, partition, %offset, %error,
            "cannot read records for a consumer; check the disk of this partition");
        let code = match error {
            ReadError::Damaged { .. } => ErrorCode::CorruptMessage,
            _ => ErrorCode::KafkaStorageError,
        };
        self.failed(target, code)
    }

    fn failed(&self, target: &FetchTarget, error: ErrorCode) -> PartitionRead {
        let data = PartitionData {
            partition_index: target.requested.index,
            error_code: error.code(),
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            ..Default::default()
        };
        self.without_records(data, target.id.is_some())
    }

    fn without_records(&self, data: PartitionData, must_answer: bool) -> PartitionRead {
        let reservation = MemoryReservation::empty(&self.context.node.records_memory);
        PartitionRead { data, batches: Selection::default(), bytes: 0, reservation, must_answer }
    }
}
