//! The replication settings of a topic, which every node resolves from the image alike.
//!
//! A topic's value counts, or else the cluster's. A single broker's value never counts (REPL-12).

use millrace_model::{BrokerId, Durability, SafetySetting, TopicName};

use super::Image;
use crate::config::{ReplicationSettings, Resource, names};
use crate::partition::{Partition, SharedState};

impl Image {
    /// `min.insync.replicas` as configured for a topic, before the number of replicas caps it.
    pub fn configured_min_insync(&self, topic: &TopicName) -> usize {
        self.topic_settings(topic).min_insync(usize::MAX)
    }

    /// `min.insync.replicas` of a partition: the smaller of the setting and the replica count.
    pub fn min_insync(&self, topic: &TopicName, partition: &SharedState) -> usize {
        self.topic_settings(topic).min_insync(self.replicas_for_min_insync(partition))
    }

    /// As [`Image::min_insync`], for a partition of this image.
    pub fn min_insync_of(&self, partition: &Partition) -> usize {
        self.settings_of(partition).min_insync(self.replicas_for_min_insync(partition))
    }

    /// The number of replicas that caps `min.insync.replicas`. Those that a reassignment adds do not count: a partition with
    /// one replica would refuse writes for as long as it is copied. Nodes of release 0.5.0 count them, and the leader
    /// and the controller must agree (REPL-12).
    pub(crate) fn replicas_for_min_insync(&self, state: &SharedState) -> usize {
        if state.adding.is_empty() || !self.is_release_0_6_finalized() {
            return state.replicas.len();
        }
        state.replicas.len().saturating_sub(state.adding.len()).max(1)
    }

    /// Whether all log directories of a broker are cordoned, so that it gets no new replicas (KIP-1066).
    pub fn is_cordoned(&self, id: BrokerId) -> bool {
        let has_only_cordoned = self.broker(id).is_some_and(|broker| {
            let cordoned = &broker.marks.cordoned;
            !cordoned.is_empty() && broker.directories.iter().all(|one| cordoned.contains(one))
        });
        has_only_cordoned || self.is_cordoned_whole(id)
    }

    /// Whether the dynamic `cordoned.log.dirs` of a broker is `*`. That holds at once, and also while the broker is down.
    pub fn is_cordoned_whole(&self, id: BrokerId) -> bool {
        self.config(&Resource::broker(id), names::CORDONED_LOG_DIRS).map(str::trim) == Some("*")
    }

    /// Whether a replica that may lack acknowledged records may lead partitions of the topic.
    pub fn unclean_election_allowed(&self, topic: &TopicName) -> bool {
        self.topic_settings(topic).allows_unclean_election()
    }

    /// The durability configured for a topic, or else for the cluster. Kafka's flush after every
    /// message means fsync too.
    ///
    /// Records that were acknowledged earlier may be less durable: see [`SharedState::durability`].
    pub fn configured_durability(&self, topic: &TopicName) -> Durability {
        self.topic_settings(topic).durability()
    }

    /// Whether the brokers' properties files decide the cluster's value of `setting`. That is so until an operator
    /// sets the value, and only in a cluster that was formed by release 0.6.0 or later.
    pub fn follows_files(&self, setting: SafetySetting) -> bool {
        self.settings_from_files.contains(&setting)
    }

    /// The cluster's value of `setting`, if one is stored.
    pub(crate) fn stored_value(&self, setting: SafetySetting) -> Option<&str> {
        self.configs_of(&Resource::cluster())?.get(setting.name()).map(String::as_str)
    }

    /// The settings that hold for a partition of this image.
    pub(crate) fn settings_of(&self, partition: &Partition) -> ReplicationSettings {
        partition.shared.settings.or(self.cluster_settings())
    }

    /// The settings that hold for a topic.
    pub(crate) fn topic_settings(&self, topic: &TopicName) -> ReplicationSettings {
        self.own_settings(topic).or(self.cluster_settings())
    }

    /// The settings that a topic does not inherit.
    pub(crate) fn own_settings(&self, topic: &TopicName) -> ReplicationSettings {
        self.parse_settings(&Resource::topic(topic), names::FLUSH_MESSAGES)
    }

    pub(crate) fn cluster_settings(&self) -> ReplicationSettings {
        self.cluster_settings
    }

    /// Must follow each change of the settings of all brokers.
    pub(super) fn follow_cluster_settings(&mut self) {
        self.cluster_settings =
            self.parse_settings(&Resource::cluster(), names::LOG_FLUSH_INTERVAL_MESSAGES);
    }

    /// `flush` is the name that Kafka's flush interval has for this kind of resource.
    fn parse_settings(&self, resource: &Resource, flush: &str) -> ReplicationSettings {
        let Some(configs) = self.configs_of(resource) else {
            return ReplicationSettings::default();
        };
        let text = |name: &str| configs.get(name).map(|value| value.trim());
        let is_true = |text: &str| text.eq_ignore_ascii_case("true");
        ReplicationSettings {
            min_insync: text(names::MIN_INSYNC_REPLICAS).map(|text| text.parse().unwrap_or(1)),
            unclean_election: text(names::UNCLEAN_LEADER_ELECTION).map(is_true),
            durability: match text(flush) {
                Some("1") => Some(Durability::Fsync),
                _ => text(names::DURABILITY).and_then(|text| text.parse().ok()),
            },
        }
    }
}
