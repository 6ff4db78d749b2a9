//! The idempotent producers of a log (Kafka classes `ProducerStateManager`, `ProducerStateEntry`,
//! `ProducerAppendInfo`; KIP-98).
//!
//! A leader compares the sequences of each batch with the remembered batches of its producer. If they
//! are those of one batch, nothing is appended, and the caller gets that batch's offsets. Equal
//! sequences do not prove equal records, so the caller compares these before it acknowledges the batch
//! ([`RememberedBatch`]). Any other batch that is not the next one is refused, as in Kafka. Followers
//! and recovery only record batches.

mod admission;
mod recent;
mod remembered;
mod replay;
mod snapshot;
pub(crate) mod snapshot_files;
mod unstable;

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::limits::{PRODUCER_RETRY_SPAN, PRODUCER_STATE_BYTES, REMEMBERED_BATCHES};
use millrace_model::{
    LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Sequence, Timestamp,
};
use millrace_protocol::batch::restored;

use crate::batch::{Header, Outcome};
use crate::error::AppendError;
use crate::txn_index::AbortedTransaction;
use remembered::OlderBatches;
use unstable::UnstableTransactions;

pub(crate) use admission::Admissions;
pub use admission::{Joined, Marker, MarkerSource};
pub(crate) use recent::{RecentProducers, SegmentEnd};
pub use remembered::RememberedBatch;
pub(crate) use replay::{Checks, DamagedSegment, TxnIndexBuilder};
pub use snapshot::snapshot_without_producers;
pub(crate) use snapshot::{MAX_SNAPSHOT_BYTES, SnapshotTag, decode, decode_for, encode};

/// A batch that was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchMetadata {
    pub(crate) last_sequence: Sequence,
    pub(crate) last_offset: Offset,
    /// Last offset minus first offset.
    pub(crate) offset_delta: i32,
    pub(crate) timestamp: Timestamp,
    /// The batch's checksum in the log; `None` if it was read from a snapshot.
    pub(crate) crc: Option<u32>,
}

impl BatchMetadata {
    fn first_sequence(&self) -> Sequence {
        let last = i64::from(self.last_sequence.get());
        let first = last - i64::from(self.offset_delta);
        let wrapped = if first < 0 { first + (1 << 31) } else { first };
        Sequence(i32::try_from(wrapped).unwrap_or(0))
    }

    pub(crate) fn first_offset(&self) -> Offset {
        self.last_offset.plus(-i64::from(self.offset_delta))
    }
}

/// One producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProducerState {
    pub(crate) epoch: ProducerEpoch,
    /// The newest batch is last. It has no unused places, since most producers that a log knows wrote once and left.
    batches: Vec<BatchMetadata>,
    older: OlderBatches,
    /// The leader epoch of the newest batch; `NONE` if that batch is known from a snapshot.
    leader_epoch: LeaderEpoch,
    /// The largest timestamp of the newest batch, from the client.
    pub(crate) last_timestamp: Timestamp,
    /// When the newest batch was appended, by this broker's clock. `None` if the producer was read
    /// from files, which do not have that time.
    appended_at: Option<Timestamp>,
    /// Epoch of the transaction coordinator that wrote the newest marker, -1 if none did.
    pub(crate) coordinator_epoch: i32,
    /// First offset of the open transaction.
    pub(crate) transaction_start: Option<Offset>,
}

const NO_BATCH: BatchMetadata = BatchMetadata {
    last_sequence: Sequence::NONE,
    last_offset: Offset(-1),
    offset_delta: 0,
    timestamp: Timestamp::NONE,
    crc: None,
};

impl ProducerState {
    fn new(epoch: ProducerEpoch) -> ProducerState {
        ProducerState {
            epoch,
            batches: Vec::new(),
            older: OlderBatches::default(),
            leader_epoch: LeaderEpoch::NONE,
            last_timestamp: Timestamp::NONE,
            appended_at: None,
            coordinator_epoch: -1,
            transaction_start: None,
        }
    }

    pub(crate) fn batches(&self) -> &[BatchMetadata] {
        &self.batches
    }

