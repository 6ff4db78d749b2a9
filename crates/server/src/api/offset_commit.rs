//! OffsetCommit (key 8), versions 2 to 10.
//!
//! - 3: throttle time; 5: no more retention time (KIP-211); 6: leader epochs (KIP-320); 7: static
//!   members (KIP-345); 8: flexible; 9: consumer groups (KIP-848); 10: topic ids (KIP-848).
//!
//! Partitions that do not exist are refused here. The coordinator's results follow them in the
//! response.
//!
//! The commits of a connection are decided in order and then wait together, so they share a sync. A commit
//! that may be relayed runs alone, since a later one could overtake it.

pub(crate) mod relay;

use bytes::Bytes;
use futures::future::ready;
use millrace_coordinator::group::GroupRequest;
use millrace_metadata::{Image, Topic};
use millrace_model::{ErrorCode, Operation, PartitionId, ResourceKind, TopicId};
use millrace_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestTopic,
};
use millrace_protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};

use super::common::groups::{ask, ask_in_order};
use super::{Context, Remainder, RequestError};
use millrace_data_path::access::authorize::Grants;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (2, 10);

/// From this version on, topics are named by their ids.
const BY_ID: i16 = 10;

/// Begins to commit a group's offsets.
///
/// # Errors
/// If the bytes are not a valid request, or the budget has no room for it.
pub async fn begin(context: Context, body: Bytes) -> Result<Remainder, RequestError> {
    let (mut request, held) = context.decode_held::<OffsetCommitRequest>(&body)?;
    let refuse = |response| Ok(Remainder::RunsAlone(Box::pin(ready(context.encode(&response)))));
    let group = context.authorize(Operation::Read, ResourceKind::Group, &request.group_id).await;
    if let Err(error) = group {
        return refuse(request.refuse(error));
    }
    let image = context.node.image();
    let version = context.api_version;
    let names = request.topics.iter().filter_map(|topic| match version {
        BY_ID.. => Some(find_topic(&image, topic, version)?.name.as_str()),
        _ => Some(topic.name.as_str()),
    });
    let grants = context.authorize_each(Operation::Read, ResourceKind::Topic, names).await;
    let resolve = |topic| resolve(&image, &grants, topic, version);
    let mut refused: Vec<_> = request.topics.iter_mut().filter_map(resolve).collect();
    request.topics.retain(|topic| !topic.partitions.is_empty());
    if request.topics.is_empty() {
        return refuse(OffsetCommitResponse { topics: refused, ..Default::default() });
    }
    context.node.metrics.commit_received(&request.group_id, context.node.host.clock.now());
    // The commits of one connection must not use up the budget together.
    let lacks_room = held.is_some() && context.account.waiting.is_short();
    let finish = move |context: &Context, mut response: OffsetCommitResponse| {
        let _held = held;
        merge(&mut refused, response.topics);
        response.topics = refused;
        context.encode(&response)
    };
    Ok(if relay::applies_to(&request, version) {
        let relayed = async move { finish(&context, relay::commit(&context, request).await) };
        Remainder::RunsAlone(Box::pin(relayed))
    } else if lacks_room {
        Remainder::RunsAlone(Box::pin(
            async move { finish(&context, ask(&context, request).await) },
        ))
    } else {
        ask_in_order(context, request, finish)
    })
}

fn find_topic<'a>(
    image: &'a Image,
    topic: &OffsetCommitRequestTopic,
    version: i16,
) -> Option<&'a Topic> {
    match version {
        BY_ID.. => image.topic(TopicId(topic.topic_id)).map(AsRef::as_ref),
        _ => image.topic_named(&topic.name).map(AsRef::as_ref),
    }
}

/// Fills in the name and id of `topic`, and removes the partitions that are denied or do not exist.
/// Returns the response for the removed partitions.
fn resolve(
    image: &Image,
    grants: &Grants,
    topic: &mut OffsetCommitRequestTopic,
    version: i16,
) -> Option<OffsetCommitResponseTopic> {
    let known = find_topic(image, topic, version);
    let granted = match known {
        Some(known) => grants.get(known.name.as_str()),
        None if version >= BY_ID => Err(ErrorCode::UnknownTopicId),
        None => grants.get(&topic.name),
    };
    let error = granted.err().unwrap_or(ErrorCode::UnknownTopicOrPartition);
    let known = granted.ok().and(known);
    if let Some(known) = known {
        topic.name = known.name.as_str().to_owned();
        topic.topic_id = known.id.0;
    }
    let find = |index| image.partition(PartitionId { topic: known?.id, index });
    let missing = topic.partitions.extract_if(.., |p| find(p.partition_index).is_none());
    let refused: Vec<_> = missing
        .map(|p| OffsetCommitResponsePartition::new(p.partition_index, error.code()))
        .collect();
    (known.is_none() || !refused.is_empty())
        .then(|| OffsetCommitResponseTopic::new(topic.name.clone(), topic.topic_id, refused))
}

/// Adds the coordinator's results so that each topic occurs once.
fn merge(answers: &mut Vec<OffsetCommitResponseTopic>, more: Vec<OffsetCommitResponseTopic>) {
    for topic in more {
        match answers.iter_mut().find(|t| t.name == topic.name && t.topic_id == topic.topic_id) {
            Some(known) => known.partitions.extend(topic.partitions),
            None => answers.push(topic),
        }
    }
}
