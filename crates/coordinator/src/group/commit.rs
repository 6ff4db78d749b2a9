//! OffsetCommit, and TxnOffsetCommit, whose offsets count once the transaction commits (Kafka class
//! `OffsetMetadataManager`).
//!
//! - For a group that does not exist, OffsetCommit answers ILLEGAL_GENERATION before version 9, and
//!   GROUP_ID_NOT_FOUND from version 9 on.
//! - Before version 6, TxnOffsetCommit answers ILLEGAL_GENERATION in place of GROUP_ID_NOT_FOUND and
//!   STALE_MEMBER_EPOCH (KIP-1319).
//! - Versions 2 to 4 of OffsetCommit may carry a retention time.

use millrace_model::limits::{MAX_GROUP_OFFSETS, RECORD_OVERHEAD_BYTES};
use millrace_model::{ErrorCode, ProducerEpoch, ProducerId, TopicId};

use super::decision::{Caller, Decision, Outcome};
use super::request::append_error_code;
use super::view::GroupView;
use super::{GroupRequest, Record};
use crate::wire::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use crate::wire::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use crate::wire::{
    OffsetCommitKey, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitValue,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

/// The member, or the simple consumer, that commits.
pub(crate) struct Committer<'a> {
    pub group: &'a str,
    pub member: &'a str,
    pub instance: Option<&'a str>,
    /// The generation of a classic group's member, the epoch of a consumer group's.
    pub generation: i32,
    pub transactional: bool,
    pub version: i16,
}

impl GroupRequest for OffsetCommitRequest {
    type Response = OffsetCommitResponse;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> OffsetCommitResponse {
        let refused = |partition_index| OffsetCommitResponsePartition {
            partition_index,
            error_code: error.code(),
            ..Default::default()
        };
        let topics = self.topics.iter().map(|topic| OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(|each| refused(each.partition_index)).collect(),
            ..Default::default()
        });
        OffsetCommitResponse { topics: topics.collect(), ..Default::default() }
    }

    fn append_error(reason: ErrorCode) -> ErrorCode {
        match reason {
            ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidFetchSize => ErrorCode::InvalidCommitOffsetSize,
            other => append_error_code(other),
        }
    }

    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response> {
        let committer = Committer {
            group: &self.group_id,
            member: &self.member_id,
            instance: self.group_instance_id.as_deref(),
            generation: self.generation_id_or_member_epoch,
            transactional: false,
            version: caller.client.version,
        };
        let offsets = self.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| PartitionOffset {
                topic: &topic.name,
                topic_id: TopicId(topic.topic_id),
                partition: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.committed_metadata.as_deref(),
            })
        });
        validate(shard, &committer, offsets.clone())?;
        // A commit shows that a member of a classic group is alive.
        if shard.replicated.consumer(&self.group_id).is_none()
            && let Some(mut active) = shard.active_classic(&self.group_id)
        {
            active.renew_session(&self.member_id);
        }
        let expires = match self.retention_time_ms {
            -1 => -1,
            retention_ms => shard.context.wall.get().saturating_add(retention_ms),
        };
        let mut response = self.refuse(ErrorCode::None);
        let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        let codes = partitions.map(|partition| &mut partition.error_code);
        record_offsets(shard, &self.group_id, expires, offsets.zip(codes))?;
        Ok(Some(response))
    }
}

impl GroupRequest for TxnOffsetCommitRequest {
    type Response = TxnOffsetCommitResponse;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> TxnOffsetCommitResponse {
        let refused = |partition_index| TxnOffsetCommitResponsePartition {
            partition_index,
            error_code: error.code(),
            ..Default::default()
        };
        let topics = self.topics.iter().map(|topic| TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(|each| refused(each.partition_index)).collect(),
            ..Default::default()
        });
        TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
    }

    fn append_error(reason: ErrorCode) -> ErrorCode {
        OffsetCommitRequest::append_error(reason)
    }

    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response> {
        let committer = Committer {
            group: &self.group_id,
            member: &self.member_id,
            instance: self.group_instance_id.as_deref(),
            generation: self.generation_id_or_member_epoch,
            transactional: true,
            version: caller.client.version,
        };
        let cluster = shard.context.topics;
        let offsets = self.topics.iter().flat_map(|topic| {
            let topic_id = match caller.client.version {
                6.. => TopicId(topic.topic_id),
                _ => cluster.by_name(&topic.name).map(|known| known.id).unwrap_or_default(),
            };
            topic.partitions.iter().map(move |partition| PartitionOffset {
                topic: &topic.name,
                topic_id,
                partition: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.committed_metadata.as_deref(),
            })
        });
        validate(shard, &committer, offsets.clone())?;
        let mut response = self.refuse(ErrorCode::None);
        let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        let codes = partitions.map(|partition| &mut partition.error_code);
        record_offsets(shard, &self.group_id, -1, offsets.zip(codes))?;
        shard.effects.producer =
            Some((ProducerId(self.producer_id), ProducerEpoch(self.producer_epoch)));
        Ok(Some(response))
    }
}

