//! One partition's batches that were sent and are not settled: their order, and what an answer changes.
//!
//! Several batches may be in flight at once. The broker takes an idempotent producer's batches only in
//! the order of their sequences, so when one fails those behind it fail too, and are sent again after
//! it. Rules that keep the order and write nothing twice:
//!
//! - After a failure nothing is sent until every answer is in. Then the failed batches go one at a
//!   time, the oldest first.
//! - The first batch goes alone: a broker that does not know a producer takes any sequence, so a second
//!   batch could be written before the first.
//! - At most four batches follow one that has no answer. It may wait at an old leader while the new one
//!   takes the others, and a broker knows only the last five for sure when it comes again.
//! - When an idempotent producer gives a batch up, it writes nothing more to the partition. The given-up
//!   batch may still be written, and later batches must not come before it.

use std::collections::VecDeque;
use std::sync::Arc;

use millrace_model::limits::REMEMBERED_BATCHES;
use millrace_model::{ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence, dev_assert};
use tokio::time::Instant;

use crate::ClientError;

/// The producer id, the epoch and the sequence of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchSequence {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
    pub(super) base: Sequence,
}

/// Identifies one attempt to send a batch, so that its answer finds it.
pub(super) type SendId = u64;

/// What may be sent next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextSend {
    /// A batch that was never sent.
    New,
    /// The oldest batch once more.
    Retry,
    /// Nothing until an answer comes.
    Wait,
}

/// A batch whose fate is known.
#[derive(Debug)]
pub(super) struct CompletedBatch<B> {
    pub(super) batch: B,
    /// The batch's first offset; -1 where the broker does not say.
    pub(super) outcome: Result<Offset, Arc<ClientError>>,
}

/// The unsettled batches of one partition.
#[derive(Debug)]
pub(super) struct InFlightBatches<B> {
    /// The sequence of the next new batch; `None` for a producer that is not idempotent.
    next_sequence: Option<BatchSequence>,
    has_acked: bool,
    unsettled: VecDeque<InFlightBatch<B>>,
    max_in_flight: usize,
    max_retries: u32,
    last_send_id: SendId,
    /// How many batches were sent for the first time.
    started: usize,
    /// Why an idempotent producer gave a batch up.
    gap: Option<Arc<ClientError>>,
}

#[derive(Debug)]
struct InFlightBatch<B> {
    batch: B,
    /// How many batches were started before this one.
    number: usize,
    deadline: Instant,
    retries: u32,
    state: BatchState,
}

#[derive(Debug)]
enum BatchState {
    InFlight(SendId),
    /// In flight behind a batch that was given up, so it is not sent again.
    LastTry(SendId),
    Failed(Arc<ClientError>),
}

impl BatchState {
    fn send_id(&self) -> Option<SendId> {
        match self {
            BatchState::InFlight(id) | BatchState::LastTry(id) => Some(*id),
            BatchState::Failed(_) => None,
        }
    }
}

impl<B> InFlightBatches<B> {
    /// An empty list with a limit on the batches in flight. It is idempotent if there is a producer
    /// id.
    pub(super) fn new(
        producer_id: Option<(ProducerId, ProducerEpoch)>,
        max_in_flight: usize,
        max_retries: u32,
    ) -> InFlightBatches<B> {
        let most = match producer_id {
            Some(_) => max_in_flight.min(REMEMBERED_BATCHES),
            None => max_in_flight,
        };
        InFlightBatches {
            next_sequence: producer_id.map(|(id, epoch)| BatchSequence {
                id,
                epoch,
                base: Sequence(0),
            }),
            has_acked: false,
            unsettled: VecDeque::new(),
            max_in_flight: most.max(1),
            max_retries,
            last_send_id: 0,
            started: 0,
            gap: None,
        }
    }

    /// Whether every batch that was sent is settled.
    pub(super) fn is_empty(&self) -> bool {
        self.unsettled.is_empty()
    }

    /// Whether a batch must be sent again.
    pub(super) fn has_failed(&self) -> bool {
        self.unsettled.iter().any(|entry| matches!(entry.state, BatchState::Failed(_)))
    }

