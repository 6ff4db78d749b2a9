//! WriteShareGroupState (key 85), versions 0 and 1 (KIP-932).
//!
//! - 1: the number of finished records (KIP-1226). It is ignored, since the ranges tell it.
//!
//! Millrace's brokers do not send it; see `common/share_state.rs`.

use millrace_coordinator::share_state::{Operation, saved_ranges};
use millrace_model::{ErrorCode, LeaderEpoch, Offset};
use millrace_protocol::messages::write_share_group_state_request::{
    PartitionData, WriteShareGroupStateRequest,
};
use millrace_protocol::messages::write_share_group_state_response::{
    PartitionResult, WriteShareGroupStateResponse, WriteStateResult,
};
use millrace_queue::Snapshot;

use super::Context;
use crate::api::common::share_state::{StateResult, ask_state_shard};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Lays ranges and a start offset over the state of partitions.
pub async fn handle(
    context: &Context,
    request: WriteShareGroupStateRequest,
) -> WriteShareGroupStateResponse {
    let mut results = Vec::new();
    for topic in &request.topics {
        let operations = topic.partitions.iter().map(|data| (data.partition, operation(data)));
        let answers =
            ask_state_shard(context, &request.group_id, topic.topic_id, operations.collect());
        results.push(WriteStateResult::new(
            topic.topic_id,
            answers.await.into_iter().map(|(index, answer)| result(index, answer)).collect(),
        ));
    }
    WriteShareGroupStateResponse { results, ..Default::default() }
}

fn operation(data: &PartitionData) -> Operation {
    let batches = data.state_batches.iter().map(|batch| {
        (batch.first_offset, batch.last_offset, batch.delivery_state, batch.delivery_count)
    });
    let snapshot = Snapshot { start: Offset(data.start_offset), ranges: saved_ranges(batches) };
    Operation::Update {
        state_epoch: data.state_epoch,
        leader_epoch: LeaderEpoch(data.leader_epoch),
        snapshot,
    }
}

fn result(partition: i32, answer: StateResult) -> PartitionResult {
    let error_code = answer.as_ref().err().unwrap_or(&ErrorCode::None).code();
    PartitionResult { partition, error_code, ..Default::default() }
}
