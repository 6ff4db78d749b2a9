//! Measures how far topics are from the rules of their policies.
//!
//! Each rule gives a topic an *excess*, which is 0 if the topic follows the rule. A change is refused only if it raises
//! an excess. So a topic that is older than its policy keeps working, and can be put right step by step.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use millrace_model::topic_names::is_own_topic;
use millrace_model::{TopicName, policy_rules as names, set_of};

use crate::config::Resource;
use crate::decide::ConfigRules;
use crate::image::{Image, Topic};
use crate::policy::{Bound, Policy, SettingRule, amount};

type Settings = BTreeMap<String, String>;

/// The value of `local.retention.ms` and `local.retention.bytes` that stands for the total retention.
const SAME_AS_TOTAL: &str = "-2";

/// A rule that a topic breaks, or that all topics of a policy break together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The topic's name; empty for a rule about all topics together.
    pub topic: String,
    /// The rule, such as `min-replicas 3`.
    pub rule: String,
    /// What breaks the rule, such as `1 replica(s)`.
    pub found: String,
}

impl Violation {
    /// The violation of a rule that a policy has at most once.
    pub(super) fn of(policy: &Policy, rule: &str, topic: &str, found: String) -> Violation {
        let rule = format!("{rule} {}", policy.value_of(rule).unwrap_or_default());
        Violation { topic: topic.to_owned(), rule, found }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}, against the rule \"{}\"", self.found, self.rule)
    }
}

/// Judges the settings of topics, with the defaults of one image.
pub(super) struct Judge<'a> {
    rules: &'a dyn ConfigRules,
    image: Image,
    /// What topics inherit, by the name of the setting.
    inherited: RefCell<BTreeMap<String, Rc<[String]>>>,
}

impl<'a> Judge<'a> {
    pub fn new(rules: &'a dyn ConfigRules, image: &Image) -> Judge<'a> {
        Judge { rules, image: image.clone(), inherited: RefCell::default() }
    }

    /// The excess of a topic with these `own` settings. If brokers have different defaults, the worst one counts.
    pub fn excess(&self, rule: &SettingRule, own: &Settings) -> f64 {
        self.worst(rule, own).0
    }

    /// The violation of a rule whose [`Judge::excess`] is above 0.
    pub fn violation(&self, rule: &SettingRule, topic: &str, own: &Settings) -> Violation {
        let SettingRule { setting, text, .. } = rule;
        let value = self.worst(rule, own).1;
        let found = if self.is_without_cleanup(setting, own) {
            "an empty cleanup.policy, which keeps records for ever".to_owned()
        } else {
            let meaning = if amount(&value) == Some(f64::INFINITY) { " (unlimited)" } else { "" };
            let origin = if own.contains_key(setting) { "" } else { " by the cluster's default" };
            format!("{setting}={value}{meaning}{origin}")
        };
        Violation { topic: topic.to_owned(), rule: text.clone(), found }
    }

    /// Whether topics inherit the same values as under `other`, as far as `rule` depends on them.
    pub fn inherits_like(&self, other: &Judge<'_>, rule: &SettingRule) -> bool {
        let total = rule.setting.strip_prefix("local.");
        let mut settings = [rule.setting.as_str(), "cleanup.policy"].into_iter().chain(total);
        settings.all(|setting| self.inherited(setting) == other.inherited(setting))
    }

    fn worst(&self, rule: &SettingRule, own: &Settings) -> (f64, String) {
        let mut worst = (0.0, String::new());
        for value in self.values(&rule.setting, own) {
            let number = || amount(&value).unwrap_or(f64::INFINITY);
            let excess = match &rule.bound {
                Bound::Min(min) if number() < *min => min - number(),
                Bound::Max(max) if number() > *max => number() - max,
                Bound::Required(required) if items(required) != items(&value) => 1.0,
                _ => 0.0,
            };
            if excess > worst.0 {
                worst = (excess, value);
            }
        }
        worst
    }

    /// The values that a setting has in effect, one for each distinct default of the brokers.
    fn values(&self, setting: &str, own: &Settings) -> Vec<String> {
        if self.is_without_cleanup(setting, own) {
            return vec!["-1".to_owned()];
        }
        let values = match own.get(setting) {
            Some(value) => vec![self.rules.topic_value(setting, value).unwrap_or_default()],
            None => self.inherited(setting).to_vec(),
        };
        let Some(total) = setting.strip_prefix("local.") else { return values };
        let resolve = |value: String| match value.as_str() {
            SAME_AS_TOTAL => self.values(total, own),
            _ => vec![value],
        };
        values.into_iter().flat_map(resolve).collect()
    }

    /// Whether `setting` is a retention that has no effect, because the topic neither deletes nor compacts.
    fn is_without_cleanup(&self, setting: &str, own: &Settings) -> bool {
        setting.starts_with("retention.")
            && self.values("cleanup.policy", own).iter().any(String::is_empty)
    }

    fn inherited(&self, setting: &str) -> Rc<[String]> {
        if let Some(known) = self.inherited.borrow().get(setting) {
            return known.clone();
        }
        let values = Rc::<[String]>::from(self.rules.inherited_values(&self.image, setting));
        self.inherited.borrow_mut().insert(setting.to_owned(), values.clone());
        values
    }
}

/// The items of a list, whose order has no meaning.
fn items(value: &str) -> BTreeSet<&str> {
    set_of(value.split(','))
}

/// All violations of a policy by existing topics. This visits each topic of the policy.
pub fn violations<'a>(
    image: &'a Image,
    rules: &'a dyn ConfigRules,
    policy: &'a Policy,
) -> impl Iterator<Item = Violation> + 'a {
    let judge = Judge::new(rules, image);
    let total = image.partitions_under(policy);
    let of_all = policy.max_total_partitions.filter(|max| total > *max).map(|_| {
        let found = format!("{total} partitions in all topics");
        Violation::of(policy, names::MAX_TOTAL_PARTITIONS, "", found)
    });
    let topics = image.topics_under(policy).filter(|topic| !is_own_topic(topic.name.as_str()));
    of_all.into_iter().chain(topics.flat_map(move |topic| of_topic(image, &judge, policy, topic)))
}

