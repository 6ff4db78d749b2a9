//! `millrace mirror`: topics that follow those of another cluster at the same offsets. The rules are in
//! `MIRRORS.md`. All of this crate is a client of both clusters, and uses the outside world through `host`.
//!
//! A [`Mirror`] has its `settings`, a `side` for each cluster, and the `journal` of its notes. A `process`
//! runs a `copier` for its share of the partitions, and one process is also the `manager` of topics, groups
//! and permissions. An `inspection` finds what stands in the way of a promotion, including the `risks` of a copy
//! that is less safe than its source. [`commands`] has the steps of a move, and [`cli`] their command line.
//! `core` decides without I/O.
//!
//! - **No process needs to be alone.** Records and notes are appended only at a stated log end.
//! - **No record is appended before both logs were compared**, after any error or change of leader.
//! - **No state lies outside this cluster**, and only `return` writes to the source.

pub mod cli;
pub mod commands;
mod copier;
mod core;
mod erasures;
mod error;
mod groups;
mod inspection;
mod journal;
mod limits;
mod manager;
mod metrics;
mod mirror;
mod opposite;
mod process;
mod queues;
mod risks;
mod settings;
mod side;
mod verify;
mod wording;

pub use error::{Error, Result};
pub use mirror::Mirror;
pub use process::Process;
pub use settings::Settings;