/// One partition's offset in a request of either API.
struct PartitionOffset<'a> {
    topic: &'a str,
    /// Zero if the topic does not exist.
    topic_id: TopicId,
    partition: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: Option<&'a str>,
}

fn validate<'a>(
    shard: &Decision<'_>,
    committer: &Committer<'_>,
    offsets: impl Iterator<Item = PartitionOffset<'a>>,
) -> Result<(), ErrorCode> {
    let Committer { group, transactional, .. } = *committer;
    if transactional && group.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let group = shard.find(group);
    // An administrator, or a consumer that manages its partitions itself.
    if committer.generation < 0 && group.is_none_or(GroupView::takes_any_commit) {
        return Ok(());
    }
    let partitions = offsets.map(|offset| (offset.topic, offset.topic_id, offset.partition));
    let knows_new_codes = committer.version >= if transactional { 6 } else { 9 };
    match group {
        Some(group) => match group.validate_commit(committer, partitions) {
            Err(ErrorCode::StaleMemberEpoch) if transactional && !knows_new_codes => {
                Err(ErrorCode::IllegalGeneration)
            }
            other => other,
        },
        None if knows_new_codes => Err(ErrorCode::GroupIdNotFound),
        None => Err(ErrorCode::IllegalGeneration),
    }
}

/// Writes a record for each offset, or sets the error code that is paired with it.
///
/// Each record repeats the names of group and topic, so the records can be far larger than the
/// request. As soon as they exceed one batch, the whole request is refused.
fn record_offsets<'a>(
    shard: &mut Decision<'_>,
    group: &str,
    expire_timestamp: i64,
    offsets: impl Iterator<Item = (PartitionOffset<'a>, &'a mut i16)>,
) -> Result<(), ErrorCode> {
    let known = &shard.replicated.offsets;
    let settings = shard.context.settings;
    let mut room = MAX_GROUP_OFFSETS.saturating_sub(known.count_of(group));
    let mut records = Vec::new();
    let mut bytes = 0_usize;
    for (offset, error_code) in offsets {
        let PartitionOffset { topic, partition, .. } = offset;
        let metadata = offset.metadata.unwrap_or_default();
        if metadata.encode_utf16().count() > settings.offset_metadata_max_bytes {
            *error_code = ErrorCode::OffsetMetadataTooLarge.code();
            continue;
        }
        let texts = group.len() + topic.len() + metadata.len();
        bytes = bytes.saturating_add(texts + RECORD_OVERHEAD_BYTES);
        if bytes > settings.max_batch_bytes {
            return Err(ErrorCode::InvalidCommitOffsetSize);
        }
        let is_new = known.get(group, topic, partition).is_none();
        if is_new && room == 0 {
            *error_code = ErrorCode::InvalidCommitOffsetSize.code();
            continue;
        }
        room -= usize::from(is_new);
        let key = OffsetCommitKey { group: group.to_owned(), topic: topic.to_owned(), partition };
        let value = OffsetCommitValue {
            offset: offset.offset,
            leader_epoch: offset.leader_epoch,
            metadata: metadata.to_owned(),
            commit_timestamp: shard.context.wall.get(),
            expire_timestamp,
            topic_id: offset.topic_id.0,
            ..Default::default()
        };
        records.push(Record::OffsetCommit(key, Some(value)));
    }
    shard.soft.counters.offset_commits += records.len() as u64;
    shard.effects.records = records;
    Ok(())
}
