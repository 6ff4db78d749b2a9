//! The topics in which brokers keep their own state, and the changes that would break them.
//!
//! Kafka accepts most of these changes. Here every decision about a topic asks this file first, so no
//! client, tool or console can get around it. Only what a request changes is judged, so a topic that
//! has a harmful setting already can be put right, and its other settings can change meanwhile.

use std::collections::BTreeMap;

use millrace_model::limits::{MIN_INTERNAL_MESSAGE_BYTES, MIN_INTERNAL_TIMESTAMP_AGE_MS};
use millrace_model::topic_names::{
    GROUP_OFFSETS, INTERNAL, REGISTRY_MARK, SCHEMAS, SHARE_GROUP_STATE, TRANSACTION_STATE,
};
use millrace_model::{ErrorCode, TopicName};

use super::Refusal;

/// Each internal topic, and what it holds.
const TOPICS: [(&str, &str); INTERNAL.len()] = [
    (GROUP_OFFSETS, "the offsets of consumer groups"),
    (TRANSACTION_STATE, "the state of transactions"),
    (SHARE_GROUP_STATE, "the state of share groups"),
];

const CLEANUP_POLICY: &str = "cleanup.policy";
const COMPACT: &str = "compact";

/// The settings for which some values break an internal topic.
pub const GUARDED_SETTINGS: [GuardedSetting; 4] = [
    GuardedSetting {
        name: CLEANUP_POLICY,
        minimum: None,
        harm: "retention would delete records that are still in use, or the topic would grow for ever",
    },
    GuardedSetting {
        name: "max.message.bytes",
        minimum: Some(MIN_INTERNAL_MESSAGE_BYTES),
        harm: "the coordinators could not write large records",
    },
    GuardedSetting {
        name: "max.decompressed.message.bytes",
        minimum: Some(MIN_INTERNAL_MESSAGE_BYTES),
        harm: "the coordinators could not write large records, and compaction would stop at them",
    },
    GuardedSetting {
        name: "message.timestamp.before.max.ms",
        minimum: Some(MIN_INTERNAL_TIMESTAMP_AGE_MS),
        harm: "a busy broker would refuse the records of its own coordinators",
    },
];

/// A topic setting, and the values that an internal topic may have for it.
#[derive(Clone, Copy, Debug)]
pub struct GuardedSetting {
    /// The setting's name.
    pub name: &'static str,
    /// The smallest value; `None` for the cleanup policy, which must be `compact`.
    minimum: Option<i64>,
    harm: &'static str,
}

impl GuardedSetting {
    /// Whether an internal topic works with this value.
    pub fn allows(&self, value: &str) -> bool {
        match self.minimum {
            Some(minimum) => value.trim().parse().is_ok_and(|number: i64| number >= minimum),
            None => value.trim() == COMPACT,
        }
    }

    /// The value that an internal topic has in place of a broker's default that it may not have.
    pub fn safe_value(&self) -> String {
        self.minimum.map_or_else(|| COMPACT.to_owned(), |minimum| minimum.to_string())
    }
}

/// Whether only coordinators write to this topic.
pub fn is_internal(topic: &str) -> bool {
    content_of(topic).is_some()
}

/// Whether [`GUARDED_SETTINGS`] hold for a topic with these settings: it is internal, or the schema registry's.
pub fn is_guarded(topic: &str, settings: &BTreeMap<String, String>) -> bool {
    is_internal(topic) || (topic == SCHEMAS && super::tiers::is_true(settings, REGISTRY_MARK))
}

fn content_of(topic: &str) -> Option<&'static str> {
    TOPICS.iter().find(|(name, _)| *name == topic).map(|(_, content)| *content)
}

/// Refuses a name that differs from an internal topic's only in dots and underscores. Brokers could
/// not create the internal topic beside it.
pub(crate) fn check_new_name(name: &TopicName) -> Result<(), Refusal> {
    let key = name.collision_key();
    if is_internal(name.as_str()) || !is_internal(&key) {
        return Ok(());
    }
    let why =
        format!("Topic '{name}' collides with the internal topic {key}; choose another name.");
    Err(Refusal::new(ErrorCode::InvalidTopicException, why))
}

