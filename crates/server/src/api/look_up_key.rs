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

use millrace_model::limits::MAX_LOOK_UP_RECORDS;
use millrace_model::{ErrorCode, Offset, Operation, PartitionId, ResourceKind};
use millrace_partition::{KeyQuery, KeysFound};
use millrace_protocol::batch::TimestampType;
use millrace_protocol::messages::look_up_key_request::{LookUpKeyRequest, LookUpPartition};
use millrace_protocol::messages::look_up_key_response::{
    FoundHeader, FoundRecord, LookUpKeyResponse, LookUpResult,
};
use millrace_storage::KeyRecord;

use super::Context;
use millrace_data_path::api::common::errors::code_of_records;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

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
    let cursor = |asked: &LookUpPartition| {
        let id = PartitionId { topic: topic.id, index: asked.partition_index };
        (id, (asked.cursor >= 0).then_some(Offset(asked.cursor)))
    };
    let mut throttle_time_ms = context.meter.fetched(0);
    let mut partitions = Vec::from_iter(request.partitions.iter().map(postponed));
    if throttle_time_ms == 0 {
        let cursors = Vec::from_iter(request.partitions.iter().map(cursor));
        let query = query_of(context, &request);
        let (results, read_bytes) =
            context.node.broker().partitions.look_up(&query, &cursors).await;
        for (answer, found) in partitions.iter_mut().zip(results) {
            let index = answer.partition_index;
            *answer = match found {
                Ok(found) => result(index, found),
                Err(error) => failed(index, code_of_records(error)),
            };
        }
        throttle_time_ms = context.meter.looked_up(read_bytes);
    }
    let partition_count = topic.partitions;
    LookUpKeyResponse { throttle_time_ms, partition_count, partitions, ..Default::default() }
}

fn query_of(context: &Context, request: &LookUpKeyRequest) -> KeyQuery {
    let max_records = usize::try_from(request.max_records).unwrap_or(0);
    KeyQuery {
        key: request.key.clone(),
        oldest_first: request.oldest_first,
        max_records: max_records.clamp(1, MAX_LOOK_UP_RECORDS),
        max_read_bytes: context.meter.max_fetch_bytes() as u64,
    }
}

fn result(index: i32, found: KeysFound) -> LookUpResult {
    let KeysFound { search, log_start, last_stable } = found;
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
