//! Which settings of a topic follow the source (MIRROR-11).

use std::collections::BTreeMap;

use millrace_client::admin::configs::ConfigEntry;
use millrace_model::map_of;

/// The settings that decide which records a topic takes and keeps. A mirror has the source's values,
/// also inherited ones, since the defaults of this cluster may differ.
const COPIED: [&str; 19] = [
    POLICY,
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    AFTER,
    BEFORE,
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    SEGMENT_BYTES,
    "segment.ms",
    TAKES_DEAD_LETTERS,
    MIN_INSYNC_REPLICAS,
    DURABILITY,
    UNCLEAN_ELECTION,
    RESTORE_TIME,
];
/// Retention counts from this time in a restored topic. Brokers describe it only if it is asked for by its name.
pub const RESTORE_TIME: &str = "millrace.restore.time.ms";
/// The settings of schema validation, with their defaults. Millrace describes them only if the topic sets them.
const VALIDATION: [(&str, &str); 6] = [
    ("confluent.key.schema.validation", "false"),
    ("confluent.key.subject.name.strategy", "TopicNameStrategy"),
    ("confluent.value.schema.validation", "false"),
    ("confluent.value.subject.name.strategy", "TopicNameStrategy"),
    ("millrace.schema.content.validation", "false"),
    ("millrace.schema.value.plain.json", "false"),
];
/// Whether share groups may write dead letters to a topic.
pub const TAKES_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const DURABILITY: &str = "millrace.durability";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
/// The settings that decide which old records a topic keeps.
pub const RETENTION: [&str; 3] = [POLICY, LIMITS[0], LIMITS[1]];
/// The limits of a topic's age and size.
pub const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];
const POLICY: &str = "cleanup.policy";
const AFTER: &str = "message.timestamp.after.max.ms";
const BEFORE: &str = "message.timestamp.before.max.ms";
/// Kafka before 3.6 has this for both directions.
const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const SEGMENT_BYTES: &str = "segment.bytes";
/// Kafka before 4.0 allows smaller segments.
const MIN_SEGMENT_BYTES: i64 = 1 << 20;
/// The `ConfigSource` of a topic's own setting.
const OF_TOPIC: i8 = 1;

/// The values that the mirror of a topic must have, as its own settings or as inherited ones. `here` gives the
/// value that a setting has in this cluster, which stays if it is safer than the source's.
pub fn wanted<'a>(
    source: &[ConfigEntry],
    overrides: &BTreeMap<String, String>,
    here: impl Fn(&str) -> Option<&'a str>,
) -> BTreeMap<String, String> {
    let value = |key: &str| text(source, key).map(str::to_owned);
    let copied = COPIED.into_iter().filter_map(|key| {
        let value = match key {
            AFTER | BEFORE => value(key).or_else(|| value(DIFFERENCE))?,
            SEGMENT_BYTES => value(key)?.parse::<i64>().ok()?.max(MIN_SEGMENT_BYTES).to_string(),
            _ => value(key)?,
        };
        let is_safer_here = here(key).is_some_and(|ours| safety(key, ours) > safety(key, &value));
        (!is_safer_here).then(|| (key.to_owned(), value))
    });
    let validation = VALIDATION.into_iter().filter_map(|(key, default)| {
        // A strategy may have its Java package before its name.
        let value = value(key).filter(|value| is_own(source, key) || !value.ends_with(default))?;
        Some((key.to_owned(), value))
    });
    map_of(copied.chain(validation).chain(overrides.clone()))
}

/// The settings of validation that a mirror has, and its source no longer does. Apache Kafka does not have these
/// settings at all, so a mirror of it keeps what an operator has set.
pub fn dropped(
    source: &[ConfigEntry],
    wanted: &BTreeMap<String, String>,
    ours: &[ConfigEntry],
) -> Vec<&'static str> {
    let is_known = |key| text(source, DURABILITY).is_some() || text(source, key).is_some();
    let keys = VALIDATION.into_iter().map(|(key, _)| key);
    keys.filter(|key| is_own(ours, key) && is_known(key) && !wanted.contains_key(*key)).collect()
}

/// A number that is higher for the safer values of a setting, and constant for settings that protect no record.
fn safety(key: &str, value: &str) -> i64 {
    let value = value.trim();
    match key {
        MIN_INSYNC_REPLICAS => value.parse().unwrap_or(0),
        DURABILITY => i64::from(value == "fsync"),
        UNCLEAN_ELECTION => i64::from(value.eq_ignore_ascii_case("false")),
        _ => 0,
    }
}

