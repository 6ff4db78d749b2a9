//! The settings of streams groups, in the types of the crate `coordinator`.

use std::collections::BTreeMap;
use std::str::FromStr;

use millrace_config::{Settings, broker, one_group};
use millrace_coordinator::group::{StreamsGroupSettings, StreamsSettings};
use millrace_metadata::{Image, ResourceKind, feature_names};

/// The broker's settings of streams groups, and those that single groups have in the image.
pub fn streams_settings(given: &Settings, image: &Image) -> StreamsSettings {
    let protocols: Vec<&str> = given.get(broker::GROUP_COORDINATOR_REBALANCE_PROTOCOLS);
    let tags: Vec<&str> = given.get(broker::GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS);
    let defaults = StreamsGroupSettings {
        session_timeout_ms: given.get(broker::GROUP_STREAMS_SESSION_TIMEOUT_MS),
        heartbeat_interval_ms: given.get(broker::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS),
        initial_rebalance_delay_ms: given.get(broker::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS),
        assignment_interval_ms: given.get(broker::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS),
        standby_replicas: given.get(broker::GROUP_STREAMS_NUM_STANDBY_REPLICAS),
        rack_aware_tags: tags.into_iter().map(str::to_owned).collect(),
        task_offset_interval_ms: given.get(broker::GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS),
        acceptable_recovery_lag: given.get(broker::GROUP_STREAMS_ACCEPTABLE_RECOVERY_LAG),
    };
    let of_groups = image.configs().filter(|(resource, _)| resource.kind == ResourceKind::Group);
    let groups = of_groups.filter_map(|(resource, own)| {
        let settings = overridden(defaults.clone(), own);
        (settings != defaults).then(|| (resource.name.clone(), settings))
    });
    StreamsSettings {
        is_enabled: protocols.contains(&"streams") && image.feature(feature_names::STREAMS) >= 1,
        max_size: given.get(broker::GROUP_STREAMS_MAX_SIZE),
        groups: groups.collect(),
        defaults,
    }
}

/// The settings with the values that a group has of its own.
fn overridden(
    mut settings: StreamsGroupSettings,
    own: &BTreeMap<String, String>,
) -> StreamsGroupSettings {
    let times = [
        (&mut settings.session_timeout_ms, one_group::STREAMS_SESSION_TIMEOUT_MS.name),
        (&mut settings.heartbeat_interval_ms, one_group::STREAMS_HEARTBEAT_INTERVAL_MS.name),
        (&mut settings.assignment_interval_ms, one_group::STREAMS_ASSIGNMENT_INTERVAL_MS.name),
        (&mut settings.task_offset_interval_ms, one_group::STREAMS_TASK_OFFSET_INTERVAL_MS.name),
        (
            &mut settings.initial_rebalance_delay_ms,
            one_group::STREAMS_INITIAL_REBALANCE_DELAY_MS.name,
        ),
    ];
    for (time, name) in times {
        set(time, own.get(name));
    }
    set(&mut settings.standby_replicas, own.get(one_group::STREAMS_NUM_STANDBY_REPLICAS.name));
    let lag = own.get(one_group::STREAMS_ACCEPTABLE_RECOVERY_LAG.name);
    set(&mut settings.acceptable_recovery_lag, lag);
    if let Some(tags) = own.get(one_group::STREAMS_RACK_AWARE_ASSIGNMENT_TAGS.name) {
        let tags = tags.split(',').map(str::trim).filter(|tag| !tag.is_empty());
        settings.rack_aware_tags = tags.map(str::to_owned).collect();
    }
    settings
}

fn set<Number: FromStr>(value: &mut Number, text: Option<&String>) {
    if let Some(number) = text.and_then(|text| text.trim().parse().ok()) {
        *value = number;
    }
}
