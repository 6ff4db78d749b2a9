//! `millrace broker drain` and `millrace rebalance`: replicas moved by a plan of the command's own.
//!
//! `survey` reads the `layout` of the cluster, the `planner` proposes moves, `report` shows
//! them, and the `mover` carries them out. A [`journal`] on disk holds the way back. Each run plans
//! from what it finds, so an interrupted command goes on when it is run again.
//! The console uses `survey` and `layout` too, so they are in [`millrace_command_support::moves`].

mod brokers;
pub mod drain;
mod hosted;
mod job;
pub mod journal;
mod mover;
mod planner;
pub mod rebalance;
mod report;
