//! Reads the layout of a cluster.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use millrace_client::{ClientError, ClusterClient};
use millrace_model::BrokerId;
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};

use super::layout::{Broker, Layout, Partition, State};

/// All brokers and partitions, with sizes and cordons.
pub async fn whole(cluster: &ClusterClient) -> Result<Layout, ClientError> {
    let mut layout = places(cluster, None).await?;
    let live = layout.brokers.iter().filter(|(_, broker)| broker.state != State::Down);
    let described = try_join_all(live.map(|(id, _)| cluster.describe_log_dirs(*id))).await?;
    let live = layout.brokers.values_mut().filter(|broker| broker.state != State::Down);
    for (broker, dirs) in live.zip(described) {
        if dirs.iter().all(|dir| dir.is_cordoned || dir.error.is_some()) {
            broker.state = State::Cordoned;
        }
        for (name, log) in dirs.iter().flat_map(|dir| &dir.replicas) {
            if let Some(partition) = layout.partitions.get_mut(name) {
                partition.bytes = partition.bytes.max(log.size_bytes.try_into().unwrap_or(0));
            }
        }
    }
    Ok(layout)
}

/// The layout without sizes and cordons, for all topics or for those of `topics` that exist.
pub async fn places(
    cluster: &ClusterClient,
    topics: Option<BTreeSet<&str>>,
) -> Result<Layout, ClientError> {
    let mut layout = Layout::default();
    let described = cluster.describe_cluster(true).await?;
    for node in described.nodes {
        let state = if described.fenced.contains(&node.id) { State::Down } else { State::Open };
        layout.brokers.insert(node.id, Broker { rack: node.rack, state });
    }
    let topic = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let topics = topics.map(|names| names.into_iter().map(topic).collect());
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    for topic in cluster.call(&request).await?.topics {
        let name = topic.name.unwrap_or_default();
        for found in topic.partitions.iter().filter(|found| !found.replica_nodes.is_empty()) {
            let replicas = brokers(&found.replica_nodes);
            let offline = brokers(&found.offline_replicas);
            for id in &replicas {
                layout.brokers.entry(*id).or_default();
            }
            let leader = Some(BrokerId(found.leader_id)).filter(|id| *id != BrokerId::NONE);
            let partition = Partition { replicas, offline, leader, bytes: 0 };
            layout.partitions.insert((name.clone(), found.partition_index), partition);
        }
    }
    Ok(layout)
}

/// Brokers from their numbers.
pub fn brokers(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}
