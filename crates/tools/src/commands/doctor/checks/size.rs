//! Whether the cluster has room for more partitions.

use millrace_model::limits::MAX_CLUSTER_PARTITIONS;

use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::finding::{Check, Finding};
use crate::commands::doctor::wording::Commands;

/// The share of the limit from which the check warns.
const WARNING_PERCENT: usize = 90;

/// Checks the number of partitions. Only Millrace's brokers have the limit, and only they send reports.
pub fn check(facts: &Facts, _: &Commands) -> Vec<Finding> {
    let has_limit = facts.brokers.values().any(|broker| broker.report.is_some());
    Vec::from_iter(near_limit(facts.partitions.len()).filter(|_| has_limit))
}

fn near_limit(partitions: usize) -> Option<Finding> {
    (partitions * 100 >= MAX_CLUSTER_PARTITIONS * WARNING_PERCENT).then(|| {
        let problem =
            format!("the cluster has {partitions} of at most {MAX_CLUSTER_PARTITIONS} partitions");
        Check::PartitionLimit
            .warning(problem)
            .effect("at the limit new topics are refused, also those for groups and transactions")
            .step("delete topics that are no longer used", [])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_tenth_of_the_limit_gets_a_warning() {
        assert!(near_limit(1_079_999).is_none());
        let problem = near_limit(1_080_000).unwrap().problem;
        assert_eq!(problem, "the cluster has 1080000 of at most 1200000 partitions");
    }
}
