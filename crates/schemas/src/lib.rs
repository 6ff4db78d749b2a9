//! The schema registry, without log, network or clock. `REGISTRY.md` has its rules.
//!
//! - A [`Record`] is one of the topic `_schemas`, and a [`Registry`] is what the records say. A copy of it
//!   costs a few pointers.
//! - The [`RegistryShard`] hands out such copies, and appends a change if nothing came in between.
//! - [`decide()`] answers a [`Question`] from a copy, on any thread. That is mostly a [`Call`] of the REST
//!   interface, whose [`Route`] says what right it needs.
//! - [`validation`] checks produced records, and a [`Survey`] the topic of another registry.
//! - A [`Side`] compares what an id means in two registries.
//!
//! The crate `decode` knows the three formats.

mod annotation;
mod cache;
mod comparison;
mod decide;
pub mod limits;
mod question;
mod record;
mod refusal;
mod registry;
mod route;
mod schema;
mod settings;
mod shard;
mod subject;
mod survey;
pub mod validation;

#[cfg(test)]
mod tests;

pub use cache::Cache;
pub use comparison::{Mismatch, Side};
pub use decide::{Circumstances, Decision, decide};
pub use millrace_decode::SchemaId;
pub use question::{Answer, Call, Question, Reply, Rights, Sources};
pub use record::Record;
pub use refusal::{Code, Refusal};
pub use registry::{Registry, Size};
pub use route::{Need, Route};
pub use settings::Loss;
pub use shard::{RegistryShard, Request};
pub use survey::{GENERAL_DIFFERENCES, Survey};
