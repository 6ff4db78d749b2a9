//! Brokers, topics and partitions, as Metadata describes them.

use millrace_model::{BrokerId, LeaderEpoch, TopicId};

/// A broker's address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerNode {
    /// The broker's number; [`BrokerId::NONE`] for a bootstrap address.
    pub id: BrokerId,
    /// The host that the broker advertises to clients.
    pub host: String,
    /// The port that the broker advertises to clients.
    pub port: u16,
    /// The broker's rack, if it has one.
    pub rack: Option<String>,
}

/// One partition, from Metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The partition's number.
    pub index: i32,
    /// The leader, if there is one.
    pub leader: Option<BrokerId>,
    /// The leader's epoch; [`LeaderEpoch::NONE`] from old brokers.
    pub leader_epoch: LeaderEpoch,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas in sync.
    pub isr: Vec<BrokerId>,
}

/// One topic, from Metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicMetadata {
    /// The topic's name.
    pub name: String,
    /// The topic's id; zero from old brokers.
    pub id: TopicId,
    /// Whether the topic is an internal topic.
    pub is_internal: bool,
    /// The topic's partitions by number.
    pub partitions: Vec<PartitionMetadata>,
}

impl TopicMetadata {
    /// The partition with this number.
    pub fn partition(&self, index: i32) -> Option<&PartitionMetadata> {
        let place = self.partitions.binary_search_by_key(&index, |partition| partition.index);
        place.ok().map(|place| &self.partitions[place])
    }

    /// Keeps what was known of partitions in later epochs: a broker that is cut off from the cluster still
    /// names old leaders (KIP-320).
    pub(super) fn keep_newer_epochs(&mut self, before: &TopicMetadata) {
        if self.id != before.id {
            return;
        }
        for partition in &mut self.partitions {
            let known = before.partition(partition.index);
            if let Some(known) = known.filter(|known| known.leader_epoch > partition.leader_epoch) {
                partition.clone_from(known);
            }
        }
    }
}
