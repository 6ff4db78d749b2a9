//! OffsetFetch: the committed offsets of a group (Kafka class `OffsetMetadataManager`).
//!
//! From version 2 a caller may ask for all offsets of the group, and from 7 for stable ones only.
//! From version 9 it may name its member id and epoch, which are checked.

use millrace_model::{ErrorCode, Planted, Uuid};

use super::GroupRequest;
use super::decision::{Caller, Decision, Outcome};
use super::offsets::{CommittedOffset, Offsets};
use super::request::append_error_code;
use super::topics::Topics;
use crate::wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use crate::wire::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};

/// One group of OffsetFetch; topics have names, and ids too where the caller uses them.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchOffsets {
    /// The group and its topics; no list of topics means all.
    pub group: OffsetFetchRequestGroup,
    /// Whether partitions with offsets in open transactions are refused.
    pub require_stable: bool,
}

impl GroupRequest for FetchOffsets {
    type Response = OffsetFetchResponseGroup;

    fn group(&self) -> Option<&str> {
        Some(&self.group.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> OffsetFetchResponseGroup {
        let group_id = self.group.group_id.clone();
        OffsetFetchResponseGroup { group_id, error_code: error.code(), ..Default::default() }
    }

    /// Clients do not expect COORDINATOR_NOT_AVAILABLE here.
    fn append_error(reason: ErrorCode) -> ErrorCode {
        match reason {
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::RequestTimedOut => ErrorCode::NotCoordinator,
            other => append_error_code(other),
        }
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        let request = &self.group;
        let require_stable = self.require_stable;
        let group = request.group_id.as_str();
        let offsets = &shard.replicated.offsets;
        let view = shard.find(group);
        if let Some(view) = view {
            view.validate_fetch(request.member_id.as_deref(), request.member_epoch)?;
        }
        let cluster = shard.context.topics;
        let reader = Reader { offsets, cluster, group, is_known: view.is_some(), require_stable };
        let topics = match &request.topics {
            None => reader.all(),
            Some(topics) => topics.iter().map(|topic| reader.topic(topic)).collect(),
        };
        Ok(Some(OffsetFetchResponseGroup { group_id: group.into(), topics, ..Default::default() }))
    }
}

/// Reads the offsets of one group.
struct Reader<'a> {
    offsets: &'a Offsets,
    cluster: &'a dyn Topics,
    group: &'a str,
    /// Offsets that outlived their group do not count.
    is_known: bool,
    require_stable: bool,
}

impl Reader<'_> {
    /// The id of the topic that has this name now; zero if there is none.
    fn id_of(&self, name: &str) -> Uuid {
        self.cluster.by_name(name).map_or(Uuid::ZERO, |topic| topic.id.0)
    }

    fn topic(&self, topic: &OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
        let id = if topic.topic_id.is_zero() { self.id_of(&topic.name) } else { topic.topic_id };
        let is_of_topic = |committed: &&CommittedOffset| counts_for(committed, id);
        let partitions = topic.partition_indexes.iter().map(|&index| {
            let committed = self.offsets.get(self.group, &topic.name, index).filter(is_of_topic);
            self.answer(&topic.name, index, committed.filter(|_| self.is_known))
        });
        OffsetFetchResponseTopics {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    }

    fn all(&self) -> Vec<OffsetFetchResponseTopics> {
        let known = self.offsets.committed_of(self.group).filter(|_| self.is_known);
        let topics = known.into_iter().flatten().map(|(topic, partitions)| {
            let id = self.id_of(topic);
            let answers = partitions
                .iter()
                .filter(|(_, committed)| counts_for(committed, id))
                .map(|(partition, committed)| self.answer(topic, *partition, Some(committed)));
            OffsetFetchResponseTopics {
                name: topic.to_string(),
                topic_id: id,
                partitions: answers.collect(),
                ..Default::default()
            }
        });
        topics.filter(|topic| !topic.partitions.is_empty()).collect()
    }

    fn answer(
        &self,
        topic: &str,
        partition: i32,
        committed: Option<&CommittedOffset>,
    ) -> OffsetFetchResponsePartitions {
        let mut unstable =
            self.require_stable && self.offsets.is_pending(self.group, topic, partition);
        if Planted::UnstableOffsetsServed.is_here() {
            unstable = false;
        }
        let committed = committed.filter(|_| !unstable);
        OffsetFetchResponsePartitions {
            partition_index: partition,
            committed_offset: committed.map_or(-1, |committed| committed.offset.get()),
            committed_leader_epoch: committed.map_or(-1, |committed| committed.leader_epoch.get()),
            metadata: Some(committed.map_or("", CommittedOffset::metadata).to_owned()),
            error_code: if unstable { ErrorCode::UnstableOffsetCommit.code() } else { 0 },
            ..Default::default()
        }
    }
}

/// Whether an offset counts for the topic with this id; zero is an unknown id. The offsets of an
/// earlier topic with the same name are still there if no shard was running at its deletion.
fn counts_for(committed: &CommittedOffset, topic: Uuid) -> bool {
    let committed_for = committed.topic_id.0;
    committed_for.is_zero() || topic.is_zero() || committed_for == topic
}
