//! ElectLeaders (key 43), versions 0 to 2; the active controller answers.
//!
//! - 1: unclean elections (KIP-460), an error for the whole request; 2: flexible.
//!
//! A request without a list of partitions applies to all. Its response omits partitions that need
//! no election.

use millrace_metadata::Refusal;
use millrace_metadata::decide::{ElectionKind, ElectionOutcome, elect};
use millrace_model::{ErrorCode, Operation};
use millrace_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use millrace_protocol::messages::elect_leaders_response::{
    ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};

use super::{Context, code_and_message, decide};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 2);

/// Holds the elections.
pub async fn handle(
    context: &Context,
    request: &ElectLeadersRequest,
) -> Result<ElectLeadersResponse, Refusal> {
    // The dispatcher cannot answer a denial here, since `refuse` does not know the version.
    if let Err(error) = context.authorize_cluster(Operation::Alter).await {
        let error_code = if context.api_version >= 1 { error.code() } else { 0 };
        return Ok(ElectLeadersResponse { error_code, ..refuse(request, error.into()) });
    }
    let kind = match request.election_type {
        0 => ElectionKind::Preferred,
        1 => ElectionKind::Unclean,
        other => {
            let why = format!("Unknown election type {other}");
            return Err(Refusal::new(ErrorCode::InvalidRequest, why));
        }
    };
    let partitions: Option<Vec<_>> = request.topic_partitions.as_ref().map(|topics| {
        topics.iter().map(|topic| (topic.topic.clone(), topic.partitions.clone())).collect()
    });
    let elect = move |image: &_| elect(image, kind, partitions.as_deref());
    let outcomes = decide(context, request.timeout_ms, elect).await?;
    for ElectionOutcome { topic, index, .. } in
        outcomes.iter().filter(|outcome| outcome.result.is_ok())
    {
        let change = format_args!("elected a leader of {topic}-{index} ({kind:?})");
        context.audit_cluster_change(Operation::Alter, change);
    }
    let replica_election_results = by_topic(request, outcomes);
    Ok(ElectLeadersResponse { replica_election_results, ..Default::default() })
}

/// The response to a request that failed as a whole. Every named partition gets the error. A
/// request for all partitions gets a top-level error, which version 0 cannot carry.
pub fn refuse(request: &ElectLeadersRequest, why: Refusal) -> ElectLeadersResponse {
    let Some(topics) = &request.topic_partitions else {
        return ElectLeadersResponse { error_code: why.code.code(), ..Default::default() };
    };
    let results = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| respond(*index, Err(why.clone())));
        ReplicaElectionResult::new(topic.topic.clone(), partitions.collect())
    });
    ElectLeadersResponse { replica_election_results: results.collect(), ..Default::default() }
}

/// Groups the outcomes by topic. A requested topic is listed even if it has no partitions.
fn by_topic(
    request: &ElectLeadersRequest,
    outcomes: Vec<ElectionOutcome>,
) -> Vec<ReplicaElectionResult> {
    let partition = |outcome: &ElectionOutcome| respond(outcome.index, outcome.result.clone());
    let mut outcomes = outcomes.iter();
    let mut results = Vec::new();
    for topic in request.topic_partitions.iter().flatten() {
        let partitions = outcomes.by_ref().take(topic.partitions.len()).map(partition);
        results.push(ReplicaElectionResult::new(topic.topic.clone(), partitions.collect()));
    }
    for of_topic in outcomes.as_slice().chunk_by(|a, b| a.topic == b.topic) {
        let partitions = of_topic.iter().map(partition);
        results.push(ReplicaElectionResult::new(of_topic[0].topic.clone(), partitions.collect()));
    }
    results
}

fn respond(index: i32, result: Result<(), Refusal>) -> PartitionResult {
    let (code, message) = code_and_message(result);
    PartitionResult::new(index, code, message)
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::elect_leaders_request::TopicPartitions;

    use super::*;

    fn outcome(topic: &str, index: i32, result: Result<(), ErrorCode>) -> ElectionOutcome {
        ElectionOutcome { topic: topic.to_owned(), index, result: result.map_err(Refusal::from) }
    }

    fn show(results: &[ReplicaElectionResult]) -> String {
        let topics = results.iter().map(|result| {
            let partitions = result.partition_result.iter();
            let partitions = partitions.map(|p| format!("{}:{}", p.partition_id, p.error_code));
            format!("{} [{}]", result.topic, partitions.collect::<Vec<_>>().join(" "))
        });
        topics.collect::<Vec<_>>().join(", ")
    }

    fn request(topics: Option<&[(&str, &[i32])]>) -> ElectLeadersRequest {
        let topics = topics.map(|topics| {
            let topic = |(name, partitions): &(&str, &[i32])| TopicPartitions {
                topic: (*name).to_owned(),
                partitions: partitions.to_vec(),
                ..Default::default()
            };
            topics.iter().map(topic).collect()
        });
        ElectLeadersRequest { topic_partitions: topics, ..Default::default() }
    }

    #[test]
    fn outcomes_stand_below_their_topics() {
        let not_needed = Err(ErrorCode::ElectionNotNeeded);
        let outcomes =
            vec![outcome("a", 1, Ok(())), outcome("a", 0, not_needed), outcome("b", 2, Ok(()))];
        let named = request(Some(&[("a", &[1, 0]), ("none", &[]), ("b", &[2])]));
        let results = by_topic(&named, outcomes.clone());
        assert_eq!(show(&results), "a [1:0 0:84], none [], b [2:0]");
        let results = by_topic(&request(None), outcomes);
        assert_eq!(show(&results), "a [1:0 0:84], b [2:0]");
    }

    #[test]
    fn a_refusal_reaches_every_partition() {
        let named = refuse(&request(Some(&[("a", &[1])])), ErrorCode::RequestTimedOut.into());
        assert_eq!(named.error_code, 0);
        assert_eq!(show(&named.replica_election_results), "a [1:7]");
        let all = refuse(&request(None), ErrorCode::RequestTimedOut.into());
        assert_eq!(all.error_code, 7);
    }
}
