//! Shared by Kafka's five APIs for the state of share groups, keys 83 to 87.
//!
//! Kafka's brokers send them to each other; Millrace's use `proto/queues.proto`. They serve tools, need
//! ClusterAction, and reach the state shards of this broker only. A change through them fences the
//! window of the partition's leader, which then loads the state again.

use millrace_coordinator::share_state::{Operation, Request, ShareState};
use millrace_coordinator_runtime::{CoordinatorKind, ShareStates};
use millrace_model::{ErrorCode, PartitionId, Uuid};

use crate::api::Context;
use millrace_data_path::api::common::share_sessions::check_enabled;

/// The error of an operation, or the state if it reads one.
pub type StateResult = Result<Option<ShareState>, ErrorCode>;

/// Carries out operations on partitions of one topic. Returns each partition's index and result.
pub async fn ask_state_shard(
    context: &Context,
    group: &str,
    topic: Uuid,
    operations: Vec<(i32, Operation)>,
) -> Vec<(i32, StateResult)> {
    let indexes = Vec::from_iter(operations.iter().map(|(index, _)| *index));
    let operations = operations.into_iter();
    let operations = operations
        .map(|(index, operation)| (PartitionId { topic: topic.into(), index }, operation));
    let request = Request { group: group.into(), operations: operations.collect() };
    let results =
        call(context, request).await.unwrap_or_else(|error| vec![Err(error); indexes.len()]);
    indexes.into_iter().zip(results).collect()
}

async fn call(context: &Context, request: Request) -> Result<Vec<StateResult>, ErrorCode> {
    context.authorize_cluster(millrace_model::Operation::ClusterAction).await?;
    check_enabled(context)?;
    if request.group.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let shard = ShareStates::partition_of(&context.node.image(), &request.group);
    let shard = shard.ok_or(ErrorCode::CoordinatorNotAvailable)?.index;
    let called = context.node.broker().coordinators.queues.coordinator.call(shard, request).await;
    called.map_err(|error| match error {
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress => error,
        ErrorCode::NotLeaderOrFollower => ErrorCode::NotCoordinator,
        _ => ErrorCode::CoordinatorNotAvailable,
    })
}
