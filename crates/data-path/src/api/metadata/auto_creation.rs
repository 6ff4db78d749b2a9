//! Topics that are created because a client asked about them (Kafka class
//! `DefaultAutoTopicCreationManager`).

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::log_limited;
use millrace_model::limits::{LEADERSHIP_WAIT, MAX_ENDS_ASKED};
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{
    BrokerId, ErrorCode, Operation, PartitionId, Principal, TopicName, map_of, set_of,
};
use millrace_protocol::Message;
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use millrace_protocol::messages::create_topics_response::{
    CreatableTopicResult, CreateTopicsResponse,
};

use crate::access::authorize::{Grants, NODE_PRINCIPAL_KIND};
use crate::api::common::dispatch::forward;
use crate::api::common::internal::is_internal;
use crate::api::common::mqtt_topics;
use crate::api::{Context, Session, decode, encode, timeout_from_ms};

/// How long an answer waits for its topics; clients ask again soon.
const TIMEOUT_MS: i32 = 2_000;

/// The pause between two requests to the leader of a new partition.
const LEADER_POLL: Duration = Duration::from_millis(5);

/// Creates the missing topics among `names` that are `describable`, if the broker creates topics.
/// The caller finds the result in the image. Returns the error of each topic that an ACL or a policy forbids.
pub async fn create_missing<'a>(
    context: &Context,
    names: &[&'a str],
    describable: &Grants,
) -> BTreeMap<&'a str, ErrorCode> {
    let config = context.node.config();
    let image = context.node.image();
    let is_missing = |name: &&str| describable.allows(name) && image.topic_named(name).is_none();
    let (for_mqtt, missing): (Vec<&str>, Vec<&str>) =
        names.iter().copied().filter(is_missing).partition(|name| mqtt_topics::is_built_in(name));
    if !for_mqtt.is_empty() {
        Box::pin(mqtt_topics::create_for_writer(context, &for_mqtt)).await;
        let _ = tokio::time::timeout(LEADERSHIP_WAIT, wait_for_leaders(context, &for_mqtt)).await;
    }
    if !config.auto_create_topics || missing.is_empty() {
        return BTreeMap::new();
    }
    let grants =
        context.authorize_cluster_or_topics(Operation::Create, Operation::Create, &missing).await;
    let topics: Vec<CreatableTopic> = missing
        .iter()
        .filter(|name| grants.allows(name) && !is_internal(name) && TopicName::new(name).is_ok())
        // Without its mark, the topic would count as another registry's (SCHEMA-13).
        .filter(|name| **name != SCHEMAS)
        .map(|name| CreatableTopic {
            name: (*name).to_owned(),
            num_partitions: config.num_partitions,
            replication_factor: config.default_replication_factor,
            ..Default::default()
        })
        .collect();
    let mut refused = Vec::new();
    if !topics.is_empty() {
        refused = request_creation(context, topics).await;
        let _ = tokio::time::timeout(LEADERSHIP_WAIT, wait_for_leaders(context, &missing)).await;
    }
    refused.retain(|topic| topic.error_code == ErrorCode::PolicyViolation.code());
    let violating = set_of(refused.iter().map(|topic| topic.name.as_str()));
    map_of(missing.into_iter().filter_map(|name| match grants.allows(name) {
        true => violating.contains(name).then_some((name, ErrorCode::PolicyViolation)),
        false => Some((name, ErrorCode::TopicAuthorizationFailed)),
    }))
}

/// Waits until the leaders of these topics serve. A leader whose image lacks the topic would refuse
/// the client's first Produce.
async fn wait_for_leaders(context: &Context, names: &[&str]) {
    let Some(broker) = context.node.broker.get() else { return };
    let image = context.node.image();
    let topics = names.iter().filter_map(|name| image.topic_named(name));
    let mut led = BTreeMap::<BrokerId, Vec<PartitionId>>::new();
    for (id, partition) in topics.flat_map(|topic| image.partitions_of(topic.id)) {
        // This broker has the image, so its own Produce requests wait for the log.
        if let Some(leader) = partition.leader.filter(|leader| *leader != context.node.id) {
            led.entry(leader).or_default().push(id);
        }
    }
    for (leader, mut ids) in led {
        ids.truncate(MAX_ENDS_ASKED);
        while broker.replicas.fetch_high_watermarks(leader, &ids).await.contains(&None) {
            tokio::time::sleep(LEADER_POLL).await;
        }
    }
}

/// Creates internal topics in the name of this node, so the client needs no right to create them.
pub async fn create(context: &Context, topics: Vec<CreatableTopic>) {
    request_creation(&as_node(context), topics).await;
}

/// The context of a request that this node makes in its own name.
pub fn as_node(context: &Context) -> Context {
    let node = Principal::new(NODE_PRINCIPAL_KIND, &context.node.id.to_string());
    let Session { address, ref listener, listener_kind, protocol, .. } = *context.caller;
    let session = Session::new(node, address, listener.clone(), listener_kind, protocol);
    let mut as_node = context.clone();
    as_node.caller.session = Arc::new(session);
    as_node
}

/// Like [`create_as_caller`], and logs the refusals.
async fn request_creation(
    context: &Context,
    topics: Vec<CreatableTopic>,
) -> Vec<CreatableTopicResult> {
    let refused = create_as_caller(context, topics).await;
    for topic in &refused {
        let why = topic.error_message.as_deref().unwrap_or_default();
        log_limited!(warn, topic.error_code, topic = topic.name, %why,
            "cannot create a topic automatically; the client's next request tries again");
    }
    refused
}

/// Asks the controller to create `topics` in the caller's name, and waits briefly for it. Returns the
/// topics that were refused; one that exists already is not among them.
pub async fn create_as_caller(
    context: &Context,
    topics: Vec<CreatableTopic>,
) -> Vec<CreatableTopicResult> {
    let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    let mut response = send(context, &request).await.unwrap_or_else(|error| {
        let timed_out = request.topics.iter().map(|topic| CreatableTopicResult {
            name: topic.name.clone(),
            error_code: ErrorCode::RequestTimedOut.code(),
            error_message: Some(error.to_string()),
            ..Default::default()
        });
        CreateTopicsResponse { topics: timed_out.collect(), ..Default::default() }
    });
    let benign = [ErrorCode::None, ErrorCode::TopicAlreadyExists].map(ErrorCode::code);
    response.topics.retain(|topic| !benign.contains(&topic.error_code));
    response.topics
}

async fn send(
    context: &Context,
    request: &CreateTopicsRequest,
) -> Result<CreateTopicsResponse, Box<dyn Error + Send + Sync>> {
    let version = CreateTopicsRequest::VERSIONS.1;
    let limit = timeout_from_ms(TIMEOUT_MS);
    let body = encode(request, version)?;
    Ok(decode(&forward(context, ApiKey::CreateTopics, version, body, limit).await?, version)?)
}
