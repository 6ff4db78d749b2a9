//! Whether the cluster has room for more partitions.

use millrace_model::limits::MAX_CLUSTER_PARTITIONS;

use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::finding::{Check, Finding};
use crate::commands::doctor::wording::{Commands, counted};

/// The check warns from nine tenths of the limit on.
const WARNING_PARTITIONS: usize = MAX_CLUSTER_PARTITIONS / 10 * 9;

/// Checks the number of partitions. Only Millrace's brokers have the limit, and only they send reports.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let has_limit = facts.brokers.values().any(|broker| broker.report.is_some());
    Vec::from_iter(near_limit(facts.partitions.len(), commands).filter(|_| has_limit))
}

fn near_limit(partitions: usize, commands: &Commands) -> Option<Finding> {
    (partitions >= WARNING_PARTITIONS).then(|| {
        let problem =
            format!("the cluster has {partitions} of at most {MAX_CLUSTER_PARTITIONS} partitions");
        let excess = partitions + 1 - WARNING_PARTITIONS;
        let advice = format!(
            "delete unused topics with at least {} in all, using `millrace topics --delete --topic \
             REGEX`; these commands list all topics, and the topics that groups read",
            counted(excess, "partition")
        );
        let lists =
            [commands.line("topics", "--list"), commands.line("groups", "--describe --all-groups")];
        Check::PartitionLimit
            .warning(problem)
            .effect(
                "at the limit, new topics are refused, including the internal topics for groups \
                 and transactions",
            )
            .step(&advice, lists)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_tenth_of_the_limit_gets_a_warning() {
        let commands = Commands("-b".to_owned());
        assert!(near_limit(1_079_999, &commands).is_none());
        let Finding { problem, steps, .. } = near_limit(1_080_000, &commands).unwrap();
        assert!(steps[0].advice.contains("at least 1 partition in all"), "{steps:?}");
        assert_eq!(problem, "the cluster has 1080000 of at most 1200000 partitions");
    }
}
