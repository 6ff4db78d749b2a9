//! Several nodes of a quorum in one process, over loopback: each on a runtime of its own, so that
//! dropping the runtime is what killing the process would be.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod cluster;
mod elections;
mod failures;
mod leases;
mod membership;
mod older_copies;
mod power;
mod sessions;
mod voters;
mod wrong_voter;
