//! LookUpKey (key 10000, Millrace's own), version 0.
//!
//! Finds the records of one key in partitions that this broker leads, as a `read_committed` consumer
//! sees them. Needs Read on the topic. What it reads counts for the fetch quota.
//!
//! A search runs from the newest record back, or with `OldestFirst` forward. It pauses at `MaxRecords`
//! in a partition, and when the request has read or found its limit of bytes. The client then sends the
//! answer's `Cursor` to go on, until `IsComplete`. A cursor is the first offset that is left going
//! forward, and the end of those that are left going back; -1 begins a search. `PartitionCount` shows a
//! client that the topic has grown. Offsets before the local log are searched in the tier. A
//! request that names a partition twice is invalid.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::log_limited;
use millrace_model::limits::{MAX_LOOK_UP_RECORDS, MAX_WAKES_OF_A_REQUEST};
use millrace_model::{ErrorCode, Offset, Operation, PartitionId, ResourceKind};
use millrace_protocol::batch::TimestampType;
use millrace_protocol::messages::look_up_key_request::{LookUpKeyRequest, LookUpPartition};
use millrace_protocol::messages::look_up_key_response::{
    FoundHeader, FoundRecord, LookUpKeyResponse, LookUpResult,
};
use millrace_replication::{OffsetsView, Replica};
use millrace_storage::{KeyRecord, KeySearch, Log, LogSearch, LookUpBudget, ReadError, look_up};
use tokio::time::Instant;

use super::Context;
use crate::api::common::errors::{code_of_read, replica_of};
use crate::node::Node;
use millrace_partition::tiers::tier_of;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// A request begins no further step in a tier after this long, so that a slow store does not make the
/// client's request time out.
const TIER_TIME: Duration = Duration::from_secs(3);

/// How the search of a partition begins.
enum Start {
    /// The answer is known without the log.
    Answered(LookUpResult),
    /// The replica leads, and has these offsets.
    Leading(Arc<Replica>, OffsetsView),
}

/// Searches every requested partition, as far as the limits of one request allow.
pub async fn handle(context: &Context, request: LookUpKeyRequest) -> LookUpKeyResponse {
    let image = context.node.image();
    let granted = context.authorize(Operation::Read, ResourceKind::Topic, &request.topic).await;
    let topic = granted.and_then(|topic| {
        // An index answers from memory, which no limit of bytes would stop.
        let mut named = BTreeSet::new();
        if !request.partitions.iter().all(|asked| named.insert(asked.partition_index)) {
            return Err(ErrorCode::InvalidRequest);
        }
        image.topic_named(topic.name()).ok_or(ErrorCode::UnknownTopicOrPartition)
    });
    let topic = match topic {
        Ok(topic) => topic,
        Err(error) => {
            let partitions =
                request.partitions.iter().map(|asked| failed(asked.partition_index, error));
            return LookUpKeyResponse { partitions: partitions.collect(), ..Default::default() };
        }
    };
    let id =
        |asked: &LookUpPartition| PartitionId { topic: topic.id, index: asked.partition_index };
    let mut throttle_time_ms = context.meter.fetched(0);
    let mut partitions = Vec::from_iter(request.partitions.iter().map(postponed));
    if throttle_time_ms == 0 {
        let ids = Vec::from_iter(request.partitions.iter().map(id));
        let read_bytes = search(context, &request, &ids, &mut partitions).await;
        throttle_time_ms = context.meter.looked_up(read_bytes);
    }
    let partition_count = topic.partitions;
    LookUpKeyResponse { throttle_time_ms, partition_count, partitions, ..Default::default() }
}

/// Fills in the results of the partitions that it searches. Returns the bytes that it has read.
async fn search(
    context: &Context,
    request: &LookUpKeyRequest,
    ids: &[PartitionId],
    results: &mut [LookUpResult],
) -> u64 {
    let broker = context.node.broker();
    let mut leading = Vec::new();
    let mut searches = Vec::new();
    let end = wake_first(context, ids);
    for (place, (id, asked)) in ids[..end].iter().zip(&request.partitions).enumerate() {
        match start(context, *id).await {
            Ok(Start::Answered(result)) => results[place] = result,
            Ok(Start::Leading(replica, view)) => {
                let search = new_search(request, asked, &view);
                searches.push(LogSearch { log: replica.log().clone(), search, failure: None });
                leading.push((place, replica, view));
            }
            Err(error) => results[place] = failed(id.index, error),
        }
    }
    if searches.is_empty() {
        return 0;
    }
    let mut budget = LookUpBudget::default();
    budget.read_bytes = budget.read_bytes.min(context.meter.max_fetch_bytes() as u64).max(1);
    // The semaphore is never closed.
    let turn = broker.look_ups.acquire().await;
    let searches = look_up(&context.node.host.tasks, searches, &mut budget).await;
    drop(turn);
    let deadline = context.node.host.clock.now() + TIER_TIME;
    let mut read_bytes = 0;
    for ((place, replica, view), LogSearch { log, mut search, failure }) in
        leading.into_iter().zip(searches)
    {
        let index = ids[place].index;
        let mut failure = failure.map(|error| unreadable(&request.topic, index, &error));
        if failure.is_none() {
            let cold = search_tier(&context.node, &log, &mut search, &mut budget, deadline);
            failure = cold.await.err();
        }
        read_bytes += search.read_bytes;
        // A replica that has stopped leading may have been truncated meanwhile.
        let now = replica.offsets(Some(view.leader_epoch), false);
        results[place] = match (now, failure) {
            (Err(_), _) => failed(index, ErrorCode::NotLeaderOrFollower),
            (Ok(_), Some(error)) => failed(index, error),
            (Ok(now), None) => result(index, search, now.log_start, view.last_stable),
        };
    }
    read_bytes
}

