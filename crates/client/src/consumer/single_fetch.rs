//! One fetch from one partition, for callers that jump about in a log.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use millrace_model::{ErrorCode, Offset};
use millrace_protocol::batch;

use super::{ConsumerOptions, FetchTargets, PartitionTarget, malformed_batch, visible};
use crate::offsets::LEADER_CHANGE_DELAY;
use crate::{ClientError, ClusterClient, Refresh, RetryLimit, RetryPolicy};

/// How long a broker may hold a fetch whose records it must first load from its tier. Other calls
/// wait behind it on the connection.
const TIER_WAIT: Duration = Duration::from_millis(250);

/// What a fetch with `read_committed` has brought.
pub struct CommittedBatches {
    /// Runs of whole batches, without markers and aborted transactions.
    pub runs: Vec<Bytes>,
    /// The offsets of which `runs` has every committed record. They include the offset that was
    /// asked for, unless the answer is empty: because of a quota, or because the broker still
    /// loads the records from its tier. The caller then asks again.
    pub offsets: Range<Offset>,
    /// The bytes that the broker has sent.
    pub size: usize,
    /// How long the broker asks this client to wait.
    pub throttle: Duration,
}

impl ClusterClient {
    /// Fetches about `max_bytes`, and at least one batch, of records that are committed already.
    ///
    /// # Errors
    /// If `from` is not between the log's start and its last stable offset, or no leader answers.
    pub async fn fetch_committed(
        &self,
        topic: &str,
        partition: i32,
        from: Offset,
        max_bytes: usize,
    ) -> Result<CommittedBatches, ClientError> {
        let max_bytes = i32::try_from(max_bytes).unwrap_or(i32::MAX);
        let options = ConsumerOptions {
            max_wait: TIER_WAIT,
            max_bytes,
            max_partition_bytes: max_bytes,
            read_committed: true,
            ..ConsumerOptions::default()
        };
        let policy = RetryPolicy {
            subject: None,
            refresh: Refresh::Topic(topic),
            limit: RetryLimit::FromStart(LEADER_CHANGE_DELAY),
            ..self.retry_policy(topic)
        };
        self.retry_with(&policy, || fetch_once(self, topic, partition, from, &options)).await
    }
}

async fn fetch_once(
    cluster: &ClusterClient,
    topic: &str,
    partition: i32,
    from: Offset,
    options: &ConsumerOptions,
) -> Result<CommittedBatches, ClientError> {
    let id = cluster.topic(topic).await?.id;
    let (view, connection) = cluster.partition_leader(topic, partition).await?;
    let mut targets = FetchTargets::default();
    let target = PartitionTarget { index: partition, from, leader_epoch: view.leader_epoch };
    targets.push(&topic.into(), id, target);
    let answer = connection.call(&targets.request(options), cluster.request_timeout()).await?;
    ClientError::check(answer.error_code, None)?;
    let throttle = Duration::from_millis(answer.throttle_time_ms.try_into().unwrap_or(0));
    let mut fetched = CommittedBatches { runs: Vec::new(), offsets: from..from, size: 0, throttle };
    if let Some(data) = answer.responses.first().and_then(|topic| topic.partitions.first()) {
        ClientError::check(data.error_code, None)?;
        let bytes = data.records.as_ref().and_then(|r| r.as_bytes()).cloned().unwrap_or_default();
        let visible =
            visible::select(&bytes, data.aborted_transactions.as_deref().unwrap_or_default())
                .map_err(|error| malformed_batch(topic, partition, &error))?;
        if bytes.is_empty() && from.get() < data.last_stable_offset {
            return Ok(fetched);
        }
        fetched.runs = visible.runs.into_iter().map(|run| bytes.slice(run)).collect();
        fetched.size = bytes.len();
        if let Some(Ok(first)) = batch::batches(&bytes).next() {
            fetched.offsets = first.base_offset().min(from)..visible.next_offset;
        }
    }
    // A new leader may not know yet what is committed.
    if throttle.is_zero() && !fetched.offsets.contains(&from) {
        return Err(ClientError::of(ErrorCode::OffsetNotAvailable));
    }
    Ok(fetched)
}
