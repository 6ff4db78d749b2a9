//! DeleteShareGroupState (key 86), version 0 (KIP-932).
//!
//! Millrace's brokers do not send it; see `common/share_state.rs`.

use millrace_coordinator::share_state::Operation;
use millrace_model::{ErrorCode, Offset};
use millrace_protocol::messages::delete_share_group_state_request::{
    DeleteShareGroupStateRequest, PartitionData,
};
use millrace_protocol::messages::delete_share_group_state_response::{
    DeleteShareGroupStateResponse, DeleteStateResult, PartitionResult,
};

use super::Context;
use crate::api::common::share_state::{StateResult, ask_state_shard};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Deletes the state of partitions, whichever order has made it.
pub async fn handle(
    context: &Context,
    request: DeleteShareGroupStateRequest,
) -> DeleteShareGroupStateResponse {
    let mut results = Vec::new();
    for topic in &request.topics {
        let operations = topic.partitions.iter().map(|data| (data.partition, operation(data)));
        let answers =
            ask_state_shard(context, &request.group_id, topic.topic_id, operations.collect());
        results.push(DeleteStateResult::new(
            topic.topic_id,
            answers.await.into_iter().map(|(index, answer)| result(index, answer)).collect(),
        ));
    }
    DeleteShareGroupStateResponse { results, ..Default::default() }
}

fn operation(_: &PartitionData) -> Operation {
    Operation::Delete(Offset(i64::MAX))
}

fn result(partition: i32, answer: StateResult) -> PartitionResult {
    let error_code = answer.as_ref().err().unwrap_or(&ErrorCode::None).code();
    PartitionResult { partition, error_code, ..Default::default() }
}
