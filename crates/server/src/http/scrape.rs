//! Makes the page of `/metrics`: the counted events, and the state of all parts of the node.
//!
//! **A scrape visits no idle partition**, and nothing is measured between scrapes. The page is
//! written on a blocking thread, so that it does not delay probes.

mod cluster;
mod coordinators;
mod logs;
mod partitions;
mod process;
mod queues;
mod tiers;
mod usage;

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::BrokerId;

use coordinators::Coordinators;
pub(crate) use coordinators::high_watermarks;
use millrace_data_path::node::Node;
use millrace_data_path::telemetry::metrics::PartitionHealth;
use queues::Queues;

/// All metrics in Prometheus' text format. `with_names` adds the series that name topics, groups,
/// users and clients.
pub(crate) async fn page(node: &Arc<Node>, with_names: bool) -> String {
    let coordinators = Coordinators::ask(node, with_names).await;
    let queues = Queues::ask(node, with_names).await;
    let unreachable = unreachable_brokers(node).await;
    let shared = node.clone();
    let turn = node.metrics.scrape_turn.clone().lock_owned().await;
    let writing = move || {
        let _turn = turn;
        // No image outlasts its scrape: an old one would keep the memory of deleted topics.
        let mut health = PartitionHealth::default();
        health.update(shared.id, shared.image(), unreachable);
        write(&shared, &coordinators, &queues, &health, with_names)
    };
    // The blocking threads of the data path may all wait for a failing disk.
    let page = node.host.service.blocking(writing).await;
    if with_names { node.client_metrics.add_to(page).await } else { page }
}

fn write(
    node: &Node,
    coordinators: &Coordinators,
    queues: &Queues,
    health: &PartitionHealth,
    with_names: bool,
) -> String {
    let store = node.broker.get().map(|broker| broker.store.metrics()).unwrap_or_default();
    let mut page = node.metrics.page();
    process::write(node, &mut page);
    cluster::write(node, health, &mut page);
    logs::write(node, &store, &mut page);
    partitions::write(node, health, &store, with_names, &mut page);
    coordinators.write(node, &store, &mut page);
    queues.write(node, &mut page);
    tiers::write(node, &health.image, &mut page);
    node.metrics.gateways.write(&mut page);
    if with_names {
        node.quotas.write_metrics(&mut page);
        usage::write(node, &health.image, &mut page);
    }
    page.finish()
}

/// Brokers that do not answer. They are probed only while no majority of the controllers answers,
/// since no broker is fenced then.
async fn unreachable_brokers(node: &Node) -> BTreeSet<BrokerId> {
    if node.quorum.has_controller() {
        return BTreeSet::new();
    }
    let unfenced =
        node.image().brokers().filter(|broker| !broker.fenced).map(|broker| broker.id).collect();
    node.quorum.unreachable(unfenced).await
}
