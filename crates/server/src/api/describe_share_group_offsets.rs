//! DescribeShareGroupOffsets (key 90), versions 0 and 1 (KIP-932).
//!
//! - 1: lag (KIP-1226).
//!
//! A partition without a state has the start offset -1, and so have all of an unknown group. One whose
//! offset is being altered has its new offset, and no lag yet. Needs
//! Describe on the group and on each topic; a request for all topics leaves the others out.

use millrace_coordinator::group::share::{ListSharePartitions, SharePartitions};
use millrace_coordinator_runtime::queues::Progress;
use millrace_metadata::Image;
use millrace_model::{
    ErrorCode, LeaderEpoch, Operation, PartitionId, ResourceKind, map_of, set_of,
};
use millrace_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
    DescribeShareGroupOffsetsRequestTopic as RequestedTopic,
};
use millrace_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};

use super::Context;
use crate::api::common::groups::ask;
use crate::api::common::repeats::keep_first;
use millrace_data_path::api::common::share_sessions::check_enabled;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Returns the start offsets and the lag of share groups.
pub async fn handle(
    context: &Context,
    mut request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    keep_first(&mut request.groups, |group| group.topics.is_none().then(|| group.group_id.clone()));
    let mut groups = Vec::with_capacity(request.groups.len());
    for RequestedGroup { group_id, topics, .. } in request.groups {
        groups.push(match describe(context, &group_id, topics).await {
            Ok(topics) => Group { group_id, topics, ..Default::default() },
            Err(error) => Group { group_id, error_code: error.code(), ..Default::default() },
        });
    }
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

async fn describe(
    context: &Context,
    group: &str,
    topics: Option<Vec<RequestedTopic>>,
) -> Result<Vec<Topic>, ErrorCode> {
    check_enabled(context)?;
    context.authorize(Operation::Describe, ResourceKind::Group, group).await?;
    let SharePartitions { ready, ordered_starts, .. } =
        ask(context, ListSharePartitions(group.to_owned())).await?;
    let mut known = ready.clone();
    known.extend(ordered_starts.iter().map(|(id, _)| *id));
    known.sort_unstable();
    known.dedup();
    let image = context.node.image();
    let topics = match topics {
        Some(topics) => topics,
        None => visible_topics(context, &image, &known).await,
    };
    let names = topics.iter().map(|topic| topic.topic_name.as_str());
    let grants = context.authorize_each(Operation::Describe, ResourceKind::Topic, names).await;
    let id_of = |name: &str| Some(image.topic_named(name).filter(|_| grants.allows(name))?.id);
    let wanted =
        topics.iter().filter_map(|topic| Some((id_of(&topic.topic_name)?, &topic.partitions)));
    let wanted = wanted.flat_map(|(topic, indexes)| {
        indexes.iter().map(move |&index| PartitionId { topic, index })
    });
    let wanted = set_of(wanted);
    let ids = Vec::from_iter(ready.into_iter().filter(|id| wanted.contains(id)));
    let progress = context.node.broker().coordinators.queues.progress(group, &ids).await;
    let mut progress = map_of(ids.into_iter().zip(progress));
    for (id, start) in ordered_starts {
        progress
            .insert(id, Ok(Some(Progress { start, leader_epoch: LeaderEpoch::NONE, lag: None })));
    }
    let described = topics.iter().map(|RequestedTopic { topic_name, partitions, .. }| {
        let topic = id_of(topic_name);
        let partitions = partitions.iter().map(|&index| {
            let found = topic.and_then(|topic| progress.get(&PartitionId { topic, index }));
            partition(
                index,
                grants.get(topic_name).and_then(|_| found.copied().unwrap_or(Ok(None))),
            )
        });
        Topic::new(
            topic_name.clone(),
            topic.map(|id| id.0).unwrap_or_default(),
            partitions.collect(),
        )
    });
    Ok(described.collect())
}

/// Those of a group's partitions whose topics the client may describe.
async fn visible_topics(
    context: &Context,
    image: &Image,
    ready: &[PartitionId],
) -> Vec<RequestedTopic> {
    let topics = ready.chunk_by(|one, next| one.topic == next.topic).filter_map(|ids| {
        let name = image.topic(ids[0].topic)?.name.to_string();
        Some(RequestedTopic::new(name, ids.iter().map(|id| id.index).collect()))
    });
    let mut topics = Vec::from_iter(topics);
    let names = topics.iter().map(|topic| topic.topic_name.as_str());
    let grants = context.filter(Operation::Describe, ResourceKind::Topic, names).await;
    topics.retain(|topic| grants.allows(&topic.topic_name));
    topics
}

fn partition(partition_index: i32, found: Result<Option<Progress>, ErrorCode>) -> Partition {
    let progress = found.ok().flatten();
    Partition {
        partition_index,
        start_offset: progress.map_or(-1, |progress| progress.start.get()),
        leader_epoch: progress.map_or(0, |progress| progress.leader_epoch.get().max(0)),
        lag: progress.and_then(|progress| progress.lag).unwrap_or(-1),
        error_code: found.err().unwrap_or(ErrorCode::None).code(),
        ..Default::default()
    }
}
