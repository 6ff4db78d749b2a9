//! Kafka's error codes for failed appends and reads.

use std::sync::Arc;

use millrace_metadata::Image;
use millrace_model::{ErrorCode, PartitionId};
use millrace_partition::{Partition, RecordsError};
use millrace_protocol::batch::{RecordValidationError, Refusal};
use millrace_replication::{AppendFailure, ReadFailure, Replica};
use millrace_storage::AppendError;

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

/// The code for a question that a partition has not answered.
pub fn code_of_records(error: RecordsError) -> ErrorCode {
    match error {
        RecordsError::Unknown => ErrorCode::UnknownTopicOrPartition,
        RecordsError::NotLeader => ErrorCode::NotLeaderOrFollower,
        RecordsError::Refused(failure) => code_of_read(&failure),
        RecordsError::Unsettled => ErrorCode::OffsetNotAvailable,
        RecordsError::Oversized => ErrorCode::InvalidRecord,
        RecordsError::Damaged(_) => ErrorCode::CorruptMessage,
        RecordsError::Unreadable(_) => ErrorCode::KafkaStorageError,
        RecordsError::TimedOut => ErrorCode::RequestTimedOut,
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

/// A partition that is named in a request, for reading.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION where the cluster has no such topic.
pub fn find_partition<'a>(
    context: &'a Context,
    topic: Granted<'_>,
    index: i32,
) -> Result<Partition<'a>, ErrorCode> {
    let id = find_id(&context.node.image(), topic, index)?;
    Ok(context.node.broker().partitions.get(id))
}

/// How many partitions of a topic a request searches at a time.
pub fn searches_at_a_time(context: &Context, topic: &str) -> usize {
    let partitions = &context.node.broker().partitions;
    let image = context.node.image();
    image.topic_named(topic).map_or(1, |topic| partitions.searches_at_a_time(topic.id))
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
