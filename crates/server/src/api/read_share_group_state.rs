//! ReadShareGroupState (key 84), version 0 (KIP-932).
//!
//! Millrace's brokers do not send it; see `common/share_state.rs`.

use millrace_coordinator::share_state::{Operation, state_batches};
use millrace_model::{ErrorCode, LeaderEpoch};
use millrace_protocol::messages::read_share_group_state_request::{
    PartitionData, ReadShareGroupStateRequest,
};
use millrace_protocol::messages::read_share_group_state_response::{
    PartitionResult, ReadShareGroupStateResponse, ReadStateResult, StateBatch,
};

use super::Context;
use crate::api::common::share_state::{StateResult, ask_state_shard};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Reads the state of partitions. A leader epoch fences the earlier ones.
pub async fn handle(
    context: &Context,
    request: ReadShareGroupStateRequest,
) -> ReadShareGroupStateResponse {
    let mut results = Vec::new();
    for topic in &request.topics {
        let operations = topic.partitions.iter().map(|data| (data.partition, operation(data)));
        let answers =
            ask_state_shard(context, &request.group_id, topic.topic_id, operations.collect());
        results.push(ReadStateResult::new(
            topic.topic_id,
            answers.await.into_iter().map(|(index, answer)| result(index, answer)).collect(),
        ));
    }
    ReadShareGroupStateResponse { results, ..Default::default() }
}

fn operation(data: &PartitionData) -> Operation {
    if data.leader_epoch < 0 {
        Operation::Read
    } else {
        Operation::Load(LeaderEpoch(data.leader_epoch))
    }
}

fn result(partition: i32, answer: StateResult) -> PartitionResult {
    let error_code = answer.as_ref().err().unwrap_or(&ErrorCode::None).code();
    let Ok(Some(state)) = answer else {
        let error_code =
            if error_code == 0 { ErrorCode::UnknownTopicOrPartition.code() } else { error_code };
        return PartitionResult { partition, error_code, ..Default::default() };
    };
    let batches = state_batches(&state.snapshot).map(|(first, last, state, count)| StateBatch {
        first_offset: first,
        last_offset: last,
        delivery_state: state,
        delivery_count: count,
        ..Default::default()
    });
    PartitionResult {
        partition,
        state_epoch: state.state_epoch,
        start_offset: state.snapshot.start.get(),
        state_batches: batches.collect(),
        ..Default::default()
    }
}
