//! `millrace broker drain`, `rebalance` and `moves`: jobs in which the cluster moves replicas.
//!
//! A command asks the controller for a plan, shows it (`report`), submits it as a `job`, and follows that job. The job does
//! not depend on the command. A [`state_file`] holds the way back.

mod brokers;
pub mod drain;
mod hosted;
pub mod job;
mod meter;
pub mod rebalance;
mod report;
mod run;
pub mod state_file;
pub mod status;
