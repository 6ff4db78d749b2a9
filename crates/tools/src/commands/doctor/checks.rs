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
mod nodes;
mod placement;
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

/// The findings of all checks, worst first.
pub fn all(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let mut findings = Vec::from_iter(CHECKS.iter().flat_map(|check| check(facts, commands)));
    findings.sort_by_key(|finding| (finding.severity, finding.check));
    findings
}