fn of_topic(image: &Image, judge: &Judge<'_>, policy: &Policy, topic: &Topic) -> Vec<Violation> {
    let name = topic.name.as_str();
    let replicas = image.partitions_of(topic.id).map(|(_, partition)| partition.target().len());
    let fewest = policy.min_replicas.and_then(|_| replicas.min()).unwrap_or(usize::MAX);
    let mut found = Vec::from_iter(policy.name_violation(name));
    found.extend(policy.replicas_violation(name, fewest));
    found.extend(policy.partitions_violation(name, topic.partitions as usize));
    let own = image.own_topic_settings(&topic.name);
    let broken = policy.settings.iter().filter(|rule| judge.excess(rule, own) > 0.0);
    found.extend(broken.map(|rule| judge.violation(rule, name, own)));
    found
}

impl Policy {
    pub(super) fn name_violation(&self, topic: &str) -> Option<Violation> {
        let violation = || Violation::of(self, names::NAME_PATTERN, topic, "this name".to_owned());
        (!self.allows_name(topic)).then(violation)
    }

    pub(super) fn replicas_violation(&self, topic: &str, replicas: usize) -> Option<Violation> {
        self.min_replicas.filter(|min| replicas < *min)?;
        Some(Violation::of(self, names::MIN_REPLICAS, topic, format!("{replicas} replica(s)")))
    }

    pub(super) fn partitions_violation(&self, topic: &str, count: usize) -> Option<Violation> {
        self.max_partitions.filter(|max| count > *max)?;
        Some(Violation::of(self, names::MAX_PARTITIONS, topic, format!("{count} partitions")))
    }
}

impl Image {
    /// The settings that a topic does not inherit.
    pub(super) fn own_topic_settings(&self, topic: &TopicName) -> &Settings {
        static NONE: Settings = Settings::new();
        self.configs_of(&Resource::topic(topic)).map_or(&NONE, |own| own)
    }
}
