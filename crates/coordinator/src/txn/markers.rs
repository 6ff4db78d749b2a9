//! From PrepareCommit or PrepareAbort to the end: markers go out, confirmations come back (TXN-6).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::{Planted, Timestamp};

use super::decision::Decision;
use super::{Outcome, State, TopicPartition, Transaction, Work};

/// A transaction whose markers the broker must send until every partition has confirmed (TXN-9).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Markers {
    /// The transactional id.
    pub id: Arc<str>,
    /// The transaction, in [`State::Prepare`].
    pub transaction: Arc<Transaction>,
}

/// Partitions that have committed a transaction's marker, or no longer exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Confirmed {
    /// The transactional id.
    pub id: Arc<str>,
    /// The transaction's number.
    pub started: Timestamp,
    /// The partitions.
    pub partitions: Vec<TopicPartition>,
}

impl Decision<'_> {
    /// If the transaction is being ended, has the broker send its markers. Like any answer, they
    /// wait until the record is committed (TXN-1).
    pub fn send_markers(&mut self) {
        if let Some(current) = &self.current
            && let State::Prepare(_) = current.state
        {
            let markers = Markers { id: self.id.clone(), transaction: current.clone() };
            self.effects.push_after_commit(Work::SendMarkers(markers));
        }
    }

    /// Takes confirmations. The last one completes the transaction.
    pub fn confirm(&mut self, confirmed: &Confirmed) {
        let Some(current) = &self.current else { return };
        if !matches!(current.state, State::Prepare(_)) || current.started != confirmed.started {
            return;
        }
        for partition in &confirmed.partitions {
            self.soft.unconfirmed.remove(partition);
        }
        if Planted::MarkersNotAwaited.is_here() {
            return self.advance();
        }
        if self.soft.unconfirmed.is_empty() {
            self.advance();
        }
    }

    /// Completes the transaction, and decides the requests that waited for that.
    pub fn complete(&mut self, current: &Transaction, outcome: Outcome) {
        self.write(Transaction {
            producer: current.client(),
            next_id: None,
            state: State::Complete(outcome),
            partitions: BTreeSet::new(),
            ..*current
        });
        for waiter in std::mem::take(&mut self.soft.waiters) {
            self.answer_or_keep(waiter);
        }
    }
}
