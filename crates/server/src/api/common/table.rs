//! The table of APIs: one line for each API that is served.

use millrace_model::Operation;
use millrace_protocol::api::ApiKey;

use super::{loggers, tls_settings};
use crate::api::{Access, Api, Handler, Listeners, decode};

/// The `refuse` of an API, over bytes.
macro_rules! refuse {
    ($module:ident) => {
        |context, body, why| {
            let request = decode(body, context.api_version)?;
            context.encode(&crate::api::$module::refuse(&request, why))
        }
    };
}

/// The rights that a row names.
macro_rules! access {
    ($module:ident, Cluster($operation:ident)) => {
        Access::Cluster(Operation::$operation, refuse!($module))
    };
    ($module:ident, $access:ident) => {
        Access::$access
    };
}

/// An API of the data path. Its requests wait concurrently on their connection.
macro_rules! pipelined {
    ($key:ident, $module:ident, ByResource) => {{
        use crate::api::$module::{VERSIONS, begin};
        let handler = Handler::Pipelined(begin);
        let listeners = Listeners::Broker;
        let access = Access::ByResource;
        Api { key: ApiKey::$key, versions: VERSIONS, listeners, access, handler }
    }};
}

/// An API whose requests take effect in order, and may then wait concurrently on their connection.
macro_rules! overlapping {
    ($key:ident, $module:ident, ByResource) => {{
        use crate::api::$module::{VERSIONS, begin};
        let handler = Handler::Overlapping(|context, body| Box::pin(begin(context, body)));
        let listeners = Listeners::Broker;
        let access = Access::ByResource;
        Api { key: ApiKey::$key, versions: VERSIONS, listeners, access, handler }
    }};
}

/// An API that the receiving node answers.
macro_rules! serial {
    ($key:ident, $module:ident, $listeners:ident, $($access:tt)+) => {{
        use crate::api::$module::{VERSIONS, handle};
        let handler = Handler::Serial(|context, body| {
            Box::pin(async move {
                let (request, _held) = context.decode_held(&body)?;
                context.encode(&handle(&context, request).await)
            })
        });
        let listeners = Listeners::$listeners;
        let access = access!($module, $($access)+);
        Api { key: ApiKey::$key, versions: VERSIONS, listeners, access, handler }
    }};
}

/// An API that the receiving broker answers, and whose answer may be made while it is sent.
macro_rules! in_pieces {
    ($key:ident, $module:ident, ByResource) => {{
        use crate::api::$module::{VERSIONS, begin};
        let handler = Handler::InPieces(begin);
        let listeners = Listeners::Broker;
        let access = Access::ByResource;
        Api { key: ApiKey::$key, versions: VERSIONS, listeners, access, handler }
    }};
}

/// An API that the active controller answers. A row may name steps of the receiving node.
macro_rules! at_controller {
    (
        $key:ident, $module:ident, $access:ident $(($operation:ident))?
        $(, before_forwarding = [$($step:path),+])?
    ) => {{
        use crate::api::$module::{VERSIONS, handle, refuse};
        let handler = Handler::Controller {
            handle: |context, body| {
                Box::pin(async move {
                    let request = decode(&body, context.api_version)?;
                    let handled = handle(&context, &request).await;
                    let response = handled.unwrap_or_else(|why| refuse(&request, why));
                    context.encode(&response)
                })
            },
            refuse: refuse!($module),
            before_forwarding: &[$($($step),+)?],
        };
        let listeners = Listeners::Both;
        let access = access!($module, $access $(($operation))?);
        Api { key: ApiKey::$key, versions: VERSIONS, listeners, access, handler }
    }};
}