    /// Why no new batch can be written.
    pub(super) fn gap(&self) -> Option<&Arc<ClientError>> {
        self.gap.as_ref()
    }

    /// What may be sent now.
    pub(super) fn next_send(&self) -> NextSend {
        let in_flight = self.in_flight();
        if self.has_failed() {
            return if in_flight == 0 { NextSend::Retry } else { NextSend::Wait };
        }
        let is_unproven = self.next_sequence.is_some() && !self.has_acked;
        let most = if is_unproven { 1 } else { self.max_in_flight };
        let has_room = in_flight < most && !self.would_outrun_oldest();
        if has_room && self.gap.is_none() { NextSend::New } else { NextSend::Wait }
    }

    /// Whether one more batch could make a broker forget the oldest unsettled one.
    fn would_outrun_oldest(&self) -> bool {
        let since_oldest = self.unsettled.front().map_or(0, |oldest| self.started - oldest.number);
        self.next_sequence.is_some() && since_oldest >= REMEMBERED_BATCHES
    }

    fn in_flight(&self) -> usize {
        self.unsettled.iter().filter(|entry| entry.state.send_id().is_some()).count()
    }

    /// The sequence of the next new batch.
    pub(super) fn next_sequence(&self) -> Option<BatchSequence> {
        self.next_sequence
    }

    /// Takes a new batch of `count` records that is about to be sent with the next sequence.
    pub(super) fn start_new(&mut self, batch: B, count: i32, deadline: Instant) -> SendId {
        dev_assert!(self.next_send() == NextSend::New);
        if let Some(next) = &mut self.next_sequence {
            next.base = next.base.plus(count);
        }
        self.last_send_id += 1;
        let state = BatchState::InFlight(self.last_send_id);
        let number = self.started;
        self.started += 1;
        self.unsettled.push_back(InFlightBatch { batch, number, deadline, retries: 0, state });
        self.last_send_id
    }

    /// The oldest batch, which is about to be sent again.
    pub(super) fn start_retry(&mut self) -> (SendId, &B) {
        dev_assert!(self.next_send() == NextSend::Retry);
        self.last_send_id += 1;
        let head = self.unsettled.front_mut().expect("a batch has failed");
        head.retries = head.retries.saturating_add(1);
        head.state = BatchState::InFlight(self.last_send_id);
        (self.last_send_id, &head.batch)
    }

    /// Takes an answer in; returns the batches that it settles.
    pub(super) fn handle_response(
        &mut self,
        send_id: SendId,
        answer: Result<Offset, Arc<ClientError>>,
        now: Instant,
    ) -> Vec<CompletedBatch<B>> {
        let is_sent = |entry: &InFlightBatch<B>| entry.state.send_id() == Some(send_id);
        let Some(index) = self.unsettled.iter().position(is_sent) else {
            return Vec::new();
        };
        let error = match answer {
            Ok(offset) => return self.acknowledge(index, offset),
            // The broker has the batch already, and no longer knows at which offset.
            Err(error) if error.code() == Some(ErrorCode::DuplicateSequenceNumber) => {
                return self.acknowledge(index, Offset(-1));
            }
            Err(error) => error,
        };
        let entry = &mut self.unsettled[index];
        let is_last_try = matches!(entry.state, BatchState::LastTry(_));
        let may_pass = error.is_temporary();
        // The batch is out of order because an earlier batch failed. That batch is sent again
        // first.
        let is_behind = index > 0 && error.code() == Some(ErrorCode::OutOfOrderSequenceNumber);
        let may_retry = now < entry.deadline && entry.retries < self.max_retries;
        if !is_last_try && (is_behind || may_pass && may_retry) {
            entry.state = BatchState::Failed(error);
            return Vec::new();
        }
        self.give_up(index, &error)
    }

    fn acknowledge(&mut self, index: usize, offset: Offset) -> Vec<CompletedBatch<B>> {
        self.has_acked = true;
        let entry = self.unsettled.remove(index).expect("the index was found");
        vec![CompletedBatch { batch: entry.batch, outcome: Ok(offset) }]
    }

