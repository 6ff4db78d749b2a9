//! The checks of a share group's own settings (Kafka class `GroupConfig`).

use std::collections::BTreeMap;

use crate::valid::split_list;
use crate::{Key, Settings, broker, one_group};

/// A group's setting, and the broker's settings for its lowest and its highest value.
const BOUNDS: [[Key; 3]; 6] = [
    [
        one_group::SHARE_HEARTBEAT_INTERVAL_MS.untyped(),
        broker::GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS.untyped(),
        broker::GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS.untyped(),
    ],
    [
        one_group::SHARE_SESSION_TIMEOUT_MS.untyped(),
        broker::GROUP_SHARE_MIN_SESSION_TIMEOUT_MS.untyped(),
        broker::GROUP_SHARE_MAX_SESSION_TIMEOUT_MS.untyped(),
    ],
    [
        one_group::SHARE_RECORD_LOCK_DURATION_MS.untyped(),
        broker::GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS.untyped(),
        broker::GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS.untyped(),
    ],
    [
        one_group::SHARE_DELIVERY_COUNT_LIMIT.untyped(),
        broker::GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT.untyped(),
        broker::GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT.untyped(),
    ],
    [
        one_group::SHARE_PARTITION_MAX_RECORD_LOCKS.untyped(),
        broker::GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS.untyped(),
        broker::GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS.untyped(),
    ],
    [
        one_group::SHARE_ASSIGNMENT_INTERVAL_MS.untyped(),
        broker::GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS.untyped(),
        broker::GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS.untyped(),
    ],
];

/// Checks the values that a group has for share groups, and returns the message of INVALID_CONFIG.
pub(crate) fn check(given: &Settings, own: &BTreeMap<String, String>) -> Result<(), String> {
    let number = |name: &str| own.get(name).and_then(|value| value.parse::<i64>().ok());
    let of_broker = |key: Key| given.text(key).parse::<i64>().unwrap_or_default();
    for [of_group, min, max] in BOUNDS {
        match number(of_group.name) {
            Some(value) if value < of_broker(min) => {
                return Err(format!("{of_group} must be greater than or equal to {min}"));
            }
            Some(value) if value > of_broker(max) => {
                return Err(format!("{of_group} must be less than or equal to {max}"));
            }
            _ => {}
        }
    }
    let session = one_group::SHARE_SESSION_TIMEOUT_MS;
    let heartbeat = one_group::SHARE_HEARTBEAT_INTERVAL_MS;
    let session_ms = number(session.name);
    let heartbeat_ms = number(heartbeat.name);
    if session_ms.or(heartbeat_ms).is_some()
        && session_ms.unwrap_or_else(|| given.get(broker::GROUP_SHARE_SESSION_TIMEOUT_MS))
            <= heartbeat_ms.unwrap_or_else(|| given.get(broker::GROUP_SHARE_HEARTBEAT_INTERVAL_MS))
    {
        return Err(format!("{session} must be greater than {heartbeat}"));
    }
    let redriven = one_group::MILLRACE_SHARE_REDRIVEN;
    let mut ranges = own.get(redriven.name).into_iter().flat_map(|text| split_list(text));
    if ranges.any(|range| range.split(':').count() != 3) {
        return Err(format!(
            "{redriven} must list ranges of the form TOPIC-ID:PARTITION:FIRST-LAST"
        ));
    }
    let topic = one_group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME;
    if own.get(topic.name).is_some_and(|name| name.starts_with("__")) {
        return Err(format!("{topic}: DLQ topic name must not start with '__'"));
    }
    Ok(())
}
