//! DeleteShareGroupOffsets (key 92), version 0 (KIP-932).
//!
//! Only a group without members is changed. The answer waits until the state shard has committed the
//! deletion. Needs Delete on the group, and Read on each topic.

use millrace_coordinator::group::GroupRequest;
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use millrace_protocol::messages::delete_share_group_offsets_response::{
    DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic as Topic,
};

use super::Context;
use crate::api::common::groups::ask;
use crate::api::common::share_groups::wait_until_done;
use millrace_data_path::api::common::share_sessions::check_enabled;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Deletes a share group's state of whole topics.
pub async fn handle(
    context: &Context,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let refused = DeleteShareGroupOffsetsRequest::default();
    delete(context, request).await.unwrap_or_else(|error| refused.refuse(error))
}

async fn delete(
    context: &Context,
    mut request: DeleteShareGroupOffsetsRequest,
) -> Result<DeleteShareGroupOffsetsResponse, ErrorCode> {
    check_enabled(context)?;
    let group = request.group_id.clone();
    context.authorize(Operation::Delete, ResourceKind::Group, &group).await?;
    let names = request.topics.iter().map(|topic| topic.topic_name.as_str());
    let grants = context.authorize_each(Operation::Read, ResourceKind::Topic, names).await;
    let denied = request.topics.extract_if(.., |topic| !grants.allows(&topic.topic_name));
    let error_code = ErrorCode::TopicAuthorizationFailed.code();
    let denied = Vec::from_iter(denied.map(|topic| Topic {
        topic_name: topic.topic_name,
        error_code,
        ..Default::default()
    }));
    let mut response = ask(context, request).await;
    if response.error_code != 0 {
        return Ok(response);
    }
    for topic in response.responses.iter().filter(|topic| topic.error_code == 0) {
        let change = format_args!("deleted the offsets of topic {}", topic.topic_name);
        context.audit_change(Operation::Delete, ResourceKind::Group, &group, change);
    }
    wait_until_done(context, &group).await?;
    response.responses.extend(denied);
    Ok(response)
}
