//! Finds the batches of aborted transactions, and the markers that are no longer needed (Kafka
//! class `CleanedTransactionMetadata`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use millrace_model::{Offset, ProducerId};
use millrace_protocol::batch::ControlType;

use crate::batch::Header;

/// An aborted transaction: its producer and its first offset.
pub(crate) type AbortedTransaction = (Offset, ProducerId);

/// The outcomes of the transactions in a part of a log.
#[derive(Debug, Default)]
pub(crate) struct TransactionOutcomes {
    /// The first offset of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    aborted: BTreeSet<AbortedTransaction>,
}

impl TransactionOutcomes {
    /// Adds the next transactional batch; `marker` is the type of a control batch.
    pub(crate) fn add(&mut self, header: &Header, marker: Option<ControlType>) {
        let producer = header.producer_id;
        if !header.is_control() {
            self.open.entry(producer).or_insert(header.base_offset);
        } else if marker == Some(ControlType::Commit) {
            self.open.remove(&producer);
        } else if marker == Some(ControlType::Abort) {
            self.aborted.extend(self.open.remove(&producer).map(|first| (first, producer)));
        }
    }

    /// The first offset of the oldest open transaction.
    pub(crate) fn first_open(&self) -> Option<Offset> {
        self.open.values().min().copied()
    }
}

/// The transactions at one position of a log.
#[derive(Debug, Default)]
pub(crate) struct CleanedTransactions {
    aborted: VecDeque<AbortedTransaction>,
    /// Aborted transactions at this position, and whether they still have batches.
    ongoing_aborted: BTreeMap<ProducerId, bool>,
    ongoing_committed: BTreeSet<ProducerId>,
}

impl CleanedTransactions {
    pub(crate) fn new(outcomes: &TransactionOutcomes) -> CleanedTransactions {
        let aborted = outcomes.aborted.iter().copied().collect();
        CleanedTransactions { aborted, ..CleanedTransactions::default() }
    }

    fn begin_aborted_up_to(&mut self, offset: Offset) {
        while let Some((_, producer)) = self.aborted.pop_front_if(|(first, _)| *first <= offset) {
            self.ongoing_aborted.entry(producer).or_insert(false);
        }
    }

    /// Passes a batch with records. Returns true if its transaction was aborted.
    pub(crate) fn on_batch(&mut self, header: &Header) -> bool {
        self.begin_aborted_up_to(header.last_offset());
        if !header.is_transactional() {
            return false;
        }
        if let Some(seen) = self.ongoing_aborted.get_mut(&header.producer_id) {
            *seen = true;
            return true;
        }
        self.ongoing_committed.insert(header.producer_id);
        false
    }

    /// Passes a control batch. Returns true if no batch of its transaction is left, so that the
    /// marker may be removed. `marker` is its type; `None` if it was emptied.
    pub(crate) fn on_control_batch(
        &mut self,
        header: &Header,
        marker: Option<ControlType>,
    ) -> bool {
        self.begin_aborted_up_to(header.last_offset());
        let producer = header.producer_id;
        match marker {
            Some(ControlType::Abort) => {
                // After an earlier compaction, the rest of an aborted transaction looks like a
                // committed one.
                let emptied = self.ongoing_committed.remove(&producer);
                let seen = self.ongoing_aborted.remove(&producer) == Some(true);
                !emptied && !seen
            }
            Some(ControlType::Commit) => !self.ongoing_committed.remove(&producer),
            Some(_) => false,
            None => true,
        }
    }
}
