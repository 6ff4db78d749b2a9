//! Whether the brokers lead their shares of the partitions.

use millrace_model::{BrokerId, map_of};

use super::causes::{Fault, trace};
use crate::commands::doctor::facts::{Facts, Partition};
use crate::commands::doctor::finding::{Check, Finding};
use crate::commands::doctor::wording::{Commands, counted};

/// How far the number of partitions that a broker leads may be from the mean.
const TOLERANCE_PERCENT: usize = 30;

/// A smaller difference between two brokers comes by chance from the placement of a few topics.
const MIN_DIFFERENCE: usize = 6;

/// Checks the leaders, unless a fault or a reassignment explains where they are.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let has_fault =
        trace(facts).keys().any(|(_, fault)| !matches!(fault, Fault::DiskNearlyFull(_)));
    let is_moving = facts.moves.as_ref().is_some_and(|moves| !moves.is_empty());
    let problem = skew(facts, |partition| partition.leader).filter(|_| !has_fault && !is_moving);
    let Some(finding) = problem.map(|problem| Check::LeaderSkew.warning(problem)) else {
        return Vec::new();
    };
    if !are_skewed(facts) {
        let arguments = "--election-type preferred --all-topic-partitions";
        return vec![
            finding
                .step("elect the preferred leaders", [commands.line("leader-election", arguments)]),
        ];
    }
    // Racks, pinned topics or full disks may allow no better assignment.
    let helps = facts.rebalance.as_ref().is_none_or(|plan| plan.move_count > 0);
    let advice = "rebalance the replica assignment";
    Vec::from_iter(helps.then(|| finding.step(advice, [commands.line("rebalance", "")])))
}

/// Whether the preferred leaders are spread unevenly.
pub fn are_skewed(facts: &Facts) -> bool {
    skew(facts, |partition| partition.replicas.first().copied()).is_some()
}

fn skew(facts: &Facts, leader_of: fn(&Partition) -> Option<BrokerId>) -> Option<String> {
    let mut led = map_of(facts.open_brokers().into_iter().map(|id| (id, 0)));
    for leader in facts.partitions.values().filter_map(leader_of) {
        led.entry(leader).and_modify(|count| *count += 1);
    }
    let (busy, &most) = led.iter().max_by_key(|(_, count)| **count)?;
    let (idle, &least) = led.iter().min_by_key(|(_, count)| **count)?;
    let total: usize = led.values().sum();
    let is_far =
        |count: usize| (count * led.len()).abs_diff(total) * 100 > total * TOLERANCE_PERCENT;
    (most - least >= MIN_DIFFERENCE && (is_far(most) || is_far(least))).then(|| {
        format!(
            "broker {busy} leads {}, and broker {idle} leads {least}",
            counted(most, "partition")
        )
    })
}
