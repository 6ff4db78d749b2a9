//! Partitions that one failed disk or rack would hurt.

use std::collections::{BTreeMap, BTreeSet};

use millrace_command_support::explanation::quoted;
use millrace_model::{BrokerId, set_of};

use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, named};

/// The replication factor that is advised.
const SAFE_REPLICAS: usize = 3;

/// The most topics that one advised command names.
const MAX_ADVISED_TOPICS: usize = 100;

/// Checks the partitions that are not moving.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    Vec::from_iter(single_replicas(facts, commands).into_iter().chain(racks(facts, commands)))
}

/// The topics with a partition that has a leader, does not move, and that `is_at_risk` accepts.
fn topics_where<'a>(
    facts: &'a Facts,
    is_at_risk: &dyn Fn(&str, &[BrokerId]) -> bool,
) -> BTreeSet<&'a String> {
    let at_risk = facts.partitions.iter().filter(|(name, partition)| {
        partition.leader.is_some()
            && facts.adding(name).is_none()
            && is_at_risk(&name.0, &partition.replicas)
    });
    set_of(at_risk.map(|(name, _)| &name.0))
}

fn single_replicas(facts: &Facts, commands: &Commands) -> Option<Finding> {
    let open = facts.open_brokers();
    let topics = topics_where(facts, &|_, replicas| {
        replicas.len() == 1 && open.iter().any(|id| *id != replicas[0])
    });
    let patterns = topics.iter().take(MAX_ADVISED_TOPICS).map(|topic| topic.replace('.', "\\."));
    let pattern = patterns.reduce(|all, one| format!("{all}|{one}"))?;
    let factor = open.len().clamp(2, SAFE_REPLICAS);
    let arguments = format!("--alter --topic {} --replication-factor {factor}", quoted(&pattern));
    let problem = format!("partitions of {} have only one replica", named("topic", topics));
    let finding = Check::SingleReplica.warning(problem).effect("a failed disk loses the records");
    Some(finding.step("add replicas on other brokers", [commands.line("topics", &arguments)]))
}

/// The topics with a partition that the failure of one rack hurts more than that of one broker: it goes offline, or
/// begins to refuse writes.
pub fn at_risk_by_rack(facts: &Facts) -> BTreeSet<&String> {
    let rack = |id: &BrokerId| facts.brokers.get(id)?.rack.as_deref();
    if set_of(facts.brokers.keys().filter_map(rack)).len() < 2 {
        return BTreeSet::new();
    }
    topics_where(facts, &|topic, replicas| {
        let mut in_rack: BTreeMap<&str, usize> = BTreeMap::new();
        replicas.iter().filter_map(rack).for_each(|rack| *in_rack.entry(rack).or_default() += 1);
        let largest = in_rack.into_values().max().unwrap_or(0);
        let needed = facts.min_insync(topic).unwrap_or(1);
        let left = replicas.len() - largest;
        (left == 0 && largest > 1) || (left < needed && needed < replicas.len())
    })
}

fn racks(facts: &Facts, commands: &Commands) -> Option<Finding> {
    let topics = Some(at_risk_by_rack(facts)).filter(|topics| !topics.is_empty())?;
    let problem = format!("partitions of {} depend on one rack", named("topic", topics));
    let can_spread = facts.rebalance.as_ref().is_some_and(|plan| plan.widened > 0);
    let severity = if can_spread { Severity::Warning } else { Severity::Note };
    let finding = Check::SingleRack
        .found(severity, problem)
        .effect("a failure of that rack leaves fewer replicas than min.insync.replicas, and stops the writes");
    Some(if can_spread {
        finding.step("spread the replicas over the racks", [commands.line("rebalance", "")])
    } else {
        finding.step("a rebalance cannot spread the replicas now; they need running brokers with free space in more racks", [])
    })
}
