//! The records behind a partition's last stable offset. An order erases them, but a look-up by key
//! does not see them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_client::admin::erasures::ErasurePlan;
use millrace_client::{ClusterClient, ConsumerRecord, StartPosition, TopicPartition};
use millrace_command_support::failure::Failure;
use millrace_model::Offset;
use millrace_model::special_timestamps::LATEST;

use super::search::{PartitionRange, places_of};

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
        let places = places_of(keys);
        let mut found = BTreeSet::new();
        for topic in &plan.topics {
            for (index, (_, end)) in (0_i32..).zip(&topic.ends) {
                let partition = (topic.name.clone(), index);
                let stable = self.0.get(&partition).copied();
                let start = stable.map_or(StartPosition::Earliest, StartPosition::At);
                let mut note = |record: &ConsumerRecord| {
                    let place = record.key.as_deref().and_then(|key| places.get(key));
                    found.extend(place.map(|place| (topic.name.as_str(), *place, index)));
                };
                let range = PartitionRange { start, end: *end, read_committed: false };
                Box::pin(range.read(cluster, &partition, &mut note)).await.map_err(|error| {
                    Failure::new(format!(
                        "Nothing was erased: --tombstone must read {}-{index} up to offset {end}: \
                         {error}. Try again when its replicas are in sync.",
                        topic.name
                    ))
                })?;
            }
        }
        Ok(found)
    }
}
