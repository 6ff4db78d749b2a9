//! Share groups (KIP-932): members that read the same partitions, and never revoke one. "QUEUE-3" and
//! the like refer to `crates/queue/QUEUES.md`.
//!
//! - `share_group`: the replicated state, and its records;
//! - `heartbeat`: members join, get their assignment from `assign`, and leave;
//! - `partitions`: which partitions have a state, and the *order* that changes that;
//! - `orders`: the requests that make and complete orders.

mod assign;
mod describe;
mod heartbeat;
mod orders;
mod partitions;
mod share_group;

use std::collections::BTreeMap;

pub use describe::DescribeShareGroups;
pub(crate) use heartbeat::{expire, start_timers};
pub use orders::{CompleteOrder, ListSharePartitions, SharePartitions};
pub(crate) use orders::{delete_group, send_orders};
pub use partitions::{Action, Order};
pub(crate) use share_group::{ShareGroup, replay};

/// The settings of share groups that their coordinator obeys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareSettings {
    /// Whether `share.version` is at least 1.
    pub is_enabled: bool,
    /// `group.share.max.size`.
    pub max_size: usize,
    /// The times of groups without settings of their own.
    pub times: ShareTimes,
    /// The times of the other groups, by group id.
    pub groups: BTreeMap<String, ShareTimes>,
}

/// The times of one share group.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ShareTimes {
    /// `share.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `share.assignment.interval.ms`: the least time between two assignments. A member without
    /// partitions does not wait for it.
    pub assignment_interval_ms: i32,
}

impl ShareSettings {
    fn times_of(&self, group: &str) -> ShareTimes {
        self.groups.get(group).copied().unwrap_or(self.times)
    }
}
