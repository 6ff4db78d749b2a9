//! Topics that are created because a client asked about them (Kafka class
//! `DefaultAutoTopicCreationManager`).

use std::error::Error;

use millrace_host::log_limited;
use millrace_metadata::Refusal;
use millrace_model::{ErrorCode, TopicName};
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use millrace_protocol::messages::create_topics_response::CreateTopicsResponse;

use crate::api::dispatch::forward;
use crate::api::internal::is_internal;
use crate::api::{Context, create_topics, decode, encode, timeout_from_ms};

/// How long an answer waits for its topics; clients ask again soon.
const TIMEOUT_MS: i32 = 2_000;

/// Creates the missing topics among `names`, if that is allowed. The caller finds the result in the
/// image.
pub async fn create_missing(context: &Context, names: &[&str]) {
    let config = context.node.config();
    if !config.auto_create_topics {
        return;
    }
    let image = context.node.image();
    let missing = names.iter().filter(|name| {
        image.topic_named(name).is_none() && !is_internal(name) && TopicName::new(name).is_ok()
    });
    let topics: Vec<CreatableTopic> = missing
        .map(|name| CreatableTopic {
            name: (*name).to_owned(),
            num_partitions: config.num_partitions,
            replication_factor: config.default_replication_factor,
            ..Default::default()
        })
        .collect();
    if !topics.is_empty() {
        create(context, topics).await;
    }
}

/// Asks the controller to create `topics` and waits briefly for it. Failures are only logged.
pub async fn create(context: &Context, topics: Vec<CreatableTopic>) {
    let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    let response = send(context, &request).await.unwrap_or_else(|error| {
        let why = Refusal::new(ErrorCode::RequestTimedOut, error.to_string());
        create_topics::refuse(&request, why)
    });
    let benign = [ErrorCode::None, ErrorCode::TopicAlreadyExists].map(ErrorCode::code);
    for topic in response.topics.iter().filter(|topic| !benign.contains(&topic.error_code)) {
        let why = topic.error_message.as_deref().unwrap_or_default();
        log_limited!(warn, topic.error_code, topic = topic.name, %why,
            "cannot create a topic automatically; the client's next request tries again");
    }
}

async fn send(
    context: &Context,
    request: &CreateTopicsRequest,
) -> Result<CreateTopicsResponse, Box<dyn Error + Send + Sync>> {
    let (version, limit) = (create_topics::VERSIONS.1, timeout_from_ms(TIMEOUT_MS));
    let body = encode(request, version)?;
    Ok(decode(&forward(context, ApiKey::CreateTopics, version, body, limit).await?, version)?)
}
