//! ReadShareGroupStateSummary (key 87), versions 0 and 1 (KIP-932).
//!
//! - 1: the number of finished records (KIP-1226).
//!
//! Millrace's brokers do not send it; see `common/share_state.rs`.

use millrace_coordinator::share_state::Operation;
use millrace_model::ErrorCode;
use millrace_protocol::messages::read_share_group_state_summary_request::{
    PartitionData, ReadShareGroupStateSummaryRequest,
};
use millrace_protocol::messages::read_share_group_state_summary_response::{
    PartitionResult, ReadShareGroupStateSummaryResponse, ReadStateSummaryResult,
};

use super::Context;
use crate::api::common::share_state::{StateResult, ask_state_shard};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Reads the start offsets of partitions; -1 where the group has no state.
pub async fn handle(
    context: &Context,
    request: ReadShareGroupStateSummaryRequest,
) -> ReadShareGroupStateSummaryResponse {
    let mut results = Vec::new();
    for topic in &request.topics {
        let operations = topic.partitions.iter().map(|data| (data.partition, operation(data)));
        let answers =
            ask_state_shard(context, &request.group_id, topic.topic_id, operations.collect());
        results.push(ReadStateSummaryResult::new(
            topic.topic_id,
            answers.await.into_iter().map(|(index, answer)| result(index, answer)).collect(),
        ));
    }
    ReadShareGroupStateSummaryResponse { results, ..Default::default() }
}

fn operation(_: &PartitionData) -> Operation {
    Operation::Read
}

fn result(partition: i32, answer: StateResult) -> PartitionResult {
    let error_code = answer.as_ref().err().unwrap_or(&ErrorCode::None).code();
    let Ok(Some(state)) = answer else {
        return PartitionResult { partition, error_code, start_offset: -1, ..Default::default() };
    };
    PartitionResult {
        partition,
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch.get(),
        start_offset: state.snapshot.start.get(),
        delivery_complete_count: state.snapshot.finished().try_into().unwrap_or(i32::MAX),
        ..Default::default()
    }
}
