//! AlterPartitionReassignments (key 45), versions 0 and 1 (KIP-455); the active controller answers.
//!
//! - 1: whether the replication factor may change (KIP-860).
//!
//! The response is sent once the reassignments have started. ListPartitionReassignments shows their
//! progress. Unlike Kafka, the controller refuses a request whose new replicas do not fit on their brokers.

use millrace_metadata::Refusal;
use millrace_metadata::decide::{Reassignment, reassign};
use millrace_metadata::moves::check_fit;
use millrace_model::Operation;
use millrace_protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use millrace_protocol::messages::alter_partition_reassignments_response::{
    AlterPartitionReassignmentsResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};
use millrace_protocol::temporary;

use super::{Context, broker_ids, broker_numbers, code_and_message, decide};
use crate::moves::reports;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Starts, replaces or cancels reassignments.
pub async fn handle(
    context: &Context,
    request: &AlterPartitionReassignmentsRequest,
) -> Result<AlterPartitionReassignmentsResponse, Refusal> {
    let moves = asked(request);
    Box::pin(check_space(context, &moves)).await?;
    let results = decide(context, request.timeout_ms, move |image| reassign(image, &moves)).await?;
    for (done, _) in asked(request).iter().zip(&results).filter(|(_, result)| result.is_ok()) {
        let Reassignment { topic, index, replicas, .. } = done;
        let change = match replicas {
            Some(to) => format!("reassigned {topic}-{index} to {:?}", broker_numbers(to)),
            None => format!("cancelled the reassignment of {topic}-{index}"),
        };
        context.audit_cluster_change(Operation::Alter, change);
    }
    Ok(respond(request, results))
}

/// Refuses the whole request if its new replicas do not fit, because the half of a plan is of no use.
async fn check_space(context: &Context, moves: &[Reassignment]) -> Result<(), Refusal> {
    let image = context.node.image();
    let growing = Vec::from_iter(moves.iter().filter_map(|asked| {
        let id = asked.partition(&image)?;
        let present = &image.partition(id)?.replicas;
        asked.replicas.as_ref()?.iter().any(|broker| !present.contains(broker)).then_some(id)
    }));
    if growing.is_empty() {
        return Ok(());
    }
    let reports = reports::of_moving(&context.node, &image, growing.into_iter()).await;
    check_fit(&image, &reports, moves)
}

/// The response to a request that failed as a whole. Every partition repeats the error.
pub fn refuse(
    request: &AlterPartitionReassignmentsRequest,
    why: Refusal,
) -> AlterPartitionReassignmentsResponse {
    let mut response = respond(request, std::iter::repeat(Err(why.clone())));
    response.error_code = why.code.code();
    response.error_message = why.message;
    response
}

fn asked(request: &AlterPartitionReassignmentsRequest) -> Vec<Reassignment> {
    let topics = request.topics.iter();
    let partitions = topics.flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
    let asked = partitions.map(|(topic, partition)| Reassignment {
        topic: topic.name.clone(),
        index: partition.partition_index,
        replicas: partition.replicas.as_deref().map(broker_ids),
        may_change_factor: request.allow_replication_factor_change,
        is_temporary: temporary::is_marked(&request.unknown_tagged_fields),
    });
    asked.collect()
}

/// Groups `results`, which are in the order of the request, by topic.
fn respond(
    request: &AlterPartitionReassignmentsRequest,
    results: impl IntoIterator<Item = Result<(), Refusal>>,
) -> AlterPartitionReassignmentsResponse {
    let mut results = results.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut results).map(|(partition, result)| {
            let (code, message) = code_and_message(result);
            ReassignablePartitionResponse::new(partition.partition_index, code, message)
        });
        ReassignableTopicResponse::new(topic.name.clone(), partitions.collect())
    });
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        responses: topics.collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::ErrorCode;
    use millrace_protocol::messages::alter_partition_reassignments_request::{
        ReassignablePartition, ReassignableTopic,
    };

    use super::*;

    fn request() -> AlterPartitionReassignmentsRequest {
        let topic = |name: &str, indexes: &[i32]| {
            let partition = |index: &i32| ReassignablePartition {
                partition_index: *index,
                replicas: Some(vec![1, 2]),
                ..Default::default()
            };
            ReassignableTopic {
                name: name.to_owned(),
                partitions: indexes.iter().map(partition).collect(),
                ..Default::default()
            }
        };
        AlterPartitionReassignmentsRequest {
            topics: vec![topic("a", &[1, 0]), topic("none", &[]), topic("b", &[2])],
            ..Default::default()
        }
    }

    fn show(topics: &[ReassignableTopicResponse]) -> String {
        let topics = topics.iter().map(|topic| {
            let partitions = topic.partitions.iter();
            let partitions = partitions.map(|p| format!("{}:{}", p.partition_index, p.error_code));
            let partitions: Vec<String> = partitions.collect();
            format!("{} [{}]", topic.name, partitions.join(" "))
        });
        topics.collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn each_partition_has_its_own_answer() {
        assert_eq!(asked(&request()).len(), 3);
        let refusal = Refusal::from(ErrorCode::NoReassignmentInProgress);
        let responses = respond(&request(), [Ok(()), Err(refusal), Ok(())]).responses;
        assert_eq!(show(&responses), "a [1:0 0:85], none [], b [2:0]");
    }

    #[test]
    fn a_refusal_stands_on_top_and_at_every_partition() {
        let refused = refuse(&request(), Refusal::new(ErrorCode::RequestTimedOut, "late"));
        assert_eq!(refused.error_code, 7);
        assert_eq!(refused.error_message.as_deref(), Some("late"));
        assert_eq!(show(&refused.responses), "a [1:7 0:7], none [], b [2:7]");
    }
}
