//! What the active controller derives from the image and the brokers' reports, in order to move replicas.
//!
//! [`layout`] is the input of the planner. [`next_step`] advances the running job, and protects the disks from all
//! reassignments. The [`Balancer`] says when the cluster should start a job by itself. `crates/placement/MOVES.md` has
//! the rules.

mod balancer;
mod layout;
mod leader_turns;
mod reports;
mod room;
mod step;

pub use balancer::{Balancer, Triggers, title_of};
pub use layout::{layout, state_of};
pub use leader_turns::LeaderTurns;
pub use reports::{BrokerReport, DirectoryReport, FutureReport, ReplicaReport, Reports};
pub use room::check_fit;
pub use step::{Relocation, Survey, next_step};
