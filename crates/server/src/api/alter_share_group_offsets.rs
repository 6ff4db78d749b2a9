//! AlterShareGroupOffsets (key 91), version 0 (KIP-932).
//!
//! Only a group without members is altered, and a missing one is created. The answer waits until the
//! state shard has committed the offsets. Needs Read on the group and on each topic.

use millrace_coordinator::group::GroupRequest;
use millrace_coordinator_runtime::ShareStates;
use millrace_model::{ErrorCode, Operation, ResourceKind, Uuid};
use millrace_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use millrace_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition as Partition,
    AlterShareGroupOffsetsResponseTopic as Topic,
};

use super::Context;
use crate::api::common::groups::ask;
use crate::api::common::share_groups::wait_until_done;
use millrace_data_path::api::common::internal;
use millrace_data_path::api::common::share_sessions::check_enabled;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Has a share group begin anew at the given offsets.
pub async fn handle(
    context: &Context,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let refused = AlterShareGroupOffsetsRequest::default();
    alter(context, request).await.unwrap_or_else(|error| refused.refuse(error))
}

async fn alter(
    context: &Context,
    mut request: AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, ErrorCode> {
    check_enabled(context)?;
    let group = request.group_id.clone();
    context.authorize(Operation::Read, ResourceKind::Group, &group).await?;
    let names = request.topics.iter().map(|topic| topic.topic_name.as_str());
    let grants = context.authorize_each(Operation::Read, ResourceKind::Topic, names).await;
    let denied = request.topics.extract_if(.., |topic| !grants.allows(&topic.topic_name));
    let denied = Vec::from_iter(denied.map(|topic| {
        let code = ErrorCode::TopicAuthorizationFailed.code();
        let partitions = topic.partitions.iter();
        let partitions =
            partitions.map(|partition| Partition::new(partition.partition_index, code, None));
        Topic::new(topic.topic_name, Uuid::ZERO, partitions.collect())
    }));
    let mut response = ask(context, request).await;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    if let altered @ 1.. = partitions.filter(|partition| partition.error_code == 0).count() {
        let change = format!("set the start offsets of {altered} partitions");
        context.audit_change(Operation::Read, ResourceKind::Group, &group, change);
        internal::create_missing::<ShareStates>(context).await;
        wait_until_done(context, &group).await?;
    }
    if response.error_code == 0 {
        response.responses.extend(denied);
    }
    Ok(response)
}
