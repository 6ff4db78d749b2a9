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
use millrace_model::limits::MAX_WAKES_OF_A_REQUEST;
use millrace_model::special_timestamps::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use millrace_model::{
    ErrorCode, LeaderEpoch, Offset, Operation, PartitionId, ResourceKind, Tier, Timestamp,
};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use millrace_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use millrace_replication::OffsetsView;
use millrace_storage::{Log, ReadError, StorageError};
use millrace_tier::core::epochs;
use tokio::time::Instant;

use super::{Context, duplicates, known_epoch, timeout_from_ms};
use crate::access::authorize::{Granted, Grants};
use crate::api::common::errors::{
    code_of_read, find_dormant, find_replica, find_tier, searches_at_a_time,
};
use crate::node::Node;
use millrace_partition::tiers;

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
    let wait = match request.timeout_ms {
        1.. => timeout_from_ms(request.timeout_ms),
        _ => context.node.config().settings.get(broker::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS),
    };
    let asked = (&request, context.node.host.clock.now() + wait);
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
                    asked,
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
    asked: (&ListOffsetsRequest, Instant),
    topic: Result<Granted<'_>, ErrorCode>,
    partition: &ListOffsetsPartition,
) -> ListOffsetsPartitionResponse {
    let found = match topic {
        Ok(topic) => find(context, asked, topic, partition).await,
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
    (request, deadline): (&ListOffsetsRequest, Instant),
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
    let dormant = find_dormant(context, topic, index)
        .filter(|_| !searches(partition) || !has_remote_records(context, topic, index));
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
    let found = match (partition.timestamp, replica) {
        (LATEST, _) if view.is_settled() => return Ok((upper, Timestamp::NONE, view.leader_epoch)),
        (LATEST, _) => return Err(unsure),
        (wanted @ (0.. | MAX_TIMESTAMP), Some(replica)) => {
            search(&context.node, replica.log(), wanted, deadline).await?
        }
        (0.. | MAX_TIMESTAMP, None) => return Ok(NOTHING),
        (wanted, replica) => {
            let tier = find_tier(context, topic, index);
            let log = replica.as_ref().map(|replica| &**replica.log());
            return Ok(boundary(&context.node, wanted, &view, tier, log).unwrap_or(NOTHING));
        }
    };
    match found {
        Some(found @ (offset, ..)) if offset < upper => Ok(found),
        _ if !view.is_settled() => Err(unsure),
        _ => Ok(NOTHING),
    }
}

/// The first record at or after a time, or with the largest timestamp.
async fn search(
    node: &Node,
    log: &Log,
    wanted: i64,
    deadline: Instant,
) -> Result<Option<Found>, ErrorCode> {
    let local = match wanted {
        MAX_TIMESTAMP => log.max_timestamp().await,
        _ => log.offset_for_timestamp(Timestamp(wanted)).await,
    };
    let local = local.map_err(code_of_search)?;
    match (&node.broker().tiers, wanted) {
        (None, _) => Ok(local),
        (Some(tiers), MAX_TIMESTAMP) => {
            tiers.latest((&node.broker().local, log), local, deadline).await
        }
        (Some(tiers), _) => {
            tiers.first_at((&node.broker().local, log), Timestamp(wanted), local, deadline).await
        }
    }
}

/// Where the log or the local log begins, or the tier ends. Its leader epoch is left out where only
/// the store, or the log of a dormant replica, could tell it.
fn boundary(
    node: &Node,
    wanted: i64,
    view: &OffsetsView,
    tier: Option<(PartitionId, Tier)>,
    log: Option<&Log>,
) -> Option<Found> {
    let offset = match wanted {
        EARLIEST => view.log_start,
        EARLIEST_LOCAL => view.local_start.max(view.log_start),
        LATEST_TIERED => {
            let (_, tier) = tier.filter(|(_, tier)| !tier.is_empty())?;
            return Some((tier.end.plus(-1), Timestamp::NONE, tier.end_epoch));
        }
        _ => Some(tier?.1.end.max(view.log_start)).filter(|next| *next < view.high_watermark)?,
    };
    let epoch = if offset < view.local_start {
        let tier = tier.and_then(|(id, tier)| tiers::with_pointer(&node.image(), id, tier));
        let remote = node.broker().tiers.as_ref().map(|tiers| &tiers.remote);
        let manifest = remote.zip(tier).and_then(|(remote, tier)| remote.cached_manifest(&tier));
        manifest.map_or(LeaderEpoch::NONE, |manifest| epochs::epoch_at(&manifest.epochs, offset))
    } else if offset == view.log_start {
        view.log_start_epoch
    } else if offset >= view.log_end {
        view.leader_epoch
    } else {
        log.map_or(LeaderEpoch::NONE, |log| log.epoch_at(offset))
    };
    Some((offset, Timestamp::NONE, epoch))
}

fn has_remote_records(context: &Context, topic: Granted<'_>, index: i32) -> bool {
    find_tier(context, topic, index).is_some_and(|(_, tier)| !tier.is_empty())
}

fn code_of_search(error: ReadError) -> ErrorCode {
    match error {
        ReadError::Storage(StorageError::Oversized(_)) => ErrorCode::InvalidRecord,
        // The log is being truncated or deleted, so this broker does not lead it.
        ReadError::Changed | ReadError::Deleted => ErrorCode::NotLeaderOrFollower,
        _ => ErrorCode::KafkaStorageError,
    }
}
