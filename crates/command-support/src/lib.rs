//! What the crates of commands share. It holds no command, so `mirror`, `backup`, `offline` and
//! `console` compile without waiting for the commands of `tools`.
//!
//! A command connects with [`connect`], prints through [`output`], and words errors with [`failure`]
//! and [`java`]. Under the name `millrace` these follow another [`dialect`] than Kafka's.

#![allow(clippy::print_stdout, reason = "what a command prints is what it is for")]

pub mod address;
pub mod arguments;
pub mod connect;
pub mod dialect;
pub mod erasure_marks;
pub mod explanation;
pub mod failure;
pub mod java;
pub mod mirror_notes;
pub mod moves;
pub mod output;
pub mod policies;
pub mod progress;
pub mod properties;
pub mod recover;
pub mod schema_check;
pub mod share_support;
pub mod stop;
pub mod table;
pub mod topic_filter;
pub mod txn_diagnosis;
pub mod units;
pub mod usage;
mod wait_notice;

use futures::future::LocalBoxFuture;

use crate::failure::Failure;

/// Runs a command on a runtime of this thread.
pub fn block_on(work: LocalBoxFuture<'_, Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(work);
    // A read of standard input may never end; nothing that matters is left to do.
    runtime.shutdown_background();
    done
}
