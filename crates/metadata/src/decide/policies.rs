//! Changes of topic policies, and the checks by which other decisions obey them.

mod judge;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::policy_rules::MAX_POLICIES;
use millrace_model::topic_names::is_own_topic;
use millrace_model::{ErrorCode, policy_rules};

use super::configs::ConfigRules;
use super::{Decision, Refusal, all_or_nothing, refuse};
use crate::config::{Resource, ResourceKind, names};
use crate::feature::{self, RELEASE_0_6};
use crate::image::Image;
use crate::policy::{Policy, Rule};
use crate::record::Record;
use judge::Judge;
pub use judge::{Violation, violations};

type Settings = BTreeMap<String, String>;

/// What the sender of a request need not obey. A node gives exemptions only to itself, and to senders who may change
/// the policies. Otherwise any client could evade a policy by the name of its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Exemptions {
    /// Millrace's own topics are not checked.
    pub own_topics: bool,
    /// Settings are not checked, because a restore sets them only for a while.
    pub settings: bool,
}

/// Stores a policy in place of any other with its name, or deletes the policy if `rules` is `None`.
///
/// Refusals: UNSUPPORTED_VERSION before the upgrade is finalized; INVALID_REQUEST for an invalid rule;
/// RESOURCE_NOT_FOUND for the deletion of an unknown policy; POLICY_VIOLATION above [`MAX_POLICIES`].
pub fn alter_policy(
    image: &Image,
    table: &dyn ConfigRules,
    name: &str,
    rules: Option<&[Rule]>,
) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        let known = image.policies().find(|policy| policy.name() == name);
        let policy = rules.map(|rules| parse(table, name, rules)).transpose();
        let policy = policy.map_err(|why| Refusal::new(ErrorCode::InvalidRequest, why))?;
        match (known, &policy) {
            (None, None) => {
                return refuse(ErrorCode::ResourceNotFound, format!("There is no policy {name}."));
            }
            (None, Some(_)) => check_room(image)?,
            (Some(_), _) => {}
        }
        if known != policy.as_ref() {
            draft.push(Record::Policy { name: name.to_owned(), policy });
        }
        Ok(())
    })
}

/// The policy, with the values of settings in their canonical form.
fn parse(table: &dyn ConfigRules, name: &str, rules: &[Rule]) -> Result<Arc<Policy>, String> {
    let mut rules = rules.to_vec();
    for (rule, text) in &mut rules {
        if policy_rules::OF_SETTINGS.contains(&rule.as_str())
            && let Some((setting, value)) = text.split_once('=')
        {
            let setting = setting.trim();
            *text = format!("{setting}={}", table.topic_value(setting, value)?);
        }
    }
    Policy::new(name.to_owned(), rules).map(Arc::new)
}

fn check_room(image: &Image) -> Result<(), Refusal> {
    if !image.is_release_0_6_finalized() {
        let why = format!(
            "Topic policies need a finalized upgrade; run: millrace features upgrade --feature \
             {}={RELEASE_0_6}",
            feature::names::RECORDS
        );
        return refuse(ErrorCode::UnsupportedVersion, why);
    }
    if image.policies().len() >= MAX_POLICIES {
        let why = format!("A cluster has at most {MAX_POLICIES} policies; delete one first.");
        return refuse(ErrorCode::PolicyViolation, why);
    }
    Ok(())
}

fn refusal(policy: &Policy, violation: &Violation) -> Refusal {
    let topic = &violation.topic;
    let why = format!("Topic {topic} would have {violation} of the policy {}.", policy.name());
    Refusal::new(ErrorCode::PolicyViolation, why)
}

fn check(policy: &Policy, violation: Option<Violation>) -> Result<(), Refusal> {
    violation.map_or(Ok(()), |violation| Err(refusal(policy, &violation)))
}

/// Checks `added` partitions with `replicas` each, for a topic that has `present` partitions.
pub(super) fn check_new_partitions(
    image: &Image,
    topic: &str,
    present: usize,
    added: usize,
    replicas: usize,
) -> Result<(), Refusal> {
    for (policy, total) in image.counted_policies_of(topic) {
        check(policy, policy.replicas_violation(topic, replicas))?;
        check(policy, policy.partitions_violation(topic, present + added))?;
        if policy.max_total_partitions.is_some_and(|max| total + added > max) {
            let found = format!(
                "{added} more partition(s), making {} in all covered topics",
                total + added
            );
            let rule = policy_rules::MAX_TOTAL_PARTITIONS;
            return Err(refusal(policy, &Violation::of(policy, rule, topic, found)));
        }
    }
    Ok(())
}

/// Checks a partition whose number of replicas changes from `before` to `after`.
pub(super) fn check_replicas(
    image: &Image,
    topic: &str,
    before: usize,
    after: usize,
) -> Result<(), Refusal> {
    if after >= before || is_own_topic(topic) {
        return Ok(());
    }
    let mut policies = image.policies_of(topic);
    policies.try_for_each(|policy| check(policy, policy.replicas_violation(topic, after)))
}

/// Refuses to delete a protected topic.
pub(super) fn check_deletion(image: &Image, topic: &str) -> Result<(), Refusal> {
    let protecting = image.policies_of(topic).find(|policy| policy.protects);
    let Some(policy) = protecting.filter(|_| !is_own_topic(topic)) else { return Ok(()) };
    let why = format!(
        "Topic {topic} cannot be deleted, because the policy {} has the rule \"protect\".",
        policy.name()
    );
    refuse(ErrorCode::PolicyViolation, why)
}

