//! The replication settings of a topic, which every node resolves from the image alike.

use millrace_model::{Durability, Planted, TopicName};

use super::Image;
use crate::config::{Resource, names};
use crate::partition::Partition;

impl Image {
    /// The topic's value of `name`, or else the cluster's. A single broker's value never counts
    /// (rule 12).
    fn topic_setting(&self, topic: &TopicName, name: &str) -> Option<&str> {
        self.config(&Resource::topic(topic), name)
            .or_else(|| self.config(&Resource::cluster(), name))
    }

    /// `min.insync.replicas` as configured for a topic, before the number of replicas caps it.
    pub fn configured_min_insync(&self, topic: &TopicName) -> usize {
        self.topic_setting(topic, names::MIN_INSYNC_REPLICAS)
            .and_then(|text| text.trim().parse().ok())
            .unwrap_or(1)
    }

    /// `min.insync.replicas` of a partition: the smaller of the setting and the replica count.
    pub fn min_insync(&self, topic: &TopicName, partition: &Partition) -> usize {
        self.configured_min_insync(topic).min(partition.replicas.len())
    }

    /// Whether a replica that may lack acknowledged records may lead partitions of the topic.
    pub fn unclean_election_allowed(&self, topic: &TopicName) -> bool {
        if Planted::UncleanElection.is_here() {
            return true;
        }
        let setting = self.topic_setting(topic, names::UNCLEAN_LEADER_ELECTION);
        setting.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
    }

    /// The durability configured for a topic, or else for the cluster. Kafka's flush after every
    /// message means fsync too.
    ///
    /// Records that were acknowledged earlier may be less durable: see [`Partition::durability`].
    pub fn configured_durability(&self, topic: &TopicName) -> Durability {
        let level = |resource: &Resource, flush: &str| {
            if self.config(resource, flush).map(str::trim) == Some("1") {
                return Some(Durability::Fsync);
            }
            self.config(resource, names::DURABILITY)?.trim().parse().ok()
        };
        level(&Resource::topic(topic), names::FLUSH_MESSAGES)
            .or_else(|| level(&Resource::cluster(), names::LOG_FLUSH_INTERVAL_MESSAGES))
            .unwrap_or_default()
    }
}
