//! The topics that the MQTT gateway needs beside those of its routes (`crates/gateway/MQTT.md`).

use crate::TopicName;

/// The topic for messages that the gateway must acknowledge, but cannot write to the topic of a route.
/// People must look at its records, so its name lacks the underscore by which tools hide a topic.
pub const REJECTED: &str = "millrace-mqtt-rejected";

/// The settings of [`REJECTED`]. A batch holds all unacknowledged messages of one connection.
pub const REJECTED_SETTINGS: [(&str, &str); 6] = [
    ("cleanup.policy", "delete"),
    ("compression.type", "producer"),
    ("max.message.bytes", "25165824"),
    ("retention.bytes", "268435456"),
    ("segment.bytes", "33554432"),
    ("unclean.leader.election.enable", "false"),
];

/// The replicas of [`REJECTED`], if the cluster has that many brokers.
pub const REJECTED_REPLICAS: usize = 3;

/// The topic with copies of a topic's retained messages has this before that topic's name.
pub const RETAINED_PREFIX: &str = "__mqtt_retained-";

/// The settings of a topic with retained messages. A segment just holds the largest message, because
/// a gateway reads the whole active segment.
pub const RETAINED_SETTINGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "producer"),
    ("max.message.bytes", "17825792"),
    ("segment.bytes", "17825792"),
    ("unclean.leader.election.enable", "false"),
];

/// The topic with copies of the retained messages of `topic`; `None` if that name would be too long.
pub fn retained_topic_of(topic: &str) -> Option<String> {
    Some(format!("{RETAINED_PREFIX}{topic}")).filter(|name| TopicName::new(name).is_ok())
}

/// The topic whose retained messages the topic `name` holds, if `name` is such a topic.
pub fn source_of_retained(name: &str) -> Option<&str> {
    name.strip_prefix(RETAINED_PREFIX)
}
