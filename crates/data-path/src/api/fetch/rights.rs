//! The right to read the topics of a Fetch request.

use millrace_metadata::Image;
use millrace_model::{ErrorCode, Operation, ResourceKind, TopicId};

use super::request::FetchParams;
use crate::api::Context;
use crate::node::fetch_sessions::{FetchPartition, TopicRef};

/// Waits until a remote authorizer has decided about all topics.
pub async fn wait_for_verdicts(context: &Context, image: &Image, requested: &[FetchPartition]) {
    if !context.node.authorizer.is_remote() {
        return;
    }
    let mut pending = Vec::new();
    for run in requested.chunk_by(|a, b| a.topic == b.topic) {
        let name = match &run[0].topic {
            TopicRef::Name(name) => Some(name.as_ref()),
            TopicRef::Id(id) => image.topic(*id).map(|topic| topic.name.as_str()),
        };
        pending.extend(
            name.and_then(|name| context.undecided(Operation::Read, ResourceKind::Topic, name)),
        );
    }
    for verdict in pending {
        verdict.wait().await;
    }
}

/// The id of a topic that the client may read.
///
/// # Errors
/// If the topic is unknown or denied. A client without the right does not learn whether a name exists.
pub fn readable_topic(
    context: &Context,
    image: &Image,
    params: &FetchParams,
    topic: &TopicRef,
) -> Result<TopicId, ErrorCode> {
    if params.replica_id >= 0 {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let topic = match topic {
        TopicRef::Id(id) => image.topic(*id).ok_or(ErrorCode::UnknownTopicId)?,
        TopicRef::Name(name) => image.topic_named(name).ok_or_else(|| {
            let verdict = context.authorize_now(image, Operation::Read, ResourceKind::Topic, name);
            verdict.err().unwrap_or(ErrorCode::UnknownTopicOrPartition)
        })?,
    };
    context.authorize_topic(image, Operation::Read, topic).map(|_| topic.id)
}