/// Checks new topics and changed settings during one decision.
pub(super) struct PolicyChecks<'a> {
    table: &'a dyn ConfigRules,
    exemptions: Exemptions,
    judge: Judge<'a>,
    /// The settings of the last new topic, and the policies that allow them. Most topics of a request are alike.
    allowed: RefCell<(Settings, BTreeSet<*const Policy>)>,
}

impl<'a> PolicyChecks<'a> {
    pub fn new(table: &'a dyn ConfigRules, image: &Image) -> PolicyChecks<'a> {
        let judge = Judge::new(table, image);
        PolicyChecks { table, exemptions: table.exemptions(), judge, allowed: RefCell::default() }
    }

    /// Checks a new topic with the settings that `records` give it.
    pub fn check_new_topic(
        &self,
        image: &Image,
        topic: &str,
        partitions: usize,
        replicas: usize,
        records: &[Record],
    ) -> Result<(), Refusal> {
        if image.policies().len() == 0 || self.is_exempt(topic) {
            return Ok(());
        }
        let mut policies = image.policies_of(topic);
        policies.try_for_each(|policy| check(policy, policy.name_violation(topic)))?;
        check_new_partitions(image, topic, 0, partitions, replicas)?;
        let own = changed(Settings::new(), records);
        let mut allowed = self.allowed.borrow_mut();
        if allowed.0 != own {
            *allowed = (own, BTreeSet::new());
        }
        let (own, passed) = &mut *allowed;
        for policy in image.policies_of(topic) {
            if !passed.contains(&std::ptr::from_ref(policy)) {
                self.check_own_settings(policy, topic, None, own)?;
                passed.insert(policy);
            }
        }
        Ok(())
    }

    /// Checks the `records` that change the settings of `resource` in `image`. They must be applied if this succeeds.
    pub fn check_change(
        &mut self,
        image: &Image,
        resource: &Resource,
        records: &[Record],
    ) -> Result<(), Refusal> {
        let name = resource.name.as_str();
        match resource.kind {
            _ if image.policies().len() == 0 => Ok(()),
            ResourceKind::Topic if !self.is_exempt(name) => {
                let before = image.configs_of(resource).map(|own| Settings::clone(own));
                let before = before.unwrap_or_default();
                let after = changed(before.clone(), records);
                let mut policies = image.policies_of(name);
                policies
                    .try_for_each(|one| self.check_own_settings(one, name, Some(&before), &after))
            }
            ResourceKind::Broker => {
                let after = image.speculate(records).expect("records of settings fit any image");
                let after = Judge::new(self.table, &after);
                image.policies().try_for_each(|one| self.check_defaults(image, one, &after))?;
                self.judge = after;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn is_exempt(&self, topic: &str) -> bool {
        self.exemptions.own_topics && is_own_topic(topic)
    }

    /// `before` is `None` for a new topic.
    fn check_own_settings(
        &self,
        policy: &Policy,
        topic: &str,
        before: Option<&Settings>,
        after: &Settings,
    ) -> Result<(), Refusal> {
        if self.exemptions.settings {
            return Ok(());
        }
        let restore_time = after.get(names::RESTORE_TIME);
        let is_restored = restore_time.is_some()
            && restore_time != before.and_then(|before| before.get(names::RESTORE_TIME));
        for rule in &policy.settings {
            let tolerated = before.map_or(0.0, |before| self.judge.excess(rule, before));
            if self.judge.excess(rule, after) > tolerated {
                return Err(refusal(policy, &self.judge.violation(rule, topic, after)));
            }
            // Retention starts again at the restore time. A real restore sets that time when it ends its hold.
            if is_restored && tolerated == 0.0 && rule.text.starts_with("max retention.ms=") {
                let found = format!("a new {}", names::RESTORE_TIME);
                let violation = Violation { topic: topic.into(), rule: rule.text.clone(), found };
                return Err(refusal(policy, &violation));
            }
        }
        Ok(())
    }

    /// Refuses new defaults of brokers under which a topic of `policy` is further from a rule.
    fn check_defaults(
        &self,
        image: &Image,
        policy: &Policy,
        after: &Judge<'_>,
    ) -> Result<(), Refusal> {
        for rule in policy.settings.iter().filter(|rule| !after.inherits_like(&self.judge, rule)) {
            // The image holds each distinct set of settings once.
            let mut seen = BTreeSet::new();
            for topic in image.topics_under(policy) {
                let own = image.own_topic_settings(&topic.name);
                let name = topic.name.as_str();
                if !is_own_topic(name)
                    && seen.insert(std::ptr::from_ref(own))
                    && after.excess(rule, own) > self.judge.excess(rule, own)
                {
                    return Err(refusal(policy, &after.violation(rule, name, own)));
                }
            }
        }
        Ok(())
    }
}

/// The settings of one resource after the `records` about it.
fn changed(mut settings: Settings, records: &[Record]) -> Settings {
    for record in records {
        match record {
            Record::Config { name, value: Some(value), .. } => {
                settings.insert(name.clone(), value.clone());
            }
            Record::Config { name, value: None, .. } => drop(settings.remove(name)),
            _ => {}
        }
    }
    settings
}
