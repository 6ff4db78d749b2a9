//! The records behind a partition's last stable offset. An order erases them, but a look-up by key
//! does not see them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_client::admin::erasures::ErasurePlan;
use millrace_client::{ClusterClient, Consumer, ConsumerOptions, StartPosition, TopicPartition};
use millrace_model::Offset;
use millrace_model::special_timestamps::LATEST;

use crate::failure::Failure;

/// Last stable offsets from before the look-up, which therefore sees all records below them.
pub struct StableOffsets(BTreeMap<TopicPartition, Offset>);

impl StableOffsets {
    /// Reads the offsets, and warns of each partition in which a transaction hides records.
    pub async fn read(cluster: &ClusterClient, topics: &[String]) -> Result<Self, Failure> {
        let mut offsets = BTreeMap::new();
        for topic in topics {
            let mut partitions = Vec::new();
            for partition in cluster.fetch_topic(topic, false).await?.partitions {
                partitions.push((topic.clone(), partition.index));
            }
            // In this order, a busy producer does not look like an open transaction.
            let written = cluster.list_offsets(&partitions, LATEST, false).await;
            for (partition, (stable, _)) in cluster.list_offsets(&partitions, LATEST, true).await {
                if written.get(&partition).is_some_and(|(end, _)| stable < *end) {
                    eprintln!(
                        "WARN: {topic}-{} has an open transaction. Records from offset {stable} on \
                         are not shown, and are erased too.",
                        partition.1
                    );
                }
                offsets.insert(partition, stable);
            }
        }
        Ok(StableOffsets(offsets))
    }

    /// Reads from these offsets to the ends of `plan`. Returns the topic, the key's place and the
    /// partition wherever a key is there, committed or not.
    pub async fn keys_behind<'a>(
        &self,
        cluster: &ClusterClient,
        plan: &'a ErasurePlan,
        keys: &[Bytes],
    ) -> Result<BTreeSet<(&'a str, usize, i32)>, Failure> {
        let mut found = BTreeSet::new();
        for topic in &plan.topics {
            for (index, (_, end)) in (0_i32..).zip(&topic.ends) {
                let partition = (topic.name.clone(), index);
                let stable = self.0.get(&partition).copied();
                let start = stable.map_or(StartPosition::Earliest, StartPosition::At);
                for place in Box::pin(keys_in(cluster, &partition, start, *end, keys)).await? {
                    found.insert((topic.name.as_str(), place, index));
                }
            }
        }
        Ok(found)
    }
}

/// The places of the keys that a partition has from `start` to `end`.
async fn keys_in(
    cluster: &ClusterClient,
    partition: &TopicPartition,
    start: StartPosition,
    end: Offset,
    keys: &[Bytes],
) -> Result<BTreeSet<usize>, Failure> {
    let (topic, index) = partition;
    let clock = &cluster.host().clock;
    let out_of_range = Some(StartPosition::Earliest);
    let options = ConsumerOptions { out_of_range, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(cluster, options);
    let mut next = consumer.assign(topic, *index, start).await?;
    let mut places = BTreeSet::new();
    let mut deadline = clock.now() + cluster.request_timeout();
    while next < end {
        for record in consumer.poll().await? {
            if record.offset < end {
                places.extend(keys.iter().position(|key| record.key.as_ref() == Some(key)));
            }
        }
        let reached = consumer.position(topic, *index).map_or(next, |(offset, _)| offset);
        if reached > next {
            next = reached;
            deadline = clock.now() + cluster.request_timeout();
        } else if clock.now() >= deadline {
            return Err(Failure::new(format!(
                "Nothing was erased: --tombstone must read {topic}-{index} up to offset {end}, and \
                 came to {next}. Try again when its replicas are in sync."
            )));
        }
    }
    Ok(places)
}
