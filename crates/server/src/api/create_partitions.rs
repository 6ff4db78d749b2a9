//! CreatePartitions (key 37), versions 0 to 3 (KIP-195); the active controller answers.
//!
//! - 2: flexible; 3: quotas (none here).
//!
//! A topic that occurs twice in a request is refused, the others are not.

use millrace_metadata::Refusal;
use millrace_metadata::decide::{MorePartitions, create_partitions};
use millrace_model::ErrorCode;
use millrace_protocol::messages::create_partitions_request::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use millrace_protocol::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};

use super::{Context, broker_ids, code_and_message, decide, duplicates};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 3);

/// Adds partitions to topics, or only validates the request.
pub async fn handle(
    context: &Context,
    request: &CreatePartitionsRequest,
) -> Result<CreatePartitionsResponse, Refusal> {
    let twice = duplicates(request.topics.iter().map(|topic| topic.name.as_str()));
    let unique = || request.topics.iter().filter(|topic| !twice.contains(topic.name.as_str()));
    let topics: Vec<MorePartitions> = unique().map(wanted).collect();
    let (random, validate_only) = (context.node.host.random.clone(), request.validate_only);
    let grow =
        move |image: &_| create_partitions(image, &topics, validate_only, &mut || random.u64());
    let grown = decide(context, request.timeout_ms, grow).await?;
    let duplicate = Refusal::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
    let refused = twice.iter().map(|name| respond(name, Err(duplicate.clone())));
    let decided = unique().zip(grown).map(|(topic, grown)| respond(&topic.name, grown));
    Ok(CreatePartitionsResponse { results: refused.chain(decided).collect(), ..Default::default() })
}

/// The response to a request that failed as a whole.
pub fn refuse(request: &CreatePartitionsRequest, why: Refusal) -> CreatePartitionsResponse {
    let results = request.topics.iter().map(|topic| respond(&topic.name, Err(why.clone())));
    CreatePartitionsResponse { results: results.collect(), ..Default::default() }
}

fn wanted(topic: &CreatePartitionsTopic) -> MorePartitions {
    let assignments = topic.assignments.as_ref().map(|assignments| {
        assignments.iter().map(|assignment| broker_ids(&assignment.broker_ids)).collect()
    });
    MorePartitions { topic: topic.name.clone(), count: topic.count, assignments }
}

fn respond(name: &str, result: Result<(), Refusal>) -> CreatePartitionsTopicResult {
    let (code, message) = code_and_message(result);
    CreatePartitionsTopicResult::new(name.to_owned(), code, message)
}
