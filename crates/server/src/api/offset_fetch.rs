//! OffsetFetch (key 9), versions 1 to 10.
//!
//! - 2: all topics, and a top-level error; 3: throttle time; 5: leader epochs (KIP-320);
//! - 6: flexible; 7: only stable offsets (KIP-447); 8: several groups (KIP-709); 9: consumer groups
//!   (KIP-848); 10: topic ids (KIP-848).

use std::collections::BTreeMap;

use futures::future::join_all;
use millrace_coordinator::group::FetchOffsets;
use millrace_metadata::Image;
use millrace_model::{ErrorCode, Operation, ResourceKind, TopicId, Uuid};
use millrace_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use millrace_protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};

use super::Context;
use crate::api::common::groups::ask;
use crate::api::common::repeats::{NamedPartitions, keep_first};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 10);

/// The first version with several groups in a request.
const FIRST_BATCHED_VERSION: i16 = 8;
/// From this version on, topics are named by their ids.
const BY_ID: i16 = 10;

/// Returns the committed offsets of groups.
pub async fn handle(context: &Context, mut request: OffsetFetchRequest) -> OffsetFetchResponse {
    drop_repeats(&mut request);
    let stable = request.require_stable;
    if context.api_version >= FIRST_BATCHED_VERSION {
        let groups = request.groups.into_iter().map(|group| fetch(context, group, stable));
        let groups = join_all(groups).await;
        let unknown_tagged_fields = context.omissions().answer(&request.unknown_tagged_fields);
        return OffsetFetchResponse { groups, unknown_tagged_fields, ..Default::default() };
    }
    let batched = |topic: OffsetFetchRequestTopic| {
        OffsetFetchRequestTopics::new(topic.name, Uuid::ZERO, topic.partition_indexes)
    };
    let topics = request.topics.map(|topics| topics.into_iter().map(batched).collect());
    let group =
        OffsetFetchRequestGroup { group_id: request.group_id, topics, ..Default::default() };
    let wanted = group.topics.clone().unwrap_or_default();
    let OffsetFetchResponseGroup { mut topics, error_code, .. } =
        fetch(context, group, stable).await;
    if error_code != 0 && context.api_version < 2 {
        // Version 1 has no top-level error, so every partition carries it.
        topics = wanted.iter().map(|topic| failed(topic, error_code)).collect();
    }
    let topics = topics.into_iter().map(unbatched).collect();
    OffsetFetchResponse { topics, error_code, ..Default::default() }
}

fn drop_repeats(request: &mut OffsetFetchRequest) {
    keep_first(&mut request.groups, |group| group.topics.is_none().then(|| group.group_id.clone()));
    let mut of_groups = BTreeMap::<_, NamedPartitions<_>>::new();
    for group in &mut request.groups {
        let named = of_groups.entry(&group.group_id).or_default();
        for topic in group.topics.iter_mut().flatten() {
            named.keep_new((&topic.name, topic.topic_id), &mut topic.partition_indexes);
        }
    }
    let mut named = NamedPartitions::default();
    for topic in request.topics.iter_mut().flatten() {
        named.keep_new(&topic.name, &mut topic.partition_indexes);
    }
}

async fn fetch(
    context: &Context,
    mut group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let granted =
        context.authorize(Operation::Describe, ResourceKind::Group, &group.group_id).await;
    if let Err(error) = granted {
        let group_id = group.group_id;
        let error_code = error.code();
        return OffsetFetchResponseGroup { group_id, error_code, ..Default::default() };
    }
    let Some(topics) = &mut group.topics else {
        return fetch_all(context, FetchOffsets { group, require_stable }).await;
    };
    let mut refused = match context.api_version {
        BY_ID.. => name_topics(&context.node.image(), topics),
        _ => Vec::new(),
    };
    let names = topics.iter().map(|topic| topic.name.as_str());
    let grants = context.authorize_each(Operation::Describe, ResourceKind::Topic, names).await;
    let denied = topics.extract_if(.., |topic| !grants.allows(&topic.name));
    refused.extend(denied.map(|topic| failed(&topic, ErrorCode::TopicAuthorizationFailed.code())));
    let mut answer = if topics.is_empty() && !refused.is_empty() {
        OffsetFetchResponseGroup { group_id: group.group_id, ..Default::default() }
    } else {
        ask(context, FetchOffsets { group, require_stable }).await
    };
    if answer.error_code == 0 {
        answer.topics.extend(refused);
    }
    answer
}

/// The offsets of all topics that the client may describe.
async fn fetch_all(context: &Context, request: FetchOffsets) -> OffsetFetchResponseGroup {
    let mut answer = ask(context, request).await;
    let names = answer.topics.iter().map(|topic| topic.name.as_str());
    let grants = context.filter(Operation::Describe, ResourceKind::Topic, names).await;
    answer.topics.retain(|topic| grants.allows(&topic.name));
    if context.api_version >= BY_ID {
        identify_topics(&context.node.image(), &mut answer.topics);
    }
    answer
}

/// Fills in the name for each topic id. Removes unknown topics and returns their responses.
fn name_topics(
    image: &Image,
    topics: &mut Vec<OffsetFetchRequestTopics>,
) -> Vec<OffsetFetchResponseTopics> {
    let mut unknown = Vec::new();
    topics.retain_mut(|topic| match image.topic(TopicId(topic.topic_id)) {
        Some(known) => {
            topic.name = known.name.as_str().to_owned();
            true
        }
        None => {
            unknown.push(failed(topic, ErrorCode::UnknownTopicId.code()));
            false
        }
    });
    unknown
}

/// Fills in the id for each topic name. Removes deleted topics.
fn identify_topics(image: &Image, topics: &mut Vec<OffsetFetchResponseTopics>) {
    topics.retain_mut(|topic| match image.topic_named(&topic.name) {
        Some(known) => {
            topic.topic_id = known.id.0;
            true
        }
        None => false,
    });
}

/// The response for a topic whose partitions all have the same error.
fn failed(topic: &OffsetFetchRequestTopics, error_code: i16) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|index| OffsetFetchResponsePartitions {
        partition_index: *index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code,
        ..Default::default()
    });
    OffsetFetchResponseTopics::new(topic.name.clone(), topic.topic_id, partitions.collect())
}

/// A topic in the format of the versions that have only one group.
fn unbatched(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|partition| OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
        ..Default::default()
    });
    OffsetFetchResponseTopic::new(topic.name, partitions.collect())
}
