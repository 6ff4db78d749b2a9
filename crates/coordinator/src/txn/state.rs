//! The replicated state of one transactional id (Kafka class `TransactionMetadata`).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::{ErrorCode, Planted, ProducerEpoch, ProducerId, Timestamp};

/// A topic's name and a partition's index.
pub type TopicPartition = (Arc<str>, i32);

/// A producer id with an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// The id.
    pub id: ProducerId,
    /// The epoch.
    pub epoch: ProducerEpoch,
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Readers see all records of the transaction.
    Commit,
    /// Readers of committed records see no record of the transaction.
    Abort,
}

/// How far the newest transaction of an id has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The producer has not begun a transaction since InitProducerId.
    Empty,
    /// The transaction is open.
    Ongoing,
    /// The transaction's outcome is final, and markers are being written.
    Prepare(Outcome),
    /// Every partition has the marker.
    Complete(Outcome),
}

/// A transactional id's producer and its newest transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The producer. While the transaction is being ended, the markers carry it.
    pub producer: Producer,
    /// What the newest instance of the producer had before, and may name in a repeated call.
    pub previous: Option<Producer>,
    /// The id that replaces the producer's when the transaction is complete (TXN-4).
    pub next_id: Option<ProducerId>,
    /// How long a transaction may stay open.
    pub timeout_ms: i32,
    /// How far the transaction has come.
    pub state: State,
    /// The transaction's partitions, until it is complete.
    pub partitions: BTreeSet<TopicPartition>,
    /// When the transaction began. This is also its number (TXN-5).
    pub started: Timestamp,
    /// When this state was written.
    pub updated: Timestamp,
    /// Whether the producer's epoch was raised to end the transaction.
    pub epoch_raised: bool,
}

impl Producer {
    /// The producer that a request names.
    pub fn new(id: i64, epoch: i16) -> Producer {
        Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }

    /// Whether a client may have this epoch. The last epoch is kept for fencing (TXN-4).
    pub(super) fn is_usable(self) -> bool {
        if Planted::NoRoomToFence.is_here() {
            return true;
        }
        self.epoch.get() < i16::MAX
    }

    /// The same id with the next epoch.
    pub(super) fn raised(self) -> Producer {
        Producer::new(self.id.get(), self.epoch.get().saturating_add(1))
    }

    /// What the client gets next: the next epoch, or `fresh_id` if the epochs are used up (TXN-4).
    pub(super) fn successor(self, fresh_id: Option<ProducerId>) -> Option<Producer> {
        if self.epoch.get() < i16::MAX && self.raised().is_usable() {
            return Some(self.raised());
        }
        if Planted::ProducerIdNotRenewed.is_here() {
            return Some(Producer::new(self.id.get(), 0));
        }
        Some(Producer::new(fresh_id?.get(), 0))
    }
}

impl State {
    /// All states, in the order of their numbers in a record.
    pub const ALL: [State; 6] = [
        State::Empty,
        State::Ongoing,
        State::Prepare(Outcome::Commit),
        State::Prepare(Outcome::Abort),
        State::Complete(Outcome::Commit),
        State::Complete(Outcome::Abort),
    ];

    /// The name that Kafka's tools show.
    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Ongoing => "Ongoing",
            State::Prepare(Outcome::Commit) => "PrepareCommit",
            State::Prepare(Outcome::Abort) => "PrepareAbort",
            State::Complete(Outcome::Commit) => "CompleteCommit",
            State::Complete(Outcome::Abort) => "CompleteAbort",
        }
    }

    /// Whether Kafka has a state of this name. Two of its states never occur here.
    pub fn exists(name: &str) -> bool {
        matches!(name, "Dead" | "PrepareEpochFence") || State::ALL.map(State::name).contains(&name)
    }

    /// Whether the transaction may hold back readers.
    pub(super) fn is_open(self) -> bool {
        matches!(self, State::Ongoing | State::Prepare(_))
    }

    pub(super) fn may_become(self, next: State) -> bool {
        if Planted::PrepareNotFinal.is_here() && matches!(self, State::Prepare(_)) {
            return true;
        }
        match self {
            State::Ongoing => next.is_open(),
            State::Prepare(outcome) => next == State::Complete(outcome),
            State::Empty | State::Complete(_) => {
                matches!(next, State::Empty | State::Ongoing | State::Complete(Outcome::Abort))
            }
        }
    }
}

impl Transaction {
    /// The producer that the client names in its next request.
    pub(super) fn client(&self) -> Producer {
        self.next_id.map_or(self.producer, |id| Producer::new(id.get(), 0))
    }

    /// Checks that a request comes from the newest instance of the producer.
    pub(super) fn check(&self, named: Producer) -> Result<(), ErrorCode> {
        let known = [Some(self.producer.id), self.next_id, self.previous.map(|old| old.id)];
        if named == self.client() && named.is_usable() {
            Ok(())
        } else if known.contains(&Some(named.id)) {
            Err(ErrorCode::ProducerFenced)
        } else {
            Err(ErrorCode::InvalidProducerIdMapping)
        }
    }

    /// Whether this state shows that `named` was given to a client, now or earlier.
    pub(super) fn has_issued(&self, named: Producer) -> bool {
        let mut known = [self.client(), self.producer].into_iter().chain(self.previous);
        known.any(|known| known.id == named.id && known.epoch >= named.epoch)
    }

    pub(super) fn with_state(&self, state: State) -> Transaction {
        Transaction { state, ..self.clone() }
    }

    /// This transaction, being ended under the next epoch. Only `previous` may repeat its call.
    pub(super) fn fenced(&self, outcome: Outcome, previous: Option<Producer>) -> Transaction {
        Transaction {
            producer: self.producer.raised(),
            previous,
            state: State::Prepare(outcome),
            epoch_raised: true,
            ..self.clone()
        }
    }
}

/// Each topic once, with its partitions.
pub(super) fn by_topic(partitions: &BTreeSet<TopicPartition>) -> Vec<(&str, Vec<i32>)> {
    let mut topics: Vec<(&str, Vec<i32>)> = Vec::new();
    for (topic, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if **last == **topic => indexes.push(*index),
            _ => topics.push((topic, vec![*index])),
        }
    }
    topics
}
