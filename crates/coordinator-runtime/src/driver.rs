//! The driver of one partition: it owns the shard, lets it decide, appends records and sends
//! answers. Its task and callers share it through a [`super::handle::ShardHandle`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator::{Delivery, Input, Now, RecordOrigin, ReplyTo, Shard, TransactionMarker};
use millrace_host::{Budget, Clock, Histogram, log_limited};
use millrace_model::limits::MAX_LOGGED_CLIENT_ID_CHARS;
use millrace_model::{ErrorCode, Offset, Timestamp, dev_assert};
use millrace_replication::AppendFailure;
use millrace_storage::Marker;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::append_errors::code_of_append;
use crate::batch::PendingBatch;
use crate::connections::{NewestConnections, ProducerConnection};
use crate::kind::{CoordinatorKind, DriverOptions, EncodedRecord};
use crate::ledger::{Ledger, subject_of};
use crate::log::{CoordinatorLog, LeadershipLost, LogOffsets};

/// How often a driver checks whether it must remove finished subjects, because memory is short.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The pause between two sweeps while they find something to remove.
const SWEEP_PAUSE: Duration = Duration::from_millis(100);

/// How often a driver that is cut off checks whether its followers have answered.
const CUT_OFF_RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// While memory is short, a request that adds state first removes so many finished subjects.
const FORGOTTEN_FOR_A_REQUEST: usize = 16;

/// The same for each sweep, so that an idle shard gives memory back to the other budgets of the pool.
const FORGOTTEN_IN_A_SWEEP: usize = 1024;

/// The answer to a caller; errors are those of the log, and NOT_COORDINATOR.
pub(super) type ResponseResult<K> = Result<<K as CoordinatorKind>::Response, ErrorCode>;

/// A reply or a piece of work of a shard of this kind.
type DeliveryOf<K> = Delivery<<K as CoordinatorKind>::Response, <K as CoordinatorKind>::Work>;

/// A request in the driver's queue.
pub(super) struct QueuedRequest<K: CoordinatorKind> {
    pub(super) request: K::Request,
    pub(super) connection: Option<ProducerConnection>,
    pub(super) reply: oneshot::Sender<ResponseResult<K>>,
}

/// The result of trying to decide a request in the caller's task.
pub(super) enum InlineResult<K: CoordinatorKind> {
    /// The request is answered.
    Answered(ResponseResult<K>),
    /// The request is decided, and the answer waits for a commit.
    Pending(oneshot::Receiver<ResponseResult<K>>),
    /// The request must go through the driver's queue.
    MustQueue(K::Request),
}

/// What the drivers of one coordinator have waited for.
#[derive(Default)]
pub struct DriverTimes {
    /// How long each shard took to load.
    pub loads: Histogram,
    /// How long replies and work waited for their commit.
    pub commits: Histogram,
}

/// Runs the shard of one partition in one leader epoch.
pub(super) struct Driver<K: CoordinatorKind, L> {
    pub(super) kind: Arc<K>,
    pub(super) partition: i32,
    pub(super) log: Arc<L>,
    pub(super) clock: Clock,
    /// The zero of the shard's steady clock.
    started_at: Instant,
    pub(super) options: DriverOptions,
    pub(super) times: Arc<DriverTimes>,
    pub(super) shard: K::Shard,
    /// The memory of the shard.
    pub(super) ledger: Ledger,
    /// The end of the log, as far as the shard has applied it.
    pub(super) log_end: Offset,
    callers: BTreeMap<ReplyTo, oneshot::Sender<ResponseResult<K>>>,
    /// The caller whose task runs the decision, and its answer.
    inline_caller: Option<(ReplyTo, Option<ResponseResult<K>>)>,
    last_caller: u64,
    connections: NewestConnections,
    pending: PendingBatch<K::Record, DeliveryOf<K>>,
    uncommitted: VecDeque<Uncommitted<K>>,
    /// The high watermark, once it is known.
    high_watermark: Option<Offset>,
    /// Set while another broker may lead, and have committed more: the time of the last check.
    in_doubt_at: Option<Instant>,
    /// When the driver's task wakes up if nothing happens.
    wakes_at: Instant,
    /// The first sweep follows the load, since the shards of a lost broker can fill the memory at once.
    sweeps_at: Instant,
    /// Whether this broker no longer leads the partition.
    is_closed: bool,
}

