//! Streams groups (KIP-1071): the coordinator assigns the *tasks* of a Kafka Streams application. A
//! task is a subtopology and a partition; a member holds it as active or as standby.
//!
//! A heartbeat goes through these steps, each in its file:
//!
//! 1. `validate` checks the request, and `lookup` finds the group and the member.
//! 2. A joining member brings the `topology`. With the cluster's topics it gives the `plan`: how many
//!    tasks there are, or why the group is not ready.
//! 3. The group's epoch grows if members, topics or settings have changed (`heartbeat`).
//! 4. The `target` of that epoch is computed by the `sticky` assignor.
//! 5. The member takes one step towards its target (`reconcile`), and gets its `response`.
//!
//! Epochs mean what they mean in consumer groups. The record of a new group epoch comes before the
//! records that caused it, so after any part of a decision the target is known to be out of date.
//!
//! # Invariants
//!
//! - **A task has one active holder**, and only that member commits its offsets.
//! - **A task has one holder within a process**, since its threads share the state directory.
//! - **A stable group assigns every task.**

mod describe;
mod description;
mod draft;
mod heartbeat;
mod leave;
mod lookup;
mod member;
mod offsets;
mod plan;
mod reconcile;
mod records;
mod replay;
mod response;
mod settings;
mod soft;
mod sticky;
mod streams_group;
mod target;
mod tasks;
#[cfg(test)]
mod tests;
mod topology;
mod validate;

pub use describe::DescribeStreamsGroups;
pub(crate) use leave::{expire, start_timers};
pub(crate) use replay::replay;
pub use response::StreamsHeartbeatAnswer;
pub use settings::{StreamsGroupSettings, StreamsSettings};
pub(crate) use soft::StreamsSoftState;
pub(crate) use streams_group::StreamsGroup;
