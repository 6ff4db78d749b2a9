//! SyncGroup (key 14), versions 0 to 5.
//!
//! - 1: throttle time; 3: static members (KIP-345); 4: flexible; 5: protocol type and name,
//!   required (KIP-559).
//!
//! The answer comes when the leader has given the assignment.

use millrace_protocol::messages::sync_group_request::SyncGroupRequest;
use millrace_protocol::messages::sync_group_response::SyncGroupResponse;

use super::Context;
use crate::api::common::groups::ask_as_member;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 5);

/// Stores the leader's assignment, and returns the member's part of it.
pub async fn handle(context: &Context, request: SyncGroupRequest) -> SyncGroupResponse {
    ask_as_member(context, request).await
}
