//! Records on their way into batches: for each partition the batches not sent yet, of which the
//! last takes further records.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Clock;
use millrace_model::Timestamp;
use millrace_protocol::batch::{BatchBuilder, BatchOptions, RecordHeader};
use millrace_protocol::compression::CompressionError;
use tokio::time::Instant;

use super::in_flight::BatchSequence;
use super::{Callback, ProducerOptions, ProducerRecord};
use crate::TopicMetadata;

/// What a record takes in a batch beside its key, value and headers, at most.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// The number of a partition in the accumulator. Partitions are numbered as they are first written
/// to.
pub(super) type PartitionSlot = usize;

/// Where a record goes.
pub(super) enum PartitionChoice<'a> {
    /// The record goes into this partition.
    Partition(i32),
    /// The record may go into any partition of this topic. The choice changes about once a batch.
    Any(&'a TopicMetadata),
}

/// When a partition's oldest batch may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// The partition has no batch.
    Empty,
    /// The batch may be sent now.
    Ready,
    /// The batch is sent at this time, or earlier if it fills up.
    At(Instant),
}

/// The batches not sent yet, of all partitions.
pub(super) struct Accumulator {
    options: ProducerOptions,
    transactional: bool,
    topics: BTreeMap<Arc<str>, TopicQueues>,
    slots: Vec<PartitionQueue>,
    waiting: BTreeSet<PartitionSlot>,
    /// Where a topic's turn begins, so that many producers do not all begin with partition 0.
    first_sticky_partition: usize,
}

struct TopicQueues {
    name: Arc<str>,
    slots: BTreeMap<i32, PartitionSlot>,
    /// The place of the partition that takes records without a key. `sticky_bytes` counts its
    /// bytes.
    sticky_partition: usize,
    sticky_bytes: usize,
}

struct PartitionQueue {
    topic: Arc<str>,
    partition: i32,
    batches: VecDeque<PendingBatch>,
}

/// A batch before it is built.
pub(super) struct PendingBatch {
    builder: BatchBuilder,
    callbacks: Vec<Callback>,
    cost: usize,
    since: Instant,
}

/// A batch as it is sent.
pub(super) struct EncodedBatch {
    pub(super) bytes: Bytes,
    pub(super) callbacks: Vec<Callback>,
    pub(super) cost: usize,
}

/// Bytes a record takes in a batch, at most.
pub(super) fn record_bytes(record: &ProducerRecord) -> usize {
    let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter();
    let headers = headers.map(|(name, value)| name.len() + len(value) + 10);
    len(&record.key) + len(&record.value) + headers.sum::<usize>() + RECORD_OVERHEAD_BYTES
}

impl Accumulator {
    pub(super) fn new(
        options: ProducerOptions,
        transactional: bool,
        first_sticky_partition: usize,
    ) -> Accumulator {
        Accumulator {
            options,
            transactional,
            topics: BTreeMap::new(),
            slots: Vec::new(),
            waiting: BTreeSet::new(),
            first_sticky_partition,
        }
    }

    /// Adds a record that holds `cost` bytes of memory. True when there is now something to send
    /// or to linger for that was not there before.
    pub(super) fn append(
        &mut self,
        topic: &str,
        target: PartitionChoice<'_>,
        record: &ProducerRecord,
        cost: usize,
        done: Callback,
        clock: &Clock,
    ) -> bool {
        let bytes = record_bytes(record);
        let slot = self.slot(topic, target, bytes);
        let queue = &mut self.slots[slot];
        let batch_bytes = self.options.batch_bytes;
        let fits = |open: &PendingBatch| open.builder.size() + bytes <= batch_bytes;
        let fresh = !queue.batches.back().is_some_and(fits);
        if fresh {
            queue.batches.push_back(PendingBatch {
                builder: BatchBuilder::new(BatchOptions {
                    compression: self.options.compression,
                    transactional: self.transactional,
                    ..BatchOptions::default()
                }),
                callbacks: Vec::new(),
                cost: 0,
                since: clock.now(),
            });
            self.waiting.insert(slot);
        }
        let open = queue.batches.back_mut().expect("one was just added");
        open.push(record, record.timestamp.unwrap_or_else(|| clock.wall()));
        open.cost += cost;
        open.callbacks.push(done);
        fresh || open.builder.size() >= batch_bytes
    }

    /// Chooses the partition for the next record, and counts the record's bytes.
    pub(super) fn choose_partition(
        &mut self,
        topic: &str,
        target: PartitionChoice<'_>,
        bytes: usize,
    ) -> i32 {
        let slot = self.slot(topic, target, bytes);
        self.slots[slot].partition
    }

