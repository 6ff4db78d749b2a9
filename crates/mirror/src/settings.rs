//! What the file of a mirror says, apart from the properties of its two clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_command_support::mirror_notes::TOPIC_PREFIX;
use millrace_command_support::topic_filter::{TopicFilter, covers};
use millrace_model::mqtt_topics::{REJECTED, source_of_retained};
use millrace_model::topic_names::{CLUSTER_METADATA, INTERNAL};
use millrace_model::{MirrorOf, TopicName};
use millrace_protocol::hash::murmur2;

use crate::core::topic_settings::LIMITS;
use crate::error::{Error, Result};
use crate::limits::{INTERVAL_MS, INTERVALS_MS, MAX_NAME_BYTES, Times};

/// The keys that a misspelt one may mean.
const KEYS: [&str; 12] = [
    "name",
    "topics",
    "exclude",
    "groups",
    "groups.exclude",
    "acls",
    "quotas",
    "prefix",
    "replication.factor",
    "interval.ms",
    "source.bootstrap.servers",
    "target.bootstrap.servers",
];
/// Kafka keeps the state of its tiers in this topic, and does not call it internal.
const KAFKAS_TIERS: &str = "__remote_log_metadata";

/// The settings of one mirror.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(crate) name: String,
    /// `None` stands for all topics.
    pub(crate) topics: Option<Arc<TopicFilter>>,
    /// The alternatives of which `topics` consists.
    pub(crate) listed_topics: Arc<[Alternative]>,
    exclude: Option<Arc<TopicFilter>>,
    /// The alternatives of which `exclude` consists.
    pub(crate) listed_exclusions: Arc<[Alternative]>,
    /// `None` stands for no groups.
    pub(crate) groups: Option<Arc<TopicFilter>>,
    excluded_groups: Option<Arc<TopicFilter>>,
    pub(crate) copies_acls: bool,
    pub(crate) copies_quotas: bool,
    pub(crate) prefix: String,
    pub(crate) replication_factor: Option<i16>,
    /// The settings that each topic gets in place of the source's.
    pub(crate) overrides: BTreeMap<String, String>,
    pub(crate) times: Times,
    /// A hash of the lines that choose the topics. Only processes with the same one share partitions.
    pub(crate) choice: String,
}

/// One of the names or patterns that an expression lists.
#[derive(Debug)]
pub struct Alternative {
    pub text: String,
    pub filter: TopicFilter,
    /// What the writer probably meant, if the text looks like a shell pattern, a list or a name with a comment.
    meant: Option<TopicFilter>,
}

impl Alternative {
    /// Splits an expression at the commas and bars that are outside of all brackets.
    fn all_of(expression: &str) -> Arc<[Alternative]> {
        let mut depth = 0;
        let parts = expression.trim_matches(['"', '\'']).split(|letter| {
            depth += i32::from("([{".contains(letter)) - i32::from(")]}".contains(letter));
            depth == 0 && ",|".contains(letter)
        });
        let alternatives =
            parts.map(str::trim).filter(|part| !part.is_empty()).filter_map(|part| {
                Some(Alternative {
                    text: part.replace("\\.", "."),
                    filter: TopicFilter::new(part).ok()?,
                    meant: probable_meaning(part),
                })
            });
        // A flag such as (?i) applies to the later alternatives too.
        alternatives.filter(|_| !expression.starts_with("(?")).collect()
    }

    /// Whether it stands for one topic.
    pub fn is_name(&self) -> bool {
        !self.text.contains(['*', '+', '?', '[', '(', '{', '\\'])
    }

    /// Whether it looks like something other than a regular expression.
    pub fn is_doubtful(&self) -> bool {
        self.meant.is_some()
    }

    /// Whether it is doubtful, and its writer probably meant this topic.
    pub fn may_mean(&self, name: &str) -> bool {
        self.meant.as_ref().is_some_and(|meant| covers(name, |name| meant.matches(name)))
    }
}

/// Reads `a;b` and `a b` as lists, `a # b` as a name with a comment, and `a*` as a shell pattern. `None` for a text
/// that has none of these forms.
fn probable_meaning(part: &str) -> Option<TopicFilter> {
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let without_comment = part.split(['#', '/']).next().unwrap_or_default();
    if without_comment.contains(['[', '(', '{']) && without_comment == part {
        return None;
    }
    let words = without_comment.split([';', ':', ' ', '"', '\'']).filter(|word| !word.is_empty());
    let words = words.map(|word| {
        let is_shell_pattern = word.chars().all(|letter| is_in_name(letter) || letter == '*');
        if is_shell_pattern { word.replace(".*", "*").replace('*', ".*") } else { word.to_owned() }
    });
    let meant = Vec::from_iter(words).join("|");
    if meant == part { None } else { TopicFilter::new(&meant).ok() }
}

