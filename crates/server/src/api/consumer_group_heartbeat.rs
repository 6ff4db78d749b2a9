//! ConsumerGroupHeartbeat (key 68), versions 0 and 1 (KIP-848).
//!
//! - 1: topics by regular expression (KIP-848), and members make their own ids (KIP-1082).

use millrace_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;

use super::Context;
use super::groups::ask;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Updates a member's state and returns its assignment.
pub async fn handle(
    context: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    ask(context, request).await
}
