//! Reads the partitions of a Fetch request once there are enough bytes.
//!
//! A request that waits holds no records and no replicas. It adds up the bytes it has seen and reads
//! only what was appended since, then reads everything once more for its answer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_config::broker;
use millrace_metadata::Image;
use millrace_model::limits::{MIN_SEGMENT_BYTES, TURN_BYTES};
use millrace_model::{ErrorCode, Offset, PartitionId};
use millrace_partition::{Pending, WakeBudget};
use millrace_protocol::messages::fetch_response::PartitionData;
use millrace_protocol::{Records, Segment};
use millrace_replication::{PartitionWatcher, Replica};
use tokio::time::{Instant, timeout_at};

use super::request::FetchParams;
use super::{preferred, response, rights};
use crate::api::common::errors::replica_of;
use crate::api::common::partition_reader::{
    PartitionRead, PartitionReader, PartitionRequest, Selection, SkipBudget, or_download,
};
use crate::api::{Context, known_epoch, timeout_from_ms};
use crate::net::connection::records::ResponseRecords;
use crate::node::fetch_sessions::{FetchContext, FetchPartition, SessionFetch};

/// The clients that use this version or a later one all pass a lone empty batch. Older ones get a
/// stand-in for it in erased topics, and elsewhere what Kafka sends.
const FIRST_VERSION_WITH_EMPTY_BATCHES: i16 = 12;

/// The result of a fetch.
#[derive(Default)]
pub struct Fetched {
    /// The partitions; none if the client is above its quota.
    pub results: Vec<(FetchPartition, PartitionData)>,
    /// The records that fill the holes in `results`, in the order of the partitions.
    pub records: Vec<ResponseRecords>,
    /// How long the client must wait.
    pub throttle_time_ms: i32,
}

impl Fetched {
    /// Whether a partition has records.
    pub fn has_records(&self) -> bool {
        let mut records = self.results.iter().filter_map(|(_, data)| data.records.as_ref());
        records.any(|records| !records.is_empty())
    }
}

/// A requested partition.
struct FetchTarget {
    requested: FetchPartition,
    /// An error if the topic is unknown or denied. The request may still wait for its other
    /// partitions.
    id: Result<PartitionId, ErrorCode>,
    /// The first offset that was not seen yet.
    next: Offset,
    /// Bytes from the requested offset to `next`.
    seen_bytes: usize,
}

/// A read, and the replica that served it.
type TargetRead = (PartitionRead, Option<Arc<Replica>>);

/// The partitions that a request reads.
struct Targets<'a> {
    context: &'a Context,
    image: &'a Image,
    params: &'a FetchParams,
    session: FetchContext,
    list: Vec<FetchTarget>,
    /// The watcher of a request that waits outside of a session.
    watcher: Option<PartitionWatcher>,
}

/// Reads when there are enough bytes, or at the deadline.
///
/// # Errors
/// If the session was evicted or used by another request meanwhile.
pub async fn read_when_ready(
    context: &Context,
    image: &Image,
    params: &FetchParams,
    opened: SessionFetch,
    deadline: Instant,
) -> Result<Fetched, ErrorCode> {
    let look_up = |requested| FetchTarget::look_up(context, image, params, requested);
    let list: Vec<FetchTarget> = opened.requested.into_iter().map(look_up).collect();
    let can_wait = opened.has_idle || list.iter().any(|target| target.id.is_ok());
    let session = opened.context;
    let mut targets = Targets { context, image, params, session, list, watcher: None };
    let limit = context.node.config().limits.fetch_bytes.min(context.meter.max_fetch_bytes());
    let max_bytes = usize::try_from(params.max_bytes).unwrap_or(0).min(limit);
    let mut min_bytes = usize::try_from(params.min_bytes).unwrap_or(0).min(max_bytes);
    let preferred_replica = |replica: &Replica, from: Offset| {
        preferred::replica_near(context, image, replica, params.rack.as_ref()?, from)
    };
    let reader = PartitionReader {
        node: &context.node,
        image,
        read_committed: params.read_committed,
        allow_follower: params.rack.is_some() || params.is_debugging(),
        as_stored: params.is_debugging(),
        may_leave_in_file: context.caller.has_plain_socket,
        preferred_replica: &preferred_replica,
    };
    let mut seen_before = 0;
    loop {
        let reads = read_all(context, &reader, &targets.list, max_bytes, seen_before).await;
        let bytes = seen_before + reads.iter().map(|(read, _)| read.record_bytes()).sum::<usize>();
        let downloads = Vec::from_iter(reads.iter().filter_map(|(read, _)| read.origin.pending()));
        let awaits_store = bytes == 0 && !downloads.is_empty();
        let deadline =
            if awaits_store { cold_deadline(context, params, deadline) } else { deadline };
        let is_late = context.node.host.clock.now() >= deadline;
        let must_answer = !can_wait || is_late || reads.iter().any(|(read, _)| read.must_answer);
        let has_enough = bytes >= min_bytes || (bytes > 0 && targets.is_behind(&reads));
        if must_answer || (has_enough && !awaits_store) {
            if is_late && params.max_wait_ms > 0 && !has_enough {
                context.node.metrics.fetch_expired();
            }
            if targets.list.iter().all(FetchTarget::is_rewound) {
                return Ok(answer(context, params, targets.list, reads));
            }
            targets.list.iter_mut().for_each(FetchTarget::rewind);
            seen_before = 0;
            min_bytes = 0;
            continue;
        }
        targets.list.iter_mut().zip(reads).for_each(|(target, (read, _))| target.advance(&read));
        seen_before = bytes;
        targets.wait(deadline, downloads).await?;
    }
}