    fn slot(&mut self, topic: &str, target: PartitionChoice<'_>, bytes: usize) -> PartitionSlot {
        if !self.topics.contains_key(topic) {
            let name: Arc<str> = topic.into();
            let fresh = TopicQueues {
                name: name.clone(),
                slots: BTreeMap::new(),
                sticky_partition: self.first_sticky_partition,
                sticky_bytes: 0,
            };
            self.topics.insert(name, fresh);
        }
        let topic = self.topics.get_mut(topic).expect("it was just put there");
        let partition = match target {
            PartitionChoice::Partition(partition) => partition,
            PartitionChoice::Any(metadata) => {
                topic.next_sticky_partition(metadata, bytes, self.options.batch_bytes)
            }
        };
        *topic.slots.entry(partition).or_insert_with(|| {
            self.slots.push(PartitionQueue {
                topic: topic.name.clone(),
                partition,
                batches: VecDeque::new(),
            });
            self.slots.len() - 1
        })
    }

    /// The partitions that have batches.
    pub(super) fn waiting(&self) -> &BTreeSet<PartitionSlot> {
        &self.waiting
    }

    /// Topic and number of a partition.
    pub(super) fn topic_partition(&self, slot: PartitionSlot) -> (&Arc<str>, i32) {
        let queue = &self.slots[slot];
        (&queue.topic, queue.partition)
    }

    /// When a partition's oldest batch may be sent. With `skip_linger` it does not linger.
    pub(super) fn readiness(
        &self,
        slot: PartitionSlot,
        now: Instant,
        skip_linger: bool,
    ) -> Readiness {
        let batches = &self.slots[slot].batches;
        let Some(head) = batches.front() else {
            return Readiness::Empty;
        };
        let lingers_until = head.since + self.options.linger;
        let is_full = batches.len() > 1 || head.builder.size() >= self.options.batch_bytes;
        if skip_linger || is_full || lingers_until <= now {
            Readiness::Ready
        } else {
            Readiness::At(lingers_until)
        }
    }

    /// When a partition's oldest batch is given up.
    pub(super) fn deadline(&self, slot: PartitionSlot) -> Option<Instant> {
        let head = self.slots[slot].batches.front()?;
        Some(head.deadline(self.options.delivery_timeout))
    }

    /// Bytes of a partition's oldest batch, before compression.
    pub(super) fn head_bytes(&self, slot: PartitionSlot) -> usize {
        let head = self.slots[slot].batches.front();
        head.map_or(0, |head| head.builder.size())
    }

    /// Takes a partition's oldest batch.
    pub(super) fn take(&mut self, slot: PartitionSlot) -> Option<PendingBatch> {
        let batches = &mut self.slots[slot].batches;
        let head = batches.pop_front();
        if batches.is_empty() {
            self.waiting.remove(&slot);
        }
        head
    }
}

impl TopicQueues {
    /// The partition that takes the next record without a key: the same one until it has got a
    /// batch's worth, then the next that has a leader (KIP-794).
    fn next_sticky_partition(
        &mut self,
        metadata: &TopicMetadata,
        bytes: usize,
        batch_bytes: usize,
    ) -> i32 {
        let count = metadata.partitions.len().max(1);
        if self.sticky_bytes + bytes > batch_bytes && self.sticky_bytes > 0 {
            let has_leader = |place: usize| {
                let partition = metadata.partitions.get(place % count);
                partition.is_some_and(|partition| partition.leader.is_some())
            };
            let next = (self.sticky_partition + 1..=self.sticky_partition + count)
                .find(|place| has_leader(*place));
            self.sticky_partition = next.unwrap_or(self.sticky_partition + 1) % count;
            self.sticky_bytes = 0;
        }
        self.sticky_bytes += bytes;
        let chosen = metadata.partitions.get(self.sticky_partition % count);
        chosen.map_or(0, |partition| partition.index)
    }
}

impl PendingBatch {
    fn push(&mut self, record: &ProducerRecord, timestamp: Timestamp) {
        let headers: Vec<RecordHeader<'_>> = record
            .headers
            .iter()
            .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: value.as_deref() })
            .collect();
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        self.builder.push(timestamp, key, value, &headers);
    }

    pub(super) fn count(&self) -> i32 {
        i32::try_from(self.callbacks.len()).expect("memory bounds the records of a batch")
    }

    /// When the batch is given up.
    pub(super) fn deadline(&self, delivery_timeout: Duration) -> Instant {
        self.since + delivery_timeout
    }

    /// Encodes the batch with this sequence. An error carries the callbacks that must still be
    /// called.
    pub(super) fn build(
        mut self,
        sequence: Option<BatchSequence>,
    ) -> Result<EncodedBatch, (CompressionError, EncodedBatch)> {
        if let Some(sequence) = sequence {
            self.builder.number(sequence.id, sequence.epoch, sequence.base);
        }
        let callbacks = self.callbacks;
        let cost = self.cost;
        let built = |bytes| EncodedBatch { bytes, callbacks, cost };
        match self.builder.build() {
            Ok(bytes) => Ok(built(bytes.freeze())),
            Err(error) => Err((error, built(Bytes::new()))),
        }
    }

    /// The callbacks and the memory of a batch that was never sent.
    pub(super) fn into_unsent(self) -> EncodedBatch {
        EncodedBatch { bytes: Bytes::new(), callbacks: self.callbacks, cost: self.cost }
    }
}
