//! InitializeShareGroupState (key 83), version 0 (KIP-932).
//!
//! Millrace's brokers do not send it; see `common/share_state.rs`.

use millrace_coordinator::share_state::Operation;
use millrace_model::{ErrorCode, Offset};
use millrace_protocol::messages::initialize_share_group_state_request::{
    InitializeShareGroupStateRequest, PartitionData,
};
use millrace_protocol::messages::initialize_share_group_state_response::{
    InitializeShareGroupStateResponse, InitializeStateResult, PartitionResult,
};

use super::Context;
use crate::api::common::share_state::{StateResult, ask_state_shard};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Has partitions begin anew at an offset; -1 means the start of the log.
pub async fn handle(
    context: &Context,
    request: InitializeShareGroupStateRequest,
) -> InitializeShareGroupStateResponse {
    let mut results = Vec::new();
    for topic in &request.topics {
        let operations = topic.partitions.iter().map(|data| (data.partition, operation(data)));
        let answers =
            ask_state_shard(context, &request.group_id, topic.topic_id, operations.collect());
        results.push(InitializeStateResult::new(
            topic.topic_id,
            answers.await.into_iter().map(|(index, answer)| result(index, answer)).collect(),
        ));
    }
    InitializeShareGroupStateResponse { results, ..Default::default() }
}

fn operation(data: &PartitionData) -> Operation {
    Operation::Reset { state_epoch: data.state_epoch, start: Offset(data.start_offset.max(0)) }
}

fn result(partition: i32, answer: StateResult) -> PartitionResult {
    let error_code = answer.as_ref().err().unwrap_or(&ErrorCode::None).code();
    PartitionResult { partition, error_code, ..Default::default() }
}
