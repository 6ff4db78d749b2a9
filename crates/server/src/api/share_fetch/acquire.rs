//! Acquires the records of a ShareFetch, and waits for them. A request that waits holds no records
//! and no locks.

use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator_runtime::queues::{
    NextRead, QueueSettings, SessionPartition, ShareSession, Turn,
};
use millrace_metadata::Image;
use millrace_model::limits::MIN_SEGMENT_BYTES;
use millrace_model::{ErrorCode, PartitionId};
use millrace_partition::Pending;
use millrace_protocol::messages::share_fetch_request::ShareFetchRequest;
use millrace_protocol::messages::share_fetch_response::AcquiredRecords;
use millrace_protocol::{Records, Segment};
use millrace_queue::{Demand, Selection};

use super::batches::ReadBatches;
use super::{Answer, RECORD_LIMIT};
use crate::api::common::partition_reader::{
    PartitionRead, PartitionReader, PartitionRequest, SkipBudget, or_download,
};
use crate::api::common::share_sessions::{check_partition, wait_for_verdicts};
use crate::api::{Context, timeout_from_ms};

/// How often a request looks again while the available records are fewer than its MinBytes. It does
/// not take a turn meanwhile, since it would keep these records from the requests behind it.
const MIN_BYTES_INTERVAL: Duration = Duration::from_millis(25);

/// A ShareFetch while it acquires records.
struct Acquisition<'a> {
    context: &'a Context,
    image: &'a Image,
    session: &'a ShareSession,
    settings: &'a QueueSettings,
    answer: &'a mut Answer,
    /// The records that are still wanted.
    demand: Demand,
    min_bytes: usize,
    max_bytes: usize,
    /// The bytes in the answer.
    bytes: usize,
    /// Bytes that were left in this round, because they are fewer than `min_bytes`.
    declined_bytes: usize,
    /// Whether a window has moved on during this round, so that another round may find records.
    has_moved: bool,
    /// Whether the client must go to another broker for a partition.
    is_redirected: bool,
    /// What this round has begun to read from tiers.
    downloads: Vec<Pending>,
}

/// Adds records and errors of the partitions `ids` to `answer`, once there are any or the request's
/// time is over.
pub(super) async fn acquire(
    context: &Context,
    request: &ShareFetchRequest,
    session: &ShareSession,
    settings: &QueueSettings,
    ids: &[PartitionId],
    answer: &mut Answer,
) {
    let clock = &context.node.host.clock;
    let deadline = clock.now() + timeout_from_ms(request.max_wait_ms);
    let image = context.node.image();
    wait_for_verdicts(context, &image, ids).await;
    let mut fetch = Acquisition::new(context, &image, request, session, settings, answer);
    let mut windows = fetch.open(ids).await;
    let mut turn: Option<Turn> = None;
    loop {
        let is_late = clock.now() >= deadline;
        if is_late {
            fetch.min_bytes = 0;
        }
        fetch.round(&mut windows).await;
        if is_late || fetch.must_answer() {
            return context.node.metrics.batches_fetched(ids.len(), fetch.bytes);
        }
        if fetch.has_moved {
            tokio::task::yield_now().await;
        } else if fetch.declined_bytes >= fetch.min_bytes.max(1) {
            fetch.min_bytes = 0;
        } else if fetch.declined_bytes > 0 {
            turn = None;
            tokio::time::sleep_until(deadline.min(clock.now() + MIN_BYTES_INTERVAL)).await;
        } else if let Some(turn) = &turn {
            let downloads = std::mem::take(&mut fetch.downloads);
            let _ = tokio::time::timeout_at(deadline, or_download(turn.comes(), downloads)).await;
        } else {
            // Later records wake the request. One more round finds the earlier ones.
            turn = Some(Turn::wait_for(windows.iter().map(|(_, window)| &**window)));
        }
    }
}