    /// Returns the batch that is no longer among the last five.
    fn remember(&mut self, batch: BatchMetadata) -> Option<BatchMetadata> {
        let oldest = (self.batches.len() == REMEMBERED_BATCHES).then(|| self.batches.remove(0));
        self.batches.reserve_exact(1);
        self.batches.push(batch);
        oldest
    }

    /// An estimate of its memory.
    fn bytes(&self) -> usize {
        PRODUCER_STATE_BYTES + (self.batches.len() + self.older.len()) * size_of::<BatchMetadata>()
    }

    fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.forget_batches();
        }
    }

    /// The next batch must have the sequence 0.
    fn forget_batches(&mut self) {
        self.batches = Vec::new();
        self.older = OlderBatches::default();
    }

    /// The newest sequence; `NONE` if this producer epoch has written nothing.
    pub(crate) fn last_sequence(&self) -> Sequence {
        self.batches().last().map_or(Sequence::NONE, |batch| batch.last_sequence)
    }

    /// When the producer is forgotten; `None` while it has an open transaction.
    fn expiry(&self, loaded_at: Timestamp, span: Duration) -> Option<Timestamp> {
        self.transaction_start.is_none().then(|| match self.appended_at {
            Some(at) => at.after(span),
            None => {
                loaded_at.after(span.min(PRODUCER_RETRY_SPAN)).max(self.last_timestamp.after(span))
            }
        })
    }

    fn describe(&self, id: ProducerId) -> ProducerInfo {
        ProducerInfo {
            id,
            epoch: self.epoch,
            last_sequence: self.last_sequence(),
            last_timestamp: self.last_timestamp,
            coordinator_epoch: self.coordinator_epoch,
            transaction_start: self.transaction_start,
        }
    }
}

/// A producer as DescribeProducers shows it (KIP-664).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerInfo {
    /// The producer.
    pub id: ProducerId,
    /// The producer's newest epoch.
    pub epoch: ProducerEpoch,
    /// The producer's newest sequence, -1 if none is known.
    pub last_sequence: Sequence,
    /// The largest timestamp of its newest batch.
    pub last_timestamp: Timestamp,
    /// Epoch of the coordinator of its newest transaction marker, -1 if there was none.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

/// What the caller knows of the batch that a producer sent before the one it appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreviousBatch {
    /// The caller knows nothing. A log that does not know the producer then takes any sequence, as
    /// Kafka's does.
    Unknown,
    /// The producer has sent the previous batch to this broker, or may have sent it to a former leader. If the log
    /// does not have that batch, the producer will send it again, and it must be appended first.
    Sent,
    /// The batch is a coordinator's. Those have no sequences.
    Unnumbered,
}

/// The result of a sequence check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequenceCheck {
    /// The batch is the next one.
    Append,
    /// The log has a batch with these sequences.
    Duplicate {
        /// The batch's first offset.
        first: Offset,
        /// The batch's last offset.
        last: Offset,
        /// The batch's largest timestamp, or the time of its append.
        timestamp: Timestamp,
    },
}

/// The producers of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProducerStates {
    /// Boxed, since a map takes room for eleven values at once and most logs have one producer.
    by_id: BTreeMap<ProducerId, Box<ProducerState>>,
    /// The sum of [`ProducerState::bytes`].
    bytes: usize,
    /// Set while known producers have overrun their budget by a quarter. They get no further preceding batches then,
    /// or a client could make each of its producers take three times as much.
    pub(crate) lacks_memory: bool,
    pub(crate) unstable: UnstableTransactions,
    /// When the producers were read from files.
    pub(crate) loaded_at: Timestamp,
}

impl ProducerStates {
    /// The last offset and the epoch of each producer.
    pub(crate) fn last_batches(&self) -> BTreeMap<ProducerId, (Option<Offset>, ProducerEpoch)> {
        let last =
            |producer: &ProducerState| producer.batches().last().map(|batch| batch.last_offset);
        self.by_id.iter().map(|(id, producer)| (*id, (last(producer), producer.epoch))).collect()
    }