/// The settings that a new topic gets: those that are asked for, and compaction if it is internal.
pub(crate) fn initial_settings(
    topic: &str,
    asked: &[(String, Option<String>)],
) -> Vec<(String, Option<String>)> {
    let mut settings = asked.to_vec();
    if is_internal(topic) && asked.iter().all(|(name, _)| name != CLEANUP_POLICY) {
        settings.push((CLEANUP_POLICY.to_owned(), Some(COMPACT.to_owned())));
    }
    settings
}

/// Refuses to delete an internal topic.
pub(crate) fn check_deletion(topic: &str) -> Result<(), Refusal> {
    let Some(content) = content_of(topic) else { return Ok(()) };
    let why = format!(
        "The internal topic {topic} cannot be deleted, because it holds {content}; to change its \
         replicas, reassign its partitions."
    );
    Err(Refusal::new(ErrorCode::InvalidTopicException, why))
}

/// Refuses more partitions for an internal topic.
pub(crate) fn check_more_partitions(topic: &str) -> Result<(), Refusal> {
    let Some(content) = content_of(topic) else { return Ok(()) };
    let why = format!(
        "The partitions of the internal topic {topic} are fixed, because brokers find {content} by \
         their number; to spread the load, reassign the partitions."
    );
    Err(Refusal::new(ErrorCode::InvalidPartitions, why))
}

/// Refuses a change of a topic's own settings from `before` to `after` that breaks an internal topic.
pub(crate) fn check_settings(
    topic: &str,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    if !is_guarded(topic, before) && !is_guarded(topic, after) {
        return Ok(());
    }
    let is_changed = |name: &str| before.get(name) != after.get(name) || !is_guarded(topic, before);
    for setting in GUARDED_SETTINGS.iter().filter(|setting| is_changed(setting.name)) {
        let GuardedSetting { name, minimum, harm } = *setting;
        // A broker of an older version would inherit `log.cleanup.policy`, so the policy stays set.
        if after.get(name).map_or_else(|| minimum.is_some(), |value| setting.allows(value)) {
            continue;
        }
        let relation = if minimum.is_some() { " of at least " } else { "=" };
        let why = format!(
            "The internal topic {topic} needs {name}{relation}{}; otherwise {harm}.",
            setting.safe_value()
        );
        return Err(Refusal::new(ErrorCode::InvalidConfig, why));
    }
    let deletes = after.get(CLEANUP_POLICY).is_some_and(|policy| policy.contains("delete"));
    let limits =
        |name: &&str| is_changed(name) && after.get(*name).is_none_or(|value| value.trim() != "-1");
    match ["retention.ms", "retention.bytes"].into_iter().find(limits) {
        Some(name) if deletes => {
            let why = format!(
                "With this {name} the internal topic {topic} could lose records that are still in \
                 use; set {CLEANUP_POLICY}={COMPACT} first."
            );
            Err(Refusal::new(ErrorCode::InvalidConfig, why))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the settings of an internal topic may change so. Settings are `name=value` words.
    fn may_change(before: &str, after: &str) -> bool {
        let settings = |words: &str| {
            let pairs = words.split_whitespace().filter_map(|word| word.split_once('='));
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        check_settings(GROUP_OFFSETS, &settings(before), &settings(after)).is_ok()
    }

    #[test]
    fn harmful_settings_can_be_put_right_one_by_one_but_not_made_worse() {
        let harmful = "cleanup.policy=delete max.message.bytes=100";
        assert!(may_change(harmful, "cleanup.policy=compact max.message.bytes=100"));
        assert!(may_change(harmful, "cleanup.policy=delete"));
        assert!(may_change(harmful, &format!("{harmful} min.insync.replicas=2")));
        assert!(may_change(harmful, &format!("{harmful} retention.ms=-1")));
        assert!(may_change(harmful, "cleanup.policy=compact retention.ms=1"));
        assert!(!may_change(harmful, &format!("{harmful} retention.ms=1")));
        assert!(!may_change(&format!("{harmful} retention.bytes=-1"), harmful));
        assert!(!may_change(harmful, "cleanup.policy=delete max.message.bytes=50"));
    }
}
