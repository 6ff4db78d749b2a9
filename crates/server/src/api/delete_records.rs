//! DeleteRecords (key 21), versions 0 to 2.
//!
//! - 2: flexible.
//!
//! An offset of -1 stands for the high watermark. The answer waits until every live replica has
//! moved its log start, and, unlike in Kafka, until that would survive a power cut there.

use futures::future::join_all;
use millrace_model::{ErrorCode, Offset, Operation, ResourceKind};
use millrace_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use millrace_replication::{AppendFailure, DeleteFailure};
use tokio::time::Instant;

use super::{Context, timeout_from_ms};
use millrace_data_path::access::authorize::Grants;
use millrace_data_path::api::common::errors::{code_of_append, find_replica};
use millrace_data_path::api::common::internal::is_internal;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 2);

/// The offset by which a request deletes up to the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// The low watermark of a partition with an error.
const NO_LOW_WATERMARK: i64 = -1;

/// Deletes the records before the offsets that are asked for.
pub async fn handle(context: &Context, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let deadline = context.node.host.clock.now() + timeout_from_ms(request.timeout_ms);
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    let grants = context.authorize_each(Operation::Delete, ResourceKind::Topic, names).await;
    let topics =
        request.topics.iter().map(|topic| delete_in_topic(context, &grants, topic, deadline));
    DeleteRecordsResponse { topics: join_all(topics).await, ..Default::default() }
}

async fn delete_in_topic(
    context: &Context,
    grants: &Grants,
    topic: &DeleteRecordsTopic,
    deadline: Instant,
) -> DeleteRecordsTopicResult {
    let partitions = topic.partitions.iter().map(async |partition| {
        let deleted = delete(context, grants, &topic.name, partition, deadline).await;
        let low_watermark = deleted.map_or(NO_LOW_WATERMARK, Offset::get);
        let code = deleted.err().unwrap_or(ErrorCode::None).code();
        DeleteRecordsPartitionResult::new(partition.partition_index, low_watermark, code)
    });
    DeleteRecordsTopicResult::new(topic.name.clone(), join_all(partitions).await)
}

async fn delete(
    context: &Context,
    grants: &Grants,
    topic: &str,
    partition: &DeleteRecordsPartition,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let replica = find_replica(context, grants.get(topic)?, partition.partition_index).await;
    let is_closed = is_internal(topic) || context.node.image().is_registry(topic);
    if is_closed && !matches!(replica, Err(ErrorCode::UnknownTopicOrPartition)) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let to = match partition.offset {
        HIGH_WATERMARK => None,
        offset @ 0.. => Some(Offset(offset)),
        _ => return Err(ErrorCode::OffsetOutOfRange),
    };
    let deleted = replica?.delete_records(to, deadline).await;
    let index = partition.partition_index;
    let change = match &deleted {
        Ok(start) => Some(format!("deleted the records of partition {index} before {start}")),
        Err(DeleteFailure::Leadership(AppendFailure::TimedOut)) => {
            Some(format!("began to delete records of partition {index}"))
        }
        _ => None,
    };
    if let Some(change) = change {
        context.audit_change(Operation::Delete, ResourceKind::Topic, topic, change);
    }
    deleted.map_err(|failure| match failure {
        DeleteFailure::Leadership(failure) => code_of_append(&failure),
        DeleteFailure::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        DeleteFailure::Policy => ErrorCode::PolicyViolation,
    })
}