    /// Gives up a batch, and those of an idempotent producer behind it that are not in flight.
    fn give_up(&mut self, index: usize, error: &Arc<ClientError>) -> Vec<CompletedBatch<B>> {
        let mut behind = self.unsettled.split_off(index);
        let given_up = behind.pop_front().expect("the index was found");
        let failed = |batch| CompletedBatch { batch, outcome: Err(Arc::clone(error)) };
        let mut completed = vec![failed(given_up.batch)];
        if self.next_sequence.is_none() {
            self.unsettled.append(&mut behind);
            return completed;
        }
        self.gap.get_or_insert_with(|| Arc::clone(error));
        for mut entry in behind {
            match entry.state.send_id() {
                Some(id) => {
                    entry.state = BatchState::LastTry(id);
                    self.unsettled.push_back(entry);
                }
                None => completed.push(failed(entry.batch)),
            }
        }
        completed
    }

    /// Gives up failed batches whose time is over, unless others are in flight: their requests have
    /// a timeout of their own.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<CompletedBatch<B>> {
        let mut completed = Vec::new();
        while self.in_flight() == 0
            && let Some(head) = self.unsettled.front()
            && head.deadline <= now
            && let BatchState::Failed(error) = &head.state
        {
            let error = Arc::clone(error);
            completed.extend(self.give_up(0, &error));
        }
        completed
    }

    /// When the oldest batch is given up.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.unsettled.front().map(|head| head.deadline)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    type TestBatches = InFlightBatches<&'static str>;

    const LIMIT: Duration = Duration::from_secs(60);

    fn error(code: ErrorCode) -> Result<Offset, Arc<ClientError>> {
        Err(Arc::new(ClientError::of(code)))
    }

    fn later() -> Instant {
        Instant::now() + LIMIT
    }

    /// An idempotent producer's partition with an acknowledged batch, and these in flight.
    fn in_flight(batches: &[&'static str]) -> (TestBatches, Vec<SendId>) {
        let mut in_flight: TestBatches =
            InFlightBatches::new(Some((ProducerId(1), ProducerEpoch(0))), 9, u32::MAX);
        let first = in_flight.start_new("first", 2, later());
        assert_eq!(in_flight.next_send(), NextSend::Wait, "the first goes alone");
        in_flight.handle_response(first, Ok(Offset(0)), Instant::now());
        let send_ids = batches.iter().map(|name| in_flight.start_new(name, 2, later()));
        let send_ids = send_ids.collect();
        (in_flight, send_ids)
    }

    fn answer(
        in_flight: &mut TestBatches,
        send_id: SendId,
        answer: Result<Offset, Arc<ClientError>>,
    ) -> Vec<(&'static str, bool)> {
        let completed = in_flight.handle_response(send_id, answer, Instant::now());
        completed.into_iter().map(|done| (done.batch, done.outcome.is_ok())).collect()
    }

    fn retry(in_flight: &mut TestBatches) -> (SendId, &'static str) {
        assert_eq!(in_flight.next_send(), NextSend::Retry);
        let (send_id, batch) = in_flight.start_retry();
        (send_id, *batch)
    }

    #[test]
    fn no_more_are_in_flight_than_a_broker_remembers() {
        let (in_flight, _) = in_flight(&["a", "b", "c", "d", "e"]);
        assert_eq!(in_flight.next_send(), NextSend::Wait);
        assert_eq!(in_flight.next_sequence().unwrap().base, Sequence(12));
    }

    #[test]
    fn answers_of_a_new_leader_make_no_room_while_the_oldest_has_none() {
        let (mut in_flight, send_ids) = in_flight(&["a", "b", "c", "d", "e"]);
        for send_id in &send_ids[1..] {
            answer(&mut in_flight, *send_id, Ok(Offset(9)));
        }
        assert_eq!(in_flight.next_send(), NextSend::Wait);
        answer(&mut in_flight, send_ids[0], Ok(Offset(2)));
        assert_eq!(in_flight.next_send(), NextSend::New);
    }

    #[test]
    fn after_a_failure_the_oldest_goes_again_alone_once_all_have_answered() {
        let (mut in_flight, send_ids) = in_flight(&["a", "b", "c"]);
        answer(&mut in_flight, send_ids[0], error(ErrorCode::NotLeaderOrFollower));
        assert_eq!(in_flight.next_send(), NextSend::Wait);
        answer(&mut in_flight, send_ids[1], error(ErrorCode::OutOfOrderSequenceNumber));
        answer(&mut in_flight, send_ids[2], error(ErrorCode::OutOfOrderSequenceNumber));
        for name in ["a", "b", "c"] {
            let (send_id, batch) = retry(&mut in_flight);
            assert_eq!(batch, name);
            let next = if name == "c" { NextSend::New } else { NextSend::Wait };
            assert_eq!(in_flight.next_send(), next, "one at a time while others have failed");
            assert_eq!(answer(&mut in_flight, send_id, Ok(Offset(9))), [(name, true)]);
        }
        assert_eq!(in_flight.next_send(), NextSend::New);
    }

    #[test]
    fn behind_a_given_up_batch_nothing_more_is_sent() {
        let (mut in_flight, send_ids) = in_flight(&["a", "b", "c", "d"]);
        answer(&mut in_flight, send_ids[0], error(ErrorCode::NotLeaderOrFollower));
        answer(&mut in_flight, send_ids[2], error(ErrorCode::OutOfOrderSequenceNumber));
        let refused = answer(&mut in_flight, send_ids[1], error(ErrorCode::MessageTooLarge));
        assert_eq!(refused, [("b", false), ("c", false)]);
        assert!(in_flight.gap().is_some());
        // What was in flight already may have been written.
        let last = answer(&mut in_flight, send_ids[3], error(ErrorCode::RequestTimedOut));
        assert_eq!(last, [("d", false)]);
        let (send_id, batch) = retry(&mut in_flight);
        assert_eq!(batch, "a", "what is before the given-up batch is still written");
        assert_eq!(answer(&mut in_flight, send_id, Ok(Offset(2))), [("a", true)]);
        assert_eq!(in_flight.next_send(), NextSend::Wait);
    }

    #[test]
    fn without_idempotence_a_refused_batch_fails_alone() {
        let mut in_flight: TestBatches = InFlightBatches::new(None, 5, u32::MAX);
        let send_ids = ["a", "b"].map(|name| in_flight.start_new(name, 1, later()));
        let refused = answer(&mut in_flight, send_ids[0], error(ErrorCode::MessageTooLarge));
        assert_eq!(refused, [("a", false)]);
        assert_eq!(in_flight.next_send(), NextSend::New);
        assert_eq!(answer(&mut in_flight, send_ids[1], Ok(Offset(0))), [("b", true)]);
    }

    #[test]
    fn a_batch_that_the_broker_has_already_is_acknowledged() {
        let (mut in_flight, send_ids) = in_flight(&["a"]);
        let duplicate = error(ErrorCode::DuplicateSequenceNumber);
        assert_eq!(answer(&mut in_flight, send_ids[0], duplicate), [("a", true)]);
    }

    #[test]
    fn what_failed_is_given_up_when_its_time_is_over() {
        let (mut in_flight, send_ids) = in_flight(&["a", "b"]);
        answer(&mut in_flight, send_ids[0], error(ErrorCode::KafkaStorageError));
        let much_later = later() + LIMIT;
        assert!(in_flight.expire(much_later).is_empty(), "b is in flight");
        answer(&mut in_flight, send_ids[1], error(ErrorCode::OutOfOrderSequenceNumber));
        assert!(in_flight.expire(Instant::now()).is_empty());
        let completed = in_flight.expire(much_later);
        let codes: Vec<_> =
            completed.iter().map(|done| done.outcome.as_ref().unwrap_err().code()).collect();
        assert_eq!(codes, [Some(ErrorCode::KafkaStorageError); 2], "b did nothing out of order");
        assert!(in_flight.is_empty());
    }
}
