//! OffsetDelete (key 47), version 0 (KIP-496).
//!
//! Topics and partitions that do not exist are refused here.

use millrace_coordinator::group::GroupRequest;
use millrace_model::{ErrorCode, Operation, PartitionId, ResourceKind};
use millrace_protocol::messages::offset_delete_request::OffsetDeleteRequest;
use millrace_protocol::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use super::Context;
use crate::api::common::groups::ask;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Deletes a group's offsets for partitions that none of its members subscribe to.
pub async fn handle(context: &Context, mut request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let group = request.group_id.clone();
    if let Err(error) = context.authorize(Operation::Delete, ResourceKind::Group, &group).await {
        return request.refuse(error);
    }
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    let grants = context.authorize_each(Operation::Read, ResourceKind::Topic, names).await;
    let image = context.node.image();
    let mut refused = Vec::new();
    for topic in &mut request.topics {
        let granted = grants.get(&topic.name);
        let id =
            granted.ok().and_then(|topic| image.topic_named(topic.name())).map(|topic| topic.id);
        let find = |index| image.partition(PartitionId { topic: id?, index });
        let missing = topic.partitions.extract_if(.., |p| find(p.partition_index).is_none());
        let code = granted.err().unwrap_or(ErrorCode::UnknownTopicOrPartition).code();
        let missing: Vec<_> =
            missing.map(|p| OffsetDeleteResponsePartition::new(p.partition_index, code)).collect();
        if !missing.is_empty() {
            refused.push(OffsetDeleteResponseTopic::new(topic.name.clone(), missing));
        }
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    if request.topics.is_empty() && !refused.is_empty() {
        return OffsetDeleteResponse { topics: refused, ..Default::default() };
    }
    let mut response = ask(context, request).await;
    if response.error_code == 0 {
        response.topics.iter().for_each(|topic| audit(context, &group, topic));
        for topic in refused {
            match response.topics.iter_mut().find(|known| known.name == topic.name) {
                Some(known) => known.partitions.extend(topic.partitions),
                None => response.topics.push(topic),
            }
        }
    }
    response
}

fn audit(context: &Context, group: &str, topic: &OffsetDeleteResponseTopic) {
    let deleted = topic.partitions.iter().filter(|partition| partition.error_code == 0);
    let deleted: Vec<i32> = deleted.map(|partition| partition.partition_index).collect();
    if !deleted.is_empty() {
        let change = format_args!("deleted the offsets of {}, partitions {deleted:?}", topic.name);
        context.audit_change(Operation::Delete, ResourceKind::Group, group, change);
    }
}
