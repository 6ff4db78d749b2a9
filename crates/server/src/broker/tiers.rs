//! Starts the thread `millrace-tier` and its tasks. A node without a store has neither.

use std::sync::Arc;

use millrace_objects::Objects;
use millrace_partition::tier_tasks;
use millrace_partition::tiers::Tiers;

use super::StartError;
use millrace_data_path::node::Node;

/// Starts the thread and opens the store, unless `given` takes its place.
pub(super) async fn open(
    node: &Node,
    given: Option<Arc<dyn Objects>>,
) -> Result<Option<Arc<Tiers>>, StartError> {
    let config = node.config();
    if !tier_tasks::has_store(&config) {
        return Ok(None);
    }
    // The thread also ends with the runtime of the data path.
    let stopping = node.host.tasks.spawn(node.lifecycle.stopping.clone().cancelled_owned());
    let tasks = node.host.tasks.on_own_thread("millrace-tier", async move { _ = stopping.await });
    let tasks = tasks.map_err(|error| StartError(format!("cannot start a thread: {error}")))?;
    let tiers = tier_tasks::open(
        &config.settings,
        &node.host,
        tasks,
        given,
        node.budgets.plan.remote_cache_bytes,
    )
    .await;
    Ok(Some(tiers.map_err(|why| StartError(why.0))?))
}

/// The tasks begin once clients are served. Before that, the node may still replay old images.
pub(super) fn start(node: &Arc<Node>) {
    let partitions = &node.broker().partitions;
    let Some(tiers) = partitions.tiers() else { return };
    tier_tasks::connect_replicas(partitions.broker(), tiers);
    for (name, task) in tier_tasks::all(partitions.broker(), tiers) {
        let mut serving = node.lifecycle.serving.subscribe();
        node.spawn_on(&tiers.tasks, name, async move {
            let is_serving = serving.wait_for(|serving| *serving).await.is_ok();
            if is_serving {
                task.await;
            }
        });
    }
}
