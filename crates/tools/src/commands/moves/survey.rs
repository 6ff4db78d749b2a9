//! Reads the layout of a cluster.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use millrace_client::admin::MAX_PARTITIONS_PER_REQUEST;
use millrace_client::admin::pages::partitions_of;
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_model::BrokerId;
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};

use super::layout::{Broker, Layout, Partition, State};

/// All brokers and partitions, with sizes and cordons.
pub async fn whole(cluster: &ClusterClient) -> Result<Layout, ClientError> {
    let mut layout = places(cluster, None).await?;
    let live = layout.brokers.iter().filter(|(_, broker)| broker.state != State::Down);
    let live = Vec::from_iter(live.map(|(id, _)| *id));
    let described = try_join_all(live.iter().map(|id| cluster.describe_logs(*id, &[]))).await?;
    for (id, dirs) in live.iter().zip(described) {
        if dirs.iter().all(|dir| dir.is_cordoned || dir.error.is_some()) {
            layout.brokers.entry(*id).or_default().state = State::Cordoned;
        }
    }
    for some in Vec::from_iter(&mut layout.partitions).chunks_mut(MAX_PARTITIONS_PER_REQUEST) {
        let held_by = |id| {
            let held = some.iter().filter(|(_, partition)| partition.replicas.contains(id));
            (*id, Vec::from_iter(held.map(|(name, _)| *name)))
        };
        let held = Vec::from_iter(live.iter().map(held_by).filter(|(_, held)| !held.is_empty()));
        let described =
            try_join_all(held.iter().map(|(id, held)| cluster.describe_logs(*id, held)));
        for (name, log) in described.await?.iter().flatten().flat_map(|dir| &dir.replicas) {
            if let Ok(place) = some.binary_search_by_key(&name, |(name, _)| *name) {
                let partition = &mut some[place].1;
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
    let Some(names) = topics else {
        let mut pages = cluster.topic_pages("");
        while let Some(page) = pages.next_page().await? {
            for topic in &page {
                for (name, found) in partitions_of(topic).zip(&topic.partitions) {
                    let lists = [&found.replica_nodes[..], &found.offline_replicas];
                    add(&mut layout, name, found.leader_id, lists);
                }
            }
        }
        return Ok(layout);
    };
    let topic = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let topics = Some(names.into_iter().map(topic).collect());
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    for topic in cluster.call(&request).await?.topics {
        for found in &topic.partitions {
            let name = (topic.name.clone().unwrap_or_default(), found.partition_index);
            let lists = [&found.replica_nodes[..], &found.offline_replicas];
            add(&mut layout, name, found.leader_id, lists);
        }
    }
    Ok(layout)
}

fn add(layout: &mut Layout, name: TopicPartition, leader: i32, lists: [&[i32]; 2]) {
    let [replicas, offline] = lists.map(brokers);
    for id in &replicas {
        layout.brokers.entry(*id).or_default();
    }
    if !replicas.is_empty() {
        let leader = Some(BrokerId(leader)).filter(|id| *id != BrokerId::NONE);
        layout.partitions.insert(name, Partition { replicas, offline, leader, bytes: 0 });
    }
}

/// Brokers from their numbers.
pub fn brokers(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}
