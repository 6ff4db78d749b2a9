//! What a consumer asks of one leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::{LeaderEpoch, Offset, TopicId};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};

use super::ConsumerOptions;

/// The partitions of one Fetch, by topic.
#[derive(Default)]
pub(super) struct FetchTargets {
    topics: BTreeMap<Arc<str>, (TopicId, Vec<PartitionTarget>)>,
    names: BTreeMap<TopicId, Arc<str>>,
}

/// A partition, and where it is read.
#[derive(Clone, Copy)]
pub(super) struct PartitionTarget {
    pub(super) index: i32,
    pub(super) from: Offset,
    pub(super) leader_epoch: LeaderEpoch,
}

impl FetchTargets {
    /// Adds a partition. Those of one topic must come in the order of their numbers.
    pub(super) fn push(&mut self, name: &Arc<str>, id: TopicId, partition: PartitionTarget) {
        let (_, partitions) = self.topics.entry(name.clone()).or_insert_with(|| {
            self.names.insert(id, name.clone());
            (id, Vec::new())
        });
        partitions.push(partition);
    }

    /// All partitions if they are at most `most`. More are split into parts, which take turns.
    pub(super) fn part(self, turn: usize, most: usize) -> FetchTargets {
        let count: usize = self.topics.values().map(|(_, partitions)| partitions.len()).sum();
        if count <= most {
            return self;
        }
        let all = self.topics.iter().flat_map(|(name, (id, partitions))| {
            partitions.iter().map(move |partition| (name, *id, *partition))
        });
        let mut part = FetchTargets::default();
        for (name, id, partition) in all.skip(turn % count.div_ceil(most) * most).take(most) {
            part.push(name, id, partition);
        }
        part
    }

    /// The names of the topics.
    pub(super) fn topics(&self) -> impl Iterator<Item = Arc<str>> {
        self.topics.keys().cloned()
    }

    /// The topic and the offset that an answer belongs to. Newer answers have an id and no name.
    pub(super) fn find(&self, name: &str, id: TopicId, index: i32) -> Option<(&Arc<str>, Offset)> {
        let name = if name.is_empty() { self.names.get(&id)? } else { name };
        let (name, (_, partitions)) = self.topics.get_key_value(name)?;
        let place = partitions.binary_search_by_key(&index, |partition| partition.index).ok()?;
        Some((name, partitions[place].from))
    }

    /// The request for these partitions.
    pub(super) fn request(&self, options: &ConsumerOptions) -> FetchRequest<'_> {
        let topics = self.topics.iter().map(|(name, (id, partitions))| FetchTopic {
            topic: name,
            topic_id: id.0,
            partitions: partitions
                .iter()
                .map(|partition| FetchPartition {
                    partition: partition.index,
                    current_leader_epoch: partition.leader_epoch.get(),
                    fetch_offset: partition.from.get(),
                    partition_max_bytes: options.max_partition_bytes,
                    ..FetchPartition::default()
                })
                .collect(),
            ..FetchTopic::default()
        });
        FetchRequest {
            max_wait_ms: i32::try_from(options.max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: options.min_bytes,
            max_bytes: options.max_bytes,
            isolation_level: i8::from(options.read_committed),
            topics: topics.collect(),
            ..FetchRequest::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_partitions_take_turns() {
        let asked = |turn, most| {
            let mut targets = FetchTargets::default();
            for (name, index) in [("a", 0), ("a", 1), ("a", 2), ("b", 0), ("c", 4)] {
                let partition =
                    PartitionTarget { index, from: Offset(7), leader_epoch: LeaderEpoch::NONE };
                targets.push(&name.into(), TopicId::default(), partition);
            }
            let part = targets.part(turn, most);
            let mut asked = String::new();
            for topic in part.request(&ConsumerOptions::default()).topics {
                for FetchPartition { partition, .. } in topic.partitions {
                    let found = part.find(topic.topic, TopicId::default(), partition);
                    assert_eq!(found, Some((&topic.topic.into(), Offset(7))));
                    asked += &format!("{}{partition}", topic.topic);
                }
            }
            asked
        };
        assert_eq!([0, 1, 2, 3].map(|turn| asked(turn, 2)), ["a0a1", "a2b0", "c4", "a0a1"]);
        assert_eq!(asked(1, 5), "a0a1a2b0c4");
    }
}
