//! Metrics of the groups that this broker coordinates; computed at each scrape.

use std::collections::BTreeMap;

use millrace_coordinator::group::{GroupCounters, GroupStateCounts};
use millrace_host::Mutex;
use millrace_model::LeaderEpoch;
use prometheus_client::metrics::family::Family;

use super::{Counter, Gauge, MetricRegistry};

type StateLabels = [(&'static str, &'static str); 2];
type PartitionLabels = [(&'static str, String); 3];

/// Numbers of groups, their committed offsets and their lags.
#[derive(Default)]
pub struct GroupMetrics {
    groups: Family<StateLabels, Gauge>,
    offsets: Gauge,
    committed: Family<PartitionLabels, Gauge>,
    lags: Family<PartitionLabels, Gauge>,
    commits: Counter,
    expirations: Counter,
    deletions: Counter,
    classic_rebalances: Counter,
    consumer_rebalances: Counter,
    /// Each shard's counters at the last scrape. Shards come and go with leaderships.
    counted: Mutex<BTreeMap<Shard, GroupCounters>>,
}

/// A partition and the leader epoch its shard was loaded in.
type Shard = (i32, LeaderEpoch);

/// The state of the groups at one moment.
#[derive(Default)]
pub struct GroupSnapshot {
    /// Each shard's counters, and its groups by state.
    pub shards: Vec<(Shard, GroupCounters, GroupStateCounts)>,
    /// Committed offsets, as many as are shown.
    pub lags: Vec<GroupLag>,
}

/// A group's position in a partition.
pub struct GroupLag {
    /// The group.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The committed offset.
    pub offset: i64,
    /// Records between that offset and the high watermark; `None` if the latter is unknown.
    pub lag: Option<i64>,
}

impl GroupMetrics {
    /// All at zero.
    pub(super) fn register(registry: &mut MetricRegistry) -> GroupMetrics {
        GroupMetrics {
            groups: registry
                .add("millrace_groups", "Groups that this broker coordinates, by type and state"),
            offsets: registry
                .add("millrace_group_offsets", "Offsets that groups of this broker have committed"),
            committed: registry.add(
                "millrace_group_committed_offset",
                "The offset that a group has committed, by partition",
            ),
            lags: registry.add(
                "millrace_group_lag_records",
                "Records of a partition that a group has not committed yet",
            ),
            commits: registry.add("millrace_group_offset_commits", "Offsets committed"),
            expirations: registry
                .add("millrace_group_offset_expirations", "Offsets that were too old to be kept"),
            deletions: registry
                .add("millrace_group_offset_deletions", "Offsets deleted on request"),
            classic_rebalances: registry.add(
                "millrace_group_classic_rebalances",
                "Rebalances of classic groups that were completed",
            ),
            consumer_rebalances: registry.add(
                "millrace_group_consumer_rebalances",
                "New target assignments of consumer groups",
            ),
            counted: Mutex::default(),
        }
    }

    /// Updates the metrics from a snapshot.
    pub fn set(&self, now: GroupSnapshot) {
        let mut offsets = 0;
        self.groups.clear();
        for (_, _, states) in &now.shards {
            offsets += states.offsets;
            for (kind, state, groups) in by_state(states) {
                let labels = [("type", kind), ("state", state)];
                self.groups.get_or_create(&labels).inc_by(as_gauge(groups));
            }
        }
        self.offsets.set(as_gauge(offsets));
        self.count(&now.shards);
        self.committed.clear();
        self.lags.clear();
        for GroupLag { group, topic, partition, offset, lag } in now.lags {
            let labels = [("group", group), ("topic", topic), ("partition", partition.to_string())];
            self.committed.get_or_create(&labels).set(offset);
            if let Some(records) = lag {
                self.lags.get_or_create(&labels).set(records);
            }
        }
    }

    /// Adds what shards have counted since the last time.
    fn count(&self, shards: &[(Shard, GroupCounters, GroupStateCounts)]) {
        let mut counted = self.counted.lock();
        let before = std::mem::take(&mut *counted);
        for (shard, now, _) in shards {
            let was = before.get(shard).copied().unwrap_or_default();
            let add = |counter: &Counter, now: u64, was| counter.inc_by(now.saturating_sub(was));
            add(&self.commits, now.offset_commits, was.offset_commits);
            add(&self.expirations, now.offset_expirations, was.offset_expirations);
            add(&self.deletions, now.offset_deletions, was.offset_deletions);
            add(&self.classic_rebalances, now.classic_rebalances, was.classic_rebalances);
            add(&self.consumer_rebalances, now.consumer_rebalances, was.consumer_rebalances);
            counted.insert(*shard, *now);
        }
    }
}

fn by_state(states: &GroupStateCounts) -> [(&'static str, &'static str, u64); 8] {
    [
        ("classic", "empty", states.classic_empty),
        ("classic", "preparing_rebalance", states.classic_preparing_rebalance),
        ("classic", "completing_rebalance", states.classic_completing_rebalance),
        ("classic", "stable", states.classic_stable),
        ("consumer", "empty", states.consumer_empty),
        ("consumer", "assigning", states.consumer_assigning),
        ("consumer", "reconciling", states.consumer_reconciling),
        ("consumer", "stable", states.consumer_stable),
    ]
}

fn as_gauge(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_continue_when_a_shard_is_loaded_again() {
        let metrics = GroupMetrics::default();
        let snapshot = |epoch, commits| GroupSnapshot {
            shards: vec![(
                (3, LeaderEpoch(epoch)),
                GroupCounters { offset_commits: commits, ..GroupCounters::default() },
                GroupStateCounts::default(),
            )],
            lags: Vec::new(),
        };
        for (epoch, commits, total) in [(1, 5, 5), (1, 7, 7), (2, 1, 8), (2, 1, 8)] {
            metrics.set(snapshot(epoch, commits));
            assert_eq!(metrics.commits.get(), total, "{epoch} {commits}");
        }
        metrics.set(GroupSnapshot::default());
        assert_eq!(metrics.commits.get(), 8);
    }
}