impl<'a> Acquisition<'a> {
    fn new(
        context: &'a Context,
        image: &'a Image,
        request: &ShareFetchRequest,
        session: &'a ShareSession,
        settings: &'a QueueSettings,
        answer: &'a mut Answer,
    ) -> Acquisition<'a> {
        let limit = context.node.config().limits.fetch_bytes.min(context.meter.max_fetch_bytes());
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(limit);
        let is_exact = request.share_acquire_mode == RECORD_LIMIT;
        Acquisition {
            context,
            image,
            session,
            settings,
            answer,
            demand: Demand { max_records: request.max_records.into(), is_exact },
            min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
            max_bytes,
            bytes: 0,
            declined_bytes: 0,
            has_moved: false,
            is_redirected: false,
            downloads: Vec::new(),
        }
    }

    /// The windows of the partitions that the client may read, and this broker leads.
    async fn open(&mut self, ids: &[PartitionId]) -> Vec<(PartitionId, Arc<SessionPartition>)> {
        let mut readable = ids.to_vec();
        readable.retain(|id| {
            let checked = check_partition(self.context, self.image, *id);
            checked.map_err(|error| self.fail(*id, error)).is_ok()
        });
        let windows = readable.iter().copied().zip(self.session.windows(&readable).await);
        windows
            .filter_map(|(id, window)| {
                Some((id, window.map_err(|error| self.fail(id, error)).ok()?))
            })
            .collect()
    }

    /// Tries each window once, until the answer is full. Those that fail are removed.
    async fn round(&mut self, windows: &mut Vec<(PartitionId, Arc<SessionPartition>)>) {
        self.declined_bytes = 0;
        self.has_moved = false;
        self.downloads.clear();
        let mut budget = SkipBudget::default();
        let mut has_failures = false;
        for (id, window) in windows.iter() {
            let is_full = self.demand.max_records <= 0 || self.bytes >= self.max_bytes.max(1);
            if is_full || self.answer.throttle_time_ms > 0 {
                break;
            }
            if let Err(error) = self.try_window(*id, window, &mut budget).await {
                self.fail(*id, error);
                has_failures = true;
            }
        }
        if has_failures {
            let failed = &self.answer.partitions;
            windows.retain(|(id, _)| failed.get(id).is_none_or(|(data, _)| data.error_code == 0));
        }
    }

    /// Other errors than a new leader do not end the wait, or the client would spin on them.
    fn must_answer(&self) -> bool {
        self.bytes > 0
            || self.is_redirected
            || self.answer.throttle_time_ms > 0
            || !self.session.is_open()
    }

    fn fail(&mut self, id: PartitionId, error: ErrorCode) {
        let error = match error {
            ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch => {
                ErrorCode::NotLeaderOrFollower
            }
            other => other,
        };
        self.is_redirected |= error == ErrorCode::NotLeaderOrFollower;
        self.answer.partition(id).error_code = error.code();
    }

    /// Reads from a window's lowest available offset, and acquires what is still available then.
    async fn try_window(
        &mut self,
        id: PartitionId,
        window: &SessionPartition,
        budget: &mut SkipBudget,
    ) -> Result<(), ErrorCode> {
        let Some(next) = window.next_read(self.settings, self.demand)? else { return Ok(()) };
        let read = self.read(&next, budget).await;
        if let Some(pending) = read.origin.pending() {
            self.downloads.push(pending);
            return Ok(());
        }
        let aborted = match &read.outcome {
            Ok(status) => &status.aborted[..],
            // The log start has passed the offset. The window follows it below.
            Err(ErrorCode::OffsetOutOfRange) => &[],
            Err(error) => return Err(*error),
        };
        let batches = ReadBatches::new(next.from, &read.batches, aborted);
        window.note_read(read.bytes, batches.len(), read.batches.record_count as usize);
        let Acquisition { session, settings, demand, .. } = *self;
        let mut admit =
            |selection: &Selection| self.admit(selection, batches.bytes_of(&selection.batches));
        match window.acquire(
            session,
            &batches.offsets,
            &batches.spans,
            demand,
            settings,
            &mut admit,
        )? {
            Some(selection) if selection.records > 0 => {
                self.add(id, &next, &selection, &batches, read)
            }
            _ => {
                let again = window.next_read(settings, demand)?;
                self.has_moved |= again.is_some_and(|again| again.from != next.from);
            }
        }
        Ok(())
    }

    async fn read(&self, next: &NextRead, budget: &mut SkipBudget) -> PartitionRead {
        let reader = PartitionReader {
            node: &self.context.node,
            image: self.image,
            read_committed: self.settings.read_committed,
            allow_follower: false,
            as_stored: false,
            preferred_replica: &|_, _| None,
        };
        let request = PartitionRequest {
            replica: &next.replica,
            from: next.from,
            max_bytes: next
                .bytes
                .max(self.min_bytes.saturating_mul(2))
                .min(self.max_bytes.saturating_sub(self.bytes)),
            at_least_one: self.bytes == 0,
            current_leader_epoch: Some(next.epoch),
            last_fetched_epoch: None,
        };
        reader.read(&request, budget).await
    }

    /// Whether the records of a selection, in batches of `bytes`, go into the answer.
    fn admit(&mut self, selection: &Selection, bytes: usize) -> bool {
        if selection.records == 0 {
            return true;
        }
        if self.bytes == 0 && bytes < self.min_bytes && !selection.is_full {
            self.declined_bytes += bytes;
            return false;
        }
        self.answer.throttle_time_ms = self.context.meter.fetched(bytes);
        self.answer.throttle_time_ms == 0
    }

    fn add(
        &mut self,
        id: PartitionId,
        next: &NextRead,
        selection: &Selection,
        batches: &ReadBatches,
        read: PartitionRead,
    ) {
        let bytes = batches.bytes_of(&selection.batches);
        self.bytes += bytes;
        self.demand.max_records -= selection.records;
        let metrics = &self.context.node.metrics;
        metrics.records_fetched(next.replica.traffic(), bytes, selection.records.unsigned_abs());
        let acquired = selection.acquired.iter().map(|acquired| AcquiredRecords {
            first_offset: acquired.offsets.start.get(),
            last_offset: acquired.offsets.end.get() - 1,
            delivery_count: acquired.count,
            ..Default::default()
        });
        let data = self.answer.partition(id);
        data.acquired_records = acquired.collect();
        let (parts, omitted) = batches.take(&selection.batches);
        if bytes < MIN_SEGMENT_BYTES {
            data.records = Some(Records::from(parts));
            return;
        }
        data.records = Some(Records::of_parts(vec![Segment::Hole(bytes)]));
        let records = read.origin.records(next.replica.log(), parts, omitted, read.reservation);
        self.answer.partitions.entry(id).and_modify(|(_, hole)| *hole = Some(records));
    }
}
