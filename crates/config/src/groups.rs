//! The settings of the group coordinator and of its internal topic.

use std::collections::BTreeMap;

use crate::{ConfigError, Settings, refuse};

/// How the topic of committed offsets is created.
#[derive(Clone, Debug)]
pub struct OffsetsTopic {
    /// `offsets.topic.num.partitions`.
    pub partitions: i32,
    /// `offsets.topic.replication.factor`.
    pub replication_factor: i16,
    /// `offsets.topic.segment.bytes`.
    pub segment_bytes: i64,
}

impl OffsetsTopic {
    /// The name of the topic.
    pub const NAME: &str = millrace_metadata::internal_topics::GROUP_OFFSETS;
}

/// Settings of consumer groups that `group.consumer.min.*` and `group.consumer.max.*` bound.
const BOUNDED: [&str; 3] =
    ["heartbeat.interval.ms", "session.timeout.ms", "assignment.interval.ms"];

/// What Kafka checks over several settings of groups when a broker starts (class
/// `GroupCoordinatorConfig`), in its words.
pub(super) fn check_broker(given: &Settings) -> Result<(), ConfigError> {
    let at_least = |more: &str, less: &str| {
        if given.get::<i64>(more) < given.get(less) {
            return refuse(format!("{more} must be greater than or equal to {less}"));
        }
        Ok(())
    };
    for name in BOUNDED {
        let of = |bound: &str| format!("group.consumer.{bound}{name}");
        at_least(&of("max."), &of("min."))?;
        at_least(&of(""), &of("min."))?;
        at_least(&of("max."), &of(""))?;
    }
    at_least("group.max.session.timeout.ms", "group.min.session.timeout.ms")?;
    let (beat, session) =
        ("group.consumer.heartbeat.interval.ms", "group.consumer.session.timeout.ms");
    if given.get::<i64>(beat) >= given.get(session) {
        return refuse(format!("{beat} must be less than {session}"));
    }
    if !given.list("group.coordinator.rebalance.protocols").contains(&"classic") {
        return refuse("Disabling the 'classic' protocol is not supported.");
    }
    if let Some(name) = assignors(given).find(|name| !["uniform", "range"].contains(name)) {
        return refuse(format!(
            "group.consumer.assignors names {name}; there are uniform and range"
        ));
    }
    Ok(())
}

/// Checks the settings of one group together, in the words of Kafka's `GroupConfig`.
///
/// # Errors
/// The message of INVALID_CONFIG.
pub fn check_group(given: &Settings, own: &BTreeMap<String, String>) -> Result<(), String> {
    let of_group = |name: &str| {
        let set = own.get(&format!("consumer.{name}"));
        let set = set.and_then(|value| value.parse::<i64>().ok());
        set.unwrap_or_else(|| given.get(&format!("group.consumer.{name}")))
    };
    for name in BOUNDED {
        let [min, max] = ["min", "max"].map(|bound| format!("group.consumer.{bound}.{name}"));
        if of_group(name) < given.get(&min) {
            return Err(format!("consumer.{name} must be greater than or equal to {min}"));
        }
        if of_group(name) > given.get(&max) {
            return Err(format!("consumer.{name} must be less than or equal to {max}"));
        }
    }
    let (session, heartbeat) = ("session.timeout.ms", "heartbeat.interval.ms");
    if of_group(session) <= of_group(heartbeat) {
        return Err(format!("consumer.{session} must be greater than consumer.{heartbeat}"));
    }
    Ok(())
}

/// `group.consumer.assignors`, with short names in place of Kafka's classes.
pub fn assignors(given: &Settings) -> impl Iterator<Item = &str> {
    given.list("group.consumer.assignors").into_iter().map(|name| match name {
        "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => "uniform",
        "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => "range",
        name => name,
    })
}
