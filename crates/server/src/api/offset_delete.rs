//! OffsetDelete (key 47), version 0 (KIP-496).
//!
//! Topics and partitions that do not exist are refused here.

use millrace_model::{ErrorCode, PartitionId};
use millrace_protocol::messages::offset_delete_request::OffsetDeleteRequest;
use millrace_protocol::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use super::Context;
use super::groups::ask;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Deletes a group's offsets for partitions that none of its members subscribe to.
pub async fn handle(context: &Context, mut request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let image = context.node.image();
    let mut refused = Vec::new();
    for topic in &mut request.topics {
        let id = image.topic_named(&topic.name).map(|topic| topic.id);
        let find = |index| image.partition(PartitionId { topic: id?, index });
        let missing = topic.partitions.extract_if(.., |p| find(p.partition_index).is_none());
        let code = ErrorCode::UnknownTopicOrPartition.code();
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
        for topic in refused {
            match response.topics.iter_mut().find(|known| known.name == topic.name) {
                Some(known) => known.partitions.extend(topic.partitions),
                None => response.topics.push(topic),
            }
        }
    }
    response
}
