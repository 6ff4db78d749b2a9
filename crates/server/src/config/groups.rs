//! The settings of the group coordinator and of its internal topic.

use std::collections::BTreeMap;

use millrace_coordinator::group::{self, GroupSettings, MigrationPolicy};
use millrace_metadata::{Image, Resource, ResourceKind};

use super::{ConfigError, Settings, configs_of, refuse, topic};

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

/// The settings of groups: the broker's, and those that single groups have in the image.
pub fn group_settings(given: &Settings, image: &Image) -> group::Settings {
    let consumer = given.list("group.coordinator.rebalance.protocols").contains(&"consumer");
    let minutes: i64 = given.get("offsets.retention.minutes");
    let offsets_topic = Resource { kind: ResourceKind::Topic, name: OffsetsTopic::NAME.to_owned() };
    let topic_configs =
        topic::overrides(given, OffsetsTopic::NAME, configs_of(image, &offsets_topic));
    group::Settings {
        min_session_timeout_ms: given.get("group.min.session.timeout.ms"),
        max_session_timeout_ms: given.get("group.max.session.timeout.ms"),
        initial_rebalance_delay_ms: given.get("group.initial.rebalance.delay.ms"),
        max_size: given.get("group.max.size"),
        consumer_session_timeout_ms: given.get("group.consumer.session.timeout.ms"),
        consumer_heartbeat_interval_ms: given.get("group.consumer.heartbeat.interval.ms"),
        consumer_max_size: given.get("group.consumer.max.size"),
        consumer_assignors: assignors(given).map(str::to_owned).collect(),
        consumer_migration: migration(given.text("group.consumer.migration.policy")),
        consumer_regex_refresh_interval_ms: given.get("group.consumer.regex.refresh.interval.ms"),
        consumer_assignment_interval_ms: given.get("group.consumer.assignment.interval.ms"),
        consumer_protocol: consumer && image.feature("group.version") >= 1,
        offset_metadata_max_bytes: given.get("offset.metadata.max.bytes"),
        offsets_retention_ms: minutes.saturating_mul(60_000),
        offsets_retention_check_interval_ms: given.get("offsets.retention.check.interval.ms"),
        max_batch_bytes: topic::number(given, &topic_configs, "max.message.bytes"),
        groups: of_single_groups(image),
    }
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
fn assignors(given: &Settings) -> impl Iterator<Item = &str> {
    given.list("group.consumer.assignors").into_iter().map(|name| match name {
        "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => "uniform",
        "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => "range",
        name => name,
    })
}

fn migration(policy: &str) -> MigrationPolicy {
    match policy.to_ascii_uppercase().as_str() {
        "DISABLED" => MigrationPolicy::Disabled,
        "DOWNGRADE" => MigrationPolicy::Downgrade,
        "UPGRADE" => MigrationPolicy::Upgrade,
        _ => MigrationPolicy::Bidirectional,
    }
}

/// The settings of single groups.
fn of_single_groups(image: &Image) -> BTreeMap<String, GroupSettings> {
    let of_groups = image.configs().filter(|(resource, _)| resource.kind == ResourceKind::Group);
    let settings = of_groups.map(|(resource, set)| {
        let number = |name: &str| set.get(name).and_then(|value| value.parse().ok());
        let settings = GroupSettings {
            consumer_session_timeout_ms: number("consumer.session.timeout.ms"),
            consumer_heartbeat_interval_ms: number("consumer.heartbeat.interval.ms"),
            consumer_assignment_interval_ms: number("consumer.assignment.interval.ms"),
        };
        (resource.name.clone(), settings)
    });
    settings.collect()
}
