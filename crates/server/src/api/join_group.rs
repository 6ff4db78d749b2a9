//! JoinGroup (key 11), versions 0 to 9.
//!
//! - 1: rebalance timeout; 2: throttle time; 4: MEMBER_ID_REQUIRED (KIP-394); 5: static members
//!   (KIP-345); 6: flexible; 7: protocol type and name (KIP-559); 8: reason (KIP-800); 9: whether
//!   the leader shall skip the assignment (KIP-814).
//!
//! The answer comes when the group's members are known, and holds up the connection until then, as
//! in Kafka.

use millrace_model::ErrorCode;
use millrace_model::limits::{MAX_GROUP_SUBSCRIPTION_BYTES, MAX_PENDING_MEMBERS};
use millrace_protocol::messages::join_group_request::JoinGroupRequest;
use millrace_protocol::messages::join_group_response::JoinGroupResponse;

use super::Context;
use crate::api::common::groups::ask_as_member;
use millrace_data_path::net::refusal::ClientRefusal;
use millrace_data_path::telemetry::metrics::RefusalReason;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 9);

/// Adds a member to its group.
pub async fn handle(context: &Context, request: JoinGroupRequest) -> JoinGroupResponse {
    let group = request.group_id.clone();
    let protocols = request.protocols.iter();
    let offered: usize =
        protocols.map(|protocol| protocol.name.len() + protocol.metadata.len()).sum();
    let mut response = ask_as_member(context, request).await;
    if response.error_code == ErrorCode::GroupMaxSizeReached.code() {
        let why = format!(
            "group {group:?} has no room for a member with {offered} bytes of subscriptions; a group \
             holds {MAX_GROUP_SUBSCRIPTION_BYTES} such bytes, group.max.size members and \
             {MAX_PENDING_MEMBERS} unused member ids"
        );
        context.report_refusal(&ClientRefusal::new(RefusalReason::GroupSize, why));
    }
    if context.api_version < 7 {
        // The name is not nullable before version 7.
        response.protocol_name.get_or_insert_default();
    }
    response
}
