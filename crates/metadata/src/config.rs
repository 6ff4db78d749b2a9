//! The resources that dynamic configurations belong to.

use millrace_model::{BrokerId, Durability, Planted, TopicName};

/// Names of the settings that decisions look at.
pub mod names {
    use millrace_model::SafetySetting;

    /// How many in-sync replicas an acks=all write needs.
    pub const MIN_INSYNC_REPLICAS: &str = SafetySetting::MinInsyncReplicas.name();
    /// Whether a replica that may lack acknowledged records may lead.
    pub const UNCLEAN_LEADER_ELECTION: &str = SafetySetting::UncleanElection.name();
    /// What an acknowledgement means: `fsync` or `page-cache`.
    pub const DURABILITY: &str = SafetySetting::Durability.name();
    /// Whether a topic has a tier.
    pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
    /// Whether a topic's tier may be disabled, which deletes it.
    pub const REMOTE_LOG_DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
    /// When a topic was restored from a backup. It is stored like a setting, but never described or copied.
    pub const RESTORE_TIME: &str = "millrace.restore.time.ms";
    /// Whether a topic's replicas stay on their brokers when the cluster is balanced.
    pub const PINNED: &str = "millrace.replicas.pinned";
    /// The directories of a broker that get no new replicas; `*` is all of them.
    pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
    /// Kafka's setting of a topic; 1 means fsync.
    pub const FLUSH_MESSAGES: &str = "flush.messages";
    /// Kafka's setting of a broker; 1 means fsync.
    pub const LOG_FLUSH_INTERVAL_MESSAGES: &str = "log.flush.interval.messages";
}

/// The settings that elections read, as one topic or the cluster has them; `None` is not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicationSettings {
    pub min_insync: Option<usize>,
    pub unclean_election: Option<bool>,
    pub durability: Option<Durability>,
}

impl ReplicationSettings {
    /// These settings, with those of `inherited` where they are not set.
    pub fn or(self, inherited: ReplicationSettings) -> ReplicationSettings {
        ReplicationSettings {
            min_insync: self.min_insync.or(inherited.min_insync),
            unclean_election: self.unclean_election.or(inherited.unclean_election),
            durability: self.durability.or(inherited.durability),
        }
    }

    /// How many members an ISR of a partition with this many `replicas` needs.
    pub fn min_insync(self, replicas: usize) -> usize {
        self.min_insync.unwrap_or(1).min(replicas)
    }

    pub fn allows_unclean_election(self) -> bool {
        if Planted::UncleanElection.is_here() {
            return true;
        }
        self.unclean_election == Some(true)
    }

    pub fn durability(self) -> Durability {
        self.durability.unwrap_or_default()
    }
}

/// What kind of thing a configuration belongs to (Kafka class `ConfigResource.Type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ResourceKind {
    /// A topic, by name.
    Topic = 2,
    /// A broker, by number; the empty name means all brokers.
    Broker = 4,
    /// A client metrics subscription (KIP-714).
    ClientMetrics = 16,
    /// A group (KIP-848).
    Group = 32,
}

impl ResourceKind {
    /// The kind of this number on the wire.
    pub fn from_code(code: i8) -> Option<ResourceKind> {
        let all = [Self::Topic, Self::Broker, Self::ClientMetrics, Self::Group];
        all.into_iter().find(|kind| kind.code() == code)
    }

    /// The number on the wire.
    pub const fn code(self) -> i8 {
        self as i8
    }
}

/// What a configuration belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource {
    /// What kind of thing.
    pub kind: ResourceKind,
    /// The resource's name.
    pub name: String,
}

impl Resource {
    /// A topic's configuration.
    pub fn topic(name: &TopicName) -> Resource {
        Resource { kind: ResourceKind::Topic, name: name.as_str().to_owned() }
    }

    /// One broker's configuration.
    pub fn broker(id: BrokerId) -> Resource {
        Resource { kind: ResourceKind::Broker, name: id.to_string() }
    }

    /// The cluster-wide defaults of all brokers.
    pub fn cluster() -> Resource {
        Resource { kind: ResourceKind::Broker, name: String::new() }
    }
}
