//! Kafka's error codes for failed appends and reads.

use std::sync::Arc;

use millrace_metadata::Image;
use millrace_model::{ErrorCode, PartitionId, Tier};
use millrace_protocol::batch::{RecordValidationError, Refusal};
use millrace_replication::{AppendFailure, DormantReplica, ReadFailure, Replica};
use millrace_storage::AppendError;
use millrace_tier::limits::MAX_CONCURRENT_SEARCHES;

use crate::access::authorize::Granted;
use crate::api::Context;
pub use millrace_coordinator_runtime::append_errors::code_of_append;

/// Why one partition of a request was refused.
#[derive(Clone, Debug)]
pub struct PartitionError {
    /// The error code of the partition.
    pub error: ErrorCode,
    /// The explanation for the client.
    pub message: Option<String>,
    /// The invalid records, by their index in the batch.
    pub records: Vec<RecordValidationError>,
}

impl PartitionError {
    /// An error with a message.
    pub fn with(error: ErrorCode, message: String) -> PartitionError {
        PartitionError { message: Some(message), ..error.into() }
    }
}

impl From<ErrorCode> for PartitionError {
    fn from(error: ErrorCode) -> PartitionError {
        PartitionError { error, message: None, records: Vec::new() }
    }
}

impl From<Refusal> for PartitionError {
    fn from(Refusal { code, message, records, .. }: Refusal) -> PartitionError {
        PartitionError { error: code, message: Some(message), records }
    }
}

/// Why a batch for a partition was refused, with Kafka's code and message.
pub fn append_error(failure: AppendFailure, topic: &str, index: i32) -> PartitionError {
    let error = code_of_append(&failure);
    match failure {
        AppendFailure::NotEnoughReplicas { isr, min } => PartitionError::with(
            error,
            format!(
                "The size of the current ISR is {isr}, insufficient to satisfy the min.isr \
                 requirement of {min} for partition {topic}-{index}"
            ),
        ),
        AppendFailure::Log(AppendError::Refused(refusal)) => refusal.into(),
        AppendFailure::Log(error_of_log) => PartitionError::with(error, error_of_log.to_string()),
        _ => error.into(),
    }
}

/// The code for a partition that was not read.
pub fn code_of_read(failure: &ReadFailure) -> ErrorCode {
    match failure {
        ReadFailure::NotLeader => ErrorCode::NotLeaderOrFollower,
        ReadFailure::FencedEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        ReadFailure::UnknownEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
        ReadFailure::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadFailure::NotYet { .. } => ErrorCode::OffsetNotAvailable,
        ReadFailure::Damaged { .. } => ErrorCode::CorruptMessage,
        ReadFailure::Storage(_) => ErrorCode::KafkaStorageError,
    }
}

/// A local replica, or the error code for its absence.
pub type ReplicaLookup = Result<Arc<Replica>, ErrorCode>;

/// The id of a partition that is named in a request.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION where the cluster has no such topic.
fn find_id(image: &Image, topic: Granted<'_>, index: i32) -> Result<PartitionId, ErrorCode> {
    let topic = image.topic_named(topic.name()).ok_or(ErrorCode::UnknownTopicOrPartition)?.id;
    Ok(PartitionId { topic, index })
}

/// The replica of a partition that is named in a request, if it is dormant.
pub fn find_dormant(context: &Context, topic: Granted<'_>, index: i32) -> Option<DormantReplica> {
    let id = find_id(&context.node.image(), topic, index).ok()?;
    context.node.broker().replicas.dormant(id)
}

/// The id and the pointer of a partition that is named in a request, if it has a tier.
pub fn find_tier(context: &Context, topic: Granted<'_>, index: i32) -> Option<(PartitionId, Tier)> {
    context.node.broker().tiers.as_ref()?;
    let image = context.node.image();
    let id = find_id(&image, topic, index).ok()?;
    Some((id, image.tier(id)?))
}

/// How many partitions of a topic a request searches at a time. Tiers wait for the store together.
pub fn searches_at_a_time(context: &Context, topic: &str) -> usize {
    let image = context.node.image();
    let tier = image.topic_named(topic).and_then(|topic| image.tier_id(topic.id));
    if tier.is_some() { MAX_CONCURRENT_SEARCHES } else { 1 }
}

/// The replica of a partition that is named in a request, if it is on this broker. A dormant one wakes.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION where the cluster has no such partition, NOT_LEADER_OR_FOLLOWER where
/// it is elsewhere.
pub async fn find_replica(context: &Context, topic: Granted<'_>, index: i32) -> ReplicaLookup {
    let image = context.node.image();
    replica_of(context, &image, find_id(&image, topic, index)?).await
}

/// The replica of the partition `id`, like [`find_replica`].
pub async fn replica_of(context: &Context, image: &Image, id: PartitionId) -> ReplicaLookup {
    image.partition(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    context.node.broker().replicas.awake(id).await.ok_or(ErrorCode::NotLeaderOrFollower)
}
