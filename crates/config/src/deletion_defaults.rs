//! The defaults by which a broker deletes records, and the proof that they need.
//!
//! What one replica deletes, the others delete too. So one wrong or old properties file would cost records on all
//! of them. Each broker therefore registers these values of its file, and deletes only what the file of a second
//! broker would delete too. Settings of a topic and dynamic settings need no such proof: the metadata records them.

use millrace_host::properties::Properties;

use crate::keys::broker;
use crate::units::in_topics_unit;

/// The defaults of a file, by the names of a broker's settings. `value_of` gives the file's value, or else the table's.
pub(crate) fn of_file<'a>(value_of: impl Fn(&str) -> Option<&'a str>) -> Properties {
    let as_given = [
        broker::LOG_CLEANUP_POLICY.name,
        broker::LOG_RETENTION_BYTES.name,
        broker::LOG_CLEANER_MIN_COMPACTION_LAG_MS.name,
        broker::LOG_CLEANER_DELETE_RETENTION_MS.name,
        broker::OFFSETS_RETENTION_MINUTES.name,
        broker::LOG_MESSAGE_TIMESTAMP_TYPE.name,
    ];
    let entry = |name: &str| (name.to_owned(), value_of(name).unwrap_or_default().to_owned());
    let mut defaults = Properties::from(as_given.map(entry));
    let retention_ms = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"]
        .into_iter()
        .find_map(|name| Some(in_topics_unit(name, value_of(name)?)))
        .unwrap_or_default();
    defaults.insert(broker::LOG_RETENTION_MS.name.to_owned(), retention_ms);
    defaults
}

/// The values that replace those of `own` which delete more than the defaults of all `others`. A broker of an older
/// release has registered none, and does not count.
pub(crate) fn replacements(own: &Properties, others: &[&Properties]) -> Properties {
    let replacement = |(name, value): (&String, &String)| {
        let others =
            Vec::from_iter(others.iter().filter_map(|other| Some(other.get(name)?.as_str())));
        let confirmed = if name == broker::LOG_CLEANUP_POLICY.name {
            confirmed_policies(value, &others)
        } else if name == broker::LOG_MESSAGE_TIMESTAMP_TYPE.name {
            // It deletes nothing by itself; see `Settings::of_other_brokers`.
            None
        } else {
            confirmed_limit(value, &others)
        };
        confirmed.filter(|confirmed| confirmed != value).map(|confirmed| (name.clone(), confirmed))
    };
    own.iter().filter_map(replacement).collect()
}

/// The defaults that all `others` have, if those are at least two. So one wrong file has no say in them.
pub(crate) fn shared_by(others: &[&Properties]) -> Properties {
    let [first, _, ..] = others else { return Properties::new() };
    let mut shared = (*first).clone();
    shared.retain(|name, value| others.iter().all(|other| other.get(name) == Some(value)));
    shared
}

/// Those of the `own` policies that one of the `others` has too.
fn confirmed_policies(own: &str, others: &[&str]) -> Option<String> {
    let is_confirmed = |policy: &&str| {
        others.iter().flat_map(|other| other.split(',')).any(|other| other == *policy)
    };
    (!others.is_empty()).then(|| Vec::from_iter(own.split(',').filter(is_confirmed)).join(","))
}

/// The lowest limit of the `others`, if it keeps more than the `own` one. A negative limit keeps everything.
fn confirmed_limit(own: &str, others: &[&str]) -> Option<String> {
    let kept = |limit: &str| limit.parse().unwrap_or(u64::MAX);
    let lowest = others.iter().copied().min_by_key(|limit| kept(limit))?;
    (kept(lowest) > kept(own)).then(|| lowest.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    fn defaults(line: &str) -> Properties {
        let given = line.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        Settings::at_start(given.into_iter().collect(), None).deletion_defaults()
    }

    fn check(own: &str, others: &[&str], expected: &str) {
        let mut others = Vec::from_iter(others.iter().copied().map(defaults));
        // A broker of an older release.
        others.push(Properties::new());
        let found = replacements(&defaults(own), &Vec::from_iter(&others));
        let found = String::from_iter(found.iter().map(|(name, value)| format!("{name}={value}")));
        assert_eq!(found, expected, "{own}");
    }

    #[test]
    fn a_limit_holds_as_far_as_a_second_broker_has_it() {
        check("log.retention.ms=5", &[], "");
        check("log.retention.ms=5", &["", ""], "log.retention.ms=604800000");
        check("log.retention.ms=5", &["", "log.retention.minutes=1"], "log.retention.ms=60000");
        check("log.retention.hours=1", &["", "log.retention.minutes=60"], "");
        check("", &["", "log.retention.ms=5"], "");
        check("", &["log.retention.hours=-1"], "log.retention.ms=-1");
        check("log.retention.ms=-1", &[""], "");
        check("log.retention.bytes=0", &[""], "log.retention.bytes=-1");
        check("offsets.retention.minutes=1", &[""], "offsets.retention.minutes=10080");
    }

    #[test]
    fn one_file_has_no_say_in_what_the_others_share() {
        let compacting = defaults("log.cleanup.policy=compact");
        let policy = |others: &[&Properties]| shared_by(others).remove("log.cleanup.policy");
        assert_eq!(policy(&[&compacting]), None);
        assert_eq!(policy(&[&compacting, &defaults("")]), None);
        assert_eq!(policy(&[&compacting, &compacting]).as_deref(), Some("compact"));
    }

    #[test]
    fn settings_of_logs_are_taken_over_without_the_others() {
        let changes = [("log.retention.ms", "-1"), ("max.connections", "7")];
        let changes = Properties::from(changes.map(|(name, value)| (name.into(), value.into())));
        let before = Settings::default();
        let after = before.with_log_settings_of(&before.with_dynamic(&changes, &Properties::new()));
        assert_eq!(after.given_by_name("log.retention.ms"), Some("-1"));
        assert_eq!(after.given_by_name("max.connections"), None);
    }

    #[test]
    fn a_policy_holds_if_a_second_broker_has_it() {
        check("log.cleanup.policy=compact", &[], "");
        check("log.cleanup.policy=compact", &[""], "log.cleanup.policy=");
        check("log.cleanup.policy=compact,delete", &[""], "log.cleanup.policy=delete");
        check("log.cleanup.policy=compact,delete", &["log.cleanup.policy=delete,compact"], "");
        check("", &["", "log.cleanup.policy=compact"], "");
    }
}
