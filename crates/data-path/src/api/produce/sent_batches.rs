//! The order in which idempotent producers send their batches on one connection.
//!
//! A producer has several batches in flight. If the first is refused (the broker does not lead
//! yet, too few replicas are in sync, the topic is not known yet), or is lost in a leader change,
//! the second must not be appended before it. The log cannot handle this alone:
//!
//! - If the log does not know the producer, it accepts any sequence, because topics are recreated
//!   and producers expire. The first batch would then stay out of order, and librdkafka would count
//!   the acknowledgement of the second for both.
//! - If the log knows the producer, it answers OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then starts
//!   a new producer epoch and resends batches that may already be in the log.
//!
//! Requests of a connection are served in their order. So the connection knows which batches the
//! producer has sent here before, and passes that to the log ([`PreviousBatch::Sent`]). If the log
//! lacks the previous batch, the response is NOT_LEADER_OR_FOLLOWER, and the client resends all
//! batches in order.
//!
//! Responses are in order too, so a client learns of the missing batch before it learns that a later
//! one was deferred. If it resends the deferred batch without any earlier one, it has abandoned those.
//! The log then decides alone, as Kafka's does. The order of other retries proves nothing, since a
//! client retries each batch when its response arrives.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::{Budget, Mutex, Reservation, log_limited};
use millrace_model::limits::{
    MAX_SENT_PARTITIONS, MAX_TOPIC_NAME_LENGTH, REMEMBERED_BATCHES, SESSION_PARTITION_BYTES,
};
use millrace_model::{Planted, ProducerEpoch, ProducerId, Sequence, TopicId};
use millrace_protocol::batch::BatchHeader;
use millrace_storage::PreviousBatch;
use tokio_util::sync::CancellationToken;

/// What the producers of one connection have sent to each partition.
pub struct SentBatches(Mutex<Sent>);

struct Sent {
    progress: BTreeMap<SentTo, Progress>,
    /// The memory of `progress` beyond `own_bytes`.
    memory: Reservation,
    own_bytes: usize,
    /// The first producer of the connection.
    first_producer: Option<ProducerId>,
    /// Whether a batch was appended that continues an earlier one.
    is_established: bool,
    /// Ends the connection.
    evicted: CancellationToken,
}

/// How a producer has used its connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It is the only one, and has written to a partition more than once.
    Established,
    /// It is the only one.
    Only,
    /// Another producer has written before it.
    Further,
}

/// How many partitions are searched for one that may be forgotten.
const SEARCHED_PARTITIONS: usize = 256;

/// A producer and a partition as the client names it, since its topic may not be known here yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SentTo {
    producer: ProducerId,
    index: i32,
    id: TopicId,
    name: String,
}

struct Progress {
    epoch: ProducerEpoch,
    /// The sequence after the newest batch.
    next: Sequence,
    /// The batch that later ones must follow: the oldest that failed, else the last that was appended.
    base: Sequence,
    /// The sequence after the last batch, if that was appended.
    expected: Option<Sequence>,
    /// Batches that got [`SendOutcome::PreviousMissing`], and before which none was resent since.
    deferred: Vec<Sequence>,
}

/// How an append ended, as far as the order is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// The batch is in the log.
    Appended,
    /// The log lacks the producer's previous batch.
    PreviousMissing,
    /// The batch was refused for a reason of its own.
    Refused,
}

impl SentTo {
    /// The destination of a batch. `None` if the producer is not idempotent or the topic name is
    /// too long.
    pub fn of(name: &str, id: TopicId, index: i32, header: &BatchHeader) -> Option<SentTo> {
        let is_ordered = header.has_producer_id() && name.len() <= MAX_TOPIC_NAME_LENGTH;
        let producer = header.producer_id;
        is_ordered.then(|| SentTo { producer, index, id, name: name.to_owned() })
    }
}

impl Progress {
    fn new(epoch: ProducerEpoch, first: Sequence) -> Progress {
        Progress { epoch, next: first, base: first, expected: None, deferred: Vec::new() }
    }

    /// Whether a batch begins within the last one, which was appended. No producer resends such a
    /// batch: its sequences are wrong.
    fn overlaps_last(&self, first: Sequence) -> bool {
        first.is_after(self.base) && self.expected.is_some_and(|end| end.is_after(first))
    }

    fn previous(&self, first: Sequence) -> PreviousBatch {
        let skips = first.is_after(self.next) && self.expected.is_some();
        let is_sent = first.is_after(self.base) && !skips && !self.deferred.contains(&first);
        if !is_sent {
            return PreviousBatch::Unknown;
        }
        if Planted::ForgottenRefusal.is_here() {
            return PreviousBatch::Unknown;
        }
        PreviousBatch::Sent
    }

