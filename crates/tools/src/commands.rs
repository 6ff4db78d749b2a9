//! One module for each command. What several commands share lies at the top of the crate,
//! or in `command-support` if other crates need it too.

pub(crate) mod acls;
pub(crate) mod api_versions;
pub(crate) mod client_metrics;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod consume;
pub(crate) mod consumer_perf;
pub(crate) mod cub;
pub(crate) mod delegation_tokens;
pub mod doctor;
pub(crate) mod e2e_latency;
pub(crate) mod erase;
pub mod features;
pub(crate) mod get;
pub(crate) mod get_offsets;
pub(crate) mod groups;
pub(crate) mod leader_election;
pub(crate) mod log_dirs;
pub(crate) mod moves;
pub(crate) mod produce;
pub(crate) mod producer_perf;
pub(crate) mod queue;
pub(crate) mod quorum;
pub(crate) mod reassign_partitions;
pub(crate) mod records;
pub(crate) mod replica_verification;
pub(crate) mod replicas;
pub(crate) mod schemas;
pub(crate) mod streams_reset;
pub(crate) mod tier;
pub mod topics;
pub(crate) mod transactions;
pub(crate) mod txn;
pub(crate) mod verifiable;
