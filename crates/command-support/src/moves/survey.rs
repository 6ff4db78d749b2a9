//! Reads the layout of a cluster.

use std::collections::BTreeSet;

use millrace_client::admin::pages::{exists, partitions_of};
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};

use super::layout::{Broker, Layout, Partition};

/// The layout for all topics or for those of `topics` that exist.
pub async fn places(
    cluster: &ClusterClient,
    topics: Option<BTreeSet<&str>>,
) -> Result<Layout, ClientError> {
    let mut layout = Layout::default();
    let described = cluster.describe_cluster(true).await?;
    for node in described.nodes {
        layout.brokers.insert(node.id, Broker { is_up: !described.fenced.contains(&node.id) });
    }
    let Some(names) = topics else {
        let mut pages = cluster.topic_pages("");
        while let Some(page) = pages.next_page().await? {
            for topic in &page {
                if !exists(topic)? {
                    continue;
                }
                for (name, found) in partitions_of(topic).zip(&topic.partitions) {
                    let lists = [&found.replica_nodes[..], &found.offline_replicas];
                    add(&mut layout, name, found.leader_id, lists);
                }
            }
        }
        let hidden = pages.hidden();
        layout.hidden_topics = hidden.ordinary + hidden.internal;
        return Ok(layout);
    };
    let topic = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let topics = Some(names.into_iter().map(topic).collect());
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    for topic in cluster.call(&request).await?.topics {
        // A topic that is only refused must not pass for deleted, which would end its move.
        if topic.error_code == ErrorCode::TopicAuthorizationFailed.code() {
            ClientError::check(topic.error_code, None)?;
        }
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
        layout.partitions.insert(name, Partition { replicas, offline, leader });
    }
}

/// Brokers from their numbers.
pub fn brokers(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}
