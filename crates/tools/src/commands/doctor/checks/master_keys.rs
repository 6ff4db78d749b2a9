//! The master keys of encryption at rest, as the brokers report them.

use millrace_model::{BrokerId, set_of};
use millrace_protocol::report::{KeysReport, NodeReport};

use crate::commands::doctor::facts::{Broker, Facts};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, named};

/// Checks that all brokers have the keys in use, and names the keys that are not the current one.
pub fn check(facts: &Facts, _: &Commands) -> Vec<Finding> {
    let reports = || facts.brokers.values().filter_map(|broker| broker.keys.as_ref());
    let current = set_of(reports().filter_map(|keys| keys.loaded.first()));
    let all = set_of(reports().flat_map(|keys| keys.loaded.iter().chain(&keys.needed)));
    let mut findings = Vec::from_iter(unreadable(facts));
    if current.is_empty() {
        return findings;
    }
    let plain = brokers(facts, |broker| broker.report.is_some() && broker.keys.is_none());
    if !plain.is_empty() {
        let problem =
            format!("Encryption at rest is off on {} only", named("broker", plain.iter()));
        let advice = "for one unencrypted broker at a time: stop it, set \
                      millrace.encryption.key.file as on the other brokers, encrypt its existing \
                      files, and start it";
        let encrypt = "millrace storage encrypt -c server.properties".to_owned();
        findings.push(Check::MasterKey.warning(problem).step(advice, [encrypt]));
    }
    for id in all {
        let users = with_keys(facts, |keys| keys.needed.contains(id));
        let lacking = with_keys(facts, |keys| !keys.loaded.contains(id));
        if let Some(finding) = differing(facts, id) {
            let is_unused = users.is_empty() && !current.contains(id) && unsure(facts).is_empty();
            let advice = if is_unused {
                "no broker and no tier uses this key, so remove it on all brokers"
            } else {
                "keep these keys, and rotate to a new key id that has the same key on all nodes; \
                 doctor then reports when the old keys can be removed"
            };
            findings.push(finding.step(advice, []));
        } else if !users.is_empty() && !lacking.is_empty() {
            let lacking = named("broker", lacking.iter());
            let problem = format!("The master key '{id}' is in use, and missing on {lacking}");
            let finding = Check::MasterKey.warning(problem);
            let finding =
                finding.effect("data that was encrypted with this key cannot be read there");
            findings.push(finding.step("add the key on those brokers, below the first line", []));
        } else if !current.contains(id) {
            findings.push(not_current(facts, id, &users));
        }
    }
    findings
}

fn brokers(facts: &Facts, is_wanted: impl Fn(&Broker) -> bool) -> Vec<BrokerId> {
    facts.brokers.iter().filter(|(_, broker)| is_wanted(broker)).map(|(id, _)| *id).collect()
}

fn with_keys(facts: &Facts, is_wanted: impl Fn(&KeysReport) -> bool) -> Vec<BrokerId> {
    brokers(facts, |broker| broker.keys.as_ref().is_some_and(&is_wanted))
}

fn unreadable(facts: &Facts) -> Option<Finding> {
    let first = facts.brokers.values().find_map(|broker| broker.keys.as_ref()?.problem.as_ref())?;
    let failing = with_keys(facts, |keys| keys.problem.is_some());
    let problem =
        format!("The master keys cannot be reloaded on {}", named("broker", failing.iter()));
    let finding = Check::MasterKey.warning(problem).effect(first);
    Some(
        finding
            .step("fix this before the next restart, because a broker needs the keys to start", []),
    )
}

/// Brokers with a store read what the others have sealed, so one id must be one key.
fn differing(facts: &Facts, id: &str) -> Option<Finding> {
    let fingerprint = |broker: &Broker| {
        let keys = broker.keys.as_ref().filter(|_| broker.tier.is_some())?;
        keys.fingerprints.get(keys.loaded.iter().position(|loaded| loaded == id)?).copied()
    };
    let (first, wanted) =
        facts.brokers.iter().find_map(|(first, broker)| Some((first, fingerprint(broker)?)))?;
    let others = brokers(facts, |broker| fingerprint(broker).is_some_and(|own| own != wanted));
    if others.is_empty() {
        return None;
    }
    let others = named("broker", others.iter());
    let problem = format!(
        "The master key '{id}' of broker {first} differs from the key with that id on {others}"
    );
    let finding = Check::MasterKey.warning(problem);
    Some(finding.effect(
        "tiered data that one broker encrypts with this key cannot be read by another broker",
    ))
}

/// The brokers that may need more keys than they report. A broker does not know the key of a directory
/// that it could not read at its start.
fn unsure(facts: &Facts) -> Vec<BrokerId> {
    let has_failure =
        |report: &NodeReport| report.directories.iter().any(|one| one.failure.is_some());
    brokers(facts, |broker| broker.report.as_ref().is_none_or(has_failure))
}

fn not_current(facts: &Facts, id: &str, users: &[BrokerId]) -> Finding {
    let note = |problem: String| Check::MasterKey.found(Severity::Note, problem);
    let silent = unsure(facts);
    if !users.is_empty() {
        let users = named("broker", users.iter());
        note(format!("The old master key '{id}' is still needed by {users}, for a disk or a tier"))
            .step("keep the key until all log directories and tiers use the current key", [])
    } else if !silent.is_empty() {
        let silent = named("broker", silent.iter());
        note(format!("The master key '{id}' may still be needed by {silent}"))
            .step("keep the key until all brokers are running with all their disks", [])
    } else {
        note(format!("No broker and no tier uses the master key '{id}'"))
            .step("if it is the new key, make it the first line on all nodes", [])
            .step(
                "if it is the old key, remove it; on a controller-only node, first check which key \
                 the node needs",
                ["millrace storage info -c server.properties".to_owned()],
            )
    }
}