    fn get(&self, id: ProducerId) -> Option<&ProducerState> {
        self.by_id.get(&id).map(Box::as_ref)
    }

    pub(crate) fn contains(&self, id: ProducerId) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(crate) fn count(&self) -> usize {
        self.by_id.len()
    }

    /// An estimate of the memory of all producers.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn insert(&mut self, id: ProducerId, producer: ProducerState) {
        self.bytes += producer.bytes();
        self.bytes -= self.by_id.insert(id, Box::new(producer)).map_or(0, |old| old.bytes());
    }

    fn retain(&mut self, stays: impl Fn(&ProducerState) -> bool) {
        self.by_id.retain(|_, producer| stays(producer));
        self.bytes = self.by_id.values().map(|producer| producer.bytes()).sum();
    }

    pub(crate) fn clear(&mut self) {
        *self = ProducerStates::default();
    }

    pub(crate) fn describe(&self) -> Vec<ProducerInfo> {
        self.by_id.iter().map(|(id, producer)| producer.describe(*id)).collect()
    }

    pub(crate) fn describe_oldest_open(&self) -> Option<ProducerInfo> {
        let id = self.unstable.oldest_producer()?;
        Some(self.by_id.get(&id)?.describe(id))
    }

    /// Checks a batch that a client wants to append (Kafka methods
    /// `UnifiedLog.analyzeAndValidateProducerState`, `ProducerAppendInfo.checkSequence`).
    pub(crate) fn check(
        &self,
        header: &Header,
        partition: PartitionId,
        previous: PreviousBatch,
    ) -> Result<SequenceCheck, AppendError> {
        let Some(producer) = self.by_id.get(&header.producer_id) else {
            return match previous {
                PreviousBatch::Unknown | PreviousBatch::Unnumbered => Ok(SequenceCheck::Append),
                PreviousBatch::Sent => Err(AppendError::PreviousBatchMissing),
            };
        };
        let is_numbered = previous != PreviousBatch::Unnumbered;
        if is_numbered && let Some(batch) = producer.remembered_as(header) {
            let RememberedBatch { first, last, timestamp, .. } = batch;
            return Ok(SequenceCheck::Duplicate { first, last, timestamp });
        }
        let id = header.producer_id;
        let epoch = header.producer_epoch;
        if epoch < producer.epoch {
            return Err(AppendError::InvalidProducerEpoch(format!(
                "Epoch of producer {id} in {partition} is {epoch}, which is smaller than the \
                 last seen epoch {}",
                producer.epoch
            )));
        }
        if producer.transaction_start.is_some() && !header.is_transactional() {
            return Err(AppendError::InvalidTxnState(format!(
                "producer {id} has an open transaction in {partition}, but the batch is not \
                 transactional"
            )));
        }
        let first = header.base_sequence;
        let last = producer.last_sequence();
        let current = producer.epoch;
        let is_next = if epoch > current {
            first == Sequence(0) || current == ProducerEpoch::NONE
        } else {
            first.get() == last.get().checked_add(1).unwrap_or(0)
        };
        if is_next || !is_numbered {
            Ok(SequenceCheck::Append)
        } else if previous == PreviousBatch::Sent {
            Err(AppendError::PreviousBatchMissing)
        } else if epoch > current {
            Err(AppendError::OutOfOrderSequence(format!(
                "Invalid sequence number for new epoch of producer {id} in partition \
                 {partition}: {epoch} (request epoch), {first} (seq. number), {current} (current \
                 producer epoch)"
            )))
        } else {
            Err(AppendError::OutOfOrderSequence(format!(
                "Out of order sequence number for producer {id} in partition {partition}: {first} \
                 (incoming seq. number), {last} (current end sequence number)"
            )))
        }
    }

    /// Records a batch of the log; `header` has its final offsets. `marker` is the content of a
    /// transaction marker. `appended_at` is the time of this broker; `None` if the batch is read from
    /// the log again. Returns the transaction that the batch aborts.
    pub(crate) fn note(
        &mut self,
        header: &Header,
        marker: Option<Outcome>,
        appended_at: Option<Timestamp>,
    ) -> Option<AbortedTransaction> {
        if !header.has_producer_id() {
            return None;
        }
        let aborted = self.note_producer(header, marker, appended_at);
        if let Some(part) = restored::lost_part(header) {
            self.note_loss(part);
        }
        // A mirror or a restore has copied this transaction, so its producer never writes here.
        if header.is_control() && header.producer_id.get() >= restored::FIRST_PRODUCER_ID {
            self.bytes -= self.by_id.remove(&header.producer_id).map_or(0, |ended| ended.bytes());
        }
        aborted
    }

    /// Applies a loss marker. A producer whose transaction is open may have lost a part of it, so its next batch must
    /// fail, and the producer aborts. Other transactional producers fail if their last batches are lost, as in Kafka.
    /// An idempotent producer could not repair such a failure, so it is forgotten and continues.
    fn note_loss(&mut self, part: restored::LostPart) {
        for producer in self.by_id.values_mut().filter(|one| one.transaction_start.is_some()) {
            producer.forget_batches();
        }
        self.retain(|producer| {
            let is_transactional =
                producer.transaction_start.is_some() || producer.coordinator_epoch >= 0;
            is_transactional || part == restored::LostPart::Middle
        });
    }

    fn note_producer(
        &mut self,
        header: &Header,
        marker: Option<Outcome>,
        appended_at: Option<Timestamp>,
    ) -> Option<AbortedTransaction> {
        let new = || {
            self.bytes += PRODUCER_STATE_BYTES;
            Box::new(ProducerState::new(header.producer_epoch))
        };
        let producer = self.by_id.entry(header.producer_id).or_insert_with(new);
        let of_others = self.bytes - producer.bytes();
        producer.set_epoch(header.producer_epoch);
        self.bytes = of_others + producer.bytes();
        producer.appended_at = appended_at;
        if header.is_control() {
            if let Some(marker) = marker {
                producer.coordinator_epoch = marker.coordinator_epoch;
                producer.last_timestamp = header.max_timestamp;
            }
            // A marker that compaction has emptied ends its transaction too.
            let first = producer.transaction_start.take()?;
            let last = header.base_offset;
            self.unstable.end(first, last);
            let stable = self.unstable.first_open().unwrap_or_else(|| last.next());
            let aborted = AbortedTransaction { producer: header.producer_id, first, last, stable };
            return (!marker?.commit).then_some(aborted);
        }
        if producer.leader_epoch != header.leader_epoch {
            producer.leader_epoch = header.leader_epoch;
            producer.older.keep_of_earlier_leader(&producer.batches);
        }
        let oldest = producer.remember(BatchMetadata {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
            crc: Some(header.crc),
        });
        if let Some(oldest) = oldest {
            producer.older.keep_preceding(oldest, self.lacks_memory);
        }
        self.bytes = of_others + producer.bytes();
        producer.last_timestamp = header.max_timestamp;
        if header.is_transactional() && producer.transaction_start.is_none() {
            producer.transaction_start = Some(header.base_offset);
            self.unstable.begin(header.base_offset, header.producer_id);
        }
        None
    }

    /// Whether one of the producers has ended a transaction.
    pub(crate) fn has_markers(&self) -> bool {
        self.by_id.values().any(|producer| producer.coordinator_epoch >= 0)
    }

    /// Forgets producers that have not written for `span` and have no open transaction.
    ///
    /// The broker's clock decides, since a client may send any timestamp, and a batch that it sends
    /// again must still be known. Of producers that were read from files only the client's
    /// timestamp is known. So they stay until clients have given up sending their last batches
    /// again.
    pub(crate) fn expire(&mut self, now: Timestamp, span: Duration) {
        let loaded_at = self.loaded_at;
        self.retain(|producer| producer.expiry(loaded_at, span).is_none_or(|at| at > now));
    }

    /// When [`ProducerStates::expire`] forgets the next producer.
    pub(crate) fn next_expiry(&self, span: Duration) -> Option<Timestamp> {
        self.by_id.values().filter_map(|producer| producer.expiry(self.loaded_at, span)).min()
    }
}