/// Whether a setting is the topic's own, and not inherited from its cluster.
pub fn is_own(settings: &[ConfigEntry], key: &str) -> bool {
    settings.iter().any(|entry| entry.name == key && entry.config_source == OF_TOPIC)
}

/// The topic's own settings that its mirror does not get, as a list of `NAME=VALUE`.
pub fn left_out(source: &[ConfigEntry], wanted: &BTreeMap<String, String>) -> String {
    let left = source.iter().filter(|entry| {
        let is_copied = wanted.contains_key(&entry.name) || COPIED.contains(&&*entry.name);
        entry.config_source == OF_TOPIC && !is_copied
    });
    let pairs =
        left.map(|entry| format!("{}={}", entry.name, entry.value.as_deref().unwrap_or_default()));
    Vec::from_iter(pairs).join(", ")
}

/// The setting by which a topic with the settings `ours` would lose records as a mirror of `source`.
pub fn keeps_less(
    source: &[ConfigEntry],
    overrides: &BTreeMap<String, String>,
    ours: &[ConfigEntry],
) -> Option<&'static str> {
    let new = |key: &str| overrides.get(key).map(String::as_str).or_else(|| text(source, key));
    let is_added = |word: &&str| has(new(POLICY), word) && !has(text(ours, POLICY), word);
    if ["delete", "compact"].iter().any(is_added) {
        return Some(POLICY);
    }
    LIMITS
        .into_iter()
        .find(|key| has(new(POLICY), "delete") && limit(new(key)) < limit(text(ours, key)))
}

/// Whether a topic's retention has no limit. `None` if it is only compacted.
pub fn is_unlimited(settings: &[ConfigEntry]) -> Option<bool> {
    has(text(settings, POLICY), "delete")
        .then(|| LIMITS.iter().all(|key| limit(text(settings, key)) == i64::MAX))
}

/// The setting that limits the age of the records which a topic takes, and its value.
pub fn age_limit(settings: &[ConfigEntry]) -> Option<(&'static str, i64)> {
    let is_checked = text(settings, "message.timestamp.type") != Some("LogAppendTime");
    let limits = [BEFORE, DIFFERENCE].map(|key| (key, limit(text(settings, key))));
    limits.into_iter().min_by_key(|(_, ms)| *ms).filter(|(_, ms)| is_checked && *ms < i64::MAX)
}

fn has(policy: Option<&str>, word: &str) -> bool {
    policy.is_some_and(|policy| policy.contains(word))
}

fn limit(value: Option<&str>) -> i64 {
    let given = value.and_then(|value| value.parse::<i64>().ok());
    given.filter(|limit| *limit >= 0).unwrap_or(i64::MAX)
}

fn text<'a>(settings: &'a [ConfigEntry], key: &str) -> Option<&'a str> {
    settings.iter().find(|entry| entry.name == key)?.value.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is `NAME=VALUE` for a topic's own setting, or `NAME:VALUE` for an inherited one.
    fn entries(words: &str) -> Vec<ConfigEntry> {
        let entries = words.split(' ').filter_map(|word| {
            let (name, value) = word.split_once(['=', ':'])?;
            Some(ConfigEntry {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                config_source: if word.contains('=') { OF_TOPIC } else { 5 },
                ..Default::default()
            })
        });
        entries.collect()
    }

    #[test]
    fn the_safer_value_wins_and_validation_follows() {
        const VALIDATES: &str = "confluent.value.schema.validation=true";
        for (source, ours, expected) in [
            ("min.insync.replicas:2", "min.insync.replicas:1", "min.insync.replicas=2"),
            ("min.insync.replicas=1", "min.insync.replicas:2", ""),
            ("millrace.durability:page-cache", "millrace.durability:fsync", ""),
            (
                "millrace.durability:fsync",
                "millrace.durability=page-cache",
                "millrace.durability=fsync",
            ),
            ("unclean.leader.election.enable=true", "unclean.leader.election.enable:false", ""),
            (VALIDATES, "", VALIDATES),
            ("confluent.key.subject.name.strategy:io.confluent.TopicNameStrategy", "", ""),
            ("", VALIDATES, ""),
            (
                "confluent.value.schema.validation:false",
                VALIDATES,
                "confluent.value.schema.validation",
            ),
        ] {
            let [source, ours] = [source, ours].map(entries);
            let wanted = wanted(&source, &BTreeMap::new(), |key| text(&ours, key));
            let set = wanted.iter().map(|(key, value)| format!("{key}={value}"));
            let removed = dropped(&source, &wanted, &ours).into_iter().map(str::to_owned);
            assert_eq!(Vec::from_iter(set.chain(removed)).join(" "), expected);
        }
    }
}
