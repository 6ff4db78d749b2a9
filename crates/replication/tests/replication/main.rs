//! Whole replicas of a few brokers in one process: real logs, real sockets over loopback, and a
//! controller in memory. Covered is what the core's own tests cannot see: streams, lanes,
//! catching up from the disk, and the order in which all of it happens.

#![allow(clippy::unwrap_used)] // Helpers outside of test functions unwrap as tests do.

mod catching_up;
mod cluster;
mod committing;
mod controller;
mod deleting;
mod disk;
mod lanes;
mod leaders;
mod missing_records;
mod network;
mod records;
mod stopping;
mod succession;
mod tiers;
mod transactions;
