//! A partition's records on one broker, wherever they lie.

mod broker;
pub mod tier_tasks;
pub mod tiers;

pub use broker::LocalBroker;
