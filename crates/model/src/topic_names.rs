//! The names that Kafka reserves for its own state (Kafka class
//! `org.apache.kafka.common.internals.Topic`), and those of Millrace's own topics.

use crate::mqtt_topics::{REJECTED, RETAINED_PREFIX};

/// The topic that stores group membership and committed offsets.
pub const GROUP_OFFSETS: &str = "__consumer_offsets";

/// The topic that stores the state of transactional ids.
pub const TRANSACTION_STATE: &str = "__transaction_state";

/// The topic in which Kafka stores the state of share groups.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";

/// The internal topics. Brokers create them, and read their records as their own state.
pub const INTERNAL: [&str; 3] = [GROUP_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE];

/// The topic of a schema registry. It is an ordinary topic, unless it has [`REGISTRY_MARK`].
pub const SCHEMAS: &str = "_schemas";

/// The setting of [`SCHEMAS`] that makes it the topic of the brokers' own registry.
pub const REGISTRY_MARK: &str = "millrace.registry";

/// The name of Kafka's metadata log, which is not a topic.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";

/// The topic with the notes of a mirror has this before the mirror's name.
pub const MIRROR_NOTES_PREFIX: &str = "_mirror-";

/// The topic with which `millrace doctor` tests writes has this before a random number, so one ACL can allow all probes.
pub const PROBE_PREFIX: &str = "millrace-doctor-";

/// Whether Millrace keeps its own state in this topic, and a cluster has only one such topic.
pub fn is_fixed_own_topic(name: &str) -> bool {
    INTERNAL.contains(&name) || name == SCHEMAS || name == REJECTED
}

/// Whether Millrace creates a topic with this name for its own use.
pub fn is_own_topic(name: &str) -> bool {
    let prefixes = [MIRROR_NOTES_PREFIX, PROBE_PREFIX, RETAINED_PREFIX];
    is_fixed_own_topic(name) || prefixes.iter().any(|prefix| name.starts_with(prefix))
}