/// Replies and work that wait for the high watermark.
struct Uncommitted<K: CoordinatorKind> {
    /// The offset that the high watermark must reach.
    end: Offset,
    /// If set, this broker must also prove that it still led at this moment.
    in_doubt_at: Option<Instant>,
    deadline: Instant,
    deliveries: Vec<DeliveryOf<K>>,
}

impl<K: CoordinatorKind, L: CoordinatorLog> Driver<K, L> {
    pub(super) fn new(kind: Arc<K>, partition: i32, log: L, clock: Clock) -> Self {
        Driver {
            shard: K::Shard::default(),
            options: kind.options(),
            times: Arc::default(),
            ledger: Ledger::new(&Budget::unlimited(), K::CHARGES),
            kind,
            started_at: clock.now(),
            wakes_at: clock.now(),
            sweeps_at: clock.now(),
            partition,
            log: Arc::new(log),
            clock,
            log_end: Offset::ZERO,
            callers: BTreeMap::new(),
            inline_caller: None,
            last_caller: 0,
            connections: NewestConnections::default(),
            pending: PendingBatch::default(),
            uncommitted: VecDeque::new(),
            high_watermark: None,
            in_doubt_at: None,
            is_closed: false,
        }
    }

    /// Ends the driver: waiting and later requests get NOT_COORDINATOR.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.connections.close_all();
        self.callers.clear();
    }

    /// Sets and returns the time at which the driver's task wakes up if nothing happens.
    pub(super) fn schedule_wakeup(&mut self) -> Instant {
        self.wakes_at = self.next_due();
        self.wakes_at
    }

    /// Whether the driver's task must wake up earlier than planned.
    pub(super) fn needs_earlier_wakeup(&self) -> bool {
        self.next_due() < self.wakes_at
    }

    /// Decides in the caller's task. Returns the answer, or a receiver for it if it must wait for a
    /// commit.
    pub(super) fn decide_inline(
        &mut self,
        request: K::Request,
        connection: Option<ProducerConnection>,
    ) -> InlineResult<K> {
        if self.is_closed || self.answer_committed().is_err() || !self.connections.admit(connection)
        {
            return InlineResult::Answered(Err(ErrorCode::NotCoordinator));
        }
        dev_assert!(self.pending.is_empty(), "earlier decisions have been appended");
        let reply_to = self.next_caller();
        self.inline_caller = Some((reply_to, None));
        let conflict_key = self.kind.conflict_key(&request);
        self.decide(conflict_key, Input::Request { reply_to, request });
        self.flush();
        match self.inline_caller.take() {
            Some((_, Some(answer))) => InlineResult::Answered(answer),
            _ => {
                let (reply, answer) = oneshot::channel();
                self.callers.insert(reply_to, reply);
                InlineResult::Pending(answer)
            }
        }
    }

    fn next_caller(&mut self) -> ReplyTo {
        self.last_caller += 1;
        ReplyTo(self.last_caller)
    }

    /// When the driver must act without a request.
    fn next_due(&self) -> Instant {
        let now = self.clock.now();
        let longest = self.sweeps_at;
        let shard = self.shard.next_deadline().map_or(longest, |deadline| {
            let wait = deadline.get().saturating_sub(self.now().steady.get());
            now + Duration::from_millis(u64::try_from(wait).unwrap_or(0))
        });
        let answers = match self.uncommitted.front() {
            Some(first) if first.in_doubt_at.is_some() => now + CUT_OFF_RECHECK_INTERVAL,
            Some(first) => first.deadline,
            None => longest,
        };
        shard.min(longest).min(answers)
    }

    /// Handles the requests of the queue.
    pub(super) fn handle_requests(&mut self, requests: &mut Vec<QueuedRequest<K>>) {
        for QueuedRequest { request, connection, reply } in requests.drain(..) {
            if !self.connections.admit(connection) {
                continue;
            }
            let conflict_key = self.kind.conflict_key(&request);
            if self.pending.conflicts_with(conflict_key) {
                self.flush();
            }
            let reply_to = self.next_caller();
            self.callers.insert(reply_to, reply);
            self.decide(conflict_key, Input::Request { reply_to, request });
        }
        self.flush();
    }

    /// The time for the shard's decisions.
    fn now(&self) -> Now {
        let steady = self.clock.now().saturating_duration_since(self.started_at);
        let wall = self.clock.wall();
        Now {
            steady: Timestamp(i64::try_from(steady.as_millis()).unwrap_or(i64::MAX)),
            wall,
            trusted: self.log.trusted_time().unwrap_or(wall),
        }
    }

    /// Handles the shard's deadline if it has passed.
    pub(super) fn tick(&mut self) {
        let now = self.now().steady;
        for _ in 0..K::TICKS_AT_ONCE {
            if self.shard.next_deadline().is_none_or(|due| due > now) {
                break;
            }
            self.decide_exclusively(Input::Tick);
        }
        if self.sweeps_at <= self.clock.now() {
            let has_removed = self.forget_finished(FORGOTTEN_IN_A_SWEEP);
            self.sweeps_at =
                self.clock.now() + if has_removed { SWEEP_PAUSE } else { SWEEP_INTERVAL };
        }
    }

    /// Removes up to `most` finished subjects if memory is short. Returns whether it has removed any.
    fn forget_finished(&mut self, most: usize) -> bool {
        if !self.ledger.budget().must_yield() {
            return false;
        }
        // A pending record may begin a transaction of an id that still looks idle.
        self.flush();
        let tombstones = self.kind.finished(&self.shard, self.now(), most);
        let encode = |record| self.kind.encode(&record).ok().map(|encoded| (record, encoded));
        let records = Vec::from_iter(tombstones.into_iter().filter_map(encode));
        if records.is_empty() {
            return false;
        }
        log_limited!(
            warn,
            K::NAME,
            coordinator = K::NAME,
            "memory is short, so the ids that have been idle longest expire early; their producers must \
             start again. Give the node more memory, or lower transactional.id.expiration.ms"
        );
        self.ledger.budget().note_early_expiry(records.len());
        self.add_divisible(None, records.into_iter(), Vec::new());
        self.append_pending().is_ok()
    }

    /// Appends a transaction's marker and applies it. Returns the offset that must be committed.
    pub(super) fn append_marker(&mut self, marker: Marker) -> Result<Offset, AppendFailure> {
        dev_assert!(self.pending.is_empty(), "earlier decisions have been appended");
        if let Some(offset) = self.log.end_transaction(marker)? {
            let producer = marker.producer;
            let committed = marker.commit;
            self.shard.replay_marker(TransactionMarker { producer, committed });
            self.ledger.note_marker(TransactionMarker { producer, committed });
            self.count_memory();
            self.log_end = offset.next();
        }
        Ok(self.log_end.plus(-1))
    }

    /// Takes a decision that may concern any group.
    pub(super) fn decide_exclusively(&mut self, input: Input<K::Request, K::Event>) {
        self.flush();
        self.decide(None, input);
        self.flush();
    }

    fn decide(&mut self, conflict_key: Option<i32>, input: Input<K::Request, K::Event>) {
        let mut may_grow = false;
        if let Input::Request { reply_to, request } = &input
            && let Some(growth) = self.kind.growth(request)
        {
            if !self.ledger.admits(growth) && !self.forget_finished(FORGOTTEN_FOR_A_REQUEST) {
                report_no_room::<K>(growth.subject);
                return self.answer(*reply_to, Err(ErrorCode::CoordinatorNotAvailable));
            }
            may_grow = true;
        }
        let cluster = self.kind.cluster();
        let view = self.kind.view(&cluster);
        let mut effects = self.shard.handle(input, self.now(), view);
        self.count_memory();
        let deliveries = effects.take_deliveries();
        if effects.records.is_empty() {
            return self.deliver_at(self.log_end, self.in_doubt_at, deliveries);
        }
        if effects.producer.is_some() || !effects.atomic {
            self.flush();
        }
        let encoded = effects.records.iter().map(|r| self.kind.encode(r));
        let encoded: Vec<EncodedRecord> = match encoded.collect() {
            Ok(encoded) => encoded,
            Err(why) => {
                log_limited!(error, K::TOPIC, topic = K::TOPIC, %why,
                    "cannot encode a coordinator's record; the request fails");
                return self.refuse(deliveries, ErrorCode::UnknownServerError);
            }
        };
        if may_grow && !self.ledger.has_room_for(&encoded) {
            report_no_room::<K>(subject_of(&encoded[0].key));
            return self.refuse(deliveries, ErrorCode::CoordinatorNotAvailable);
        }
        let bytes = encoded.iter().map(EncodedRecord::size).sum();
        let records = effects.records.into_iter().zip(encoded);
        if effects.atomic {
            if !self.pending.has_room(bytes, self.log.max_batch_bytes()) {
                self.flush();
            }
            self.pending.producer = effects.producer;
            self.pending.add(conflict_key, records, deliveries);
        } else {
            self.add_divisible(conflict_key, records, deliveries);
        }
        if effects.producer.is_some() {
            self.flush();
        }
    }

    /// Charges what the shard holds now to its budget.
    pub(super) fn count_memory(&mut self) {
        self.ledger.settle(self.kind.unrecorded_bytes(&self.shard));
    }

    /// Adds records that may be in several batches; the answers wait for the last one.
    fn add_divisible(
        &mut self,
        conflict_key: Option<i32>,
        records: impl Iterator<Item = (K::Record, EncodedRecord)>,
        deliveries: Vec<DeliveryOf<K>>,
    ) {
        let limit = self.log.max_batch_bytes();
        for (record, encoded) in records {
            if !self.pending.has_room(encoded.size(), limit)
                && let Err(code) = self.append_pending()
            {
                return self.refuse(deliveries, code);
            }
            self.pending.add(conflict_key, [(record, encoded)], Vec::new());
        }
        self.pending.deliveries.extend(deliveries);
    }

    /// Appends the pending records; if that fails, their callers get the error.
    fn flush(&mut self) {
        let _ = self.append_pending();
    }

    /// Appends and applies the pending records; if that fails, their callers get the error.
    fn append_pending(&mut self) -> Result<(), ErrorCode> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let pending = std::mem::take(&mut self.pending);
        let batch = pending.batch(self.options.compression, self.clock.wall());
        let batch = batch.map_err(|error| {
            log_limited!(error, K::TOPIC, topic = K::TOPIC, %error,
                "cannot build a batch of a coordinator's records; the requests fail");
            AppendFailure::Offline
        });
        match batch.and_then(|batch| self.log.append(batch)) {
            Ok(end) => {
                let count = i64::try_from(pending.records.len()).unwrap_or(i64::MAX);
                let producer = pending.producer.map(|(id, _)| id);
                for (offset, record) in (end.get() - count..).map(Offset).zip(pending.records) {
                    self.shard.replay(record, RecordOrigin { offset, producer });
                }
                for EncodedRecord { key, value } in &pending.encoded {
                    self.ledger.note(key, value.as_deref(), producer);
                }
                self.count_memory();
                self.log_end = end;
                // The commit of these records proves that no other broker leads.
                self.deliver_at(end, None, pending.deliveries);
                Ok(())
            }
            Err(failure) => {
                let code = code_of_append(&failure);
                report_refused_append::<K>(self.partition, &pending.encoded, &failure, code);
                self.refuse(pending.deliveries, code);
                Err(code)
            }
        }
    }

    /// Gives the callers an error, and drops the work: its records are not in the log.
    fn refuse(&mut self, deliveries: Vec<DeliveryOf<K>>, error: ErrorCode) {
        for delivery in deliveries {
            if let Delivery::Reply(to, _) = delivery {
                self.answer(to, Err(error));
            }
        }
    }

    /// Delivers replies and work once the high watermark has reached `end`, and this broker is known to
    /// have led at `in_doubt_at`.
    fn deliver_at(
        &mut self,
        end: Offset,
        in_doubt_at: Option<Instant>,
        mut deliveries: Vec<DeliveryOf<K>>,
    ) {
        if self.high_watermark >= Some(end) && in_doubt_at.is_none() {
            return deliveries.into_iter().for_each(|delivery| self.deliver(delivery));
        }
        for early in deliveries.extract_if(.., |delivery| K::skips_commit(delivery)) {
            self.deliver(early);
        }
        if deliveries.is_empty() {
            return;
        }
        let deadline = self.clock.now() + self.options.commit_timeout;
        self.uncommitted.push_back(Uncommitted { end, in_doubt_at, deadline, deliveries });
    }

    /// Delivers what is committed. A caller that has waited too long gets REQUEST_TIMED_OUT; work
    /// waits on.
    pub(super) fn answer_committed(&mut self) -> Result<(), LeadershipLost> {
        let now = self.clock.now();
        let LogOffsets { high_watermark, led_alone_at, .. } = self.log.offsets()?;
        self.high_watermark = Some(high_watermark);
        self.in_doubt_at = (led_alone_at < Some(now)).then_some(now);
        let is_committed = |first: &Uncommitted<K>| {
            first.end <= high_watermark && first.in_doubt_at <= led_alone_at
        };
        let is_due = |first: &mut Uncommitted<K>| is_committed(first) || first.deadline <= now;
        while let Some(first) = self.uncommitted.pop_front_if(is_due) {
            let committed = is_committed(&first);
            self.times.commits.observe(now + self.options.commit_timeout - first.deadline);
            for delivery in first.deliveries {
                match delivery {
                    _ if committed => self.deliver(delivery),
                    Delivery::Work(_) => {
                        self.deliver_at(self.log_end, self.in_doubt_at, vec![delivery])
                    }
                    Delivery::Reply(to, _) => self.answer(to, Err(ErrorCode::RequestTimedOut)),
                }
            }
        }
        Ok(())
    }

    fn deliver(&mut self, delivery: DeliveryOf<K>) {
        match delivery {
            Delivery::Reply(to, response) => self.answer(to, Ok(response)),
            Delivery::Work(work) => {
                self.kind.after_commit((self.partition, self.log.epoch()), work)
            }
        }
    }

    fn answer(&mut self, to: ReplyTo, answer: ResponseResult<K>) {
        if let Some((inline_caller, inline_answer)) = &mut self.inline_caller
            && *inline_caller == to
        {
            *inline_answer = Some(answer);
        } else if let Some(caller) = self.callers.remove(&to) {
            // The caller may have disconnected.
            let _ = caller.send(answer);
        }
    }
}

