//! LeaveGroup (key 13), versions 0 to 5.
//!
//! - 1: throttle time; 3: several members at once (KIP-345); 4: flexible; 5: reason (KIP-800).

use millrace_protocol::messages::leave_group_request::LeaveGroupRequest;
use millrace_protocol::messages::leave_group_response::LeaveGroupResponse;

use super::Context;
use crate::api::common::groups::ask_as_member;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 5);

/// Removes members from their group.
pub async fn handle(context: &Context, request: LeaveGroupRequest) -> LeaveGroupResponse {
    ask_as_member(context, request).await
}
