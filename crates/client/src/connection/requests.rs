//! The requests that this client can send, each with the type of its answer. Those whose form
//! depends on the version are in `old_versions`.

use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use millrace_protocol::messages::metadata_response::MetadataResponse;
use millrace_protocol::{Decode, Message};

/// A request and the answer that belongs to it.
pub trait KafkaRequest: Message {
    /// What the broker sends back.
    type Response: for<'a> Decode<'a>;

    /// Whether the broker may wait for the controller to create a missing topic.
    fn may_create_topics(&self) -> bool {
        false
    }

    /// At least its encoded size, if it may be large.
    fn room(&self) -> usize {
        0
    }

    /// The same request in the fields of an older version, if that has other fields for it.
    fn in_older_form(&self, _version: i16) -> Option<Self> {
        None
    }

    /// Moves what an older version has answered to the fields of the newest one.
    fn modernize(&self, _answer: &mut Self::Response, _version: i16) {}

    /// How to ask a broker that lacks this API.
    fn as_metadata(&self) -> Option<Substitute<Self::Response>> {
        None
    }
}

/// A Metadata request in the place of another one, whose answer is an `A`.
pub struct Substitute<A> {
    pub(super) request: MetadataRequest,
    pub(super) translate: fn(MetadataResponse) -> A,
}

impl<A> Substitute<A> {
    pub(super) fn new(
        topics: Option<Vec<MetadataRequestTopic>>,
        translate: fn(MetadataResponse) -> A,
    ) -> Substitute<A> {
        let request =
            MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        Substitute { request, translate }
    }
}

macro_rules! kafka_requests {
    ($($module:ident :: $request:ident => $response_module:ident :: $answer:ident;)*) => {
        $(
            impl KafkaRequest for millrace_protocol::messages::$module::$request {
                type Response = millrace_protocol::messages::$response_module::$answer;
            }
        )*
    };
}

