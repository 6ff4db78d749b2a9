//! The messages of Kafka's protocol and the records of `__consumer_offsets` that groups use, and
//! the framing of all coordinators' records.

use bytes::Bytes;
use millrace_protocol::{Decode, DecodeError, EncodeError, Message, Reader, Writer};

pub(crate) use millrace_protocol::messages::{
    consumer_group_current_member_assignment_key::ConsumerGroupCurrentMemberAssignmentKey,
    consumer_group_current_member_assignment_value::{
        self, ConsumerGroupCurrentMemberAssignmentValue,
    },
    consumer_group_describe_response,
    consumer_group_heartbeat_request::{self, ConsumerGroupHeartbeatRequest},
    consumer_group_heartbeat_response::{self, ConsumerGroupHeartbeatResponse},
    consumer_group_member_metadata_key::ConsumerGroupMemberMetadataKey,
    consumer_group_member_metadata_value::{self, ConsumerGroupMemberMetadataValue},
    consumer_group_metadata_key::ConsumerGroupMetadataKey,
    consumer_group_metadata_value::ConsumerGroupMetadataValue,
    consumer_group_partition_metadata_key::ConsumerGroupPartitionMetadataKey,
    consumer_group_partition_metadata_value::ConsumerGroupPartitionMetadataValue,
    consumer_group_regular_expression_key::ConsumerGroupRegularExpressionKey,
    consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue,
    consumer_group_target_assignment_member_key::ConsumerGroupTargetAssignmentMemberKey,
    consumer_group_target_assignment_member_value::{
        self, ConsumerGroupTargetAssignmentMemberValue,
    },
    consumer_group_target_assignment_metadata_key::ConsumerGroupTargetAssignmentMetadataKey,
    consumer_group_target_assignment_metadata_value::ConsumerGroupTargetAssignmentMetadataValue,
    consumer_protocol_assignment::{self, ConsumerProtocolAssignment},
    consumer_protocol_subscription::ConsumerProtocolSubscription,
    delete_groups_response, describe_groups_response,
    group_metadata_key::GroupMetadataKey,
    group_metadata_value::{self, GroupMetadataValue},
    heartbeat_request::HeartbeatRequest,
    heartbeat_response::HeartbeatResponse,
    join_group_request::{self, JoinGroupRequest},
    join_group_response::{self, JoinGroupResponse},
    leave_group_request::{self, LeaveGroupRequest},
    leave_group_response::{self, LeaveGroupResponse},
    legacy_offset_commit_key::LegacyOffsetCommitKey,
    list_groups_request::ListGroupsRequest,
    list_groups_response,
    offset_commit_key::OffsetCommitKey,
    offset_commit_request::OffsetCommitRequest,
    offset_commit_response::{self, OffsetCommitResponse},
    offset_commit_value::OffsetCommitValue,
    offset_delete_request::OffsetDeleteRequest,
    offset_delete_response::{self, OffsetDeleteResponse},
    offset_fetch_request, offset_fetch_response,
    streams_group_current_member_assignment_key::StreamsGroupCurrentMemberAssignmentKey,
    streams_group_current_member_assignment_value::StreamsGroupCurrentMemberAssignmentValue,
    streams_group_heartbeat_request::StreamsGroupHeartbeatRequest,
    streams_group_member_metadata_key::StreamsGroupMemberMetadataKey,
    streams_group_member_metadata_value::StreamsGroupMemberMetadataValue,
    streams_group_metadata_key::StreamsGroupMetadataKey,
    streams_group_metadata_value::StreamsGroupMetadataValue,
    streams_group_target_assignment_member_key::StreamsGroupTargetAssignmentMemberKey,
    streams_group_target_assignment_member_value::StreamsGroupTargetAssignmentMemberValue,
    streams_group_target_assignment_metadata_key::StreamsGroupTargetAssignmentMetadataKey,
    streams_group_target_assignment_metadata_value::StreamsGroupTargetAssignmentMetadataValue,
    streams_group_topology_description_update_request::StreamsGroupTopologyDescriptionUpdateRequest,
    streams_group_topology_key::StreamsGroupTopologyKey,
    streams_group_topology_value::StreamsGroupTopologyValue,
    sync_group_request::SyncGroupRequest,
    sync_group_response::SyncGroupResponse,
    txn_offset_commit_request::TxnOffsetCommitRequest,
    txn_offset_commit_response::{self, TxnOffsetCommitResponse},
};

pub(crate) use millrace_protocol::messages::{
    alter_share_group_offsets_request::AlterShareGroupOffsetsRequest,
    alter_share_group_offsets_response::AlterShareGroupOffsetsResponse,
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest,
    delete_share_group_offsets_response::DeleteShareGroupOffsetsResponse,
    share_group_current_member_assignment_key::ShareGroupCurrentMemberAssignmentKey,
    share_group_current_member_assignment_value::ShareGroupCurrentMemberAssignmentValue,
    share_group_heartbeat_request::ShareGroupHeartbeatRequest,
    share_group_heartbeat_response::ShareGroupHeartbeatResponse,
    share_group_member_metadata_key::ShareGroupMemberMetadataKey,
    share_group_member_metadata_value::ShareGroupMemberMetadataValue,
    share_group_metadata_key::ShareGroupMetadataKey,
    share_group_metadata_value::ShareGroupMetadataValue,
    share_group_state_partition_metadata_key::ShareGroupStatePartitionMetadataKey,
    share_group_state_partition_metadata_value::ShareGroupStatePartitionMetadataValue,
    share_group_target_assignment_member_key::ShareGroupTargetAssignmentMemberKey,
    share_group_target_assignment_member_value::ShareGroupTargetAssignmentMemberValue,
    share_group_target_assignment_metadata_key::ShareGroupTargetAssignmentMetadataKey,
    share_group_target_assignment_metadata_value::ShareGroupTargetAssignmentMetadataValue,
};

#[cfg(test)]
pub(crate) use millrace_protocol::messages::{
    consumer_protocol_subscription, offset_commit_request, sync_group_request,
};

/// Keys are never flexible; their one version is the type's number.
pub(crate) fn key_bytes<T: Message>(key: &T) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::new();
    writer.i16(T::API_KEY);
    key.encode(&mut writer, T::VERSIONS.0)?;
    Ok(writer.into_bytes())
}

pub(crate) fn value_bytes<T: Message>(value: &T, version: i16) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::new();
    writer.i16(version);
    value.encode(&mut writer, version)?;
    Ok(writer.into_bytes())
}

pub(crate) fn read_key<'a, T: Decode<'a>>(key: &mut Reader<'a>) -> Result<T, DecodeError> {
    T::decode(key, T::VERSIONS.0)
}

pub(crate) fn read_value<'a, T: Decode<'a>>(
    value: Option<&'a [u8]>,
) -> Result<Option<T>, DecodeError> {
    let Some(value) = value else {
        return Ok(None);
    };
    let mut value = Reader::new(value);
    let version = value.i16()?;
    T::decode(&mut value, version.min(T::VERSIONS.1)).map(Some)
}
