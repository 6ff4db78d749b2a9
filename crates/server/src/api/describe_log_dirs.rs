//! DescribeLogDirs (key 35), versions 1 to 5.
//!
//! - 2: flexible; 3: a top-level error (KIP-784); 4: bytes of the volume (KIP-827);
//! - 5: whether the directory is cordoned (KIP-1066).
//!
//! A directory that failed is listed with KAFKA_STORAGE_ERROR and nothing else. For a replica that
//! is moving to a directory, the offset lag is estimated from the fraction of its bytes that is not
//! copied yet. A replica that never had a record is listed with size 0, although it has no files.
//! Sizes are local, as in Kafka. Our console asks for a report, and gets the size of each tier beside them.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::{Image, Refusal};
use millrace_model::{BrokerId, DirectoryId, ErrorCode, PartitionId, TopicName, map_of};
use millrace_partition::Partitions;
use millrace_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use millrace_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use millrace_protocol::report::{self, TierSizeReport};
use millrace_storage::{DirectoryState, FutureLog, Log, Store};

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 5);

/// Lists the replicas in every log directory of this broker.
pub async fn handle(context: &Context, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let store = &context.node.broker().store;
    let listing = Listing {
        store: store.clone(),
        partitions: context.node.broker().partitions.clone(),
        image: context.node.image(),
        me: context.node.id,
    };
    let mut by_directory = context.node.host.tasks.blocking(move || listing.list(&request)).await;
    let mut results = Vec::new();
    for directory in store.directories() {
        let topics = by_directory.remove(&directory.id).unwrap_or_default();
        results.push(describe(context, directory, topics).await);
    }
    DescribeLogDirsResponse { results, ..Default::default() }
}

/// The response to a request that failed as a whole.
pub fn refuse(_request: &DescribeLogDirsRequest, why: Refusal) -> DescribeLogDirsResponse {
    DescribeLogDirsResponse { error_code: why.code.code(), ..Default::default() }
}

/// Lists the replicas of a broker, without waking any.
struct Listing {
    store: Store,
    partitions: Arc<Partitions>,
    image: Arc<Image>,
    me: BrokerId,
}

/// A log in a directory, or moving to it.
struct ListedLog {
    directory: DirectoryId,
    topic: TopicName,
    index: i32,
    size_bytes: u64,
    /// The offset lag of a log that is moving to the directory.
    future_lag: Option<i64>,
    tier: Option<TierSizeReport>,
}

impl Listing {
    fn list(
        &self,
        request: &DescribeLogDirsRequest,
    ) -> BTreeMap<DirectoryId, Vec<DescribeLogDirsTopic>> {
        let ids = self.asked_for(request);
        let current = ids.iter().filter_map(|id| self.current(*id));
        let futures =
            self.store.futures().into_iter().filter(|future| ids.binary_search(&future.id).is_ok());
        let futures = futures.filter_map(|future| {
            let log = self.store.log(future.id)?;
            let future_lag = Some(lag_of(&log, &future));
            let FutureLog { directory, size_bytes, .. } = future;
            Some(ListedLog { directory, size_bytes, future_lag, ..ListedLog::of(&log) })
        });
        let mut logs = Vec::from_iter(current.chain(futures));
        logs.sort_by(|one, other| {
            (one.directory, &one.topic).cmp(&(other.directory, &other.topic))
        });
        if report::is_asked(&request.unknown_tagged_fields) {
            for log in &mut logs {
                log.tier = self.remote_size(log);
            }
        }
        let directories = logs.chunk_by(|one, next| one.directory == next.directory);
        map_of(directories.map(|logs| (logs[0].directory, by_topic(logs))))
    }

    fn remote_size(&self, log: &ListedLog) -> Option<TierSizeReport> {
        let topic = self.image.topic_named(log.topic.as_str())?.id;
        self.partitions.get(PartitionId { topic, index: log.index }).remote_size(&self.image)
    }

    /// The partitions of the request, in the order of their ids.
    fn asked_for(&self, request: &DescribeLogDirsRequest) -> Vec<PartitionId> {
        let mut ids = Vec::new();
        if request.topics.is_none() {
            ids.extend(self.image.hosted_by(self.me).map(|(id, _)| id));
            ids.extend(self.store.logs().iter().map(|log| log.id()));
        }
        for asked in request.topics.iter().flatten() {
            if let Some(topic) = self.image.topic_named(&asked.topic).map(|topic| topic.id) {
                ids.extend(
                    asked.partitions.iter().map(|index| PartitionId { topic, index: *index }),
                );
            }
        }
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    fn current(&self, id: PartitionId) -> Option<ListedLog> {
        if let Some(log) = self.store.log(id) {
            return Some(ListedLog::of(&log));
        }
        let (directory, size_bytes) = self.partitions.get(id).local_size(&self.image)?;
        let topic = self.image.topic(id.topic)?.name.clone();
        Some(ListedLog {
            directory,
            topic,
            index: id.index,
            size_bytes,
            future_lag: None,
            tier: None,
        })
    }
}

impl ListedLog {
    fn of(log: &Log) -> ListedLog {
        ListedLog {
            directory: log.directory_id(),
            topic: log.topic().clone(),
            index: log.id().index,
            size_bytes: log.size_bytes(),
            future_lag: None,
            tier: None,
        }
    }
}

async fn describe(
    context: &Context,
    directory: DirectoryState,
    topics: Vec<DescribeLogDirsTopic>,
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
        topics,
        is_cordoned: context.api_version >= 5
            && (directory.is_cordoned || context.node.image().is_cordoned_whole(context.node.id)),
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

/// `logs` are in the order of their topics.
fn by_topic(logs: &[ListedLog]) -> Vec<DescribeLogDirsTopic> {
    let partition = |log: &ListedLog| DescribeLogDirsPartition {
        partition_index: log.index,
        partition_size: i64::try_from(log.size_bytes).unwrap_or(i64::MAX),
        offset_lag: log.future_lag.unwrap_or(0),
        is_future_key: log.future_lag.is_some(),
        unknown_tagged_fields: log.tier.as_ref().map(report::answer).unwrap_or_default(),
    };
    let topic = |logs: &[ListedLog]| {
        DescribeLogDirsTopic::new(logs[0].topic.to_string(), logs.iter().map(partition).collect())
    };
    logs.chunk_by(|one, next| one.topic == next.topic).map(topic).collect()
}
