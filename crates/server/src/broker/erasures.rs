//! This broker's part in erasures. `crates/ERASURE.md` has the rules.
//!
//! The reconciler gives each order to the store before any replica follows the image that has it, and
//! takes it back after they follow the one that completes it. The tasks in `work` and `tiers` do the rest.

mod tiers;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use millrace_host::{Mutex, log_grouped};
use millrace_metadata::{ErasedTopic, ErasedUpTo, Erasure, ErasureState, Image};
use millrace_model::{ErasureEnd, Uuid};
use millrace_storage::{ErasureNumbers, ErasureRule, ErasureStage};

use millrace_data_path::node::Node;

/// The orders that the store has.
#[derive(Clone, Default)]
pub(super) struct Erasures {
    open: Arc<Mutex<BTreeMap<Uuid, Applied>>>,
    /// What the store's numbers were last derived from.
    numbered: Arc<Mutex<Option<ErasureState>>>,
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
        self.update_numbers(node, image);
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

    /// Tells the store which orders its logs must have been through (ERASE-16).
    fn update_numbers(&self, node: &Node, image: &Image) {
        let state = image.erasure_state();
        let mut numbered = self.numbered.lock();
        if numbered.as_ref().is_some_and(|known| known.is_same(state)) {
            return;
        }
        *numbered = Some(state.clone());
        let numbers = image.erasure_progress(node.id).into_iter().map(|(topic, progress)| {
            let ErasedUpTo { number: required, partitions } = progress.required;
            (topic, ErasureNumbers { required, partitions, newest: progress.newest })
        });
        node.broker().store.set_erasure_numbers(numbers.collect());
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

/// Has the store distrust the logs that have missed an order, and what was cut from them (ERASE-17).
/// This runs once, after [`Erasures::begin`] and before the first replica starts.
pub(super) async fn settle_unerased_logs(node: &Node) {
    let store = &node.broker().store;
    let unerased = store.find_unerased().await;
    for id in &unerased {
        log_grouped!(
            warn,
            *id,
            "this replica has missed an erasure, so it is copied again from another replica; if it is the last copy, it stays, and you must erase the keys again"
        );
    }
    store.settle_unerased_cuts(unerased).await;
}

fn rule(order: &Erasure, topic: &ErasedTopic, end: ErasureEnd) -> ErasureRule {
    ErasureRule { order: order.id, number: order.number, keys: topic.keys.clone(), end }
}