    fn note(&mut self, first: Sequence, behind: Sequence, outcome: SendOutcome) {
        let is_appended = outcome == SendOutcome::Appended;
        let is_in_order = is_appended || self.expected == Some(first);
        if is_in_order || self.previous(first) == PreviousBatch::Unknown {
            self.base = first;
        }
        self.expected = is_appended.then_some(behind);
        self.deferred.retain(|batch| batch.is_after(self.base) && first.is_after(*batch));
        if outcome == SendOutcome::PreviousMissing {
            // No producer has more than `REMEMBERED_BATCHES` batches in flight.
            if self.deferred.len() == REMEMBERED_BATCHES {
                self.deferred.remove(0);
            }
            self.deferred.push(first);
        }
    }
}

impl Sent {
    /// Makes room for a further partition.
    fn make_room(&mut self) {
        let bytes =
            ((self.progress.len() + 1) * SESSION_PARTITION_BYTES).saturating_sub(self.own_bytes);
        let is_full = self.progress.len() >= MAX_SENT_PARTITIONS;
        if !is_full && self.memory.try_grow_to(bytes) {
            return;
        }
        let mut first = self.progress.iter().take(SEARCHED_PARTITIONS);
        match first.find(|(_, progress)| progress.expected.is_some()).map(|(to, _)| to.clone()) {
            Some(settled) => drop(self.progress.remove(&settled)),
            None if is_full => drop(self.progress.pop_first()),
            None => {
                self.memory.grow_to(bytes);
                log_limited!(
                    warn,
                    "",
                    "closed a producer with many refused batches, because the budget `sessions` has no room"
                );
                self.evicted.cancel();
            }
        }
    }
}

impl SentBatches {
    /// For a new connection. If `memory` has no room for a further partition, one is forgotten whose last batch
    /// was appended. Without such a one `evicted` is cancelled: on a new connection the client resends in order.
    pub fn new(memory: &Arc<Budget>, own_bytes: usize, evicted: CancellationToken) -> SentBatches {
        let memory = Reservation::empty(memory);
        let progress = BTreeMap::new();
        SentBatches(Mutex::new(Sent {
            progress,
            memory,
            own_bytes,
            first_producer: None,
            is_established: false,
            evicted,
        }))
    }

    /// How `producer` has used this connection so far.
    pub fn standing(&self, producer: ProducerId) -> Standing {
        let sent = self.0.lock();
        match sent.first_producer {
            Some(first) if first != producer => Standing::Further,
            _ if sent.is_established => Standing::Established,
            _ => Standing::Only,
        }
    }

    /// Calls `append` with what is known about the previous batch, and records the outcome.
    pub fn append<T>(
        &self,
        to: SentTo,
        header: &BatchHeader,
        append: impl FnOnce(PreviousBatch) -> (SendOutcome, T),
    ) -> T {
        let epoch = header.producer_epoch;
        let first = header.base_sequence;
        let behind = header.last_sequence().plus(1);
        // Only this connection's requests come here, one after the other.
        let sent = &mut *self.0.lock();
        sent.first_producer.get_or_insert(to.producer);
        if !sent.progress.contains_key(&to) {
            sent.make_room();
        }
        let progress = sent.progress.entry(to).or_insert_with(|| Progress::new(epoch, first));
        if progress.epoch != epoch {
            *progress = Progress::new(epoch, first);
        }
        let is_wrong = progress.overlaps_last(first);
        let previous = if is_wrong { PreviousBatch::Unknown } else { progress.previous(first) };
        let (outcome, value) = append(previous);
        if is_wrong && outcome != SendOutcome::Appended {
            return value;
        }
        sent.is_established |= outcome == SendOutcome::Appended && first.get() > 0;
        progress.note(first, behind, outcome);
        if behind.is_after(progress.next) {
            progress.next = behind;
        }
        value
    }
}

#[cfg(test)]
mod tests {
    use PreviousBatch::{Sent, Unknown};
    use SendOutcome::{Appended, PreviousMissing, Refused};

    use millrace_model::Timestamp;
    use millrace_protocol::batch::BatchBuilder;
    use millrace_protocol::compression::Compression;

    use millrace_model::limits::OWN_BYTES;

    use super::*;

    /// Batches of one record, by their sequence: what the log is told, and what becomes of them.
    fn check(batches: &[(i32, PreviousBatch, SendOutcome)]) {
        let sent = SentBatches::new(&Budget::unlimited(), OWN_BYTES, CancellationToken::new());
        for (place, (first, expected, outcome)) in batches.iter().enumerate() {
            let header = header(0, *first);
            let to = SentTo::of("t", TopicId::default(), 0, &header).unwrap();
            let told = sent.append(to, &header, |previous| (*outcome, previous));
            assert_eq!(told, *expected, "batch {first} at place {place}");
        }
    }

