//! Keeps the replicas of partitions in sync.
//!
//! `PROTOCOL.md` beside this folder has the messages, the rules and the invariants.
//!
//! - `core` decides: one replica as a pure state machine.
//! - [`Replica`] is a core and its log behind one short lock: appending, reading, waiting.
//! - [`Replicas`] holds all replicas of a broker and passes images, durable records and time on.
//! - `shared::dormancy` puts idle replicas to sleep, wakes them, and answers for them meanwhile.
//! - `follower_stream` sends batches to a follower broker: new ones from memory, and what is no
//!   longer there by a second call with a window of its own.
//! - `leader_connection` receives batches from a leader broker.
//! - `ticks` passes time on to the replicas, and probes the follower brokers.
//! - `service` answers the gRPC calls of other brokers.
//!
//! **What must hold**
//! - Only the core decides, and never while an await is pending.
//! - The committed ISR comes from images alone.
//! - The cost of a message depends on what changed, not on how many partitions its stream serves.
//! - This crate does not know the metadata. The server's reconciler assigns replicas to it.

mod core;
mod failure;
mod follower_stream;
mod leader_connection;
mod metrics;
mod options;
mod probes;
mod remote_high_watermarks;
mod replica;
mod replicas;
mod service;
mod shards;
mod shared;
mod throttle;
mod ticks;
mod traffic;
mod turns;
mod waiting;
mod watchers;
mod window;
mod wire;

pub use core::{
    Assignment, Claim, FollowerState, Following, IsrChange, Leadership, PeerView, ReplicaState,
    Role,
};
pub use failure::{AppendFailure, ReadFailure};
pub use metrics::{ReplicatedBytes, ReplicationMetrics};
pub use options::{
    AssignedReplica, ControllerLink, DamageReport, ReplicaOptions, ReplicaSettings, ThrottleRates,
    ThrottledTraffic, TierSnapshot, TierSource, TierStart,
};
pub use replica::{
    Acks, DeleteFailure, FetchIsolation, OffsetsView, ReadRequest, ReadResult, Replica, TierBacklog,
};
pub use replicas::{ClusterView, Events, ReplicaCounts, Replicas};
pub use shared::dormancy::{DormantReplica, PlacedReplica, Placement};
pub use traffic::{RecentTraffic, TopicTraffic, TrafficTotals};
pub use waiting::Waiter;
pub use watchers::{PartitionWatcher, Watchers};
