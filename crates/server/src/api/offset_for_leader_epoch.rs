//! OffsetForLeaderEpoch (key 23), versions 2 to 4.
//!
//! - 2: the client's leader epoch (KIP-320); 3: the replica id; 4: flexible.
//!
//! The answer is the end offset of the largest epoch that is not above the requested one. A client
//! whose position is beyond it read records that were truncated. If retention or DeleteRecords
//! removed all records of the requested epoch, the answer is that epoch and the first offset of the
//! next one; -1 would make the client reset its position.

use millrace_model::{ErrorCode, LeaderEpoch, Offset, Operation};
use millrace_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use millrace_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};

use super::{Context, known_epoch};
use crate::access::authorize::Granted;
use crate::api::common::errors::{code_of_read, find_dormant, find_replica};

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
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            partitions.push(respond(context, grants.get(&topic.topic), asked).await);
        }
        topics.push(OffsetForLeaderTopicResult::new(topic.topic.clone(), partitions));
    }
    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}

async fn find_end(
    context: &Context,
    topic: Result<Granted<'_>, ErrorCode>,
    asked: &OffsetForLeaderPartition,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let topic = topic?;
    let current = known_epoch(asked.current_leader_epoch);
    let epoch = LeaderEpoch(asked.leader_epoch);
    if let Some(dormant) = find_dormant(context, topic, asked.partition) {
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
    Ok(replica.log().epoch_end_for_clients(epoch))
}

async fn respond(
    context: &Context,
    topic: Result<Granted<'_>, ErrorCode>,
    asked: &OffsetForLeaderPartition,
) -> EpochEndOffset {
    let found = find_end(context, topic, asked).await;
    let (epoch, end) = found.ok().flatten().unwrap_or((LeaderEpoch::NONE, Offset(-1)));
    EpochEndOffset {
        error_code: found.err().unwrap_or(ErrorCode::None).code(),
        partition: asked.partition,
        leader_epoch: epoch.get(),
        end_offset: end.get(),
        ..Default::default()
    }
}
