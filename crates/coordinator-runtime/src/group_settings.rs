//! The settings of groups, in the types of the crate `coordinator`.

use std::collections::BTreeMap;

use millrace_config::{
    OffsetsTopic, Settings, assignors, broker, configs_of, one_group, or_zero, topic,
};
use millrace_coordinator::group::{self, GroupSettings, MigrationPolicy};
use millrace_metadata::{Image, Resource, ResourceKind};
use millrace_model::map_of;

use crate::share_settings::share_settings;
use crate::streams_settings::streams_settings;

/// The settings of groups: the broker's, and those that single groups have in the image.
pub fn group_settings(given: &Settings, image: &Image) -> group::Settings {
    let consumer =
        given.get::<Vec<&str>>(broker::GROUP_COORDINATOR_REBALANCE_PROTOCOLS).contains(&"consumer");
    let minutes: i64 = given.get(broker::OFFSETS_RETENTION_MINUTES);
    let offsets_topic = Resource { kind: ResourceKind::Topic, name: OffsetsTopic::NAME.to_owned() };
    let topic_configs =
        topic::overrides(given, OffsetsTopic::NAME, configs_of(image, &offsets_topic));
    group::Settings {
        min_session_timeout_ms: given.get(broker::GROUP_MIN_SESSION_TIMEOUT_MS),
        max_session_timeout_ms: given.get(broker::GROUP_MAX_SESSION_TIMEOUT_MS),
        initial_rebalance_delay_ms: given.get(broker::GROUP_INITIAL_REBALANCE_DELAY_MS),
        max_size: given.get(broker::GROUP_MAX_SIZE),
        share: share_settings(given, image),
        consumer_session_timeout_ms: given.get(broker::GROUP_CONSUMER_SESSION_TIMEOUT_MS),
        consumer_heartbeat_interval_ms: given.get(broker::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS),
        consumer_max_size: given.get(broker::GROUP_CONSUMER_MAX_SIZE),
        consumer_assignors: assignors(given).map(str::to_owned).collect(),
        consumer_migration: migration(given.text(broker::GROUP_CONSUMER_MIGRATION_POLICY)),
        consumer_regex_refresh_interval_ms: given
            .get(broker::GROUP_CONSUMER_REGEX_REFRESH_INTERVAL_MS),
        consumer_assignment_interval_ms: given.get(broker::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS),
        consumer_protocol: consumer && image.feature("group.version") >= 1,
        streams: streams_settings(given, image),
        offset_metadata_max_bytes: or_zero(given.get(broker::OFFSET_METADATA_MAX_BYTES)),
        offsets_retention_ms: minutes.saturating_mul(60_000),
        offsets_retention_check_interval_ms: given.get(broker::OFFSETS_RETENTION_CHECK_INTERVAL_MS),
        max_batch_bytes: topic::get(given, &topic_configs, topic::MAX_MESSAGE_BYTES),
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
            consumer_session_timeout_ms: number(one_group::CONSUMER_SESSION_TIMEOUT_MS.name),
            consumer_heartbeat_interval_ms: number(one_group::CONSUMER_HEARTBEAT_INTERVAL_MS.name),
            consumer_assignment_interval_ms: number(
                one_group::CONSUMER_ASSIGNMENT_INTERVAL_MS.name,
            ),
        };
        (resource.name.clone(), settings)
    });
    map_of(settings)
}
