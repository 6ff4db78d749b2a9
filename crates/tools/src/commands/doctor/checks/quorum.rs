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
        Quorum::Lost => {
            let advice = "start the controllers that the brokers' logs name as silent, or repair \
                          the network between them; then this answers again";
            let finding = Check::NoQuorum
                .found(Severity::Critical, "no majority of the controllers answers".to_owned())
                .effect("no partition gets a new leader, and no topic or setting can change");
            return vec![finding.step(advice, describe())];
        }
    };
    let mut findings = Vec::new();
    for (id, _) in voters.iter().filter(|(id, age)| is_stale(**age) && !is_blamed(facts, **id)) {
        let mut finding = Check::WeakQuorum.warning(format!("controller {id} is down or behind"));
        finding.effects.extend(margin_without(facts, *id));
        findings.push(finding.step("start it, or check its log, disk and network", describe()));
    }
    if voters.len() < SAFE_VOTERS && facts.brokers.len() >= SAFE_VOTERS {
        let advice = "start more controllers, and add each with `millrace quorum add-controller \
                      --controller-id ID` once it is an observer here";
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
        findings.push(Check::SeparateControllers.found(Severity::Note, problem));
    }
    findings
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
