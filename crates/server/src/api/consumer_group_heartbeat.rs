//! ConsumerGroupHeartbeat (key 68), versions 0 and 1 (KIP-848).
//!
//! - 1: topics by regular expression (KIP-848), and members make their own ids (KIP-1082).
//!
//! A regular expression matches only topics that the member may describe.

use millrace_coordinator::group::GroupRequest;
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;

use super::Context;
use crate::api::common::groups::ask;
use millrace_data_path::net::refusal::ClientRefusal;
use millrace_data_path::telemetry::metrics::RefusalReason;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Updates a member's state and returns its assignment.
pub async fn handle(
    context: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    if let Err(error) = authorize(context, &request).await {
        return request.refuse(error);
    }
    let group = request.group_id.clone();
    let response = ask(context, request).await;
    if response.error_code == ErrorCode::GroupMaxSizeReached.code() {
        let limit = response.error_message.as_deref().unwrap_or_default();
        let why = format!("group {group:?} has no room for the member. {limit}");
        context.report_refusal(&ClientRefusal::new(RefusalReason::GroupSize, why));
    }
    response
}

async fn authorize(
    context: &Context,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), ErrorCode> {
    context.authorize(Operation::Read, ResourceKind::Group, &request.group_id).await?;
    let topics = request.subscribed_topic_names.as_deref().unwrap_or_default();
    let names = topics.iter().map(String::as_str);
    let grants = context.authorize_each(Operation::Describe, ResourceKind::Topic, names).await;
    topics.iter().try_for_each(|name| grants.get(name).map(drop))
}