impl Settings {
    /// Reads the properties of a file with this name.
    ///
    /// # Errors
    /// For an unknown key, a wrong value, and keys that exclude each other.
    pub fn read(name: &str, given: &BTreeMap<String, String>) -> Result<Settings> {
        let choice = ["topics", "exclude", "prefix"]
            .map(|key| given.get(key).map_or("", |value| value.trim()));
        let mut settings = Settings {
            name: name.to_owned(),
            topics: None,
            listed_topics: Arc::default(),
            exclude: None,
            listed_exclusions: Arc::default(),
            groups: None,
            excluded_groups: None,
            copies_acls: false,
            copies_quotas: false,
            prefix: String::new(),
            replication_factor: None,
            overrides: BTreeMap::new(),
            choice: format!("{:08x}", murmur2(choice.join("\n").as_bytes())),
            times: Times::of(Duration::from_millis(INTERVAL_MS)),
        };
        for (key, value) in given {
            settings.set(key, &value.trim().replace(char::is_whitespace, " "))?;
        }
        let name = &settings.name;
        if TopicName::new(name).is_err() || name.len() > MAX_NAME_BYTES {
            return Err(Error::refusal(format!(
                "'{name}' is not a valid mirror name; set name to at most {MAX_NAME_BYTES} \
                 letters, digits, dots, dashes and underscores"
            )));
        }
        if !settings.prefix.is_empty() && (settings.groups.is_some() || settings.copies_acls) {
            return Err(Error::refusal(
                "prefix renames topics, so groups and ACLs cannot be copied; remove prefix, or \
                 groups and acls",
            ));
        }
        if settings.prefix.is_empty() && !given.contains_key("groups") {
            settings.set("groups", "(?s).*")?;
        }
        // The source's other limit would delete what this retention is to keep.
        if settings.has_own_retention() {
            for key in LIMITS {
                settings.overrides.entry(key.to_owned()).or_insert_with(|| "-1".to_owned());
            }
        }
        Ok(settings)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let wrong = |wanted: &str| Error::refusal(format!("{key} is '{value}'; expected {wanted}"));
        let expression =
            || wrong("a regular expression that matches whole names, such as orders|billing-.*");
        let filter = || {
            (!value.is_empty())
                .then(|| TopicFilter::new(value).map(Arc::new).map_err(|_| expression()))
                .transpose()
        };
        let flag =
            || value.to_ascii_lowercase().parse::<bool>().map_err(|_| wrong("true or false"));
        match key {
            "name" => self.name = value.to_owned(),
            "topics" => {
                self.topics = Some(filter()?.ok_or_else(expression)?);
                self.listed_topics = Alternative::all_of(value);
            }
            "exclude" => {
                self.exclude = filter()?;
                self.listed_exclusions = Alternative::all_of(value);
            }
            "groups" => self.groups = filter()?,
            "groups.exclude" => self.excluded_groups = filter()?,
            "acls" => self.copies_acls = flag()?,
            "quotas" => self.copies_quotas = flag()?,
            "prefix" if TopicName::new(&format!("{value}t")).is_err() || is_internal(value) => {
                return Err(wrong("the beginning of an ordinary topic's name, such as old."));
            }
            "prefix" => self.prefix = value.to_owned(),
            "replication.factor" => {
                let factor = value.parse::<i16>().ok().filter(|factor| *factor > 0);
                self.replication_factor =
                    Some(factor.ok_or_else(|| wrong("a number of at least 1"))?);
            }
            "interval.ms" => {
                let ms = value.parse().ok().filter(|ms| INTERVALS_MS.contains(ms));
                let range =
                    format!("a number from {} to {}", INTERVALS_MS.start(), INTERVALS_MS.end());
                self.times = Times::of(Duration::from_millis(ms.ok_or_else(|| wrong(&range))?));
            }
            _ => {
                let name = key.strip_prefix("topic.").filter(|name| *name != MirrorOf::SETTING);
                self.overrides
                    .insert(name.ok_or_else(|| unknown(key))?.to_owned(), value.to_owned());
            }
        }
        Ok(())
    }

    /// Whether the source's topic of this name is to be copied.
    pub(crate) fn has_topic(&self, name: &str) -> bool {
        // With a prefix, the copies of retained MQTT messages would escape the ACLs and the erasures of their topic.
        !is_internal(name)
            && (self.prefix.is_empty() || source_of_retained(name).is_none())
            && self.topics.as_ref().is_none_or(|topics| covers(name, |name| topics.matches(name)))
            && !self.is_excluded(name)
    }

    /// Whether `exclude` matches a name at the source.
    pub(crate) fn is_excluded(&self, name: &str) -> bool {
        self.exclude.as_ref().is_some_and(|exclude| covers(name, |name| exclude.matches(name)))
    }

    /// The parts of `exclude` that are mistakes, unless they match a topic.
    pub(crate) fn doubtful_exclusions(&self) -> Vec<&Alternative> {
        self.listed_exclusions.iter().filter(|part| part.is_doubtful()).collect()
    }

