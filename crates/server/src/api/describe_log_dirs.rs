//! DescribeLogDirs (key 35), versions 1 to 5.
//!
//! - 2: flexible; 3: a top-level error (KIP-784); 4: bytes of the volume (KIP-827);
//! - 5: whether the directory is cordoned (KIP-1066): all of a broker are, or none.
//!
//! A directory that failed is listed with KAFKA_STORAGE_ERROR and nothing else. For a replica that
//! is moving to a directory, the offset lag is estimated from the fraction of its bytes that is not
//! copied yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::Refusal;
use millrace_model::{DirectoryId, ErrorCode};
use millrace_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use millrace_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use millrace_storage::{DirectoryState, FutureLog, Log};

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 5);

/// Lists the replicas in every log directory of this broker.
pub async fn handle(context: &Context, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let store = &context.node.broker().store;
    let mut by_directory: BTreeMap<DirectoryId, Vec<ListedLog>> = BTreeMap::new();
    let current = store.logs().into_iter().map(|log| (log.directory_id(), log, None));
    let moving = |future: FutureLog| Some((future.directory, store.log(future.id)?, Some(future)));
    for (directory, log, future) in current.chain(store.futures().into_iter().filter_map(moving)) {
        if is_asked_for(&request, &log) {
            by_directory.entry(directory).or_default().push(ListedLog { log, future });
        }
    }
    let mut results = Vec::new();
    for directory in store.directories() {
        let logs = by_directory.remove(&directory.id).unwrap_or_default();
        results.push(describe(context, directory, logs).await);
    }
    DescribeLogDirsResponse { results, ..Default::default() }
}

/// The response to a request that failed as a whole.
pub fn refuse(_request: &DescribeLogDirsRequest, why: Refusal) -> DescribeLogDirsResponse {
    DescribeLogDirsResponse { error_code: why.code.code(), ..Default::default() }
}

/// A log in a directory, or moving to it.
struct ListedLog {
    log: Arc<Log>,
    future: Option<FutureLog>,
}

fn is_asked_for(request: &DescribeLogDirsRequest, log: &Log) -> bool {
    let Some(topics) = &request.topics else {
        return true;
    };
    topics.iter().any(|topic| {
        topic.topic == log.topic().as_str() && topic.partitions.contains(&log.id().index)
    })
}

async fn describe(
    context: &Context,
    directory: DirectoryState,
    logs: Vec<ListedLog>,
) -> DescribeLogDirsResult {
    let log_dir = directory.path.display().to_string();
    let space = context.node.broker().store.space(directory.id).await;
    let Some(space) = space.ok().filter(|_| directory.offline().is_none()) else {
        let error_code = ErrorCode::KafkaStorageError.code();
        return DescribeLogDirsResult { error_code, log_dir, ..Default::default() };
    };
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    DescribeLogDirsResult {
        log_dir,
        topics: by_topic(&logs),
        is_cordoned: context.api_version >= 5 && context.node.image().is_cordoned(context.node.id),
        total_bytes: signed(space.total_bytes),
        usable_bytes: signed(space.free_bytes),
        ..Default::default()
    }
}

fn lag_of(log: &Log, future: &FutureLog) -> i64 {
    let bounds = log.bounds();
    let records = i128::from(bounds.log_end.get() - bounds.log_start.get());
    let all = i128::from(future.size_bytes + future.missing_bytes).max(1);
    let lag = records * i128::from(future.missing_bytes) / all;
    i64::try_from(lag).unwrap_or(i64::MAX)
}

fn by_topic(logs: &[ListedLog]) -> Vec<DescribeLogDirsTopic> {
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for ListedLog { log, future } in logs {
        let partitions = topics.entry(log.topic().as_str()).or_default();
        let size = future.as_ref().map_or_else(|| log.size_bytes(), |future| future.size_bytes);
        partitions.push(DescribeLogDirsPartition {
            partition_index: log.id().index,
            partition_size: i64::try_from(size).unwrap_or(i64::MAX),
            offset_lag: future.as_ref().map_or(0, |future| lag_of(log, future)),
            is_future_key: future.is_some(),
            ..Default::default()
        });
    }
    let topic = |(name, partitions)| DescribeLogDirsTopic::new(String::from(name), partitions);
    topics.into_iter().map(topic).collect()
}
