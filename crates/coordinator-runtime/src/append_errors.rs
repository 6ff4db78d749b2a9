//! Kafka's error codes for failed appends of producers and coordinators.

use millrace_model::ErrorCode;
use millrace_replication::AppendFailure;
use millrace_storage::AppendError;

/// The code for batches that were not appended, or are not known to be committed.
pub fn code_of_append(failure: &AppendFailure) -> ErrorCode {
    match failure {
        AppendFailure::NotLeader => ErrorCode::NotLeaderOrFollower,
        AppendFailure::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
        AppendFailure::NotEnoughReplicasAfterAppend { .. } => {
            ErrorCode::NotEnoughReplicasAfterAppend
        }
        AppendFailure::TimedOut => ErrorCode::RequestTimedOut,
        AppendFailure::Offline => ErrorCode::KafkaStorageError,
        AppendFailure::Log(error) => code_of_log(error),
    }
}

fn code_of_log(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::Refused(refusal) => refusal.code,
        AppendError::Corrupt(_) => ErrorCode::CorruptMessage,
        AppendError::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
        AppendError::OutOfOrderSequence(_) => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::InvalidProducerEpoch(_) => ErrorCode::InvalidProducerEpoch,
        AppendError::InvalidTxnState(_) => ErrorCode::InvalidTxnState,
        AppendError::CoordinatorFenced(_) => ErrorCode::TransactionCoordinatorFenced,
        AppendError::PreviousBatchMissing
        | AppendError::FencedEpoch { .. }
        | AppendError::NotContiguous { .. }
        | AppendError::NotJoined
        | AppendError::MarkerMissing
        | AppendError::Busy => ErrorCode::NotLeaderOrFollower,
        AppendError::NoSpace | AppendError::Offline => ErrorCode::KafkaStorageError,
        AppendError::Deleted => ErrorCode::UnknownTopicOrPartition,
    }
}