    /// The replication factor that the file states in place of the source's.
    pub(crate) fn stated_factor(&self) -> Option<usize> {
        self.replication_factor.map(|factor| factor.unsigned_abs().into())
    }

    /// Whether the positions of this group are to be copied.
    pub(crate) fn has_group(&self, id: &str) -> bool {
        self.groups.as_ref().is_some_and(|groups| groups.matches(id))
            && !self.excluded_groups.as_ref().is_some_and(|excluded| excluded.matches(id))
    }

    /// Whether ACLs or quotas are to be copied.
    pub(crate) fn copies_rights(&self) -> bool {
        self.copies_acls || self.copies_quotas
    }

    /// The name here of a topic of the source.
    pub(crate) fn name_here(&self, source_name: &str) -> String {
        format!("{}{source_name}", self.prefix)
    }

    /// Whether the mirrors have a retention of their own, and so keep what the source deletes.
    pub(crate) fn has_own_retention(&self) -> bool {
        self.overrides.keys().any(|key| key.starts_with("retention."))
    }
}

/// Whether a topic holds the state of its cluster or of a mirror.
pub fn is_internal(name: &str) -> bool {
    INTERNAL.contains(&name)
        || [CLUSTER_METADATA, KAFKAS_TIERS, REJECTED].contains(&name)
        || name.starts_with(TOPIC_PREFIX)
}

fn unknown(key: &str) -> Error {
    let lower = key.to_lowercase();
    let advice = match KEYS.iter().find(|known| strsim::damerau_levenshtein(known, &lower) <= 2) {
        Some(known) => format!("did you mean {known}?"),
        None => {
            "put source., target. or topic. before the settings of clients and topics".to_owned()
        }
    };
    Error::refusal(format!("{key} is not a mirror setting; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Settings> {
        Settings::read("old", &millrace_host::properties::parse(text.as_bytes()).unwrap())
    }

    #[test]
    fn a_wrong_line_gets_one_sentence() {
        for (text, expected) in [
            ("Topic=a", "did you mean topics?"),
            ("retention.ms=1", "put source., target. or topic."),
            ("topics=*(", "expected a regular expression"),
            ("topics=", "expected a regular expression"),
            ("acls=yes", "expected true or false"),
            ("interval.ms=0", "from 100 to 60000"),
            ("replication.factor=-1", "at least 1"),
            ("name=a:b", "is not a valid mirror name"),
            ("prefix=a/", "the beginning of"),
            ("prefix=a.\nacls=true", "remove prefix"),
            ("topic.millrace.mirror.of=x", "is not a mirror setting"),
        ] {
            let said = read(text).unwrap_err().to_string();
            assert!(said.contains(expected), "{text}: {said}");
        }
    }

    #[test]
    fn the_listed_topics_are_names_or_patterns() {
        for (topics, expected) in [
            ("a, b.v1|c-.*,", "name a, name b.v1, pattern c-.*"),
            ("x-(a|b),y[,z]", "pattern x-(a|b), pattern y[,z]"),
            ("a|b # only these", "name a, name b # only these"),
            ("(?i)a|b", ""),
        ] {
            let settings = read(&format!("topics={topics}")).unwrap();
            let parts = settings.listed_topics.iter().map(|part| {
                format!("{} {}", if part.is_name() { "name" } else { "pattern" }, part.text)
            });
            assert_eq!(Vec::from_iter(parts).join(", "), expected);
        }
    }

    #[test]
    fn a_list_a_comment_and_a_shell_pattern_are_doubtful_exclusions() {
        for (exclude, expected) in [
            ("orders;lines", Some([true, true])),
            ("orders lines", Some([true, true])),
            ("orders # not the lines (yet)", Some([true, false])),
            ("tmp-.*; lines", Some([false, true])),
            ("order*", Some([true, false])),
            ("orders, lines", None),
            ("order.*|l[a-z]*|x\\\\d*|(?:a)", None),
        ] {
            let settings = read(&format!("exclude={exclude}")).unwrap();
            let doubtful = settings.doubtful_exclusions();
            let meant =
                doubtful.first().map(|part| ["orders", "lines"].map(|name| part.may_mean(name)));
            assert_eq!(meant, expected, "{exclude}");
        }
    }

    #[test]
    fn internal_and_excluded_topics_are_left_out() {
        let settings = read("exclude = a,\tb \r\nacls= TRUE \r\n").unwrap();
        let names = ["a", "b", "ab", "_schemas", "__consumer_offsets", "_mirror-x"];
        assert_eq!(
            names.map(|name| settings.has_topic(name)),
            [false, false, true, true, false, false]
        );
        assert!(settings.copies_acls && settings.has_group("any group"));
        assert!(
            !read("prefix=old.").unwrap().has_group("g")
                && !read("groups=").unwrap().has_group("g")
        );
    }
}
