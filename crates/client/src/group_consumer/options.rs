//! How a consumer takes part in its group.

use std::time::Duration;

use super::Assignor;
use crate::StartPosition;

/// How the members of a group learn their partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupProtocol {
    /// One member assigns the partitions (JoinGroup and SyncGroup).
    Classic(ClassicOptions),
    /// The coordinator assigns the partitions (KIP-848).
    Consumer {
        /// The name of one of the coordinator's assignors; `None` for its default.
        assignor: Option<String>,
    },
}

/// What a member decides itself in the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicOptions {
    /// The assignors that the member offers, the preferred one first.
    pub assignors: Vec<Assignor>,
    /// The coordinator removes the member after this long without a heartbeat.
    pub session_timeout: Duration,
    /// The time between two heartbeats.
    pub heartbeat_interval: Duration,
}

/// The defaults of Kafka's consumer.
impl Default for ClassicOptions {
    fn default() -> ClassicOptions {
        ClassicOptions {
            assignors: vec![Assignor::Range, Assignor::CooperativeSticky],
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
        }
    }
}

/// The membership of a [`super::GroupConsumer`].
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// The group's id.
    pub group: String,
    /// The topics to read.
    pub topics: Vec<String>,
    /// Where a partition without a committed offset begins. `None` makes that an error.
    pub initial_position: Option<StartPosition>,
    /// The protocol.
    pub protocol: GroupProtocol,
    /// Whether the member joins by the classic protocol if the brokers lack the consumer protocol.
    pub may_fall_back: bool,
    /// Makes the member static: it keeps its partitions across a restart (KIP-345).
    pub instance_id: Option<String>,
    /// How long the group waits for this member in a rebalance.
    pub rebalance_timeout: Duration,
    /// How long one poll waits for the other members of a classic group to join. The next poll goes on
    /// waiting for the same answer.
    pub max_join_wait: Duration,
    /// How often processed records are committed; they also are before partitions are revoked.
    /// `None` leaves all commits to the caller.
    pub commit_interval: Option<Duration>,
    /// The most records that one poll returns.
    pub max_poll_records: usize,
}

impl GroupOptions {
    /// A dynamic member by the consumer protocol that commits every five seconds.
    pub fn new(
        group: &str,
        topics: Vec<String>,
        initial_position: Option<StartPosition>,
    ) -> GroupOptions {
        GroupOptions {
            group: group.to_owned(),
            topics,
            initial_position,
            protocol: GroupProtocol::Consumer { assignor: None },
            may_fall_back: false,
            instance_id: None,
            rebalance_timeout: Duration::from_secs(60),
            max_join_wait: Duration::MAX,
            commit_interval: Some(Duration::from_secs(5)),
            max_poll_records: usize::MAX,
        }
    }
}
