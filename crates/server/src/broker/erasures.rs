//! This broker's part in erasures. `crates/ERASURE.md` has the rules.
//!
//! The reconciler gives each order to the store before any replica follows the image that has it, and
//! takes it back after they follow the one that completes it. The task in `work` does the rest.

mod work;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use millrace_host::Mutex;
use millrace_metadata::{ErasedTopic, Erasure, Image};
use millrace_model::{ErasureEnd, Uuid};
use millrace_storage::{ErasureRule, ErasureStage};

use crate::node::Node;

/// The orders that the store has.
#[derive(Clone, Default)]
pub(super) struct Erasures(Arc<Mutex<BTreeMap<Uuid, Applied>>>);

struct Applied {
    order: Arc<Erasure>,
    /// The records that the store has removed.
    removed: Arc<AtomicU64>,
}

impl Erasures {
    /// Starts the task that erases and reports.
    pub(super) fn start(node: &Arc<Node>) -> Erasures {
        let erasures = Erasures::default();
        node.spawn("erasures", work::run(node.clone(), erasures.clone()));
        erasures
    }

    /// Gives the store the new orders of an image. Those of the first image keep their replicas closed.
    pub(super) fn begin(&self, node: &Node, image: &Image, is_first: bool) {
        for order in image.open_erasures() {
            self.0.lock().entry(order.id).or_insert_with(|| {
                let stage = match (order.brokers.contains(&node.id), is_first) {
                    (true, _) => ErasureStage::Done,
                    (false, true) => ErasureStage::Blocking,
                    (false, false) => ErasureStage::Pending,
                };
                let rules =
                    order.partitions().map(|(id, topic, end)| (id, rule(order, topic, end)));
                let removed = node.broker().store.begin_erasure(rules, stage);
                Applied { order: order.clone(), removed }
            });
        }
    }

    /// Takes back the orders that are complete in an image, which the replicas follow.
    pub(super) fn end(&self, node: &Node, image: &Image) {
        let broker = node.broker();
        let is_complete = |id: &Uuid| image.open_erasures().iter().all(|open| open.id != *id);
        let complete = Vec::from_iter(self.0.lock().extract_if(.., |id, _| is_complete(id)));
        for (id, Applied { order, .. }) in complete {
            for (partition, _, end) in order.partitions() {
                if let Some(replica) = broker.replicas.get(partition) {
                    replica.drop_batches_before(end);
                }
            }
            broker.store.end_erasure(id);
            tracing::info!(erasure = %id, "an erasure is complete");
        }
    }

    fn removed(&self, id: Uuid) -> Option<Arc<AtomicU64>> {
        self.0.lock().get(&id).map(|applied| applied.removed.clone())
    }
}

fn rule(order: &Erasure, topic: &ErasedTopic, end: ErasureEnd) -> ErasureRule {
    ErasureRule { order: order.id, keys: topic.keys.clone(), end }
}
