//! ListOffsets (key 2), versions 1 to 11.
//!
//! - 2: isolation level; 4: leader epochs (KIP-320); 6: flexible; 7: the offset of the largest
//!   timestamp (KIP-734); 8: earliest local offset (KIP-405); 9: latest tiered offset (KIP-1005);
//! - 10: a timeout (KIP-1075); 11: earliest offset to be tiered (KIP-1023).
//!
//! Without tiered storage the earliest local offset is the earliest one, and the two tiering
//! offsets are -1, as in Kafka. A new leader that does not know yet what is committed answers
//! OFFSET_NOT_AVAILABLE (LEADER_NOT_AVAILABLE before version 5) if its answer could be below an
//! earlier one. With `read_committed` the log ends at the last stable offset. As in Kafka, the
//! debugging replica id (-2) gets the log end at any isolation level. Needs Describe on the topic.

use millrace_model::limits::MAX_WAKES_OF_A_REQUEST;
use millrace_model::special_timestamps::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use millrace_model::{
    ErrorCode, LeaderEpoch, Offset, Operation, PartitionId, ResourceKind, Timestamp,
};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use millrace_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use millrace_storage::{ReadError, StorageError};

use super::{Context, duplicates, known_epoch};
use crate::access::authorize::{Granted, Grants};
use crate::api::common::errors::{code_of_read, find_dormant, find_replica};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 11);

/// The first version with leader epochs.
const EPOCHS_FROM: i16 = 4;

/// An offset with its timestamp and leader epoch.
type Found = (Offset, Timestamp, LeaderEpoch);

/// Stands for "no such offset" in the answer.
const NOTHING: Found = (Offset(-1), Timestamp::NONE, LeaderEpoch::NONE);

/// Looks up every partition that is asked for.
pub async fn handle(context: &Context, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let names: Vec<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
    let grants = context.authorize_each(Operation::Describe, ResourceKind::Topic, names).await;
    let twice = duplicates(request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.name.as_str(), partition.partition_index))
    }));
    wake_searched(context, &request, &grants);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let key = (topic.name.as_str(), partition.partition_index);
            let found = match grants.get(&topic.name) {
                Err(denied) => Err(denied),
                Ok(_) if twice.contains(&key) => Err(ErrorCode::InvalidRequest),
                Ok(topic) => find(context, &request, topic, partition).await,
            };
            let (offset, timestamp, epoch) = found.unwrap_or(NOTHING);
            partitions.push(ListOffsetsPartitionResponse {
                partition_index: partition.partition_index,
                error_code: found.err().unwrap_or(ErrorCode::None).code(),
                timestamp: timestamp.get(),
                offset: offset.get(),
                leader_epoch: if context.api_version >= EPOCHS_FROM { epoch.get() } else { -1 },
                ..Default::default()
            });
        }
        topics.push(ListOffsetsTopicResponse::new(topic.name.clone(), partitions));
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

/// Begins to wake the first dormant replicas whose records must be searched, so that they share a sync.
fn wake_searched(context: &Context, request: &ListOffsetsRequest, grants: &Grants) {
    let image = context.node.image();
    let replicas = &context.node.broker().replicas;
    let topics = request.topics.iter().filter(|topic| grants.allows(&topic.name));
    let asked = topics.flat_map(|topic| topic.partitions.iter().map(move |asked| (topic, asked)));
    let searched = asked.filter(|(_, asked)| searches(asked)).filter_map(|(topic, asked)| {
        let topic = image.topic_named(&topic.name)?.id;
        let id = PartitionId { topic, index: asked.partition_index };
        replicas.dormant(id).filter(|log| log.log_start() < log.log_end()).map(|_| id)
    });
    searched.take(MAX_WAKES_OF_A_REQUEST).for_each(|id| replicas.wake(id));
}

/// Whether the answer depends on the timestamps of records.
fn searches(asked: &ListOffsetsPartition) -> bool {
    matches!(asked.timestamp, 0.. | MAX_TIMESTAMP)
}

/// The first version in which a client may use this timestamp.
fn first_version_for(timestamp: i64) -> Option<i16> {
    match timestamp {
        0.. | LATEST | EARLIEST => Some(1),
        MAX_TIMESTAMP => Some(7),
        EARLIEST_LOCAL => Some(8),
        LATEST_TIERED => Some(9),
        EARLIEST_PENDING_UPLOAD => Some(11),
        _ => None,
    }
}

async fn find(
    context: &Context,
    request: &ListOffsetsRequest,
    topic: Granted<'_>,
    partition: &ListOffsetsPartition,
) -> Result<Found, ErrorCode> {
    if first_version_for(partition.timestamp).is_none_or(|from| context.api_version < from) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let index = partition.partition_index;
    let current = known_epoch(partition.current_leader_epoch);
    // Only the debugging replica id (-2) may ask a follower.
    let allow_follower = request.replica_id == -2;
    // A dormant replica wakes only if its records must be searched.
    let dormant = find_dormant(context, topic, index);
    let (view, replica) =
        match dormant.filter(|log| !searches(partition) || log.log_start() == log.log_end()) {
            Some(dormant) => (dormant.offsets(current, allow_follower), None),
            None => {
                let replica = find_replica(context, topic, index).await?;
                (replica.offsets(current, allow_follower), Some(replica))
            }
        };
    let view = view.map_err(|failure| code_of_read(&failure))?;
    let upper = match (request.replica_id, request.isolation_level) {
        (-1, 1) => view.last_stable,
        (-1, _) => view.high_watermark,
        _ => view.log_end,
    };
    let unsure = match context.api_version {
        5.. => ErrorCode::OffsetNotAvailable,
        _ => ErrorCode::LeaderNotAvailable,
    };
    let earliest = (view.log_start, Timestamp::NONE, view.log_start_epoch);
    let found = match (partition.timestamp, replica) {
        (EARLIEST | EARLIEST_LOCAL, _) => return Ok(earliest),
        (LATEST, _) if view.is_settled() => return Ok((upper, Timestamp::NONE, view.leader_epoch)),
        (LATEST, _) => return Err(unsure),
        (LATEST_TIERED | EARLIEST_PENDING_UPLOAD, _) | (_, None) => return Ok(NOTHING),
        (MAX_TIMESTAMP, Some(replica)) => replica.log().max_timestamp().await,
        (timestamp, Some(replica)) => {
            replica.log().offset_for_timestamp(Timestamp(timestamp)).await
        }
    };
    match found.map_err(code_of_search)? {
        Some(found @ (offset, ..)) if offset < upper => Ok(found),
        _ if !view.is_settled() => Err(unsure),
        _ => Ok(NOTHING),
    }
}

fn code_of_search(error: ReadError) -> ErrorCode {
    match error {
        ReadError::Storage(StorageError::Oversized(_)) => ErrorCode::InvalidRecord,
        // The log is being truncated or deleted, so this broker does not lead it.
        ReadError::Changed | ReadError::Deleted => ErrorCode::NotLeaderOrFollower,
        _ => ErrorCode::KafkaStorageError,
    }
}
