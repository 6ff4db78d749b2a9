//! The request and response of each API, under one name.

macro_rules! apis {
    ($($api:ident: $from:ident::$request:ident, $to:ident::$response:ident;)*) => {$(
        #[allow(non_snake_case, reason = "named as the API")]
        pub mod $api {
            pub use millrace_protocol::messages::$from::$request as Request;
            pub use millrace_protocol::messages::$to::$response as Response;
        }
    )*};
}

apis! {
    AddOffsetsToTxn: add_offsets_to_txn_request::AddOffsetsToTxnRequest,
        add_offsets_to_txn_response::AddOffsetsToTxnResponse;
    AddPartitionsToTxn: add_partitions_to_txn_request::AddPartitionsToTxnRequest,
        add_partitions_to_txn_response::AddPartitionsToTxnResponse;
    AddRaftVoter: add_raft_voter_request::AddRaftVoterRequest,
        add_raft_voter_response::AddRaftVoterResponse;
    AlterClientQuotas: alter_client_quotas_request::AlterClientQuotasRequest,
        alter_client_quotas_response::AlterClientQuotasResponse;
    AlterConfigs: alter_configs_request::AlterConfigsRequest,
        alter_configs_response::AlterConfigsResponse;
    AlterPartitionReassignments:
        alter_partition_reassignments_request::AlterPartitionReassignmentsRequest,
        alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
    AlterReplicaLogDirs: alter_replica_log_dirs_request::AlterReplicaLogDirsRequest,
        alter_replica_log_dirs_response::AlterReplicaLogDirsResponse;
    AlterShareGroupOffsets:
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequest,
        alter_share_group_offsets_response::AlterShareGroupOffsetsResponse;
    AlterUserScramCredentials:
        alter_user_scram_credentials_request::AlterUserScramCredentialsRequest,
        alter_user_scram_credentials_response::AlterUserScramCredentialsResponse;
    ApiVersions: api_versions_request::ApiVersionsRequest,
        api_versions_response::ApiVersionsResponse;
    ConsumerGroupDescribe: consumer_group_describe_request::ConsumerGroupDescribeRequest,
        consumer_group_describe_response::ConsumerGroupDescribeResponse;
    ConsumerGroupHeartbeat: consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest,
        consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
    CreateAcls: create_acls_request::CreateAclsRequest, create_acls_response::CreateAclsResponse;
    CreateDelegationToken: create_delegation_token_request::CreateDelegationTokenRequest,
        create_delegation_token_response::CreateDelegationTokenResponse;
    CreatePartitions: create_partitions_request::CreatePartitionsRequest,
        create_partitions_response::CreatePartitionsResponse;
    CreateTopics: create_topics_request::CreateTopicsRequest,
        create_topics_response::CreateTopicsResponse;
    DeleteAcls: delete_acls_request::DeleteAclsRequest, delete_acls_response::DeleteAclsResponse;
    DeleteGroups: delete_groups_request::DeleteGroupsRequest,
        delete_groups_response::DeleteGroupsResponse;
    DeleteRecords: delete_records_request::DeleteRecordsRequest,
        delete_records_response::DeleteRecordsResponse;
    DeleteShareGroupOffsets:
        delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest,
        delete_share_group_offsets_response::DeleteShareGroupOffsetsResponse;
    DeleteShareGroupState:
        delete_share_group_state_request::DeleteShareGroupStateRequest,
        delete_share_group_state_response::DeleteShareGroupStateResponse;
    DeleteTopics: delete_topics_request::DeleteTopicsRequest,
        delete_topics_response::DeleteTopicsResponse;
    DescribeAcls: describe_acls_request::DescribeAclsRequest,
        describe_acls_response::DescribeAclsResponse;
    DescribeClientQuotas: describe_client_quotas_request::DescribeClientQuotasRequest,
        describe_client_quotas_response::DescribeClientQuotasResponse;
    DescribeCluster: describe_cluster_request::DescribeClusterRequest,
        describe_cluster_response::DescribeClusterResponse;
    DescribeConfigs: describe_configs_request::DescribeConfigsRequest,
        describe_configs_response::DescribeConfigsResponse;
    DescribeDelegationToken: describe_delegation_token_request::DescribeDelegationTokenRequest,
        describe_delegation_token_response::DescribeDelegationTokenResponse;
    DescribeErasures: describe_erasures_request::DescribeErasuresRequest,
        describe_erasures_response::DescribeErasuresResponse;
    EraseKeys: erase_keys_request::EraseKeysRequest, erase_keys_response::EraseKeysResponse;
    DescribeGroups: describe_groups_request::DescribeGroupsRequest,
        describe_groups_response::DescribeGroupsResponse;
    DescribeLogDirs: describe_log_dirs_request::DescribeLogDirsRequest,
        describe_log_dirs_response::DescribeLogDirsResponse;
    DescribeProducers: describe_producers_request::DescribeProducersRequest,
        describe_producers_response::DescribeProducersResponse;
    DescribeMoves: describe_moves_request::DescribeMovesRequest,
        describe_moves_response::DescribeMovesResponse;
    AlterMoves: alter_moves_request::AlterMovesRequest, alter_moves_response::AlterMovesResponse;
    DescribePolicies: describe_policies_request::DescribePoliciesRequest,
        describe_policies_response::DescribePoliciesResponse;
    AlterPolicy: alter_policy_request::AlterPolicyRequest, alter_policy_response::AlterPolicyResponse;
    DescribeUsage: describe_usage_request::DescribeUsageRequest,
        describe_usage_response::DescribeUsageResponse;
    ManageStore: manage_store_request::ManageStoreRequest,
        manage_store_response::ManageStoreResponse;
    CallRegistry: call_registry_request::CallRegistryRequest,
        call_registry_response::CallRegistryResponse;
    LookUpKey: look_up_key_request::LookUpKeyRequest, look_up_key_response::LookUpKeyResponse;
    DescribeQuorum: describe_quorum_request::DescribeQuorumRequest,
        describe_quorum_response::DescribeQuorumResponse;
    DescribeShareGroupOffsets:
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest,
        describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse;
    DescribeTopicPartitions: describe_topic_partitions_request::DescribeTopicPartitionsRequest,
        describe_topic_partitions_response::DescribeTopicPartitionsResponse;
    DescribeTransactions: describe_transactions_request::DescribeTransactionsRequest,
        describe_transactions_response::DescribeTransactionsResponse;
    DescribeUserScramCredentials:
        describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest,
        describe_user_scram_credentials_response::DescribeUserScramCredentialsResponse;
    ElectLeaders: elect_leaders_request::ElectLeadersRequest,
        elect_leaders_response::ElectLeadersResponse;
    EndTxn: end_txn_request::EndTxnRequest, end_txn_response::EndTxnResponse;
    ExpireDelegationToken: expire_delegation_token_request::ExpireDelegationTokenRequest,
        expire_delegation_token_response::ExpireDelegationTokenResponse;
    Fetch: fetch_request::FetchRequest, fetch_response::FetchResponse;
    FindCoordinator: find_coordinator_request::FindCoordinatorRequest,
        find_coordinator_response::FindCoordinatorResponse;
    GetTelemetrySubscriptions: get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest,
        get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse;
    Heartbeat: heartbeat_request::HeartbeatRequest, heartbeat_response::HeartbeatResponse;
    IncrementalAlterConfigs: incremental_alter_configs_request::IncrementalAlterConfigsRequest,
        incremental_alter_configs_response::IncrementalAlterConfigsResponse;
    InitProducerId: init_producer_id_request::InitProducerIdRequest,
        init_producer_id_response::InitProducerIdResponse;
    InitializeShareGroupState:
        initialize_share_group_state_request::InitializeShareGroupStateRequest,
        initialize_share_group_state_response::InitializeShareGroupStateResponse;
    JoinGroup: join_group_request::JoinGroupRequest, join_group_response::JoinGroupResponse;
    LeaveGroup: leave_group_request::LeaveGroupRequest, leave_group_response::LeaveGroupResponse;
    ListConfigResources: list_config_resources_request::ListConfigResourcesRequest,
        list_config_resources_response::ListConfigResourcesResponse;
    ListGroups: list_groups_request::ListGroupsRequest, list_groups_response::ListGroupsResponse;
    ListOffsets: list_offsets_request::ListOffsetsRequest,
        list_offsets_response::ListOffsetsResponse;
    ListPartitionReassignments:
        list_partition_reassignments_request::ListPartitionReassignmentsRequest,
        list_partition_reassignments_response::ListPartitionReassignmentsResponse;
    ListTransactions: list_transactions_request::ListTransactionsRequest,
        list_transactions_response::ListTransactionsResponse;
    Metadata: metadata_request::MetadataRequest, metadata_response::MetadataResponse;
    OffsetCommit: offset_commit_request::OffsetCommitRequest,
        offset_commit_response::OffsetCommitResponse;
    OffsetDelete: offset_delete_request::OffsetDeleteRequest,
        offset_delete_response::OffsetDeleteResponse;
    OffsetFetch: offset_fetch_request::OffsetFetchRequest,
        offset_fetch_response::OffsetFetchResponse;
    OffsetForLeaderEpoch: offset_for_leader_epoch_request::OffsetForLeaderEpochRequest,
        offset_for_leader_epoch_response::OffsetForLeaderEpochResponse;
    Produce: produce_request::ProduceRequest, produce_response::ProduceResponse;
    PushTelemetry: push_telemetry_request::PushTelemetryRequest,
        push_telemetry_response::PushTelemetryResponse;
    ReadShareGroupState:
        read_share_group_state_request::ReadShareGroupStateRequest,
        read_share_group_state_response::ReadShareGroupStateResponse;
    ReadShareGroupStateSummary:
        read_share_group_state_summary_request::ReadShareGroupStateSummaryRequest,
        read_share_group_state_summary_response::ReadShareGroupStateSummaryResponse;
    RemoveRaftVoter: remove_raft_voter_request::RemoveRaftVoterRequest,
        remove_raft_voter_response::RemoveRaftVoterResponse;
    RenewDelegationToken: renew_delegation_token_request::RenewDelegationTokenRequest,
        renew_delegation_token_response::RenewDelegationTokenResponse;
    SaslAuthenticate: sasl_authenticate_request::SaslAuthenticateRequest,
        sasl_authenticate_response::SaslAuthenticateResponse;
    ShareAcknowledge:
        share_acknowledge_request::ShareAcknowledgeRequest,
        share_acknowledge_response::ShareAcknowledgeResponse;
    ShareFetch:
        share_fetch_request::ShareFetchRequest,
        share_fetch_response::ShareFetchResponse;
    ShareGroupDescribe:
        share_group_describe_request::ShareGroupDescribeRequest,
        share_group_describe_response::ShareGroupDescribeResponse;
    ShareGroupHeartbeat:
        share_group_heartbeat_request::ShareGroupHeartbeatRequest,
        share_group_heartbeat_response::ShareGroupHeartbeatResponse;
    SaslHandshake: sasl_handshake_request::SaslHandshakeRequest,
        sasl_handshake_response::SaslHandshakeResponse;
    StreamsGroupDescribe: streams_group_describe_request::StreamsGroupDescribeRequest,
        streams_group_describe_response::StreamsGroupDescribeResponse;
    StreamsGroupHeartbeat: streams_group_heartbeat_request::StreamsGroupHeartbeatRequest,
        streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;
    StreamsGroupTopologyDescriptionUpdate:
        streams_group_topology_description_update_request::StreamsGroupTopologyDescriptionUpdateRequest,
        streams_group_topology_description_update_response::StreamsGroupTopologyDescriptionUpdateResponse;
    SyncGroup: sync_group_request::SyncGroupRequest, sync_group_response::SyncGroupResponse;
    TxnOffsetCommit: txn_offset_commit_request::TxnOffsetCommitRequest,
        txn_offset_commit_response::TxnOffsetCommitResponse;
    UnregisterBroker: unregister_broker_request::UnregisterBrokerRequest,
        unregister_broker_response::UnregisterBrokerResponse;
    UnregisterController: unregister_controller_request::UnregisterControllerRequest,
        unregister_controller_response::UnregisterControllerResponse;
    UpdateFeatures: update_features_request::UpdateFeaturesRequest,
        update_features_response::UpdateFeaturesResponse;
    UpdateRaftVoter: update_raft_voter_request::UpdateRaftVoterRequest,
        update_raft_voter_response::UpdateRaftVoterResponse;
    WriteShareGroupState:
        write_share_group_state_request::WriteShareGroupStateRequest,
        write_share_group_state_response::WriteShareGroupStateResponse;
    WriteTxnMarkers: write_txn_markers_request::WriteTxnMarkersRequest,
        write_txn_markers_response::WriteTxnMarkersResponse;
}
