//! OffsetForLeaderEpoch (key 23), versions 2 to 4.
//!
//! - 2: the client's leader epoch (KIP-320); 3: the replica id; 4: flexible.
//!
//! The answer is the end offset of the largest epoch that is not above the requested one. A client
//! whose position is beyond it read records that were truncated. If retention or DeleteRecords
//! removed all records of the requested epoch, the answer is that epoch and the first offset of the
//! next one; -1 would make the client reset its position. For an epoch that ends in the tier, the answer
//! comes from the store, or is REQUEST_TIMED_OUT after `remote.list.offsets.request.timeout.ms`.

use std::time::Duration;

use futures::future::join_all;
use millrace_config::broker;
use millrace_model::{ErrorCode, LeaderEpoch, Offset, Operation};
use millrace_partition::{Patience, Reader};
use millrace_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use millrace_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use tokio::time::Instant;

use super::{Context, known_epoch};
use millrace_data_path::access::authorize::Granted;
use millrace_data_path::api::common::errors::{
    code_of_records, find_partition, searches_at_a_time,
};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (2, 4);

/// Looks up every partition that is asked for.
pub async fn handle(
    context: &Context,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let names = Vec::from_iter(request.topics.iter().map(|topic| topic.topic.as_str()));
    let on_cluster = Operation::ClusterAction;
    let on_topic = Operation::Describe;
    let grants = context.authorize_cluster_or_topics(on_cluster, on_topic, &names).await;
    let wait: Duration =
        context.node.config().settings.get(broker::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS);
    let deadline = context.node.host.clock.now() + wait;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for together in topic.partitions.chunks(searches_at_a_time(context, &topic.topic)) {
            let mut answers = Vec::with_capacity(together.len());
            for asked in together {
                answers.push(respond(context, grants.get(&topic.topic), asked, deadline));
            }
            partitions.extend(join_all(answers).await);
        }
        topics.push(OffsetForLeaderTopicResult::new(topic.topic.clone(), partitions));
    }
    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}

async fn find_end(
    context: &Context,
    topic: Result<Granted<'_>, ErrorCode>,
    asked: &OffsetForLeaderPartition,
    deadline: Instant,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let partition = find_partition(context, topic?, asked.partition)?;
    let leader_epoch = known_epoch(asked.current_leader_epoch);
    let reader = Reader { leader_epoch, allow_follower: false };
    let epoch = LeaderEpoch(asked.leader_epoch);
    partition.epoch_end(reader, epoch, Patience::Until(deadline)).await.map_err(code_of_records)
}

async fn respond(
    context: &Context,
    topic: Result<Granted<'_>, ErrorCode>,
    asked: &OffsetForLeaderPartition,
    deadline: Instant,
) -> EpochEndOffset {
    let found = find_end(context, topic, asked, deadline).await;
    let (epoch, end) = found.ok().flatten().unwrap_or((LeaderEpoch::NONE, Offset(-1)));
    EpochEndOffset {
        error_code: found.err().unwrap_or(ErrorCode::None).code(),
        partition: asked.partition,
        leader_epoch: epoch.get(),
        end_offset: end.get(),
        ..Default::default()
    }
}
