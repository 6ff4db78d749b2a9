//! OffsetForLeaderEpoch (key 23), versions 2 to 4.
//!
//! - 2: the client's leader epoch (KIP-320); 3: the replica id; 4: flexible.
//!
//! The answer is the end offset of the largest epoch that is not above the requested one. A client
//! whose position is beyond it read records that were truncated. If retention or DeleteRecords
//! removed all records of the requested epoch, the answer is that epoch and the first offset of the
//! next one; -1 would make the client reset its position.

use millrace_model::{ErrorCode, LeaderEpoch, Offset};
use millrace_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use millrace_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};

use super::errors::{code_of_read, find_replica};
use super::{Context, known_epoch};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (2, 4);

/// Looks up every partition that is asked for.
pub async fn handle(
    context: &Context,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| respond(context, &topic.topic, asked));
        OffsetForLeaderTopicResult::new(topic.topic.clone(), partitions.collect())
    });
    OffsetForLeaderEpochResponse { topics: topics.collect(), ..Default::default() }
}

fn respond(context: &Context, topic: &str, asked: &OffsetForLeaderPartition) -> EpochEndOffset {
    let found = find_replica(context, topic, asked.partition).and_then(|replica| {
        let checked = replica.offsets(known_epoch(asked.current_leader_epoch), false);
        checked.map_err(|failure| code_of_read(&failure))?;
        Ok(replica.log().epoch_end_for_clients(LeaderEpoch(asked.leader_epoch)))
    });
    let (epoch, end) = found.ok().flatten().unwrap_or((LeaderEpoch::NONE, Offset(-1)));
    EpochEndOffset {
        error_code: found.err().unwrap_or(ErrorCode::None).code(),
        partition: asked.partition,
        leader_epoch: epoch.get(),
        end_offset: end.get(),
        ..Default::default()
    }
}
