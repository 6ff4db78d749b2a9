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
use millrace_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use millrace_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use tokio::time::Instant;

use super::{Context, known_epoch};
use crate::access::authorize::Granted;
use crate::api::common::errors::{
    code_of_read, find_dormant, find_replica, find_tier, searches_at_a_time,
};
use crate::node::Node;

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
    let topic = topic?;
    let current = known_epoch(asked.current_leader_epoch);
    let epoch = LeaderEpoch(asked.leader_epoch);
    let tier = find_tier(context, topic, asked.partition);
    let ends_in_tier = tier.is_some_and(|(_, tier)| !tier.is_empty() && epoch < tier.end_epoch);
    if !ends_in_tier && let Some(dormant) = find_dormant(context, topic, asked.partition) {
        dormant.offsets(current, false).map_err(|failure| code_of_read(&failure))?;
        // After a failover, consumers ask this of each idle partition.
        let last = dormant.last_epoch();
        let leading = dormant.leader_epoch();
        if (last.max(LeaderEpoch(0))..=leading).contains(&epoch) {
            let is_known = epoch == leading || last == LeaderEpoch::NONE;
            return Ok(Some((if is_known { epoch } else { last }, dormant.log_end())));
        }
    }
    let replica = find_replica(context, topic, asked.partition).await?;
    replica.offsets(current, false).map_err(|failure| code_of_read(&failure))?;
    let local = replica.log().epoch_end_for_clients(epoch);
    let node: &Node = &context.node;
    let Some(tiers) = &node.broker().tiers else { return Ok(local) };
    tiers.epoch_end((&node.broker().local, &**replica.log()), epoch, local, deadline).await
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
