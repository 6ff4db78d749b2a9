//! Which batches could be sent to which leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::{BrokerId, TopicId};
use tokio::time::Instant;

use super::accumulator::{Accumulator, EncodedBatch, PartitionSlot, Readiness};
use super::in_flight::{InFlightBatches, NextSend};
use crate::{ClusterClient, TopicMetadata};

/// Bytes of batches in one request, one larger batch excepted (Kafka's `max.request.size`).
const DEFAULT_REQUEST_BYTES: usize = 1 << 20;

/// What could be sent to one leader.
#[derive(Default)]
pub(super) struct RequestPlan {
    /// Whether one of the batches may not wait any longer. The other batches are sent with it.
    pub(super) is_due: bool,
    /// A batch of each partition that has one, by slot.
    pub(super) batches: Vec<PlannedBatch>,
}

/// A partition's next batch.
pub(super) struct PlannedBatch {
    pub(super) slot: PartitionSlot,
    /// Whether the batch was sent before.
    pub(super) is_retry: bool,
    pub(super) topic: Arc<str>,
    pub(super) topic_id: TopicId,
    pub(super) partition: i32,
}

/// What can be sent now, of all partitions.
#[derive(Default)]
pub(super) struct SendPlan {
    pub(super) requests: BTreeMap<BrokerId, RequestPlan>,
    /// Topics with waiting batches for which the metadata name no leader.
    pub(super) leaderless: BTreeSet<Arc<str>>,
    /// When to plan again if no event arrives earlier.
    pub(super) wake_at: Option<Instant>,
}

/// The state of the sender from which a [`SendPlan`] is made.
pub(super) struct SendPlanner<'a> {
    pub(super) accumulator: &'a Accumulator,
    pub(super) cluster: &'a ClusterClient,
    pub(super) in_flight: &'a BTreeMap<PartitionSlot, InFlightBatches<EncodedBatch>>,
    /// Partitions with a batch that must be sent again.
    pub(super) failed: &'a BTreeSet<PartitionSlot>,
    pub(super) refreshing: &'a BTreeSet<Arc<str>>,
    /// Whether no batch lingers.
    pub(super) skip_linger: bool,
    pub(super) now: Instant,
}

impl SendPlan {
    /// Makes the sender plan again at `then` or earlier.
    pub(super) fn wake_at(&mut self, then: Instant) {
        self.wake_at = Some(self.wake_at.map_or(then, |other| other.min(then)));
    }
}

impl SendPlanner<'_> {
    pub(super) fn plan(&self) -> SendPlan {
        let mut plan = SendPlan::default();
        let slots = self.accumulator.waiting().union(self.failed);
        // Slots of one topic mostly follow one another.
        let mut seen: Option<(Arc<str>, Option<Arc<TopicMetadata>>)> = None;
        for slot in slots.copied() {
            let (topic, _) = self.accumulator.topic_partition(slot);
            if seen.as_ref().is_none_or(|(name, _)| name != topic) {
                seen = Some((topic.clone(), self.cluster.cached_topic(topic)));
            }
            let metadata = seen.as_ref().and_then(|(_, metadata)| metadata.as_deref());
            self.plan_partition(slot, metadata, &mut plan);
        }
        plan
    }

    fn plan_partition(
        &self,
        slot: PartitionSlot,
        metadata: Option<&TopicMetadata>,
        plan: &mut SendPlan,
    ) {
        let (topic, partition) = self.accumulator.topic_partition(slot);
        let in_flight = self.in_flight.get(&slot);
        let next_send = in_flight.map_or(NextSend::New, InFlightBatches::next_send);
        // A request in flight has its own timeout. A late batch is given up only after the request
        // ends.
        let expiry =
            in_flight.filter(|_| next_send == NextSend::Retry).and_then(InFlightBatches::deadline);
        let deadlines = [self.accumulator.deadline(slot), expiry];
        for deadline in deadlines.into_iter().flatten() {
            plan.wake_at(deadline);
        }
        let is_retry = match next_send {
            NextSend::Wait => return,
            // A failed batch is sent again only with fresh metadata.
            NextSend::Retry if self.refreshing.contains(topic) => return,
            NextSend::Retry => true,
            NextSend::New => false,
        };
        let found = metadata.and_then(|metadata| {
            let mut partitions = metadata.partitions.iter();
            let found = partitions.find(|p| p.index == partition)?;
            Some((found.leader?, metadata.id))
        });
        let Some((leader, topic_id)) = found else {
            plan.leaderless.insert(topic.clone());
            return;
        };
        let readiness = if is_retry {
            Readiness::Ready
        } else {
            self.accumulator.readiness(slot, self.now, self.skip_linger)
        };
        match readiness {
            Readiness::Empty => return,
            Readiness::Ready => plan.requests.entry(leader).or_default().is_due = true,
            Readiness::At(then) => plan.wake_at(then),
        }
        plan.requests.entry(leader).or_default().batches.push(PlannedBatch {
            slot,
            is_retry,
            topic: topic.clone(),
            topic_id,
            partition,
        });
    }
}

/// As many of `batches` as fit into one request, beginning with the slot `first`.
pub(super) fn fit_into_request(
    mut batches: Vec<PlannedBatch>,
    first: PartitionSlot,
    accumulator: &Accumulator,
    max_bytes: Option<usize>,
) -> Vec<PlannedBatch> {
    let start = batches.partition_point(|batch| batch.slot < first);
    batches.rotate_left(start);
    let mut bytes = 0;
    let mut count = 0;
    for batch in &batches {
        bytes += accumulator.head_bytes(batch.slot);
        if count > 0 && bytes > max_bytes.unwrap_or(DEFAULT_REQUEST_BYTES) {
            break;
        }
        count += 1;
    }
    batches.truncate(count);
    batches
}
