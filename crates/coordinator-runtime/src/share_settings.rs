//! The settings of share groups: the broker's, and those that single groups have in the image.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_config::{Key, Settings, broker, configs_of, duration_of_offset_reset, one_group};
use millrace_coordinator::group::share::{ShareSettings, ShareTimes};
use millrace_metadata::{Image, Resource, ResourceKind, feature_names};
use millrace_model::{Timestamp, special_timestamps};
use millrace_queue::Rules;

/// The default of `millrace.share.retry.delay.max.ms`.
const MAX_RETRY_DELAY_MS: i32 = 600_000;

/// A group's own values by name.
type Own = BTreeMap<String, String>;

/// The settings of one share group that leaders of partitions obey.
#[derive(Clone, Debug)]
pub struct QueueSettings {
    /// What the group's windows obey.
    pub rules: Rules,
    /// Whether `share.isolation.level` is `read_committed`.
    pub read_committed: bool,
    /// `errors.deadletterqueue.topic.name`.
    pub dead_letter_topic: Option<String>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_records: bool,
    /// `share.auto.offset.reset`.
    offset_reset: String,
}

/// The [`QueueSettings`] of all groups.
pub(crate) struct AllQueueSettings {
    default: Arc<QueueSettings>,
    groups: BTreeMap<String, Arc<QueueSettings>>,
}

impl AllQueueSettings {
    pub(crate) fn new(given: &Settings, image: &Image) -> AllQueueSettings {
        let level = image.feature(feature_names::SHARE);
        let read = |own: &Own| Arc::new(QueueSettings::new(given, own, level));
        let groups = groups(image).map(|(id, own)| (id.clone(), read(own)));
        AllQueueSettings { default: read(&Own::new()), groups: groups.collect() }
    }

    pub(crate) fn of(&self, group: &str) -> Arc<QueueSettings> {
        self.groups.get(group).unwrap_or(&self.default).clone()
    }
}

impl QueueSettings {
    /// The settings that `image` has for one group.
    pub(crate) fn of_group(given: &Settings, image: &Image, group: &str) -> QueueSettings {
        let resource = Resource { kind: ResourceKind::Group, name: group.to_owned() };
        QueueSettings::new(given, configs_of(image, &resource), image.feature(feature_names::SHARE))
    }

    fn new(given: &Settings, own: &Own, level: i16) -> QueueSettings {
        let text = |name: &str| own.get(name).map_or("", |value| value.trim());
        let is = |name: &str, value: &str| text(name).eq_ignore_ascii_case(value);
        let topic = text(one_group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name);
        let delivery_limit = number(own, one_group::SHARE_DELIVERY_COUNT_LIMIT)
            .unwrap_or_else(|| given.get(broker::GROUP_SHARE_DELIVERY_COUNT_LIMIT));
        let max_locks = number(own, one_group::SHARE_PARTITION_MAX_RECORD_LOCKS)
            .unwrap_or_else(|| given.get(broker::GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS));
        let rules = Rules {
            delivery_limit: delivery_limit.try_into().unwrap_or(i16::MAX / 2),
            max_locks: max_locks.into(),
            lock_duration_ms: number(own, one_group::SHARE_RECORD_LOCK_DURATION_MS)
                .unwrap_or_else(|| given.get(broker::GROUP_SHARE_RECORD_LOCK_DURATION_MS)),
            allows_renewal: !is(one_group::SHARE_RENEW_ACKNOWLEDGE_ENABLE.name, "false"),
            has_dead_letters: level >= 2 && !topic.is_empty(),
            retry_delay_ms: number(own, one_group::MILLRACE_SHARE_RETRY_DELAY_MS).unwrap_or(0),
            max_retry_delay_ms: number(own, one_group::MILLRACE_SHARE_RETRY_DELAY_MAX_MS)
                .unwrap_or(MAX_RETRY_DELAY_MS),
        };
        QueueSettings {
            rules,
            read_committed: is(one_group::SHARE_ISOLATION_LEVEL.name, "read_committed"),
            dead_letter_topic: (!topic.is_empty()).then(|| topic.to_owned()),
            copies_records: is(one_group::ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE.name, "true"),
            offset_reset: text(one_group::SHARE_AUTO_OFFSET_RESET.name).to_owned(),
        }
    }

    /// Where the group begins in a new topic, as a timestamp of ListOffsets.
    pub(crate) fn start_timestamp(&self, now: Timestamp) -> i64 {
        if self.offset_reset.eq_ignore_ascii_case("earliest") {
            return special_timestamps::EARLIEST;
        }
        duration_of_offset_reset(&self.offset_reset).map_or(special_timestamps::LATEST, |age| {
            now.get().saturating_sub(age.as_millis().try_into().unwrap_or(i64::MAX)).max(0)
        })
    }
}

/// The settings of share groups that their coordinator obeys.
pub(crate) fn share_settings(given: &Settings, image: &Image) -> ShareSettings {
    let times = |own: &Own| ShareTimes {
        session_timeout_ms: number(own, one_group::SHARE_SESSION_TIMEOUT_MS)
            .unwrap_or_else(|| given.get(broker::GROUP_SHARE_SESSION_TIMEOUT_MS)),
        heartbeat_interval_ms: number(own, one_group::SHARE_HEARTBEAT_INTERVAL_MS)
            .unwrap_or_else(|| given.get(broker::GROUP_SHARE_HEARTBEAT_INTERVAL_MS)),
        assignment_interval_ms: number(own, one_group::SHARE_ASSIGNMENT_INTERVAL_MS)
            .unwrap_or_else(|| given.get(broker::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS)),
    };
    ShareSettings {
        is_enabled: image.feature(feature_names::SHARE) >= 1,
        max_size: given.get(broker::GROUP_SHARE_MAX_SIZE),
        times: times(&Own::new()),
        groups: groups(image).map(|(id, own)| (id.clone(), times(own))).collect(),
    }
}

fn groups(image: &Image) -> impl Iterator<Item = (&String, &Own)> {
    let groups = image.configs().filter(|(resource, _)| resource.kind == ResourceKind::Group);
    groups.map(|(resource, own)| (&resource.name, &**own))
}

fn number<K>(own: &Own, key: Key<K>) -> Option<i32> {
    own.get(key.name)?.trim().parse().ok()
}