/// A request that has no records yet waits for the store at least `remote.fetch.max.wait.ms`.
fn cold_deadline(context: &Context, params: &FetchParams, deadline: Instant) -> Instant {
    let least: Duration = context.node.config().settings.get(broker::REMOTE_FETCH_MAX_WAIT_MS);
    deadline + least.saturating_sub(timeout_from_ms(params.max_wait_ms))
}

impl Targets<'_> {
    /// Whether a log has records that the answer cannot take. A wait would only slow the consumer down.
    fn is_behind(&self, reads: &[TargetRead]) -> bool {
        let mut reads = self.list.iter().zip(reads);
        reads.any(|(target, (read, _))| read.ends_early(target.next, self.params.read_committed))
    }

    /// Waits until another read may find more, at most until the deadline.
    async fn wait(&mut self, deadline: Instant, downloads: Vec<Pending>) -> Result<(), ErrorCode> {
        let broker = self.context.node.broker();
        let FetchContext::Incremental { id, next_epoch } = self.session else {
            if let Some(watcher) = &self.watcher {
                let _ = timeout_at(deadline, or_download(watcher.moved(), downloads)).await;
                watcher.take_moved();
                return Ok(());
            }
            // Later moves reach the watcher. One more read finds the earlier ones.
            let watcher = self.watcher.insert(broker.replicas.watchers().watcher());
            self.list.iter().filter_map(|target| target.id.ok()).for_each(|id| watcher.watch(id));
            return Ok(());
        };
        let watcher = broker.fetch_sessions.watcher(id)?;
        let _ = timeout_at(deadline, or_download(watcher.moved(), downloads)).await;
        let due = broker.fetch_sessions.due(id, next_epoch)?;
        let mut known = std::mem::take(&mut self.list).into_iter().peekable();
        self.list.extend(due.into_iter().map(|requested| {
            known.next_if(|target| target.requested == requested).unwrap_or_else(|| {
                FetchTarget::look_up(self.context, self.image, self.params, requested)
            })
        }));
        Ok(())
    }
}

/// Reads every partition once, in turn. `seen_before` bytes count towards `max_bytes`.
async fn read_all(
    context: &Context,
    reader: &PartitionReader<'_>,
    targets: &[FetchTarget],
    max_bytes: usize,
    seen_before: usize,
) -> Vec<TargetRead> {
    let mut reads = Vec::with_capacity(targets.len());
    let mut seen = seen_before;
    let mut turn_ends_at = seen + TURN_BYTES;
    let mut budget = SkipBudget::default();
    // Dormant replicas come first, so that all whose records are needed wake together.
    let mut wakes = WakeBudget::default();
    let dormant = targets.iter().map(|target| target.read_without_log(reader, &mut wakes));
    for (target, dormant) in targets.iter().zip(Vec::from_iter(dormant)) {
        if seen >= turn_ends_at {
            tokio::task::yield_now().await;
            turn_ends_at = seen + TURN_BYTES;
        }
        let (read, replica) = match dormant {
            Some(read) => (read, None),
            None => read_partition(context, reader, target, max_bytes, seen, &mut budget).await,
        };
        seen += read.record_bytes();
        reads.push((read, replica));
    }
    reads
}

