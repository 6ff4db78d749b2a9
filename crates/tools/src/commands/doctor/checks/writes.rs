//! Writes that fail although each broker and partition may look sound.

use millrace_model::topic_names::{GROUP_OFFSETS, TRANSACTION_STATE};

use crate::commands::doctor::facts::{Facts, keys};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, counted};

/// Each replication factor, the one topic that needs it, and what fails if it is too high.
const FACTORS: [(&str, Option<&str>, &str); 3] = [
    (keys::DEFAULT_FACTOR, None, "a topic cannot be created unless it names a lower factor"),
    (keys::OFFSETS_FACTOR, Some(GROUP_OFFSETS), "no consumer can join a group or commit"),
    (keys::TRANSACTIONS_FACTOR, Some(TRANSACTION_STATE), "no transactional producer can write"),
];

/// Finds topics that cannot be created for lack of brokers. A broker that is down has its own finding.
pub fn factors(facts: &Facts, _: &Commands) -> Vec<Finding> {
    let count = facts.brokers.len();
    let is_missing = |topic: &str| {
        facts.has_all_topics && !facts.partitions.contains_key(&(topic.to_owned(), 0))
    };
    let needed = FACTORS.iter().filter(|(_, topic, _)| topic.is_none_or(is_missing));
    let findings = needed.filter_map(|(key, _, effect)| {
        let values = facts.brokers.values().filter_map(|broker| broker.settings.get(key));
        let factor = values.filter_map(|value| value.parse::<usize>().ok()).max()?;
        let problem =
            format!("{key} is {factor}, but the cluster has {}", counted(count, "broker"));
        let advice =
            format!("add brokers, or set {key}={count} in the file of each node and restart it");
        (factor > count)
            .then(|| Check::TooFewBrokers.warning(problem).effect(effect).step(&advice, []))
    });
    findings.collect()
}

/// Reports what `--probe` could not do.
pub fn probe(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let advice = "mend the other findings first; without any, check that the brokers reach each other \
                  at their advertised.listeners, read their logs, and try again";
    let failures = facts.probe.failures.iter().map(|problem| {
        Check::Probe
            .found(Severity::Critical, problem.clone())
            .step(advice, [commands.line("doctor", "--probe")])
    });
    let leftover = facts.probe.leftover.iter().map(|(topic, why)| {
        Check::Probe.warning(format!("the probe could not delete its topic {topic}: {why}")).step(
            "delete it",
            [commands.line("topics", &format!("--delete --if-exists --topic {topic}"))],
        )
    });
    failures.chain(leftover).collect()
}