kafka_requests! {
    look_up_key_request::LookUpKeyRequest => look_up_key_response::LookUpKeyResponse;
    list_offsets_request::ListOffsetsRequest => list_offsets_response::ListOffsetsResponse;
    offset_for_leader_epoch_request::OffsetForLeaderEpochRequest
        => offset_for_leader_epoch_response::OffsetForLeaderEpochResponse;
    create_topics_request::CreateTopicsRequest => create_topics_response::CreateTopicsResponse;
    delete_topics_request::DeleteTopicsRequest => delete_topics_response::DeleteTopicsResponse;
    create_partitions_request::CreatePartitionsRequest
        => create_partitions_response::CreatePartitionsResponse;
    alter_configs_request::AlterConfigsRequest => alter_configs_response::AlterConfigsResponse;
    incremental_alter_configs_request::IncrementalAlterConfigsRequest
        => incremental_alter_configs_response::IncrementalAlterConfigsResponse;
    elect_leaders_request::ElectLeadersRequest => elect_leaders_response::ElectLeadersResponse;
    alter_partition_reassignments_request::AlterPartitionReassignmentsRequest
        => alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
    delete_records_request::DeleteRecordsRequest
        => delete_records_response::DeleteRecordsResponse;
    describe_quorum_request::DescribeQuorumRequest
        => describe_quorum_response::DescribeQuorumResponse;
    init_producer_id_request::InitProducerIdRequest
        => init_producer_id_response::InitProducerIdResponse;
    api_versions_request::ApiVersionsRequest => api_versions_response::ApiVersionsResponse;
    find_coordinator_request::FindCoordinatorRequest
        => find_coordinator_response::FindCoordinatorResponse;
    list_groups_request::ListGroupsRequest => list_groups_response::ListGroupsResponse;
    describe_groups_request::DescribeGroupsRequest
        => describe_groups_response::DescribeGroupsResponse;
    consumer_group_describe_request::ConsumerGroupDescribeRequest
        => consumer_group_describe_response::ConsumerGroupDescribeResponse;
    consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest
        => consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
    join_group_request::JoinGroupRequest => join_group_response::JoinGroupResponse;
    streams_group_describe_request::StreamsGroupDescribeRequest
        => streams_group_describe_response::StreamsGroupDescribeResponse;
    streams_group_heartbeat_request::StreamsGroupHeartbeatRequest
        => streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;
    sync_group_request::SyncGroupRequest => sync_group_response::SyncGroupResponse;
    heartbeat_request::HeartbeatRequest => heartbeat_response::HeartbeatResponse;
    delete_groups_request::DeleteGroupsRequest => delete_groups_response::DeleteGroupsResponse;
    offset_commit_request::OffsetCommitRequest => offset_commit_response::OffsetCommitResponse;
    offset_delete_request::OffsetDeleteRequest => offset_delete_response::OffsetDeleteResponse;
    sasl_handshake_request::SaslHandshakeRequest
        => sasl_handshake_response::SaslHandshakeResponse;
    sasl_authenticate_request::SaslAuthenticateRequest
        => sasl_authenticate_response::SaslAuthenticateResponse;
    describe_acls_request::DescribeAclsRequest
        => describe_acls_response::DescribeAclsResponse;
    create_acls_request::CreateAclsRequest
        => create_acls_response::CreateAclsResponse;
    describe_delegation_token_request::DescribeDelegationTokenRequest
        => describe_delegation_token_response::DescribeDelegationTokenResponse;
    describe_transactions_request::DescribeTransactionsRequest
        => describe_transactions_response::DescribeTransactionsResponse;
    list_transactions_request::ListTransactionsRequest
        => list_transactions_response::ListTransactionsResponse;
    describe_producers_request::DescribeProducersRequest
        => describe_producers_response::DescribeProducersResponse;
    add_partitions_to_txn_request::AddPartitionsToTxnRequest
        => add_partitions_to_txn_response::AddPartitionsToTxnResponse;
    share_group_heartbeat_request::ShareGroupHeartbeatRequest
        => share_group_heartbeat_response::ShareGroupHeartbeatResponse;
    share_group_describe_request::ShareGroupDescribeRequest
        => share_group_describe_response::ShareGroupDescribeResponse;
    share_fetch_request::ShareFetchRequest
        => share_fetch_response::ShareFetchResponse;
    share_acknowledge_request::ShareAcknowledgeRequest
        => share_acknowledge_response::ShareAcknowledgeResponse;
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest
        => describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse;
    alter_share_group_offsets_request::AlterShareGroupOffsetsRequest
        => alter_share_group_offsets_response::AlterShareGroupOffsetsResponse;
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest
        => delete_share_group_offsets_response::DeleteShareGroupOffsetsResponse;
    add_offsets_to_txn_request::AddOffsetsToTxnRequest
        => add_offsets_to_txn_response::AddOffsetsToTxnResponse;
    txn_offset_commit_request::TxnOffsetCommitRequest
        => txn_offset_commit_response::TxnOffsetCommitResponse;
    end_txn_request::EndTxnRequest
        => end_txn_response::EndTxnResponse;
}

impl KafkaRequest for millrace_protocol::messages::produce_request::ProduceRequest<'_> {
    type Response = millrace_protocol::messages::produce_response::ProduceResponse;

    fn room(&self) -> usize {
        /// More than the fixed fields of the request, a topic or a partition.
        const FIELDS: usize = 32;
        let names = self.topic_data.iter().map(|topic| topic.name.len());
        let partitions = self.topic_data.iter().flat_map(|topic| &topic.partition_data);
        let records = partitions.map(|data| data.records.map_or(0, <[u8]>::len));
        let id = self.transactional_id.map_or(0, str::len);
        names.chain(records).chain([id]).map(|bytes| bytes + FIELDS).sum()
    }
}

impl KafkaRequest for millrace_protocol::messages::fetch_request::FetchRequest<'_> {
    type Response = millrace_protocol::messages::fetch_response::FetchResponse;
}
