//! StreamsGroupHeartbeat (key 88), versions 0 and 1 (KIP-1071).
//!
//! - 1: the recovery lag has 64 bits; the coordinator may ask for the topology's description
//!   (KIP-1331).
//!
//! Missing internal topics are created in the member's name, whatever `auto.create.topics.enable`
//! says. If that is refused the heartbeat succeeds, and its status says why.

use millrace_coordinator::group::{GroupRequest, StreamsHeartbeatAnswer};
use millrace_host::log_limited;
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use millrace_protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;

use super::Context;
use crate::api::common::groups::ask;
use crate::api::metadata::auto_creation::create_as_caller;
use millrace_data_path::net::refusal::ClientRefusal;
use millrace_data_path::telemetry::metrics::RefusalReason;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// How many refused topics a status names.
const NAMED_TOPICS: usize = 3;

/// The partitions that one heartbeat creates, unless a single topic has more. The controller refuses a
/// request for more than 10,000 as a whole.
const PARTITIONS_AT_ONCE: i64 = 5_000;

/// Updates a member's state and returns its tasks.
pub async fn handle(
    context: &Context,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    if let Err(error) = authorize(context, &request).await {
        return *request.refuse(error).response;
    }
    let group = request.group_id.clone();
    let mut answer: StreamsHeartbeatAnswer = ask(context, request).await;
    if answer.response.error_code == ErrorCode::GroupMaxSizeReached.code() {
        let limit = answer.response.error_message.as_deref().unwrap_or_default();
        let why = format!("group {group:?} has no room for the member. {limit}");
        context.report_refusal(&ClientRefusal::new(RefusalReason::GroupSize, why));
    }
    let missing = std::mem::take(&mut answer.missing_topics);
    if !missing.is_empty() {
        let result = Box::pin(create(context, missing)).await;
        if let Err(why) = &result {
            log_limited!(warn, group, group, %why,
                "cannot create the internal topics of a streams group; it has no tasks until they exist");
        }
        answer.note_creation(result);
    }
    *answer.response
}

/// Requires Read on the group, and Describe on every topic of the topology.
async fn authorize(
    context: &Context,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), ErrorCode> {
    context.authorize(Operation::Read, ResourceKind::Group, &request.group_id).await?;
    let mut names = Vec::new();
    for each in request.topology.iter().flat_map(|topology| &topology.subtopologies) {
        let internal = each.repartition_source_topics.iter().chain(&each.state_changelog_topics);
        names.extend(internal.map(|topic| topic.name.as_str()));
        names.extend(each.source_topics.iter().map(String::as_str));
        names.extend(each.repartition_sink_topics.iter().map(String::as_str));
    }
    let grants =
        context.authorize_each(Operation::Describe, ResourceKind::Topic, names.clone()).await;
    names.into_iter().try_for_each(|name| grants.get(name).map(drop))
}

/// Creates internal topics. The error is the text for the member's status.
async fn create(context: &Context, topics: Vec<CreatableTopic>) -> Result<(), String> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
    let grants =
        context.authorize_cluster_or_topics(Operation::Create, Operation::Create, &names).await;
    let denied = names.into_iter().filter(|name| !grants.allows(name));
    let denied = Vec::from_iter(denied.take(NAMED_TOPICS)).join(", ");
    if !denied.is_empty() {
        return Err(format!("Unauthorized to CREATE on topics {denied}."));
    }
    let refused = create_as_caller(context, first_portion(topics)).await;
    let reasons = refused.iter().take(NAMED_TOPICS).map(|topic| {
        format!("{} ({})", topic.name, topic.error_message.as_deref().unwrap_or("no reason given"))
    });
    match Vec::from_iter(reasons).join(", ") {
        reasons if reasons.is_empty() => Ok(()),
        reasons => Err(format!("Creation failed: {reasons}.")),
    }
}

/// The topics that this heartbeat creates. The next one follows soon, and creates more.
fn first_portion(mut topics: Vec<CreatableTopic>) -> Vec<CreatableTopic> {
    let mut partitions = 0;
    let fitting = topics.iter().take_while(|topic| {
        partitions += i64::from(topic.num_partitions);
        partitions <= PARTITIONS_AT_ONCE
    });
    topics.truncate(fitting.count().max(1));
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_application_gets_its_topics_in_portions() {
        for (num_partitions, portion) in [(1, 200), (64, 78), (9_000, 1)] {
            let topics = vec![CreatableTopic { num_partitions, ..Default::default() }; 200];
            assert_eq!(first_portion(topics).len(), portion);
        }
    }
}
