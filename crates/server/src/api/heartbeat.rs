//! Heartbeat (key 12), versions 0 to 4.
//!
//! - 1: throttle time; 3: static members (KIP-345); 4: flexible.

use millrace_model::ErrorCode;
use millrace_protocol::messages::heartbeat_request::HeartbeatRequest;
use millrace_protocol::messages::heartbeat_response::HeartbeatResponse;

use super::Context;
use crate::api::common::groups::ask_as_member;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 4);

/// Keeps a member's session alive, and reports a rebalance.
pub async fn handle(context: &Context, request: HeartbeatRequest) -> HeartbeatResponse {
    let mut response = ask_as_member(context, request).await;
    if response.error_code == ErrorCode::CoordinatorLoadInProgress.code() {
        // The session begins when the group is loaded; until then the heartbeat succeeds (Kafka
        // method `GroupCoordinatorService.heartbeat`).
        response.error_code = ErrorCode::None.code();
    }
    response
}
