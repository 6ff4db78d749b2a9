//! DeleteTopics (key 20), versions 1 to 6; the active controller answers.
//!
//! - 3: TOPIC_DELETION_DISABLED; 4: flexible; 5: messages, quotas (KIP-599); 6: by id (KIP-516).
//!
//! A topic that is named twice, by name or by id or by both, is refused. The order of the answers
//! means nothing; Kafka shuffles them. Unlike in Kafka, internal topics are refused.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::decide::delete_topics;
use millrace_metadata::{Decision, Image, Refusal};
use millrace_model::{ErrorCode, Operation, ResourceKind, TopicId, Uuid};
use millrace_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use millrace_protocol::messages::delete_topics_response::{
    DeletableTopicResult, DeleteTopicsResponse,
};

use super::{Context, code_and_message, decide, duplicates};
use crate::api::common::mutations;
use millrace_data_path::access::authorize::Grants;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 6);

/// How many topics one decision deletes.
const TOPICS_AT_ONCE: usize = 10_000;

/// Deletes topics with their partitions and settings.
pub async fn handle(
    context: &Context,
    request: &DeleteTopicsRequest,
) -> Result<DeleteTopicsResponse, Refusal> {
    if !context.node.config().delete_topics {
        let error = match context.api_version {
            ..3 => ErrorCode::InvalidRequest,
            _ => ErrorCode::TopicDeletionDisabled,
        };
        return Err(Refusal::new(error, "Topic deletion is disabled."));
    }
    let asked = Deletions::of(request);
    // Only a decision is sure to see every topic that an earlier controller created.
    let timeout_ms = request.timeout_ms;
    let image = decide(context, timeout_ms, |image| Decision::unchanged(image.clone())).await?;
    let names = asked.names_in(&image);
    let deletable =
        context.authorize_cluster_or_topics(Operation::Delete, Operation::Delete, &names).await;
    let describable = if context.may_on_cluster(Operation::Delete).await {
        deletable.clone()
    } else {
        context.filter(Operation::Describe, ResourceKind::Topic, names).await
    };
    let (found, mut responses) = asked.resolve(&image, &deletable, &describable);
    let ids = Vec::from_iter(found.keys().copied().map(TopicId));
    let (results, throttle_time_ms) = delete_in_steps(context, timeout_ms, &ids).await?;
    for ((id, name), result) in found.into_iter().zip(results) {
        if result.is_ok() {
            context.audit_change(Operation::Delete, ResourceKind::Topic, name, "deleted the topic");
        }
        responses.push(respond(Some(name), id, result));
    }
    Ok(DeleteTopicsResponse { throttle_time_ms, responses, ..Default::default() })
}

/// Deletes the topics in several decisions, so that each fits a batch and delays no other for long.
/// Returns the result for each topic and the throttle time. If a later decision fails, its topics and
/// the remaining ones get that error.
async fn delete_in_steps(
    context: &Context,
    timeout_ms: i32,
    ids: &[TopicId],
) -> Result<(Vec<Result<(), Refusal>>, i32), Refusal> {
    let cost = |image: &Image, id: &TopicId, (): &()| image.topic(*id).map_or(0, |t| t.partitions);
    let refuses = context.api_version >= 5;
    let mut results = Vec::new();
    let mut throttle_time_ms = 0;
    // A request without topics has one empty step, which gives it a throttle time.
    for step in ids.chunks(TOPICS_AT_ONCE).chain(ids.is_empty().then_some(ids)) {
        match mutations::decide(context, timeout_ms, refuses, step.to_vec(), delete_topics, cost)
            .await
        {
            Ok((decided, throttled_ms)) => {
                results.extend(decided);
                throttle_time_ms = throttled_ms;
            }
            Err(why) if results.is_empty() => return Err(why),
            Err(why) => {
                results.resize(ids.len(), Err(why));
                break;
            }
        }
    }
    Ok((results, throttle_time_ms))
}

/// The response to a request that failed as a whole.
pub fn refuse(request: &DeleteTopicsRequest, why: Refusal) -> DeleteTopicsResponse {
    let responses = requested(request).map(|(name, id)| respond(name, id, Err(why.clone())));
    DeleteTopicsResponse { responses: responses.collect(), ..Default::default() }
}

