//! The table of Kafka APIs: which this broker answers, on which kind of listener, in which
//! versions.
//!
//! Each API is one file below `api/`, named as Kafka's schema in snake case, and holds
//! `pub const VERSIONS: (i16, i16)` and `pub async fn handle(context: &Context, request: XRequest)
//! -> XResponse`. An API that only the active controller can answer (`Handler::Controller`) is
//! written as if it ran there, and changes metadata through [`decide`]. The dispatcher forwards
//! the request and returns the response once the local image has the result. The `handle` of such
//! an API borrows the request and returns a `Result`; its `refuse` turns a [`Refusal`](millrace_metadata::Refusal) of the
//! whole request into a response.
//!
//! The APIs that carry records, Metadata and ApiVersions lie in the crate `data-path`.
//!
//! Each row names its [`Access`]. ApiVersions advertises exactly this table, and Millrace's own
//! APIs among it in a tagged field.

mod common;

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod add_raft_voter;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_moves;
pub mod alter_partition_reassignments;
pub mod alter_policy;
pub mod alter_replica_log_dirs;
pub mod alter_share_group_offsets;
pub mod alter_user_scram_credentials;
pub mod call_registry;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod create_acls;
pub mod create_delegation_token;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_acls;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_share_group_offsets;
pub mod delete_share_group_state;
pub mod delete_topics;
pub mod describe_acls;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_delegation_token;
pub mod describe_erasures;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_moves;
pub mod describe_policies;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_share_group_offsets;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod describe_usage;
pub mod describe_user_scram_credentials;
pub mod elect_leaders;
pub mod end_txn;
pub mod erase_keys;
pub mod expire_delegation_token;
pub mod find_coordinator;
pub mod get_telemetry_subscriptions;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod initialize_share_group_state;
pub mod join_group;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod look_up_key;
pub mod manage_store;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod push_telemetry;
pub mod read_share_group_state;
pub mod read_share_group_state_summary;
pub mod remove_raft_voter;
pub mod renew_delegation_token;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub mod share_acknowledge;
pub mod share_group_describe;
pub mod share_group_heartbeat;
pub mod streams_group_describe;
pub mod streams_group_heartbeat;
pub mod streams_group_topology_description_update;
pub mod sync_group;
pub mod txn_offset_commit;
pub mod unregister_broker;
pub mod unregister_controller;
pub mod update_features;
pub mod update_raft_voter;
pub mod write_share_group_state;
pub mod write_txn_markers;

pub use common::controller_decisions::decide;
pub use common::table::API_TABLE;
pub use millrace_data_path::api::{
    Access, Api, Caller, ClientService, Context, ErrorResponder, Handler, ListenerKind, Listeners,
    Remainder, RequestError, ResponseBodyFuture, Session, answer_forwarded, api_versions,
    broker_ids, broker_numbers, code_and_message, decode, duplicates, encode, fetch, known_epoch,
    metadata, produce, share_fetch, timeout_from_ms,
};
