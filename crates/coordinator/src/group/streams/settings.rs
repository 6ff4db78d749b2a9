//! The settings of streams groups, as Kafka names and defaults them.

use std::collections::BTreeMap;

/// The settings of all streams groups.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsSettings {
    /// Whether `group.coordinator.rebalance.protocols` lists `streams` and `streams.version` is at
    /// least 1.
    pub is_enabled: bool,
    /// `group.streams.max.size`: members of a group.
    pub max_size: usize,
    /// The broker's `group.streams.*`, for groups without settings of their own.
    pub defaults: StreamsGroupSettings,
    /// The groups that have settings of their own, by group id.
    pub groups: BTreeMap<String, StreamsGroupSettings>,
}

/// The settings that apply to one streams group.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsGroupSettings {
    /// `streams.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `streams.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `streams.initial.rebalance.delay.ms`: how long an empty group waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// `streams.assignment.interval.ms`: the least time between two assignments.
    pub assignment_interval_ms: i32,
    /// `streams.num.standby.replicas`: standbys of each task that has a changelog.
    pub standby_replicas: usize,
    /// `streams.rack.aware.assignment.tags`: the client tags over which standbys are spread.
    pub rack_aware_tags: Vec<String>,
    /// `streams.task.offset.interval.ms`: how often members report the offsets of their tasks.
    pub task_offset_interval_ms: i32,
    /// `streams.acceptable.recovery.lag`, in offsets. Members are told it.
    pub acceptable_recovery_lag: i64,
}

impl Default for StreamsSettings {
    fn default() -> Self {
        let defaults = StreamsGroupSettings {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            initial_rebalance_delay_ms: 3_000,
            assignment_interval_ms: 1_000,
            standby_replicas: 0,
            rack_aware_tags: Vec::new(),
            task_offset_interval_ms: 60_000,
            acceptable_recovery_lag: 10_000,
        };
        let max_size = i32::MAX as usize;
        StreamsSettings { is_enabled: true, max_size, defaults, groups: BTreeMap::new() }
    }
}

impl StreamsSettings {
    /// The settings that apply to this group.
    pub fn of(&self, group: &str) -> &StreamsGroupSettings {
        self.groups.get(group).unwrap_or(&self.defaults)
    }
}
