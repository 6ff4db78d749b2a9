//! ListOffsets (key 2), versions 1 to 11.
//!
//! - 2: isolation level; 4: leader epochs (KIP-320); 6: flexible; 7: the offset of the largest
//!   timestamp (KIP-734); 8: earliest local offset (KIP-405); 9: latest tiered offset (KIP-1005);
//! - 10: a timeout (KIP-1075); 11: earliest offset to be tiered (KIP-1023).
//!
//! A search by time goes through tier and log. If the store does not answer within the request's
//! timeout, or else `remote.list.offsets.request.timeout.ms`, the answer is REQUEST_TIMED_OUT. No other
//! answer needs the store.
//!
//! Without a tier the earliest local offset is the earliest one, and the two tiering
//! offsets are -1, as in Kafka. A new leader that does not know yet what is committed answers
//! OFFSET_NOT_AVAILABLE (LEADER_NOT_AVAILABLE before version 5) if its answer could be below an
//! earlier one. With `read_committed` the log ends at the last stable offset. As in Kafka, the
//! debugging replica id (-2) gets the log end at any isolation level. Needs Describe on the topic.

use futures::future::join_all;
use millrace_config::broker;
use millrace_model::special_timestamps::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use millrace_model::{
    ErrorCode, LeaderEpoch, Offset, Operation, PartitionId, ResourceKind, Timestamp,
};
use millrace_partition::{Boundary, Patience, Reader, TimeQuery};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use millrace_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use tokio::time::Instant;

use super::{Context, duplicates, known_epoch, timeout_from_ms};
use millrace_data_path::access::authorize::{Granted, Grants};
use millrace_data_path::api::common::errors::{
    code_of_records, find_partition, searches_at_a_time,
};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 11);

/// The first version with leader epochs.
const EPOCHS_FROM: i16 = 4;

/// An offset with its timestamp and leader epoch.
type ListedOffset = (Offset, Timestamp, LeaderEpoch);

/// Stands for "no such offset" in the answer.
const NOTHING: ListedOffset = (Offset(-1), Timestamp::NONE, LeaderEpoch::NONE);

/// Looks up every partition that is asked for.
pub async fn handle(context: &Context, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let names: Vec<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
    let grants = context.authorize_each(Operation::Describe, ResourceKind::Topic, names).await;
    let twice = duplicates(request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.name.as_str(), partition.partition_index))
    }));
    wake_searched(context, &request, &grants);
    let wait = match request.timeout_ms {
        1.. => timeout_from_ms(request.timeout_ms),
        _ => context.node.config().settings.get(broker::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS),
    };
    let deadline = context.node.host.clock.now() + wait;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let allowed = |index: i32| match grants.get(&topic.name) {
            Ok(_) if twice.contains(&(topic.name.as_str(), index)) => {
                Err(ErrorCode::InvalidRequest)
            }
            granted => granted,
        };
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for together in topic.partitions.chunks(searches_at_a_time(context, &topic.name)) {
            let mut answers = Vec::with_capacity(together.len());
            for partition in together {
                answers.push(respond(
                    context,
                    &request,
                    deadline,
                    allowed(partition.partition_index),
                    partition,
                ));
            }
            partitions.extend(join_all(answers).await);
        }
        topics.push(ListOffsetsTopicResponse::new(topic.name.clone(), partitions));
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

async fn respond(
    context: &Context,
    request: &ListOffsetsRequest,
    deadline: Instant,
    topic: Result<Granted<'_>, ErrorCode>,
    partition: &ListOffsetsPartition,
) -> ListOffsetsPartitionResponse {
    let found = match topic {
        Ok(topic) => find(context, request, deadline, topic, partition).await,
        Err(refused) => Err(refused),
    };
    let (offset, timestamp, epoch) = found.unwrap_or(NOTHING);
    ListOffsetsPartitionResponse {
        partition_index: partition.partition_index,
        error_code: found.err().unwrap_or(ErrorCode::None).code(),
        timestamp: timestamp.get(),
        offset: offset.get(),
        leader_epoch: if context.api_version >= EPOCHS_FROM { epoch.get() } else { -1 },
        ..Default::default()
    }
}

/// Begins to wake the first dormant replicas whose records must be searched, so that they share a sync.
fn wake_searched(context: &Context, request: &ListOffsetsRequest, grants: &Grants) {
    let image = context.node.image();
    let topics = request.topics.iter().filter(|topic| grants.allows(&topic.name));
    let asked = topics.flat_map(|topic| topic.partitions.iter().map(move |asked| (topic, asked)));
    let searches = asked.filter_map(|(topic, asked)| {
        let query = query_for(asked.timestamp)?;
        let topic = image.topic_named(&topic.name)?.id;
        Some((PartitionId { topic, index: asked.partition_index }, query))
    });
    context.node.broker().partitions.wake_for_searches(searches);
}

/// The search for a timestamp whose answer depends on the timestamps of records.
fn query_for(timestamp: i64) -> Option<TimeQuery> {
    match timestamp {
        0.. => Some(TimeQuery::FirstAt(Timestamp(timestamp))),
        MAX_TIMESTAMP => Some(TimeQuery::Largest),
        _ => None,
    }
}

/// The boundary that a special timestamp stands for.
fn boundary_for(timestamp: i64) -> Option<Boundary> {
    match timestamp {
        EARLIEST => Some(Boundary::Start),
        EARLIEST_LOCAL => Some(Boundary::LocalStart),
        LATEST_TIERED => Some(Boundary::LastTiered),
        EARLIEST_PENDING_UPLOAD => Some(Boundary::FirstToUpload),
        _ => None,
    }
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
    deadline: Instant,
    topic: Granted<'_>,
    partition: &ListOffsetsPartition,
) -> Result<ListedOffset, ErrorCode> {
    if first_version_for(partition.timestamp).is_none_or(|from| context.api_version < from) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let wanted = partition.timestamp;
    let reader = Reader {
        leader_epoch: known_epoch(partition.current_leader_epoch),
        // Only the debugging replica id (-2) may ask a follower.
        allow_follower: request.replica_id == -2,
    };
    let partition = find_partition(context, topic, partition.partition_index)?;
    if let Some(boundary) = boundary_for(wanted) {
        let found = partition.boundary(reader, boundary).await.map_err(code_of_records)?;
        return Ok(found.map_or(NOTHING, |(offset, epoch)| (offset, Timestamp::NONE, epoch)));
    }
    let searched = match query_for(wanted) {
        Some(query) => partition.offset_for_time(reader, query, Patience::Until(deadline)).await,
        None => partition.offsets(reader).await.map(|view| (view, None)),
    };
    let (view, found) = searched.map_err(code_of_records)?;
    let upper = match (request.replica_id, request.isolation_level) {
        (-1, 1) => view.last_stable,
        (-1, _) => view.high_watermark,
        _ => view.log_end,
    };
    match found {
        Some(found @ (offset, ..)) if offset < upper => Ok(found),
        _ if !view.is_settled() && context.api_version >= 5 => Err(ErrorCode::OffsetNotAvailable),
        _ if !view.is_settled() => Err(ErrorCode::LeaderNotAvailable),
        _ if wanted == LATEST => Ok((upper, Timestamp::NONE, view.leader_epoch)),
        _ => Ok(NOTHING),
    }
}
