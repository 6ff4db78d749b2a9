//! CreatePartitions (key 37), versions 0 to 3 (KIP-195); the active controller answers.
//!
//! - 2: flexible; 3: quotas (KIP-599).
//!
//! A topic that occurs twice in a request is refused, the others are not. Unlike in Kafka, internal
//! topics are refused.

use millrace_metadata::decide::{MorePartitions, create_partitions};
use millrace_metadata::{Image, Refusal};
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::create_partitions_request::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use millrace_protocol::messages::create_partitions_response::{
    CreatePartitionsResponse, CreatePartitionsTopicResult,
};

use super::{Context, broker_ids, code_and_message, duplicates};
use crate::api::common::mutations;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 3);

/// Adds partitions to topics, or only validates the request.
pub async fn handle(
    context: &Context,
    request: &CreatePartitionsRequest,
) -> Result<CreatePartitionsResponse, Refusal> {
    let twice = duplicates(request.topics.iter().map(|topic| topic.name.as_str()));
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    let grants = context.authorize_each(Operation::Alter, ResourceKind::Topic, names).await;
    let unique = request.topics.iter().filter(|topic| !twice.contains(topic.name.as_str()));
    let check = |name: &str| grants.get(name).map(drop).map_err(Refusal::from);
    let (allowed, refused): (Vec<_>, Vec<_>) = unique.partition(|topic| check(&topic.name).is_ok());
    let topics = allowed.iter().copied().map(wanted).collect();
    let random = context.node.host.random.clone();
    let validate_only = request.validate_only;
    let grow = move |image: &_, topics: &[_]| {
        create_partitions(image, topics, validate_only, &mut || random.u64())
    };
    let cost = |image: &Image, more: &MorePartitions, (): &()| {
        image.topic_named(&more.topic).map_or(0, |topic| more.count - topic.partitions)
    };
    let timeout_ms = request.timeout_ms;
    let refuses = context.api_version >= 3;
    let (grown, throttle_time_ms) =
        mutations::decide(context, timeout_ms, refuses, topics, grow, cost).await?;
    let duplicate = Refusal::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
    let mut results =
        Vec::from_iter(twice.iter().map(|name| respond(name, Err(duplicate.clone()))));
    results.extend(refused.into_iter().map(|topic| respond(&topic.name, check(&topic.name))));
    for (topic, grown) in allowed.into_iter().zip(grown) {
        if grown.is_ok() && !validate_only {
            let change = format_args!("raised the number of partitions to {}", topic.count);
            context.audit_change(Operation::Alter, ResourceKind::Topic, &topic.name, change);
        }
        results.push(respond(&topic.name, grown));
    }
    Ok(CreatePartitionsResponse { throttle_time_ms, results, ..Default::default() })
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
