//! Which settings of a share group follow the source (MIRROR-23).

use std::collections::BTreeMap;

use millrace_client::admin::configs::ConfigEntry;

/// Settings by name.
pub type Values = BTreeMap<String, String>;

/// The beginnings of the settings of share groups.
const PREFIXES: [&str; 3] = ["share.", "errors.deadletterqueue.", "millrace.share.retry."];
/// These decide when a job is given up, so they are copied even if the group inherits them from its cluster.
const INHERITED: [&str; 2] = ["share.delivery.count.limit", "share.record.lock.duration.ms"];
/// The `ConfigSource` of a group's own setting.
const OF_GROUP: i8 = 8;

/// The values that the group must have here.
pub fn wanted(source: &[ConfigEntry]) -> Values {
    let copied = source.iter().filter(|entry| {
        let is_of_queues = PREFIXES.iter().any(|prefix| entry.name.starts_with(prefix));
        (is_of_queues && entry.config_source == OF_GROUP) || INHERITED.contains(&&*entry.name)
    });
    copied.filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?))).collect()
}

/// The settings to set, and those to delete. `noted` is what was last copied. A group that has moved keeps what an
/// operator has set here, and gets only what has changed at the source since.
pub fn changes(
    wanted: &Values,
    ours: &[ConfigEntry],
    noted: &Values,
    is_moved: bool,
) -> Vec<(String, Option<String>)> {
    let entry = |key: &str| ours.iter().find(|entry| entry.name == key);
    let is_own = |key: &str| entry(key).is_some_and(|entry| entry.config_source == OF_GROUP);
    let set = wanted.iter().filter(|(key, value)| {
        let is_kept = is_moved && noted.get(*key).map_or_else(|| is_own(key), |old| old == *value);
        !is_kept && entry(key).and_then(|entry| entry.value.as_ref()) != Some(*value)
    });
    let deleted = noted.keys().filter(|key| !wanted.contains_key(*key) && is_own(key));
    let set = set.map(|(key, value)| (key.clone(), Some(value.clone())));
    set.chain(deleted.map(|key| (key.clone(), None))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a group's own `NAME=VALUE`, with `share.` before the name.
    fn entries(words: &str) -> Vec<ConfigEntry> {
        let pairs = words.split(' ').filter_map(|word| word.split_once('='));
        let entries = pairs.map(|(name, value)| ConfigEntry {
            name: format!("share.{name}"),
            value: Some(value.to_owned()),
            config_source: OF_GROUP,
            ..Default::default()
        });
        entries.collect()
    }

    #[test]
    fn a_moved_group_gets_only_what_is_new() {
        for (source, ours, noted, is_moved, expected) in [
            ("a=1 b=2", "b=3 c=4", "", false, "a=1 b=2"),
            ("a=1", "", "a=1", false, "a=1"),
            ("a=1", "a=1 b=2 c=4", "a=1 b=2", false, "b="),
            ("a=1 b=2", "b=3", "", true, "a=1"),
            ("a=1 b=2", "b=3", "a=1 b=2", true, ""),
            ("a=2", "a=1", "a=1", true, "a=2"),
        ] {
            let [source, ours, noted] = [source, ours, noted].map(entries);
            let found = changes(&wanted(&source), &ours, &wanted(&noted), is_moved).into_iter();
            let words = found.map(|(key, value)| format!("{key}={}", value.unwrap_or_default()));
            assert_eq!(Vec::from_iter(words).join(" ").replace("share.", ""), expected);
        }
    }
}
