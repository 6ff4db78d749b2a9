//! Whether the controllers have a majority, and would keep it after a fault.

use millrace_model::BrokerId;

use super::causes::{Fault, faults_of};
use crate::commands::doctor::facts::{Facts, Quorum};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, counted, named};

/// A voter that has not had all metadata for this long is missing. Heartbeats come many times a second.
const MAX_VOTER_AGE_MS: i64 = 5_000;

/// The smallest quorum that survives a fault.
const SAFE_VOTERS: usize = 3;

/// Checks the quorum.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let describe = || [commands.line("quorum", "describe --replication")];
    let voters = match &facts.quorum {
        Quorum::Unknown => return Vec::new(),
        Quorum::Voters(voters) => voters,
        Quorum::Lost => return vec![lost(facts, commands)],
    };
    let mut findings = Vec::new();
    for (id, _) in voters.iter().filter(|(id, age)| is_stale(**age) && !is_blamed(facts, **id)) {
        let mut finding = Check::WeakQuorum.warning(format!("controller {id} is down or lagging"));
        finding.effects.extend(margin_without(facts, *id));
        findings.push(finding.step("start it, or check its log, disk and network", describe()));
    }
    if voters.len() < SAFE_VOTERS && facts.brokers.len() >= SAFE_VOTERS {
        let advice = "start more controllers, and add each with `millrace quorum add-controller \
                      --controller-id ID` once this command lists it as an observer; after \
                      `quorum recover`, the former voters rejoin automatically when they start";
        let finding = Check::WeakQuorum
            .warning(format!("the quorum has only {}", counted(voters.len(), "voter")))
            .effect("if one controller fails, no partition gets a new leader");
        findings.push(finding.step(advice, describe()));
    }
    let separate = Vec::from_iter(voters.keys().filter(|id| !facts.brokers.contains_key(id)));
    if !separate.is_empty() {
        let nodes = named("controller", separate);
        let problem =
            format!("disks, clocks and certificates are checked on brokers, not on {nodes}");
        let advice = "monitor the free space, the clock and the certificates of those machines yourself; \
            then hide this finding with --ignore";
        let finding = Check::SeparateControllers.found(Severity::Note, problem);
        findings
            .push(finding.step(advice, [commands.line("doctor", "--ignore separate-controllers")]));
    }
    findings
}

/// The finding for a quorum without a leader. Voters that run without metadata cannot elect one.
fn lost(facts: &Facts, commands: &Commands) -> Finding {
    let voters = &facts.voters_without_metadata;
    let empty = Vec::from_iter(voters.iter().filter(|(_, is_empty)| **is_empty).map(|(id, _)| id));
    let is_gone = !empty.is_empty() && 2 * empty.len() >= voters.len();
    let verb = if empty.len() == 1 { "runs" } else { "run" };
    let without = format!("{} {verb} without metadata", named("controller", &empty));
    let problem = match empty.len() {
        0 => "no majority of the controllers answers".to_owned(),
        _ if is_gone => format!("the majority of the controllers is gone: {without}"),
        _ => format!("no majority of the controllers answers, and {without}"),
    };
    let finding = Check::NoQuorum
        .found(Severity::Critical, problem)
        .effect("no partition gets a new leader, and no topic or setting can change");
    let recover = ["millrace quorum recover --config FILE".to_owned()];
    let describe = [commands.line("quorum", "describe --replication")];
    if is_gone {
        let first = "if their old disks still exist, start the controllers with those disks; \
                     otherwise stop all nodes, and make a controller that has metadata the only \
                     voter";
        let then = "start that controller, and then the other nodes; the lost controllers copy the \
                    metadata, and become voters again";
        return finding.step(first, recover).step(then, describe);
    }
    let start = "start the controllers that the brokers' logs report as unreachable, or repair the \
        network between them; then this command works again";
    let otherwise = "only if the disks of a majority are permanently lost: stop all nodes, and \
                     make a controller that has metadata the only voter";
    finding.step(start, describe).step(otherwise, recover)
}

/// What the loss of a node means for the quorum, if it is a voter.
pub fn margin_without(facts: &Facts, node: BrokerId) -> Option<String> {
    let Quorum::Voters(voters) = &facts.quorum else { return None };
    voters.get(&node)?;
    let left =
        voters.iter().filter(|(id, age)| !is_stale(**age) && !is_blamed(facts, **id)).count();
    let all = voters.len();
    let majority = voters.len() / 2 + 1;
    Some(format!("{left} of {all} controllers are left, and the quorum needs {majority}"))
}

fn is_stale(age_ms: Option<i64>) -> bool {
    age_ms.is_none_or(|age_ms| age_ms > MAX_VOTER_AGE_MS)
}

/// Whether the voter is a broker whose own finding covers the missing vote.
fn is_blamed(facts: &Facts, id: BrokerId) -> bool {
    facts.brokers.contains_key(&id)
        && matches!(faults_of(facts, id).first(), Some(Fault::Down | Fault::CutOff))
}
