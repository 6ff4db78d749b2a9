//! A hash of a group's topics, which changes when any of them does (Kafka methods
//! `Utils.computeTopicHash`, `Utils.computeGroupHash`): XXH3 over the same bytes, so that a log
//! written by Kafka needs no rebalance here, and the other way round. (The exception: Kafka hashes
//! a rack twice if two replicas of a partition share it.)

use std::collections::BTreeMap;
use std::sync::Arc;

use twox_hash::XxHash3_64;

use super::{Topic, Topics};

/// Version of the hash's format.
const MAGIC: u8 = 0;

/// Hashes of topics, shared by the groups of a shard.
#[derive(Debug, Default)]
pub(crate) struct TopicHashes {
    version: u64,
    hashes: BTreeMap<Arc<str>, Option<u64>>,
}

/// The hash of the `subscribed` topics that exist; 0 for none. The names must ascend.
pub(crate) fn metadata_hash<'a>(
    subscribed: impl IntoIterator<Item = &'a Arc<str>>,
    topics: &dyn Topics,
    hashes: &mut TopicHashes,
) -> i64 {
    if hashes.version != topics.version() {
        hashes.version = topics.version();
        hashes.hashes.clear();
    }
    let mut input = HashInput::default();
    for name in subscribed {
        let compute = || topics.by_name(name).map(|topic| topic_hash(name, topic, topics));
        if let Some(hash) = *hashes.hashes.entry(name.clone()).or_insert_with(compute) {
            input.long(hash as i64);
        }
    }
    if input.0.is_empty() { 0 } else { input.finish() as i64 }
}

fn topic_hash(name: &str, topic: Topic, topics: &dyn Topics) -> u64 {
    let id = u128::from_be_bytes(topic.id.0.0);
    let mut input = HashInput::default();
    input.0.push(MAGIC);
    input.long((id >> 64) as i64);
    input.long(id as i64);
    input.text(name);
    input.int(topic.partitions);
    for partition in 0..topic.partitions {
        input.int(partition);
        for rack in topics.racks_of(topic.id, partition) {
            input.int(utf16_length(&rack));
            input.text(&rack);
        }
    }
    input.finish()
}

fn utf16_length(text: &str) -> i32 {
    i32::try_from(text.encode_utf16().count()).unwrap_or(i32::MAX)
}

/// Encodes values as hash4j's streams do: little-endian, texts in UTF-16 followed by their length.
#[derive(Default)]
struct HashInput(Vec<u8>);

impl HashInput {
    fn int(&mut self, value: i32) {
        self.0.extend(value.to_le_bytes());
    }

    fn long(&mut self, value: i64) {
        self.0.extend(value.to_le_bytes());
    }

    fn text(&mut self, text: &str) {
        for unit in text.encode_utf16() {
            self.0.extend(unit.to_le_bytes());
        }
        self.int(utf16_length(text));
    }

    fn finish(&self) -> u64 {
        XxHash3_64::oneshot(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::{TopicId, TopicName, Uuid};

    use super::*;

    /// One topic, of two partitions, with replicas of the first on two racks.
    struct Orders;

    impl Topics for Orders {
        fn version(&self) -> u64 {
            1
        }

        fn by_name(&self, name: &str) -> Option<Topic> {
            let id = Uuid(((0x1000u128 << 64) + 1).to_be_bytes()).into();
            (name == "orders").then_some(Topic { id, partitions: 2 })
        }

        fn name_of(&self, _: TopicId) -> Option<TopicName> {
            None
        }

        fn racks_of(&self, _: TopicId, partition: i32) -> Vec<Arc<str>> {
            match partition {
                0 => vec!["a".into(), "b".into()],
                _ => Vec::new(),
            }
        }

        fn each(&self, _: &mut dyn FnMut(&TopicName, Topic)) {}
    }

    /// Values that hash4j gives for the calls that Kafka makes.
    #[test]
    fn topics_and_groups_are_hashed_as_kafka_does() {
        let orders = Orders.by_name("orders").unwrap();
        assert_eq!(topic_hash("orders", orders, &Orders) as i64, -583733526234811413);
        let hash = |names: &[Arc<str>]| metadata_hash(names, &Orders, &mut TopicHashes::default());
        assert_eq!(hash(&[]), 0);
        assert_eq!(hash(&["orders".into(), "unknown".into()]), 4787655378384214837);
    }

    /// The expected values come from hash4j 0.22, called with these texts and numbers.
    #[test]
    fn texts_and_numbers_are_hashed_as_hash4j_does() {
        let mut input = HashInput::default();
        input.0.push(0);
        input.long(1);
        input.long(2);
        input.text("foo");
        input.int(3);
        assert_eq!(input.finish() as i64, -6702374851761510537);

        let mut input = HashInput::default();
        input.long(-583733526234811413);
        assert_eq!(input.finish() as i64, 4787655378384214837);
        input.long(5);
        assert_eq!(input.finish() as i64, -3522660148008274190);
    }
}
