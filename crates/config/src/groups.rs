//! The settings of the group coordinator and of its internal topic.

use std::collections::BTreeMap;

use crate::key::{FitsIn, Millis};
use crate::{ConfigError, Key, Settings, broker, one_group, refuse};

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
    pub const NAME: &str = millrace_model::topic_names::GROUP_OFFSETS;
}

/// A setting of consumer groups with its bounds. A group may have its own value within them.
struct Bounded {
    of_group: Key,
    value: Key<Millis>,
    min: Key<Millis>,
    max: Key<Millis>,
}

const HEARTBEAT: Bounded = Bounded {
    of_group: one_group::CONSUMER_HEARTBEAT_INTERVAL_MS.untyped(),
    value: broker::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
    min: broker::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS,
    max: broker::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS,
};
const SESSION: Bounded = Bounded {
    of_group: one_group::CONSUMER_SESSION_TIMEOUT_MS.untyped(),
    value: broker::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
    min: broker::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS,
    max: broker::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS,
};
const ASSIGNMENT: Bounded = Bounded {
    of_group: one_group::CONSUMER_ASSIGNMENT_INTERVAL_MS.untyped(),
    value: broker::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
    min: broker::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
    max: broker::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
};

fn check_at_least<K>(given: &Settings, more: Key<K>, less: Key<K>) -> Result<(), ConfigError>
where
    K: for<'a> FitsIn<'a, i64>,
{
    if given.get::<i64>(more) < given.get(less) {
        return refuse(format!("{more} must be greater than or equal to {less}"));
    }
    Ok(())
}

/// What Kafka checks over several settings of groups when a broker starts (class
/// `GroupCoordinatorConfig`), in its words.
pub(crate) fn check_broker(given: &Settings) -> Result<(), ConfigError> {
    for Bounded { value, min, max, .. } in [HEARTBEAT, SESSION, ASSIGNMENT] {
        check_at_least(given, max, min)?;
        check_at_least(given, value, min)?;
        check_at_least(given, max, value)?;
    }
    check_at_least(
        given,
        broker::GROUP_MAX_SESSION_TIMEOUT_MS,
        broker::GROUP_MIN_SESSION_TIMEOUT_MS,
    )?;
    if given.get::<i64>(HEARTBEAT.value) >= given.get(SESSION.value) {
        return refuse(format!("{} must be less than {}", HEARTBEAT.value, SESSION.value));
    }
    if !given.get::<Vec<&str>>(broker::GROUP_COORDINATOR_REBALANCE_PROTOCOLS).contains(&"classic") {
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
    let value = |setting: &Bounded| {
        let set = own.get(setting.of_group.name).and_then(|value| value.parse::<i64>().ok());
        set.unwrap_or_else(|| given.get(setting.value))
    };
    for setting in [HEARTBEAT, SESSION, ASSIGNMENT] {
        let Bounded { of_group, min, max, .. } = setting;
        if value(&setting) < given.get(min) {
            return Err(format!("{of_group} must be greater than or equal to {min}"));
        }
        if value(&setting) > given.get(max) {
            return Err(format!("{of_group} must be less than or equal to {max}"));
        }
    }
    if value(&SESSION) <= value(&HEARTBEAT) {
        return Err(format!("{} must be greater than {}", SESSION.of_group, HEARTBEAT.of_group));
    }
    Ok(())
}

/// `group.consumer.assignors`, with short names in place of Kafka's classes.
pub fn assignors(given: &Settings) -> impl Iterator<Item = &str> {
    given.get::<Vec<&str>>(broker::GROUP_CONSUMER_ASSIGNORS).into_iter().map(|name| match name {
        "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => "uniform",
        "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => "range",
        name => name,
    })
}
