//! Topic policies: limits for all topics with a name prefix.
//!
//! A policy is stored, sent and shown as a list of rules. Each rule has the name and the value of an option of
//! `millrace policies set`, such as `min-replicas` and `3`. Only this file parses them.

use millrace_model::TopicName;
use millrace_model::mqtt_topics::source_of_retained;
use millrace_model::policy_rules::{self as names, MAX_POLICY_RULES, MAX_POLICY_VALUE_BYTES};
use millrace_model::topic_names::is_fixed_own_topic;
use regex::bytes::{Regex, RegexBuilder};

/// The largest automaton of a pattern. Every node runs it for each new partition.
const MAX_PATTERN_BYTES: usize = 256 << 10;

/// The name and the value of a rule.
pub type Rule = (String, String);

/// The limits for the topics with one name prefix.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    name: String,
    rules: Vec<Rule>,
    prefix: String,
    excluded: Option<Regex>,
    name_pattern: Option<Regex>,
    pub(crate) min_replicas: Option<usize>,
    pub(crate) max_partitions: Option<usize>,
    pub(crate) max_total_partitions: Option<usize>,
    pub(crate) protects: bool,
    pub(crate) settings: Vec<SettingRule>,
}

/// A rule about one topic setting.
#[derive(Clone, Debug)]
pub(crate) struct SettingRule {
    pub setting: String,
    pub bound: Bound,
    /// The whole rule, such as `max retention.ms=86400000`.
    pub text: String,
}

/// The values that a [`SettingRule`] allows.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Bound {
    Min(f64),
    Max(f64),
    Required(String),
}

impl Policy {
    /// Parses the rules of a policy. The names of settings are not checked.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn new(name: String, rules: Vec<Rule>) -> Result<Policy, String> {
        if TopicName::new(&name).is_err() {
            return Err(format!(
                "The name of a policy must have 1 to 249 of the characters a-z, A-Z, 0-9, '.', '_' \
                 and '-', unlike {name:?}."
            ));
        }
        if rules.len() > MAX_POLICY_RULES {
            return Err(format!("A policy has at most {MAX_POLICY_RULES} rules."));
        }
        let mut policy = Policy { name, ..Policy::default() };
        for (rule, value) in rules {
            if value.len() > MAX_POLICY_VALUE_BYTES {
                return Err(format!("A rule has at most {MAX_POLICY_VALUE_BYTES} bytes."));
            }
            let added = policy.add(&rule, &value);
            added.map_err(|why| format!("The rule {rule} {value:?} is invalid: {why}."))?;
            policy.rules.push((rule, value));
        }
        match policy.value_of(names::PREFIX) {
            Some(_) => Ok(policy),
            None => Err("A policy needs a prefix; an empty one covers all topics.".to_owned()),
        }
    }

    /// The policy's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The rules, in the order in which they were given.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Whether the policy applies to the topic with this name.
    pub(crate) fn covers(&self, topic: &str) -> bool {
        let name = judged_name(topic);
        name.starts_with(&self.prefix)
            && !is_fixed_own_topic(topic)
            && self.excluded.as_ref().is_none_or(|pattern| !pattern.is_match(name.as_bytes()))
    }

    pub(crate) fn allows_name(&self, topic: &str) -> bool {
        let name = judged_name(topic).as_bytes();
        self.name_pattern.as_ref().is_none_or(|pattern| pattern.is_match(name))
    }

    /// The value of a rule that a policy has at most once.
    pub(crate) fn value_of(&self, rule: &str) -> Option<&str> {
        self.rules.iter().find(|(name, _)| name == rule).map(|(_, value)| value.as_str())
    }

    fn add(&mut self, rule: &str, value: &str) -> Result<(), String> {
        if names::OF_SETTINGS.contains(&rule) {
            return self.add_setting_rule(rule, value);
        }
        if self.value_of(rule).is_some() {
            return Err("it is given twice".to_owned());
        }
        let count = || match value.parse() {
            Ok(count @ 1..) => Ok(Some(count)),
            _ => Err("it needs a whole number above 0"),
        };
        match rule {
            names::PREFIX if TopicName::new(&format!("{value}x")).is_err() => {
                return Err("no topic name begins so; a prefix is plain text, without *".to_owned());
            }
            names::PREFIX => value.clone_into(&mut self.prefix),
            names::EXCLUDE => self.excluded = Some(whole_name_pattern(value)?),
            names::NAME_PATTERN => self.name_pattern = Some(whole_name_pattern(value)?),
            names::MIN_REPLICAS => self.min_replicas = count()?,
            names::MAX_PARTITIONS => self.max_partitions = count()?,
            names::MAX_TOTAL_PARTITIONS => self.max_total_partitions = count()?,
            names::PROTECT if value.is_empty() => self.protects = true,
            names::PROTECT => return Err("it takes no value".to_owned()),
            _ => return Err("there is no such rule".to_owned()),
        }
        Ok(())
    }

    fn add_setting_rule(&mut self, rule: &str, text: &str) -> Result<(), String> {
        let (setting, value) = text.split_once('=').ok_or("it needs the form NAME=VALUE")?;
        let limit = || amount(value).ok_or("the setting is not a number; use require instead");
        let bound = match rule {
            names::MIN => Bound::Min(limit()?),
            names::MAX => Bound::Max(limit()?),
            _ => Bound::Required(value.to_owned()),
        };
        for other in self.settings.iter().filter(|other| other.setting == setting) {
            match (&bound, &other.bound) {
                (Bound::Min(min), Bound::Max(max)) | (Bound::Max(max), Bound::Min(min))
                    if min <= max => {}
                _ => return Err(format!("it conflicts with the rule {}", other.text)),
            }
        }
        let text = format!("{rule} {text}");
        self.settings.push(SettingRule { setting: setting.to_owned(), bound, text });
        Ok(())
    }
}

impl PartialEq for Policy {
    fn eq(&self, other: &Policy) -> bool {
        self.name == other.name && self.rules == other.rules
    }
}

impl Eq for Policy {}

/// The name by which policies select a topic. The copies of retained MQTT messages have the permissions of their
/// topic, so they must have its policies too.
pub(crate) fn judged_name(topic: &str) -> &str {
    source_of_retained(topic).unwrap_or(topic)
}

/// The value of a numeric setting. Brokers take any negative limit, not only -1, as unlimited.
pub(crate) fn amount(value: &str) -> Option<f64> {
    let number = value.trim().parse().ok().filter(|number: &f64| number.is_finite())?;
    Some(if number < 0.0 { f64::INFINITY } else { number })
}

fn whole_name_pattern(pattern: &str) -> Result<Regex, String> {
    let compile = |text: &str| {
        let compiled = RegexBuilder::new(text).unicode(false).size_limit(MAX_PATTERN_BYTES).build();
        compiled.map_err(|error| {
            let error = error.to_string();
            let cause = error.lines().next_back().unwrap_or_default().trim_start_matches("error: ");
            format!("it is not a regular expression such as '.*-changelog' ({cause})")
        })
    };
    // A pattern such as `a)|(b` would escape from the anchors.
    compile(pattern)?;
    compile(&format!("^(?:{pattern})$"))
}
