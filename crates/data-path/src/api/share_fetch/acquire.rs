//! Acquires the records of a ShareFetch, and waits for them. A request that waits holds no records
//! and no locks, and of its errors only the codes.

use std::collections::BTreeMap;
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
use crate::api::Context;
use crate::api::common::partition_reader::{
    PartitionRead, PartitionReader, PartitionRequest, SkipBudget, or_download,
};
use crate::api::common::share_sessions::{check_partition, wait_for_verdicts};

/// How often a request looks again while the available records are fewer than its MinBytes. It does
/// not take a turn meanwhile, since it would keep these records from the requests behind it.
const MIN_BYTES_INTERVAL: Duration = Duration::from_millis(25);

/// How long a request waits whose window is not ready, although this broker leads: its log may still open.
const NOT_READY_WAIT: Duration = Duration::from_millis(25);

/// How long a request waits for news of a partition that no other broker is known to lead, and that this
/// one cannot serve. An answer at once would have the client ask again at once.
const NO_LEADER_WAIT: Duration = Duration::from_millis(500);

/// A ShareFetch while it acquires records.
struct Acquisition<'a> {
    context: &'a Context,
    image: &'a Image,
    session: &'a ShareSession,
    settings: &'a QueueSettings,
    answer: Answer,
    errors: BTreeMap<PartitionId, ErrorCode>,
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
    /// The longest wait, once this broker has failed to serve a partition as its leader.
    redirect_within: Option<Duration>,
    /// What this round has begun to read from tiers.
    downloads: Vec<Pending>,
}

/// The records and errors of the partitions `ids`, once there are records or `wait` is over.
pub(super) async fn acquire(
    context: &Context,
    request: &ShareFetchRequest,
    wait: Duration,
    session: &ShareSession,
    settings: &QueueSettings,
    ids: &[PartitionId],
) -> Answer {
    let clock = &context.node.host.clock;
    let mut deadline = clock.now() + wait;
    let mut images = context.node.quorum.images();
    let image = images.borrow_and_update().clone();
    wait_for_verdicts(context, &image, ids).await;
    let mut fetch = Acquisition::new(context, &image, request, session, settings);
    let mut windows = fetch.open(ids).await;
    let mut turn: Option<Turn> = None;
    loop {
        let is_late = clock.now() >= deadline;
        if is_late {
            fetch.min_bytes = 0;
        }
        fetch.round(&mut windows).await;
        let has_news = fetch.redirect_within.is_some() && images.has_changed().unwrap_or(true);
        if is_late || has_news || fetch.must_answer() {
            context.node.metrics.batches_fetched(Some(context.traffic()), ids.len(), fetch.bytes);
            return fetch.finish();
        }
        if let Some(limit) = fetch.redirect_within {
            deadline = deadline.min(clock.now() + limit);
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
            let mut news = images.clone();
            tokio::select! {
                biased;
                _ = tokio::time::timeout_at(deadline, or_download(turn.comes(), downloads)) => {}
                _ = news.changed(), if fetch.redirect_within.is_some() => {}
            }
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
    ) -> Acquisition<'a> {
        let limit = context.node.config().limits.fetch_bytes.min(context.meter.max_fetch_bytes());
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(limit);
        let is_exact = request.share_acquire_mode == RECORD_LIMIT;
        Acquisition {
            context,
            image,
            session,
            settings,
            answer: Answer::default(),
            errors: BTreeMap::new(),
            demand: Demand { max_records: request.max_records.into(), is_exact },
            min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
            max_bytes,
            bytes: 0,
            declined_bytes: 0,
            has_moved: false,
            redirect_within: None,
            downloads: Vec::new(),
        }
    }

    /// The windows of the partitions that the client may read, and this broker leads.
    async fn open(&mut self, ids: &[PartitionId]) -> Vec<(PartitionId, Arc<SessionPartition>)> {
        let mut readable = ids.to_vec();
        readable.retain(|id| {
            let checked = check_partition(self.context, self.image, *id);
            checked.map_err(|error| self.fail(*id, error, false)).is_ok()
        });
        let windows = readable.iter().copied().zip(self.session.windows(&readable).await);
        windows
            .filter_map(|(id, window)| {
                Some((id, window.map_err(|error| self.fail(id, error, false)).ok()?))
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
                self.fail(*id, error, window.is_cut_off());
                has_failures = true;
            }
        }
        if has_failures {
            windows.retain(|(id, _)| !self.errors.contains_key(id));
        }
    }

    /// Other errors than a new leader do not end the wait, or the client would spin on them.
    fn must_answer(&self) -> bool {
        self.bytes > 0
            || self.redirect_within == Some(Duration::ZERO)
            || self.answer.throttle_time_ms > 0
            || !self.session.is_open()
    }

    fn fail(&mut self, id: PartitionId, error: ErrorCode, is_cut_off: bool) {
        let error = match error {
            ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch => {
                ErrorCode::NotLeaderOrFollower
            }
            other => other,
        };
        self.errors.insert(id, error);
        if error == ErrorCode::NotLeaderOrFollower {
            let node = &self.context.node;
            let limit = match node.image().partition(id).and_then(|partition| partition.leader) {
                Some(leader) if leader != node.id => Duration::ZERO,
                Some(_) if !is_cut_off => NOT_READY_WAIT,
                _ => NO_LEADER_WAIT,
            };
            self.redirect_within =
                Some(self.redirect_within.map_or(limit, |other| other.min(limit)));
        }
    }

    fn finish(mut self) -> Answer {
        for (id, error) in self.errors {
            self.answer.partition(id).error_code = error.code();
        }
        self.answer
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
        let is_behind = self.min_bytes > 1 && read.ends_early(next.from, settings.read_committed);
        let mut admit = |selection: &Selection| {
            self.admit(selection, batches.bytes_of(&selection.batches), is_behind)
        };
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
            may_leave_in_file: false,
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

    /// Whether the records of a selection, in batches of `bytes`, go into the answer. If the reader
    /// `is_behind`, the log has more than it could read, and a wait would bring nothing.
    fn admit(&mut self, selection: &Selection, bytes: usize, is_behind: bool) -> bool {
        if selection.records == 0 {
            return true;
        }
        if self.bytes > 0 && selection.goes_alone {
            return false;
        }
        if self.bytes == 0 && bytes < self.min_bytes && !selection.is_full && !is_behind {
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
        if selection.goes_alone {
            self.demand.max_records = 0;
        }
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
