//! Totals of the counters of group shards, which begin at zero in each leader epoch.

use std::collections::BTreeMap;

use millrace_coordinator::group::GroupCounters;
use millrace_model::LeaderEpoch;

use super::Page;
use super::catalog::{self, Metric};

type GroupMetric = (Metric<0>, fn(&GroupCounters) -> u64);

const COUNTERS: [GroupMetric; 6] = [
    (catalog::GROUP_OFFSET_COMMITS, |counters| counters.offset_commits),
    (catalog::GROUP_OFFSET_EXPIRATIONS, |counters| counters.offset_expirations),
    (catalog::GROUP_OFFSET_DELETIONS, |counters| counters.offset_deletions),
    (catalog::GROUP_CLASSIC_REBALANCES, |counters| counters.classic_rebalances),
    (catalog::GROUP_CONSUMER_REBALANCES, |counters| counters.consumer_rebalances),
    (catalog::GROUP_STREAMS_REBALANCES, |counters| counters.streams_rebalances),
];

/// What all shards have counted since the start of the node.
#[derive(Default)]
pub struct GroupTotals {
    totals: [u64; COUNTERS.len()],
    /// What the totals include of each partition's newest shard.
    counted: BTreeMap<i32, (LeaderEpoch, [u64; COUNTERS.len()])>,
}

impl GroupTotals {
    /// Adds what a shard has counted since it was seen last. Scrapes may overtake each other.
    pub fn add(&mut self, partition: i32, epoch: LeaderEpoch, counters: &GroupCounters) {
        let fresh = (epoch, [0; COUNTERS.len()]);
        let known = self.counted.entry(partition).or_insert(fresh);
        *known = fresh.max(*known);
        if epoch < known.0 {
            return;
        }
        for (place, (_, value)) in COUNTERS.iter().enumerate() {
            let more = value(counters).saturating_sub(known.1[place]);
            known.1[place] += more;
            self.totals[place] += more;
        }
    }

    /// Writes the totals.
    pub fn write(&self, page: &mut Page) {
        for ((metric, _), total) in COUNTERS.iter().zip(self.totals) {
            page.set(*metric, total);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_continue_when_a_shard_is_loaded_again() {
        let mut groups = GroupTotals::default();
        let seen = [(1, 5, 5), (1, 7, 7), (1, 6, 7), (1, 7, 7), (2, 1, 8), (1, 7, 8), (2, 1, 8)];
        for (epoch, offset_commits, total) in seen {
            let counters = GroupCounters { offset_commits, ..GroupCounters::default() };
            groups.add(3, LeaderEpoch(epoch), &counters);
            assert_eq!(groups.totals[0], total, "{epoch} {offset_commits}");
        }
    }
}
