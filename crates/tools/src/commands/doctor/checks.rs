//! Pure functions from the facts of a cluster to findings.

mod addresses;
mod budgets;
pub mod causes;
mod erasures;
mod faults;
mod groups;
mod leaders;
mod losses;
mod master_keys;
mod mirrors;
mod moves;
mod nodes;
mod placement;
mod policies;
mod quorum;
mod schemas;
mod set_aside;
mod settings;
mod size;
mod tiers;
mod transactions;
mod writes;

#[cfg(test)]
mod tests;

use self::causes::Fault;
use super::facts::Facts;
use super::finding::Finding;
use super::wording::Commands;

const CHECKS: &[fn(&Facts, &Commands) -> Vec<Finding>] = &[
    addresses::loopback,
    addresses::other_listeners,
    addresses::shared,
    budgets::check,
    erasures::check,
    faults::check,
    groups::behind,
    groups::dead_letters,
    groups::rebalancing,
    leaders::check,
    losses::check,
    master_keys::check,
    mirrors::check,
    moves::check,
    policies::check,
    nodes::certificates,
    nodes::clocks,
    nodes::flapping,
    nodes::upgrade,
    placement::check,
    quorum::check,
    schemas::check,
    set_aside::check,
    settings::of_brokers,
    settings::stricter_files,
    settings::of_topics,
    settings::throttles,
    size::check,
    tiers::check,
    transactions::check,
    writes::batch_limits,
    writes::factors,
    writes::mqtt_routes,
    writes::probe,
];

/// Whether a check has found something for which a rebalance may be the advice, so that it needs a plan.
pub fn needs_plan(facts: &Facts) -> bool {
    let is_full = |fault: &Fault| matches!(fault, Fault::DiskFull(_) | Fault::DiskNearlyFull(_));
    facts.has_partitions
        && (causes::trace(facts).keys().any(|(_, fault)| is_full(fault))
            || leaders::are_skewed(facts)
            || !placement::at_risk_by_rack(facts).is_empty())
}

/// The findings of all checks, worst first.
pub fn all(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let mut findings = Vec::from_iter(CHECKS.iter().flat_map(|check| check(facts, commands)));
    moves::add_balancer_note(facts, &mut findings);
    findings.sort_by_key(|finding| (finding.severity, finding.check));
    findings
}