/// Reads one partition, when the response has `seen` of its `max_bytes`.
async fn read_partition(
    context: &Context,
    reader: &PartitionReader<'_>,
    target: &FetchTarget,
    max_bytes: usize,
    seen: usize,
    budget: &mut SkipBudget,
) -> TargetRead {
    let id = match target.id {
        Ok(id) => id,
        Err(error) => return (PartitionRead { must_answer: false, ..reader.failed(error) }, None),
    };
    let replica = match replica_of(context, reader.image, id).await {
        Ok(replica) => replica,
        Err(error) => return (reader.failed(error), None),
    };
    let mut read = reader.read(&target.next_read(&replica, max_bytes, seen), budget).await;
    let is_old = context.api_version < FIRST_VERSION_WITH_EMPTY_BATCHES;
    if is_old && target.is_rewound() && reader.image.was_erased(id.topic) {
        read.replace_lone_empty_batch(target.next);
    }
    (read, Some(replica))
}

fn answer(
    context: &Context,
    params: &FetchParams,
    targets: Vec<FetchTarget>,
    reads: Vec<TargetRead>,
) -> Fetched {
    let bytes = reads.iter().map(|(read, _)| read.bytes).sum();
    // With the grant of its routes, an MQTT gateway reads the records of all devices, and not for this user (MQTT-12).
    let is_for_user = !context.caller.has_route_grant.load(Ordering::Relaxed);
    let throttle_time_ms = if is_for_user { context.meter.fetched(bytes) } else { 0 };
    if throttle_time_ms > 0 {
        return Fetched { throttle_time_ms, ..Fetched::default() };
    }
    context.node.metrics.batches_fetched(
        is_for_user.then(|| context.traffic()),
        reads.len(),
        bytes,
    );
    let mut records = Vec::new();
    let partitions = targets.into_iter().zip(reads).map(|(target, (read, replica))| {
        let PartitionRead { outcome, batches, bytes, reservation, origin, .. } = read;
        let mut data =
            response::partition_data(target.requested.index, outcome, params.read_committed);
        let Selection { parts, omitted, record_count, .. } = batches;
        if let (Some(replica), 1..) = (&replica, bytes) {
            context.node.metrics.records_fetched(replica.traffic(), bytes, record_count);
        }
        data.records = Some(match replica {
            Some(replica) if bytes >= MIN_SEGMENT_BYTES => {
                records.push(origin.records(replica.log(), parts, omitted, reservation));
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
        let next = Offset(requested.offset);
        FetchTarget { requested, id, next, seen_bytes: 0 }
    }

    /// See [`PartitionReader::read_without_log`].
    fn read_without_log(
        &self,
        reader: &PartitionReader<'_>,
        wakes: &mut WakeBudget,
    ) -> Option<PartitionRead> {
        let current = known_epoch(self.requested.current_leader_epoch);
        let last_fetched =
            known_epoch(self.requested.last_fetched_epoch).filter(|_| self.is_rewound());
        reader.read_without_log(self.id.ok()?, self.next, current, last_fetched, wakes)
    }

    /// The partition's next read, when the response has `seen` of its `max_bytes`.
    fn next_read<'a>(
        &self,
        replica: &'a Replica,
        max_bytes: usize,
        seen: usize,
    ) -> PartitionRequest<'a> {
        let partition_bytes = usize::try_from(self.requested.max_bytes).unwrap_or(0);
        let room = partition_bytes.saturating_sub(self.seen_bytes);
        let last_fetched_epoch = known_epoch(self.requested.last_fetched_epoch);
        PartitionRequest {
            replica,
            from: self.next,
            max_bytes: room.min(max_bytes.saturating_sub(seen)),
            at_least_one: seen == 0,
            current_leader_epoch: known_epoch(self.requested.current_leader_epoch),
            // The client's epoch applies to the requested offset only, not to a later one.
            last_fetched_epoch: last_fetched_epoch.filter(|_| self.is_rewound()),
        }
    }

    /// Counts the bytes of `read` and skips them for as long as the request waits.
    fn advance(&mut self, read: &PartitionRead) {
        self.seen_bytes += read.record_bytes();
        self.next = read.next_offset().unwrap_or(self.next);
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
