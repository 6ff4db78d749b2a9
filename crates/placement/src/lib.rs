//! Chooses the brokers and log directories of replicas, for new partitions and for moves.
//!
//! [`NewPartitions`] places the replicas of new partitions. [`plan`] proposes the moves for a [`Goal`] in a [`Layout`].
//! Both follow the same goals, in this order. A later goal never harms an earlier one.
//!
//! 1. The replicas of a partition are spread over the racks.
//! 2. No log directory is filled above the limit. Only replicas that have no other place may pass the limit, and
//!    they never use the directory's reserve.
//! 3. Each topic's replicas are spread evenly. Then the replica counts, and then the used shares of the disks are even.
//! 4. Each topic's leaders are spread evenly, and then the leader counts are even.
//!
//! **Results depend only on the arguments.** `crates/placement/MOVES.md` describes how a plan is carried out.

mod layout;
mod new_partitions;
mod plan;

pub use layout::{Broker, BrokerState, Directory, Layout, Load, Move, Partition, Replica};
pub use new_partitions::{Candidate, KnownLists, MAX_SEARCHED_LISTS, NewPartitions, Standing};
pub use plan::{Assignment, BrokerOutcome, DirectoryOutcome, Goal, Obstacle, Plan, plan};