/// Goes on in the partition's tier, if the next offset lies before the local log.
async fn search_tier(
    node: &Node,
    log: &Log,
    search: &mut KeySearch,
    budget: &mut LookUpBudget,
    deadline: Instant,
) -> Result<(), ErrorCode> {
    let Some(tiers) = &node.broker().tiers else { return Ok(()) };
    // The pointer is read after the local start, so it covers all that local retention has deleted.
    let local_start = log.bounds().log_start;
    let Some(tier) = tier_of(&node.image(), log.id()) else { return Ok(()) };
    search.offsets.start = search.offsets.start.max(tier.pointer.log_start(local_start));
    let is_cold = search.next_offset(budget).is_some_and(|at| at < local_start);
    if !is_cold || node.host.clock.now() >= deadline {
        return Ok(());
    }
    let searching = tiers.remote.look_up((&tier, local_start), search, budget, deadline);
    // The client asks again after either code. An object may have been replaced meanwhile.
    Box::pin(searching).await.map_err(|error| {
        let topic = log.topic().as_str();
        let partition = log.id().index;
        log_limited!(warn, format!("{topic}-{partition}"), topic, partition, %error,
            "cannot read the tier for a look-up by key");
        if error.is_of_object() { ErrorCode::CorruptMessage } else { ErrorCode::KafkaStorageError }
    })
}

/// Begins to wake the first dormant replicas with records, so that they share a sync. Returns how many
/// partitions this request searches.
fn wake_first(context: &Context, ids: &[PartitionId]) -> usize {
    let replicas = &context.node.broker().replicas;
    let has_records = |id: &PartitionId| {
        let offsets = replicas.dormant(*id).and_then(|log| log.offsets(None, false).ok());
        offsets.is_some_and(|view| view.log_start < view.log_end)
    };
    let mut dormant = ids.iter().enumerate().filter(|(_, id)| has_records(id));
    dormant.by_ref().take(MAX_WAKES_OF_A_REQUEST).for_each(|(_, id)| replicas.wake(*id));
    dormant.next().map_or(ids.len(), |(place, _)| place)
}

async fn start(context: &Context, id: PartitionId) -> Result<Start, ErrorCode> {
    if let Some(dormant) = context.node.broker().replicas.dormant(id) {
        let view = dormant.offsets(None, false).map_err(|failure| code_of_read(&failure))?;
        if view.log_start == view.log_end {
            return Ok(Start::Answered(LookUpResult {
                partition_index: id.index,
                is_complete: true,
                cursor: view.log_end.get(),
                log_start_offset: view.log_end.get(),
                last_stable_offset: view.log_end.get(),
                ..Default::default()
            }));
        }
    }
    let replica = replica_of(context, &context.node.image(), id).await?;
    let view = replica.offsets(None, false).map_err(|failure| code_of_read(&failure))?;
    if !view.is_settled() {
        // The previous leader may have shown a newer record.
        return Err(ErrorCode::OffsetNotAvailable);
    }
    Ok(Start::Leading(replica, view))
}

fn new_search(
    request: &LookUpKeyRequest,
    asked: &LookUpPartition,
    view: &OffsetsView,
) -> KeySearch {
    let cursor = Offset(asked.cursor);
    let offsets = match (request.oldest_first, asked.cursor) {
        (_, ..0) => view.log_start..view.last_stable,
        (true, _) => cursor.max(view.log_start)..view.last_stable,
        (false, _) => view.log_start..cursor.min(view.last_stable),
    };
    let max_records =
        usize::try_from(request.max_records).unwrap_or(0).clamp(1, MAX_LOOK_UP_RECORDS);
    KeySearch::new(request.key.clone(), request.oldest_first, offsets, max_records)
}

fn result(index: i32, search: KeySearch, log_start: Offset, last_stable: Offset) -> LookUpResult {
    let left = search.offsets.start.max(log_start)..search.offsets.end;
    LookUpResult {
        partition_index: index,
        is_complete: left.is_empty(),
        cursor: if search.oldest_first { left.start } else { left.end }.get(),
        log_start_offset: log_start.get(),
        last_stable_offset: last_stable.get(),
        scanned_bytes: search.read_bytes.cast_signed(),
        records: search.found.into_iter().map(record).collect(),
        ..Default::default()
    }
}

fn record(found: KeyRecord) -> FoundRecord {
    let header = |(name, value)| FoundHeader { name, value, ..Default::default() };
    FoundRecord {
        offset: found.offset.get(),
        timestamp: found.timestamp.get(),
        is_log_append_time: found.timestamp_type == TimestampType::LogAppendTime,
        value: found.value,
        headers: found.headers.into_iter().map(header).collect(),
        ..Default::default()
    }
}

/// The result of a partition that this request has not searched.
fn postponed(asked: &LookUpPartition) -> LookUpResult {
    LookUpResult {
        partition_index: asked.partition_index,
        cursor: asked.cursor,
        ..Default::default()
    }
}

fn failed(index: i32, error: ErrorCode) -> LookUpResult {
    LookUpResult { partition_index: index, error_code: error.code(), ..Default::default() }
}

fn unreadable(topic: &str, partition: i32, error: &ReadError) -> ErrorCode {
    if matches!(error, ReadError::Deleted) {
        return ErrorCode::NotLeaderOrFollower;
    }
    log_limited!(warn, format!("{topic}-{partition}"), topic, partition, %error,
        "cannot read records for a look-up by key; check the disk of this partition");
    match error {
        ReadError::Damaged { .. } => ErrorCode::CorruptMessage,
        _ => ErrorCode::KafkaStorageError,
    }
}