/// The name and id of each requested topic, in any version.
fn requested(request: &DeleteTopicsRequest) -> impl Iterator<Item = (Option<&str>, Uuid)> {
    let named = request.topic_names.iter().map(|name| (Some(name.as_str()), Uuid::ZERO));
    named.chain(request.topics.iter().map(|topic| (topic.name.as_deref(), topic.topic_id)))
}

fn respond(name: Option<&str>, id: Uuid, result: Result<(), Refusal>) -> DeletableTopicResult {
    let (error_code, error_message) = code_and_message(result);
    let name = name.map(str::to_owned);
    DeletableTopicResult { name, topic_id: id, error_code, error_message, ..Default::default() }
}

fn invalid(name: Option<&str>, id: Uuid, why: &str) -> DeletableTopicResult {
    respond(name, id, Err(Refusal::new(ErrorCode::InvalidRequest, why)))
}

fn denied(name: Option<&str>, id: Uuid) -> DeletableTopicResult {
    let why = Refusal::new(ErrorCode::TopicAuthorizationFailed, "Topic authorization failed.");
    respond(name, id, Err(why))
}

/// A request after the checks that need no image (Kafka method `ControllerApis.deleteTopics`).
struct Deletions {
    names: BTreeSet<String>,
    ids: BTreeSet<Uuid>,
    ids_twice: BTreeSet<Uuid>,
    refused: Vec<DeletableTopicResult>,
}

impl Deletions {
    fn of(request: &DeleteTopicsRequest) -> Deletions {
        let mut names = Vec::new();
        let mut ids = Vec::new();
        let mut refused = Vec::new();
        let mut refuse = |name, id, why| refused.push(invalid(name, id, why));
        for (name, id) in requested(request) {
            match (name, id.is_zero()) {
                (Some(name), true) => names.push(name),
                (None, false) => ids.push(id),
                (None, true) => refuse(name, id, "Neither topic name nor id were specified."),
                _ => refuse(name, id, "You may not specify both topic name and topic id."),
            }
        }
        let names_twice = duplicates(names.iter().copied());
        let ids_twice = duplicates(ids.iter().copied());
        names_twice.iter().for_each(|name| refuse(Some(name), Uuid::ZERO, "Duplicate topic name."));
        ids_twice.iter().for_each(|id| refuse(None, *id, "Duplicate topic id."));
        let names = names.into_iter().filter(|name| !names_twice.contains(name));
        let ids = ids.into_iter().filter(|id| !ids_twice.contains(id)).collect();
        Deletions { names: names.map(str::to_owned).collect(), ids, ids_twice, refused }
    }

    fn names_in<'a>(&'a self, image: &'a Image) -> Vec<&'a str> {
        let of_ids =
            self.ids.iter().filter_map(|id| Some(image.topic(TopicId(*id))?.name.as_str()));
        self.names.iter().map(String::as_str).chain(of_ids).collect()
    }

    /// The topics to delete, and the responses for the others. A client learns neither the name nor
    /// the existence of a topic that it may not describe.
    fn resolve<'a>(
        &'a self,
        image: &'a Image,
        deletable: &Grants,
        describable: &Grants,
    ) -> (BTreeMap<Uuid, &'a str>, Vec<DeletableTopicResult>) {
        let mut responses = self.refused.clone();
        let mut found = BTreeMap::new();
        for &id in &self.ids {
            let Some(name) = image.topic(TopicId(id)).map(|topic| topic.name.as_str()) else {
                let why = "This server does not host this topic ID.";
                responses.push(respond(
                    None,
                    id,
                    Err(Refusal::new(ErrorCode::UnknownTopicId, why)),
                ));
                continue;
            };
            if deletable.allows(name) {
                found.insert(id, name);
            } else {
                responses.push(denied(describable.allows(name).then_some(name), id));
            }
        }
        for name in &self.names {
            let id = image.topic_named(name).map(|topic| topic.id.0);
            if !describable.allows(name) || (id.is_some() && !deletable.allows(name)) {
                responses.push(denied(Some(name), Uuid::ZERO));
                continue;
            }
            let Some(id) = id else {
                let why = "This server does not host this topic-partition.";
                let why = Refusal::new(ErrorCode::UnknownTopicOrPartition, why);
                responses.push(respond(Some(name), Uuid::ZERO, Err(why)));
                continue;
            };
            if found.remove(&id).is_some() || self.ids_twice.contains(&id) {
                let why = "The provided topic name maps to an ID that was already supplied.";
                responses.push(invalid(Some(name), id, why));
            } else {
                found.insert(id, name);
            }
        }
        (found, responses)
    }
}
