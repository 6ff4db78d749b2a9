//! The tests of this crate, from the outside.
#![allow(clippy::unwrap_used, reason = "a test may stop at once")]

mod acls;
mod brokers;
mod common;
mod credentials;
mod erasures;
mod images;
mod isr_changes;
mod jobs;
mod large_clusters;
mod leadership;
mod limits;
mod model;
mod older_levels;
mod policies;
mod quotas;
mod records;
mod registry;
mod releases;
mod safety_settings;
mod security_limits;
mod settings;
mod slow_brokers;
mod states;
mod tiers;
mod topics;
mod verification;