/// Logs that the budget has no room for a request about `subject`.
fn report_no_room<K: CoordinatorKind>(subject: &str) {
    let subject = shortened(subject);
    log_limited!(
        warn,
        K::NAME,
        coordinator = K::NAME,
        ?subject,
        "refused a request, because the node has no memory for further groups or transactional ids; stop \
         clients that invent ids, delete unused groups, or give the node more memory"
    );
}

/// Logs why the log has refused `records`. No retry helps records that are too large.
fn report_refused_append<K: CoordinatorKind>(
    partition: i32,
    records: &[EncodedRecord],
    failure: &AppendFailure,
    code: ErrorCode,
) {
    let topic = K::TOPIC;
    let setting = match code {
        ErrorCode::MessageTooLarge => "max.message.bytes",
        ErrorCode::RecordListTooLarge => "segment.bytes",
        _ => {
            log_limited!(info, topic, topic, partition, %failure,
                "the log refused a coordinator's records; clients will retry");
            return;
        }
    };
    let largest = records.iter().max_by_key(|record| record.size());
    let subject = shortened(largest.map_or("", |record| subject_of(&record.key)));
    log_limited!(error, subject, coordinator = K::NAME, ?subject, %failure,
        "cannot store a state of this size, and retries will fail too; raise {setting} of the topic {topic}");
}

/// The beginning of an id that a client has chosen.
fn shortened(id: &str) -> &str {
    &id[..id.floor_char_boundary(MAX_LOGGED_CLIENT_ID_CHARS)]
}
