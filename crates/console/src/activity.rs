//! What the brokers report for the charts: plain data, at one moment.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::TopicPartition;
use millrace_model::BrokerId;

/// What each broker is asked for, and the bounds of its report.
pub struct ActivityQuery {
    /// The groups that are wanted, besides those that have committed lately.
    pub groups: Vec<String>,
    /// Whether other groups with offsets are wanted too, as far as the bounds allow.
    pub wants_idle_groups: bool,
    /// The most topics.
    pub max_topics: usize,
    /// The most groups.
    pub max_groups: usize,
    /// The most offsets of all groups together.
    pub max_offsets: usize,
    /// A group with a longer name is left out.
    pub max_group_name_bytes: usize,
    /// For this long after a commit, a group has committed lately.
    pub active_for: Duration,
}

/// The reports of all brokers.
#[derive(Clone, Default)]
pub struct ClusterActivity {
    /// All registered brokers; `None` for a broker that is silent or too old to report.
    pub brokers: BTreeMap<BrokerId, Option<BrokerActivity>>,
    /// The high watermarks of the partitions on which the reported groups have committed, if known.
    pub ends: BTreeMap<TopicPartition, i64>,
}

/// The report of one broker.
#[derive(Clone, Default)]
pub struct BrokerActivity {
    /// Names this run of the broker. All counters begin at zero with it.
    pub incarnation: Vec<u8>,
    /// The traffic of all topics.
    pub totals: Traffic,
    /// The durations of all Produce requests.
    pub produce: Durations,
    /// The topics with recent traffic.
    pub topics: BTreeMap<String, TopicActivity>,
    /// Whether the bounds have left topics out.
    pub has_more_topics: bool,
    /// The groups that the broker coordinates and the query calls for.
    pub groups: BTreeMap<String, GroupActivity>,
    /// Whether the bounds have left groups out.
    pub has_more_groups: bool,
}

/// Counters of what producers have written and consumers have read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Records from producers.
    pub records_in: u64,
    /// Bytes of batches from producers.
    pub bytes_in: u64,
    /// Records for consumers.
    pub records_out: u64,
    /// Bytes of batches for consumers.
    pub bytes_out: u64,
}

/// A histogram of durations.
#[derive(Clone, Default)]
pub struct Durations {
    /// The sum of all durations, in microseconds.
    pub sum_micros: u64,
    /// For each bound in microseconds, the number of durations up to it. The last is `u64::MAX`.
    pub up_to: BTreeMap<u64, u64>,
}

/// The counters of a topic on one broker.
#[derive(Clone, Copy, Default)]
pub struct TopicActivity {
    /// The present values.
    pub totals: Traffic,
    /// The values while the topic was last idle.
    pub earlier: Traffic,
}

/// The offsets of a group.
#[derive(Clone, Default)]
pub struct GroupActivity {
    /// Whether the group has committed within [`ActivityQuery::active_for`].
    pub has_committed_lately: bool,
    /// The committed offsets; none if the group is gone.
    pub offsets: BTreeMap<TopicPartition, i64>,
}