    fn header(epoch: i16, first: i32) -> BatchHeader {
        let mut batch = BatchBuilder::compressed(Compression::None);
        batch.push(Timestamp(1_000), None, None, &[]);
        batch.number(ProducerId(7), ProducerEpoch(epoch), Sequence(first));
        BatchHeader::parse(&batch.build().unwrap()).unwrap()
    }

    #[test]
    fn batches_behind_a_refused_one_wait_for_it() {
        check(&[
            (5, Unknown, Refused),
            (6, Sent, PreviousMissing),
            (7, Sent, PreviousMissing),
            (5, Unknown, Refused),
            (6, Sent, PreviousMissing),
            (5, Unknown, Appended),
            (8, Sent, PreviousMissing),
            (6, Sent, Appended),
            (7, Sent, Appended),
            (8, Sent, Appended),
            (9, Sent, Appended),
        ]);
    }

    #[test]
    fn batches_behind_one_that_a_leadership_took_along_wait_for_it() {
        check(&[
            (0, Unknown, Appended),
            (1, Sent, Appended),
            (2, Sent, PreviousMissing),
            (0, Unknown, Appended),
            (1, Sent, Appended),
            (2, Sent, Appended),
            (3, Sent, Appended),
        ]);
    }

    #[test]
    fn the_log_decides_alone_once_the_client_has_given_a_batch_up() {
        check(&[
            (0, Unknown, Refused),
            (1, Sent, Refused),
            (1, Sent, PreviousMissing),
            (1, Unknown, Appended),
            (2, Sent, Appended),
            (9, Unknown, Refused),
        ]);
    }

    #[test]
    fn retries_in_another_order_do_not_overtake_a_refused_batch() {
        let refused = [(0, Unknown, Refused), (1, Sent, Refused), (2, Sent, Refused)];
        check(
            &[
                refused,
                [
                    (2, Sent, PreviousMissing),
                    (1, Sent, PreviousMissing),
                    (2, Sent, PreviousMissing),
                ],
            ]
            .concat(),
        );
        check(
            &[refused, [(0, Unknown, Appended), (2, Sent, PreviousMissing), (1, Sent, Appended)]]
                .concat(),
        );
    }

    #[test]
    fn the_log_judges_a_batch_that_begins_within_the_last_one_and_a_gap_behind_it() {
        let sent = SentBatches::new(&Budget::unlimited(), OWN_BYTES, CancellationToken::new());
        let send = |first, outcome| {
            let header = BatchHeader { last_offset_delta: 2, ..header(0, first) };
            let to = SentTo::of("t", TopicId::default(), 0, &header).unwrap();
            sent.append(to, &header, |previous| (outcome, previous))
        };
        let told = [send(0, Appended), send(1, Refused), send(5, Refused)];
        assert_eq!(told, [Unknown; 3]);
    }

    #[test]
    fn sequences_wrap() {
        check(&[
            (i32::MAX, Unknown, Refused),
            (0, Sent, PreviousMissing),
            (i32::MAX, Unknown, Appended),
        ]);
    }

    #[test]
    fn each_partition_and_epoch_has_an_order_of_its_own() {
        let sent = SentBatches::new(&Budget::unlimited(), OWN_BYTES, CancellationToken::new());
        let send = |index: i32, epoch: i16, first: i32| {
            let header = header(epoch, first);
            let to = SentTo::of("t", TopicId::default(), index, &header).unwrap();
            sent.append(to, &header, |previous| (Refused, previous))
        };
        assert_eq!([send(0, 0, 0), send(0, 0, 1)], [Unknown, Sent]);
        assert_eq!([send(1, 0, 1), send(0, 1, 2)], [Unknown, Unknown]);
        for index in 0..2 * i32::try_from(MAX_SENT_PARTITIONS).unwrap() {
            send(index, 0, 0);
        }
        assert!(sent.0.lock().progress.len() <= MAX_SENT_PARTITIONS);
    }

    #[test]
    fn no_refusal_is_forgotten_for_lack_of_memory() {
        let evicted = CancellationToken::new();
        let sent = SentBatches::new(&Budget::new(0), OWN_BYTES, evicted.clone());
        let send = |index: i32, first: i32, outcome| {
            let header = header(0, first);
            let to = SentTo::of("t", TopicId::default(), index, &header).unwrap();
            sent.append(to, &header, |previous| (outcome, previous))
        };
        (0..100).for_each(|index| _ = send(index, 0, Appended));
        assert!(!evicted.is_cancelled());
        (0..100).for_each(|index| _ = send(index, 1, Refused));
        assert!((0..100).all(|index| send(index, 2, PreviousMissing) == Sent));
        assert!(evicted.is_cancelled());
    }
}
