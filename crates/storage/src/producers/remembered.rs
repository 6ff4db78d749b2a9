//! Finds the batch of the log that has the sequences of a batch from a client.
//!
//! Kafka remembers five batches of a producer, since a producer has five requests in flight. Clients
//! can still send an older batch again. Librdkafka sends queued batches before it retries a failed
//! one. Java's producer goes on with a new leader while its requests to the old leader time out. Kafka
//! appends one request of a connection at a time, so it seldom has such batches. Millrace appends them
//! as they arrive, and so it remembers more ([`OlderBatches`]).

use std::collections::VecDeque;

use millrace_model::limits::OLDER_BATCHES;
use millrace_model::{Offset, Timestamp};

use super::{BatchMetadata, ProducerState, ProducerStates};
use crate::batch::Header;

/// A batch of the log with the producer, epoch and sequences of a batch from a client. Its records may
/// differ, if the producer has begun its sequences again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RememberedBatch {
    /// Offset of its first record.
    pub first: Offset,
    /// Offset of its last record.
    pub last: Offset,
    /// The batch's largest timestamp, or the time of its append.
    pub timestamp: Timestamp,
    /// The batch's checksum in the log; `None` if the batch is known from a snapshot only.
    pub crc: Option<u32>,
    /// Whether the batch is among the producer's last five batches, which Kafka remembers too.
    pub is_recent: bool,
}

/// Batches of a producer before its last five, oldest first. Snapshots do not hold them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OlderBatches {
    /// The batches right before the producer's last five.
    preceding: VecDeque<BatchMetadata>,
    /// The last batches that earlier leaders appended. The producer may still wait for their answers.
    of_earlier_leaders: VecDeque<BatchMetadata>,
}

impl OlderBatches {
    pub(super) fn len(&self) -> usize {
        self.preceding.len() + self.of_earlier_leaders.len()
    }

    /// Keeps a batch that is no longer among the last five.
    pub(super) fn keep_preceding(&mut self, batch: BatchMetadata, lacks_memory: bool) {
        if !lacks_memory || self.preceding.pop_front().is_some() {
            push_bounded(&mut self.preceding, batch);
        }
    }

    /// Keeps the producer's last batches, before a new leader's first batch is recorded.
    pub(super) fn keep_of_earlier_leader(&mut self, batches: &[BatchMetadata]) {
        let newest_kept = self.of_earlier_leaders.back().map(|batch| batch.last_offset);
        for batch in batches.iter().filter(|batch| Some(batch.last_offset) > newest_kept) {
            push_bounded(&mut self.of_earlier_leaders, *batch);
        }
    }
}

fn push_bounded(batches: &mut VecDeque<BatchMetadata>, batch: BatchMetadata) {
    if batches.len() == OLDER_BATCHES {
        batches.pop_front();
    }
    batches.reserve_exact(1);
    batches.push_back(batch);
}

impl ProducerState {
    /// The remembered batch with the epoch and the sequences of `header`.
    pub(super) fn remembered_as(&self, header: &Header) -> Option<RememberedBatch> {
        // After a wrap-around, the next batch can have the sequences of a batch of an earlier leader.
        let is_next = header.base_sequence == self.last_sequence().plus(1);
        if header.producer_epoch != self.epoch || is_next {
            return None;
        }
        let recent = self.batches().iter().map(|batch| (batch, true));
        let older = self.older.preceding.iter().chain(&self.older.of_earlier_leaders);
        let mut known = recent.chain(older.map(|batch| (batch, false)));
        let (batch, is_recent) = known.find(|(batch, _)| {
            batch.first_sequence() == header.base_sequence
                && batch.last_sequence == header.last_sequence()
        })?;
        // A batch of an ended transaction cannot stand for one of the next: it may be aborted.
        let has_ended = header.is_transactional()
            && self.transaction_start.is_none_or(|start| batch.last_offset < start);
        (!has_ended).then(|| RememberedBatch {
            first: batch.first_offset(),
            last: batch.last_offset,
            timestamp: batch.timestamp,
            crc: batch.crc,
            is_recent,
        })
    }
}

impl ProducerStates {
    /// The remembered batch with the producer, the epoch and the sequences of `header`.
    pub(crate) fn remembered_as(&self, header: &Header) -> Option<RememberedBatch> {
        self.by_id.get(&header.producer_id)?.remembered_as(header)
    }
}
