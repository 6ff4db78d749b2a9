//! The settings of groups, in the types of the crate `coordinator`.

use std::collections::BTreeMap;

use millrace_config::{OffsetsTopic, Settings, assignors, configs_of, topic};
use millrace_coordinator::group::{self, GroupSettings, MigrationPolicy};
use millrace_metadata::{Image, Resource, ResourceKind};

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
