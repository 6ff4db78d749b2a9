//! Tests of a whole node from outside, over its sockets.

#![allow(clippy::unwrap_used)] // Helpers outside of test functions unwrap as tests do.

mod acl_changes;
mod authorization;
mod client_metrics;
mod cliffs;
mod configs;
mod consumer_groups;
mod credentials;
mod describe_cluster;
mod dormant;
mod empty_batches;
mod fetch_sessions;
mod fetching;
mod groups;
mod internal_topics;
mod log_dirs;
mod logins;
mod look_up;
mod metadata;
mod metrics;
mod old_records;
mod producing;
mod quorum;
mod quotas;
mod record_validation;
mod records;
mod refusals;
mod replaced_leader;
mod resent_batches;
mod share_groups;
mod starts_and_stops;
mod streams_groups;
mod support;
mod throttle_times;
mod tiers;
mod topics;
mod transaction_coordinator;
mod transactional_log;
mod versions;
