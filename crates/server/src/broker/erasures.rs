//! This broker's part in erasures. `crates/ERASURE.md` has the rules.
//!
//! The reconciler gives each order to the store before any replica follows the image that has it, and
//! takes it back after they follow the one that completes it. The tasks in `work` and `tiers` do the rest.

mod outdated;
mod passed;
mod tiers;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use millrace_host::Mutex;
use millrace_metadata::{ErasedTopic, Erasure, Image};
use millrace_model::{ErasureEnd, Uuid};
use millrace_storage::{ErasureRule, ErasureStage};

use millrace_data_path::node::Node;
use passed::PassedOrders;
pub(super) use passed::begin_without_orders;

/// The orders that the store has.
#[derive(Clone, Default)]
pub(super) struct Erasures {
    open: Arc<Mutex<BTreeMap<Uuid, Applied>>>,
    passed: Arc<PassedOrders>,
}

struct Applied {
    order: Arc<Erasure>,
    /// The records that the store has removed.
    removed: Arc<AtomicU64>,
    /// Whether the tiers are rewritten, and this broker has no old block or upload of them.
    has_left_tiers: bool,
}

impl Erasures {
    /// Starts the tasks that erase and report.
    pub(super) fn start(node: &Arc<Node>) -> Erasures {
        let erasures = Erasures::default();
        node.spawn("erasures", work::run(node.clone(), erasures.clone()));
        if let Some(tiers) = node.broker().partitions.tiers().cloned() {
            node.spawn("erasures of tiers", tiers::run(node.clone(), tiers, erasures.clone()));
        }
        erasures
    }

    /// Gives the store the new orders of an image. Those of the first image keep their replicas closed.
    pub(super) fn begin(&self, node: &Node, image: &Image, is_first: bool) {
        for order in image.open_erasures() {
            self.open.lock().entry(order.id).or_insert_with(|| {
                let stage = match (order.brokers.contains(&node.id), is_first) {
                    (true, _) => ErasureStage::Done,
                    (false, true) => ErasureStage::Blocking,
                    (false, false) => ErasureStage::Pending,
                };
                let rules =
                    order.partitions().map(|(id, topic, end)| (id, rule(order, topic, end)));
                let removed = node.broker().store.begin_erasure(rules, stage);
                // A tier that begins later gets only filtered batches.
                let has_left_tiers =
                    order.topics.iter().all(|topic| image.tier_id(topic.id).is_none());
                Applied { order: order.clone(), removed, has_left_tiers }
            });
        }
    }

    /// At the start, marks the logs that may have missed an erasure.
    pub(super) async fn settle_outdated(&self, node: &Node, image: &Image) {
        let missed = passed::missed_orders(node, image).await;
        let unmarked = outdated::settle(node, image, &passed::topics_of(&missed, image)).await;
        self.passed.withhold(missed, unmarked).await;
        if !image.has_snapshot_tags() {
            passed::remove_files(node).await;
        }
        self.passed.note(node, image, None).await;
    }

    /// Stores the orders that have become complete since `before`, before a replica follows the image. No other
    /// image waits for the disks.
    pub(super) async fn note_passed(&self, node: &Node, before: &Image, image: &Image) {
        if before.newest_fulfilled_erasure() != image.newest_fulfilled_erasure() {
            self.passed.note(node, image, None).await;
        }
    }

    /// Takes back the orders that are complete in an image, which the replicas follow.
    pub(super) fn end(&self, node: &Node, image: &Image) {
        let broker = node.broker();
        let is_complete = |id: &Uuid| image.open_erasures().iter().all(|open| open.id != *id);
        let complete = Vec::from_iter(self.open.lock().extract_if(.., |id, _| is_complete(id)));
        for (id, Applied { order, .. }) in complete {
            for (partition, _, end) in order.partitions() {
                if let Some(replica) = broker.replicas.get(partition) {
                    replica.drop_batches_before(end);
                }
            }
            broker.store.end_erasure(id);
            if image.erasure(id).is_some_and(|ended| ended.is_cancelled) {
                tracing::warn!(erasure = %id, "an erasure was cancelled; some copies may remain");
            } else {
                tracing::info!(erasure = %id, "an erasure is complete");
            }
        }
    }

    fn has_left_tiers(&self, id: Uuid) -> bool {
        self.open.lock().get(&id).is_none_or(|applied| applied.has_left_tiers)
    }

    fn note_left_tiers(&self, id: Uuid, has_left: bool) {
        self.open.lock().entry(id).and_modify(|applied| applied.has_left_tiers = has_left);
    }

    fn removed(&self, id: Uuid) -> Option<Arc<AtomicU64>> {
        self.open.lock().get(&id).map(|applied| applied.removed.clone())
    }
}

fn rule(order: &Erasure, topic: &ErasedTopic, end: ErasureEnd) -> ErasureRule {
    ErasureRule { order: order.id, keys: topic.keys.clone(), end }
}
