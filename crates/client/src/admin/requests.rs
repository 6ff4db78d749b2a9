//! The requests of administration, each with the type of its answer.

use millrace_protocol::messages;

use crate::KafkaRequest;

macro_rules! admin_requests {
    ($($module:ident :: $request:ident => $response_module:ident :: $answer:ident;)*) => {
        $(
            impl KafkaRequest for messages::$module::$request {
                type Response = messages::$response_module::$answer;
            }
        )*
    };
}

admin_requests! {
    alter_client_quotas_request::AlterClientQuotasRequest
        => alter_client_quotas_response::AlterClientQuotasResponse;
    alter_moves_request::AlterMovesRequest => alter_moves_response::AlterMovesResponse;
    describe_moves_request::DescribeMovesRequest => describe_moves_response::DescribeMovesResponse;
    alter_policy_request::AlterPolicyRequest => alter_policy_response::AlterPolicyResponse;
    describe_policies_request::DescribePoliciesRequest
        => describe_policies_response::DescribePoliciesResponse;
    describe_usage_request::DescribeUsageRequest => describe_usage_response::DescribeUsageResponse;
    alter_replica_log_dirs_request::AlterReplicaLogDirsRequest
        => alter_replica_log_dirs_response::AlterReplicaLogDirsResponse;
    alter_user_scram_credentials_request::AlterUserScramCredentialsRequest
        => alter_user_scram_credentials_response::AlterUserScramCredentialsResponse;
    call_registry_request::CallRegistryRequest => call_registry_response::CallRegistryResponse;
    create_delegation_token_request::CreateDelegationTokenRequest
        => create_delegation_token_response::CreateDelegationTokenResponse;
    delete_acls_request::DeleteAclsRequest
        => delete_acls_response::DeleteAclsResponse;
    describe_client_quotas_request::DescribeClientQuotasRequest
        => describe_client_quotas_response::DescribeClientQuotasResponse;
    describe_erasures_request::DescribeErasuresRequest
        => describe_erasures_response::DescribeErasuresResponse;
    describe_log_dirs_request::DescribeLogDirsRequest
        => describe_log_dirs_response::DescribeLogDirsResponse;
    describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest
        => describe_user_scram_credentials_response::DescribeUserScramCredentialsResponse;
    erase_keys_request::EraseKeysRequest => erase_keys_response::EraseKeysResponse;
    expire_delegation_token_request::ExpireDelegationTokenRequest
        => expire_delegation_token_response::ExpireDelegationTokenResponse;
    manage_store_request::ManageStoreRequest => manage_store_response::ManageStoreResponse;
    list_config_resources_request::ListConfigResourcesRequest
        => list_config_resources_response::ListConfigResourcesResponse;
    list_partition_reassignments_request::ListPartitionReassignmentsRequest
        => list_partition_reassignments_response::ListPartitionReassignmentsResponse;
    renew_delegation_token_request::RenewDelegationTokenRequest
        => renew_delegation_token_response::RenewDelegationTokenResponse;
    unregister_broker_request::UnregisterBrokerRequest
        => unregister_broker_response::UnregisterBrokerResponse;
    unregister_controller_request::UnregisterControllerRequest
        => unregister_controller_response::UnregisterControllerResponse;
    update_features_request::UpdateFeaturesRequest
        => update_features_response::UpdateFeaturesResponse;
    write_txn_markers_request::WriteTxnMarkersRequest
        => write_txn_markers_response::WriteTxnMarkersResponse;
}
