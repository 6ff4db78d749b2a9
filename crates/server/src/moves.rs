//! Moves of replicas that the cluster plans and runs itself (`crates/placement/MOVES.md`).
//!
//! Brokers mark their directories in heartbeats (`marks`), and report sizes when the controller asks (`disks`,
//! `reports`). The active controller plans (`planning`), runs the job (`runner`) and starts jobs by itself (`balancer`).

mod balancer;
pub(crate) mod disks;
pub(crate) mod marks;
pub(crate) mod planning;
pub(crate) mod reports;
pub(crate) mod runner;
