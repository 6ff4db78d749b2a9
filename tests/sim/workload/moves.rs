//! An administrator who moves replicas from broker to broker while everything goes on: partitions
//! come to have two or three of them in any order, and now and then a move is called off.

use millrace_client::{ClientError, ClusterClient};
use millrace_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{ANSWER, Client, Stage, TOPICS, millis};
use crate::cluster::{GROUP_OFFSETS, OFFSETS_PARTITIONS};

/// Between two of them, in milliseconds.
const PAUSE: std::ops::Range<u64> = 200..2500;
/// What is not called off.
const GOES_ON: f64 = 0.85;

/// Moves one replica set after the other until the load ends.
pub async fn keep_moving(client: Client) {
    let mut rng = client.rng(1_001);
    let cluster = client.cluster("mover");
    loop {
        tokio::time::sleep(millis(&mut rng, PAUSE)).await;
        if client.stage() != Stage::Load {
            return;
        }
        // The verdict waits until no move can begin any more.
        client.book.open().under_way += 1;
        let done = move_one(&cluster, &mut rng).await;
        let mut book = client.book.open();
        book.under_way -= 1;
        match done {
            Ok(()) => book.administered += 1,
            Err(error) => {
                drop(book);
                client.book.met("moving", &error);
            }
        }
    }
}

async fn move_one(cluster: &ClusterClient, rng: &mut StdRng) -> Result<(), ClientError> {
    let topics = TOPICS.iter().map(|topic| (topic.name, topic.partitions));
    let mut partitions: Vec<(&str, i32)> = topics
        .chain([(GROUP_OFFSETS, OFFSETS_PARTITIONS)])
        .flat_map(|(name, count)| (0..count).map(move |index| (name, index)))
        .collect();
    let (topic, partition_index) = partitions.swap_remove(rng.random_range(0..partitions.len()));
    let mut brokers = vec![1, 2, 3];
    brokers.shuffle(rng);
    brokers.truncate(rng.random_range(2..4));
    reassign(cluster, topic, partition_index, rng.random_bool(GOES_ON).then_some(brokers)).await
}

/// Gives a partition these replicas; `None` cancels its move.
pub async fn reassign(
    cluster: &ClusterClient,
    topic: &str,
    partition_index: i32,
    replicas: Option<Vec<i32>>,
) -> Result<(), ClientError> {
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: i32::try_from(ANSWER.as_millis()).unwrap_or(i32::MAX),
        allow_replication_factor_change: true,
        topics: vec![ReassignableTopic {
            name: topic.to_owned(),
            partitions: vec![ReassignablePartition {
                partition_index,
                replicas,
                ..ReassignablePartition::default()
            }],
            ..ReassignableTopic::default()
        }],
        ..AlterPartitionReassignmentsRequest::default()
    };
    let answer = cluster.call(&request).await?;
    ClientError::check(answer.error_code, answer.error_message)?;
    let topics = answer.responses.into_iter();
    match topics.flat_map(|topic| topic.partitions).next() {
        Some(one) => ClientError::check(one.error_code, one.error_message),
        None => Ok(()),
    }
}
