//! The options that choose what is saved or restored.

use std::fmt;

use clap::{Args, ValueEnum};
use millrace_command_support::failure::Failure;
use millrace_command_support::topic_filter::covers;
use regex::Regex;
use serde::{Deserialize, Serialize};

/// The chosen topics and kinds of state.
#[derive(Args, Debug)]
pub struct Selection {
    /// Only the topics whose whole name matches; may be repeated
    #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
    topic: Vec<Pattern>,
    /// Exclude the topics whose whole name matches; may be repeated
    #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
    exclude: Vec<Pattern>,
    /// What to exclude
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PART,...")]
    skip: Vec<StateKind>,
}

/// A kind of state beside topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StateKind {
    /// The committed offsets of groups
    Groups,
    /// The settings of the cluster, of groups and of client metrics
    Settings,
    /// The quotas of clients
    Quotas,
    /// The ACLs
    Acls,
    /// The topic policies
    Policies,
}

impl StateKind {
    /// All kinds.
    pub const ALL: [StateKind; 5] = [
        StateKind::Groups,
        StateKind::Settings,
        StateKind::Quotas,
        StateKind::Acls,
        StateKind::Policies,
    ];

    /// The part's name in a sentence.
    pub fn name(self) -> &'static str {
        match self {
            StateKind::Groups => "groups",
            StateKind::Settings => "settings",
            StateKind::Quotas => "quotas",
            StateKind::Acls => "ACLs",
            StateKind::Policies => "topic policies",
        }
    }
}

/// A regular expression over whole names.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    whole: Regex,
}

impl Pattern {
    /// Reads the value of an option.
    pub fn parse(text: &str) -> Result<Pattern, regex::Error> {
        Ok(Pattern { text: text.to_owned(), whole: Regex::new(&format!("^(?:{text})$"))? })
    }

    /// Whether the whole name matches.
    pub fn matches(&self, name: &str) -> bool {
        self.whole.is_match(name)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Selection {
    /// Whether `--topic` is given.
    pub fn names_topics(&self) -> bool {
        !self.topic.is_empty()
    }

    /// Whether this topic is chosen.
    pub fn has_topic(&self, name: &str) -> bool {
        let matches = |patterns: &[Pattern]| {
            covers(name, |name| patterns.iter().any(|pattern| pattern.matches(name)))
        };
        (self.topic.is_empty() || matches(&self.topic)) && !matches(&self.exclude)
    }

    /// Whether this part is chosen.
    pub fn has(&self, part: StateKind) -> bool {
        !self.skip.contains(&part)
    }

    /// Refuses a `--topic` that matches none of the names in `place`.
    pub fn check(&self, names: &[&str], place: &str) -> Result<(), Failure> {
        match self.topic.iter().find(|pattern| !names.iter().any(|name| pattern.matches(name))) {
            Some(pattern) => {
                Err(Failure::new(format!("--topic {pattern} matches no topic of {place}")))
            }
            None => Ok(()),
        }
    }
}

/// Words the failure of a part, whose name for `--skip` is `part`.
pub fn or_skip(part: &str) -> impl FnOnce(Failure) -> Failure {
    move |failure| {
        Failure::new(format!(
            "{failure}; fix that, or add --skip {part} to continue without the {part}"
        ))
    }
}
