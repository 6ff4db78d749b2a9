//! Reads the layout of a cluster.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use millrace_client::admin::MAX_PARTITIONS_PER_REQUEST;
use millrace_client::admin::pages::{exists, partitions_of};
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};

use super::layout::{Broker, Layout, Partition, State};
use crate::progress::Progress;

/// Above so many partitions a survey says that it has begun, also where no bar is drawn.
const MANY_PARTITIONS: usize = 50_000;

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
    let count = layout.partitions.len();
    if count > MANY_PARTITIONS {
        eprintln!("Reading the sizes of {count} partitions.");
    }
    let progress = Progress::new("reading sizes", Some(count as u64));
    for some in Vec::from_iter(&mut layout.partitions).chunks_mut(MAX_PARTITIONS_PER_REQUEST) {
        let leads = |id: BrokerId, _: usize, partition: &Partition| partition.leader == Some(id);
        let listed = Box::pin(add_sizes(cluster, &live, some, &leads)).await?;
        // A move copies from the leader. If that has no bytes, the followers need no question.
        let follows = |id: BrokerId, place: usize, partition: &Partition| {
            let is_empty = listed.contains(&place) && partition.bytes == 0;
            !is_empty && partition.leader != Some(id) && partition.replicas.contains(&id)
        };
        Box::pin(add_sizes(cluster, &live, some, &follows)).await?;
        progress.advance(some.len() as u64);
    }
    Ok(layout)
}

/// Raises the sizes of the sorted `partitions` to those on the `live` brokers. `is_asked` chooses the
/// partitions for each broker, and gets their places. Returns the places of those that a broker listed.
async fn add_sizes(
    cluster: &ClusterClient,
    live: &[BrokerId],
    partitions: &mut [(&TopicPartition, &mut Partition)],
    is_asked: &(dyn Fn(BrokerId, usize, &Partition) -> bool + Sync),
) -> Result<BTreeSet<usize>, ClientError> {
    let mut questions = Vec::new();
    for id in live {
        let all = partitions.iter().enumerate();
        let asked = all.filter(|(place, (_, partition))| is_asked(*id, *place, partition));
        let names: Vec<&TopicPartition> = asked.map(|(_, (name, _))| *name).collect();
        questions.extend((!names.is_empty()).then_some((*id, names)));
    }
    let described = questions.iter().map(|(id, names)| cluster.describe_logs(*id, names));
    let described = try_join_all(described).await?;
    let mut listed = BTreeSet::new();
    for (name, log) in described.iter().flatten().flat_map(|dir| &dir.replicas) {
        if let Ok(place) = partitions.binary_search_by_key(&name, |(name, _)| *name) {
            let partition = &mut partitions[place].1;
            partition.bytes = partition.bytes.max(log.size_bytes.try_into().unwrap_or(0));
            listed.insert(place);
        }
    }
    Ok(listed)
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
        layout.partitions.insert(name, Partition { replicas, offline, leader, bytes: 0 });
    }
}

/// Brokers from their numbers.
pub fn brokers(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}
