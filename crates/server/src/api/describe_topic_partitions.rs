//! DescribeTopicPartitions (key 75), version 0 (KIP-966).
//!
//! Topics come in the order of their names, as many partitions as the request and
//! `max.request.partition.size.limit` allow, and a cursor to where the next answer begins. No
//! topics means all. A partition without a leader has leader -1 and, unlike in Metadata, no error.
//! On request, a page tells its [`Omissions`].

use std::collections::BTreeSet;

use millrace_metadata::Image;
use millrace_model::{BrokerId, ErrorCode, Operation, PartitionId, ResourceKind, set_of};
use millrace_protocol::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use millrace_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use millrace_protocol::report::Omissions;

use super::metadata::{missing, offline_replicas, reachable_leader};
use super::{Context, broker_numbers};
use millrace_data_path::api::common::authorized;
use millrace_data_path::api::common::internal::{is_internal, is_listed_as_internal};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// The fewest topics whose rights are checked in one step of a page of all topics.
const MIN_CHECKED_TOPICS: usize = 100;

/// Describes the partitions of topics, from the cursor on.
pub async fn handle(
    context: &Context,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let names: BTreeSet<&str> = set_of(request.topics.iter().map(|topic| topic.name.as_str()));
    let cursor = request.cursor.as_ref().map(|at| (at.topic_name.as_str(), at.partition_index));
    let is_requested = |name| names.is_empty() || names.contains(name);
    if cursor.is_some_and(|(name, index)| index < 0 || !is_requested(name)) {
        let topics =
            request.topics.iter().map(|topic| refused(&topic.name, ErrorCode::InvalidRequest));
        return DescribeTopicPartitionsResponse { topics: topics.collect(), ..Default::default() };
    }
    let asked = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let left = asked.min(context.node.config().limits.request_partitions).max(1);
    let image = context.node.image();
    let listener = context.listener();
    let mut page =
        Page { image: &image, listener, left, topics: Vec::new(), hidden: Omissions::default() };
    let kind = ResourceKind::Topic;
    let (topic, partition) = cursor.unwrap_or_default();
    let begin = PageStart { topic, partition };
    let mut denied = Vec::new();
    let next_cursor = if names.is_empty() {
        page.fill_from_all(context, begin).await
    } else {
        let wanted = names.range(begin.topic..).copied();
        let grants = context.authorize_each(Operation::Describe, kind, wanted.clone()).await;
        denied.extend(wanted.clone().filter(|name| !grants.allows(name)));
        page.fill(wanted.filter(|name| grants.allows(name)), begin)
    };
    let tags = &request.unknown_tagged_fields;
    let tells_hidden = Omissions::is_asked(tags)
        && page.hidden != Omissions::default()
        && context.may_on_cluster(Operation::Describe).await;
    let hidden = if tells_hidden { page.hidden } else { Omissions::default() };
    let omissions = Omissions { lacks_verdict: context.omissions().lacks_verdict, ..hidden };
    let unknown_tagged_fields = omissions.answer(tags);
    let mut topics = page.topics;
    let fields = topics
        .iter_mut()
        .filter_map(|topic| Some((topic.name.as_deref()?, &mut topic.topic_authorized_operations)));
    authorized::report(context, kind, fields.collect()).await;
    topics
        .extend(denied.into_iter().map(|name| refused(name, ErrorCode::TopicAuthorizationFailed)));
    DescribeTopicPartitionsResponse {
        topics,
        next_cursor,
        unknown_tagged_fields,
        ..Default::default()
    }
}

fn refused(name: &str, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    let error_code = error.code();
    let name = Some(name.to_owned());
    DescribeTopicPartitionsResponseTopic { error_code, name, ..Default::default() }
}

/// An answer that is being filled.
struct Page<'a> {
    image: &'a Image,
    listener: &'a str,
    /// How many more partitions fit.
    left: usize,
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    /// Counts the topics that the page has passed over.
    hidden: Omissions,
}

/// Where a page begins.
#[derive(Clone, Copy)]
struct PageStart<'a> {
    topic: &'a str,
    partition: i32,
}

impl Page<'_> {
    /// Fills the page with the topics from `begin` on that the client may describe. It looks only at
    /// the topics up to the page's end, and lets other tasks run while it passes over hidden ones.
    async fn fill_from_all(&mut self, context: &Context, begin: PageStart<'_>) -> Option<Cursor> {
        let image = self.image;
        let mut from = begin.topic;
        loop {
            let step = self.left.saturating_add(1).max(MIN_CHECKED_TOPICS);
            let names = image.topics_from(from).map(|topic| topic.name.as_str());
            let mut names = Vec::from_iter(names.take(step.saturating_add(1)));
            let next = if names.len() > step { names.pop() } else { None };
            let checked = names.iter().copied();
            let grants = context.filter(Operation::Describe, ResourceKind::Topic, checked).await;
            let (shown, mut hidden): (Vec<&str>, Vec<&str>) =
                names.into_iter().partition(|name| grants.allows(name));
            let cursor = self.fill(shown.into_iter(), begin);
            hidden.retain(|name| cursor.as_ref().is_none_or(|end| *name < end.topic_name.as_str()));
            for name in hidden {
                let Omissions { hidden_topics, hidden_internal_topics, .. } = &mut self.hidden;
                *(if is_internal(name) { hidden_internal_topics } else { hidden_topics }) += 1;
            }
            if cursor.is_some() {
                return cursor;
            }
            from = next?;
            tokio::task::yield_now().await;
        }
    }

    /// Adds the topics of the sorted `names`, starting at the topic and partition `begin`. If the
    /// page fills up, returns where the next page begins.
    fn fill<'n>(
        &mut self,
        names: impl Iterator<Item = &'n str>,
        begin: PageStart<'_>,
    ) -> Option<Cursor> {
        for name in names {
            if self.left == 0 {
                return Some(Cursor::new(name.to_owned(), 0));
            }
            let mut described = DescribeTopicPartitionsResponseTopic {
                name: Some(name.to_owned()),
                is_internal: is_listed_as_internal(name),
                ..Default::default()
            };
            let Some(topic) = self.image.topic_named(name) else {
                described.error_code = missing(name).code();
                self.topics.push(described);
                continue;
            };
            let from = if name == begin.topic { begin.partition } else { 0 };
            let most = i32::try_from(self.left).unwrap_or(i32::MAX);
            let end = topic.partitions.min(from.saturating_add(most));
            let ids = (from..end).map(|index| PartitionId { topic: topic.id, index });
            described.topic_id = topic.id.0;
            described.partitions = ids.filter_map(|id| self.partition(id)).collect();
            self.left = self.left.saturating_sub(described.partitions.len());
            self.topics.push(described);
            if end < topic.partitions {
                return Some(Cursor::new(name.to_owned(), end));
            }
        }
        None
    }

    fn partition(&self, id: PartitionId) -> Option<DescribeTopicPartitionsResponsePartition> {
        let partition = self.image.partition(id)?;
        let leader = reachable_leader(self.image, partition, self.listener);
        Some(DescribeTopicPartitionsResponsePartition {
            partition_index: id.index,
            leader_id: leader.map_or(-1, BrokerId::get),
            leader_epoch: partition.leader_epoch.get(),
            replica_nodes: broker_numbers(&partition.replicas),
            isr_nodes: broker_numbers(&partition.isr),
            eligible_leader_replicas: Some(broker_numbers(&partition.elr)),
            last_known_elr: Some(broker_numbers(&partition.last_known_elr)),
            offline_replicas: offline_replicas(self.image, partition, self.listener),
            ..Default::default()
        })
    }
}
