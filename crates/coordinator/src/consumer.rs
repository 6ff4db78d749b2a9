//! Groups of the consumer protocol (KIP-848): the coordinator computes a target assignment, and
//! members move towards it one heartbeat at a time.
//!
//! A heartbeat goes through these steps, each in its file:
//!
//! 1. `heartbeat`: validates the request and finds the member (`lookup`; `upgrade` where the group
//!    is still a classic one)
//! 2. The member's new data becomes a record; expressions are resolved (`expressions`);
//!    the group's epoch grows if subscriptions or topics changed (`draft`, `group/topic_hash.rs`).
//! 3. The target of that epoch is computed (`target`, [`crate::assignor`]).
//! 4. The member takes one step towards its target (`reconcile`).
//!
//! Members of the classic protocol take the same steps by JoinGroup (`classic_join`), and poll with
//! Heartbeat and SyncGroup (`classic_member`). When only such members are left, the group becomes a
//! classic one (`downgrade`).
//!
//! Epochs, as in Kafka: the *group's* grows with each change of what a target depends on; the
//! *assignment's* says which of them the target was computed for; a *member's* says which target it
//! has reached, or is on the way to.

mod classic_join;
mod classic_member;
mod consumer_group;
mod consumer_protocol;
mod describe;
mod downgrade;
mod draft;
mod expire;
mod expressions;
mod heartbeat;
mod leave;
mod lookup;
mod member;
mod offsets;
mod reconcile;
mod records;
mod replay;
mod target;
#[cfg(test)]
pub(crate) mod tests;
mod upgrade;

pub(crate) use classic_join::join;
pub(crate) use classic_member::{heartbeat as classic_heartbeat, sync};
pub(crate) use consumer_group::ConsumerGroup;
pub use describe::DescribeConsumerGroups;
pub(crate) use draft::ApiError;
pub(crate) use expire::{expire, start_timers};
pub(crate) use heartbeat::WAITING_INTERVAL_MS;
pub(crate) use leave::{LEAVE_RETRY_MS, leave};
pub(crate) use member::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
pub(crate) use offsets::FIRST_COMMIT_WITH_EPOCH;
pub(crate) use replay::replay;