/// Every API that is served, in the order of the keys.
pub static API_TABLE: &[Api] = &[
    pipelined!(Produce, produce, ByResource),
    pipelined!(Fetch, fetch, ByResource),
    serial!(ListOffsets, list_offsets, Broker, ByResource),
    in_pieces!(Metadata, metadata, ByResource),
    overlapping!(OffsetCommit, offset_commit, ByResource),
    serial!(OffsetFetch, offset_fetch, Broker, ByResource),
    serial!(FindCoordinator, find_coordinator, Broker, ByResource),
    serial!(JoinGroup, join_group, Broker, ByResource),
    serial!(Heartbeat, heartbeat, Broker, ByResource),
    serial!(LeaveGroup, leave_group, Broker, ByResource),
    serial!(SyncGroup, sync_group, Broker, ByResource),
    serial!(DescribeGroups, describe_groups, Broker, ByResource),
    serial!(ListGroups, list_groups, Broker, ByResource),
    serial!(SaslHandshake, sasl_handshake, Both, Open),
    serial!(ApiVersions, api_versions, Both, Open),
    at_controller!(CreateTopics, create_topics, ByResource),
    at_controller!(DeleteTopics, delete_topics, ByResource),
    serial!(DeleteRecords, delete_records, Broker, ByResource),
    serial!(InitProducerId, init_producer_id, Broker, ByResource),
    serial!(OffsetForLeaderEpoch, offset_for_leader_epoch, Broker, ByResource),
    serial!(AddPartitionsToTxn, add_partitions_to_txn, Broker, ByResource),
    serial!(AddOffsetsToTxn, add_offsets_to_txn, Broker, ByResource),
    serial!(EndTxn, end_txn, Broker, ByResource),
    serial!(WriteTxnMarkers, write_txn_markers, Broker, ByResource),
    serial!(TxnOffsetCommit, txn_offset_commit, Broker, ByResource),
    serial!(DescribeAcls, describe_acls, Both, Cluster(Describe)),
    at_controller!(CreateAcls, create_acls, Cluster(Alter)),
    at_controller!(DeleteAcls, delete_acls, Cluster(Alter)),
    serial!(DescribeConfigs, describe_configs, Both, ByResource),
    at_controller!(
        AlterConfigs,
        alter_configs,
        ByResource,
        before_forwarding = [tls_settings::check]
    ),
    serial!(AlterReplicaLogDirs, alter_replica_log_dirs, Broker, Cluster(Alter)),
    serial!(DescribeLogDirs, describe_log_dirs, Broker, Cluster(Describe)),
    serial!(SaslAuthenticate, sasl_authenticate, Both, Open),
    at_controller!(CreatePartitions, create_partitions, ByResource),
    at_controller!(CreateDelegationToken, create_delegation_token, ByResource),
    at_controller!(RenewDelegationToken, renew_delegation_token, ByResource),
    at_controller!(ExpireDelegationToken, expire_delegation_token, ByResource),
    serial!(DescribeDelegationToken, describe_delegation_token, Both, ByResource),
    serial!(DeleteGroups, delete_groups, Broker, ByResource),
    at_controller!(ElectLeaders, elect_leaders, ByResource),
    at_controller!(
        IncrementalAlterConfigs,
        incremental_alter_configs,
        ByResource,
        before_forwarding = [loggers::intercept, tls_settings::check]
    ),
    at_controller!(AlterPartitionReassignments, alter_partition_reassignments, Cluster(Alter)),
    serial!(ListPartitionReassignments, list_partition_reassignments, Both, Cluster(Describe)),
    serial!(OffsetDelete, offset_delete, Broker, ByResource),
    serial!(DescribeClientQuotas, describe_client_quotas, Broker, Cluster(DescribeConfigs)),
    at_controller!(AlterClientQuotas, alter_client_quotas, Cluster(AlterConfigs)),
    serial!(DescribeUserScramCredentials, describe_user_scram_credentials, Both, Cluster(Describe)),
    at_controller!(AlterUserScramCredentials, alter_user_scram_credentials, Cluster(Alter)),
    serial!(DescribeQuorum, describe_quorum, Both, Cluster(Describe)),
    at_controller!(UpdateFeatures, update_features, Cluster(Alter)),
    serial!(DescribeCluster, describe_cluster, Both, ByResource),
    serial!(DescribeProducers, describe_producers, Broker, ByResource),
    at_controller!(UnregisterBroker, unregister_broker, Cluster(Alter)),
    serial!(DescribeTransactions, describe_transactions, Broker, ByResource),
    serial!(ListTransactions, list_transactions, Broker, ByResource),
    serial!(ConsumerGroupHeartbeat, consumer_group_heartbeat, Broker, ByResource),
    serial!(ConsumerGroupDescribe, consumer_group_describe, Broker, ByResource),
    serial!(GetTelemetrySubscriptions, get_telemetry_subscriptions, Broker, Open),
    serial!(PushTelemetry, push_telemetry, Broker, Open),
    serial!(ListConfigResources, list_config_resources, Broker, Cluster(DescribeConfigs)),
    serial!(DescribeTopicPartitions, describe_topic_partitions, Broker, ByResource),
    serial!(ShareGroupHeartbeat, share_group_heartbeat, Broker, ByResource),
    serial!(ShareGroupDescribe, share_group_describe, Broker, ByResource),
    pipelined!(ShareFetch, share_fetch, ByResource),
    serial!(ShareAcknowledge, share_acknowledge, Broker, ByResource),
    at_controller!(AddRaftVoter, add_raft_voter, Cluster(Alter)),
    at_controller!(RemoveRaftVoter, remove_raft_voter, Cluster(Alter)),
    serial!(UpdateRaftVoter, update_raft_voter, Controller, Cluster(ClusterAction)),
    serial!(InitializeShareGroupState, initialize_share_group_state, Broker, ByResource),
    serial!(ReadShareGroupState, read_share_group_state, Broker, ByResource),
    serial!(WriteShareGroupState, write_share_group_state, Broker, ByResource),
    serial!(DeleteShareGroupState, delete_share_group_state, Broker, ByResource),
    serial!(ReadShareGroupStateSummary, read_share_group_state_summary, Broker, ByResource),
    serial!(StreamsGroupHeartbeat, streams_group_heartbeat, Broker, ByResource),
    serial!(StreamsGroupDescribe, streams_group_describe, Broker, ByResource),
    serial!(DescribeShareGroupOffsets, describe_share_group_offsets, Broker, ByResource),
    serial!(AlterShareGroupOffsets, alter_share_group_offsets, Broker, ByResource),
    serial!(DeleteShareGroupOffsets, delete_share_group_offsets, Broker, ByResource),
    serial!(
        StreamsGroupTopologyDescriptionUpdate,
        streams_group_topology_description_update,
        Broker,
        ByResource
    ),
    at_controller!(UnregisterController, unregister_controller, Cluster(Alter)),
    serial!(LookUpKey, look_up_key, Broker, ByResource),
    at_controller!(EraseKeys, erase_keys, ByResource),
    at_controller!(DescribeErasures, describe_erasures, ByResource),
    serial!(ManageStore, manage_store, Broker, Cluster(Alter)),
    serial!(CallRegistry, call_registry, Broker, ByResource),
    at_controller!(DescribeMoves, describe_moves, Cluster(Describe)),
    at_controller!(AlterMoves, alter_moves, Cluster(Alter)),
    at_controller!(DescribePolicies, describe_policies, ByResource),
    at_controller!(AlterPolicy, alter_policy, Cluster(Alter)),
    serial!(DescribeUsage, describe_usage, Broker, Cluster(Describe)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_rise_and_versions_are_kafkas() {
        assert!(API_TABLE.windows(2).all(|pair| pair[0].key.code() < pair[1].key.code()));
        for api in API_TABLE {
            let stable = api.key.stable_versions().unwrap();
            assert_eq!(api.versions, stable, "{}", api.key.name());
        }
    }
}
