//! Batches that may have overtaken a batch which a former leader lost.
//!
//! A producer can send a batch to the new leader while its previous batch is still in flight to the former leader.
//! The new leader's log may not know the producer, and would then accept any sequence. librdkafka counts that
//! acknowledgement for both batches, so the first one is lost. Java's producer writes them in the wrong order.
//!
//! The new leader therefore defers such a batch once. A client retries its batches in order, so a retry that still
//! has no predecessor shows that none is coming. The record is kept for the whole node, so that a client which
//! connects again for each retry is not deferred for ever.

use millrace_host::Mutex;
use millrace_model::limits::MAX_DEFERRED_BATCHES;
use millrace_model::{BoundedCache, PartitionId, ProducerEpoch, ProducerId, Sequence};
use millrace_protocol::batch::BatchHeader;

type BatchId = (PartitionId, ProducerId, ProducerEpoch, Sequence);

/// The batches that this node has deferred most recently.
pub struct DeferredBatches(Mutex<BoundedCache<BatchId, ()>>);

impl Default for DeferredBatches {
    fn default() -> DeferredBatches {
        DeferredBatches(Mutex::new(BoundedCache::new(MAX_DEFERRED_BATCHES, usize::MAX)))
    }
}

impl DeferredBatches {
    /// Whether the batch has been deferred before.
    pub(crate) fn contains(&self, partition: PartitionId, header: &BatchHeader) -> bool {
        self.0.lock().get(&id_of(partition, header)).is_some()
    }

    /// Records that the batch was deferred.
    pub(crate) fn insert(&self, partition: PartitionId, header: &BatchHeader) {
        self.0.lock().insert(id_of(partition, header), (), 0);
    }
}

fn id_of(partition: PartitionId, header: &BatchHeader) -> BatchId {
    (partition, header.producer_id, header.producer_epoch, header.base_sequence)
}
