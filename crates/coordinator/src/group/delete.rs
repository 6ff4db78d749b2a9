//! DeleteGroups and OffsetDelete.

use std::collections::BTreeSet;

use millrace_model::ErrorCode;

use super::decision::{Caller, Decision, Outcome};
use super::{GroupRequest, offsets, share};
use crate::wire::delete_groups_response::DeletableGroupResult;
use crate::wire::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use crate::wire::{OffsetDeleteRequest, OffsetDeleteResponse};

/// DeleteGroups, of these groups.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteGroups(pub Vec<String>);

impl GroupRequest for DeleteGroups {
    type Response = Vec<DeletableGroupResult>;

    fn refuse(&self, error: ErrorCode) -> Vec<DeletableGroupResult> {
        self.0.iter().map(|id| result(id, error)).collect()
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        // Offsets are deleted before their group: after a partial append the group can be deleted
        // again.
        shard.effects.atomic = false;
        let mut seen = BTreeSet::new();
        let distinct = self.0.iter().filter(|id| seen.insert(*id));
        Ok(Some(distinct.map(|id| result(id, delete_group(shard, id))).collect()))
    }
}

impl GroupRequest for OffsetDeleteRequest {
    type Response = OffsetDeleteResponse;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> OffsetDeleteResponse {
        OffsetDeleteResponse { error_code: error.code(), ..Default::default() }
    }

    /// Deletes the offsets of topics that no member subscribes to.
    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        if self.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        let id = self.group_id.as_str();
        let known = &shard.replicated.offsets;
        let group = shard.find(id).ok_or(ErrorCode::GroupIdNotFound)?;
        group.validate_offset_delete()?;
        let mut records = Vec::new();
        let mut topics = Vec::with_capacity(self.topics.len());
        for topic in &self.topics {
            let name = topic.name.clone();
            let in_use = group.is_subscribed(&name);
            let error_code = if in_use { ErrorCode::GroupSubscribedToTopic.code() } else { 0 };
            let mut partitions = Vec::new();
            for partition_index in topic.partitions.iter().map(|each| each.partition_index) {
                let has_offset = known.get(id, &name, partition_index).is_some()
                    || known.is_pending(id, &name, partition_index);
                if has_offset && !in_use {
                    records.push(offsets::tombstone(id, &name, partition_index));
                }
                partitions.push(OffsetDeleteResponsePartition { partition_index, error_code });
            }
            topics.push(OffsetDeleteResponseTopic { name, partitions });
        }
        shard.soft.counters.offset_deletions += records.len() as u64;
        shard.effects.records = records;
        shard.effects.atomic = false;
        Ok(Some(OffsetDeleteResponse { topics, ..Default::default() }))
    }
}

fn result(id: &str, code: ErrorCode) -> DeletableGroupResult {
    DeletableGroupResult { group_id: id.to_owned(), error_code: code.code(), ..Default::default() }
}

/// Deletes a group without members and all its offsets, including those in open transactions.
fn delete_group(shard: &mut Decision<'_>, id: &str) -> ErrorCode {
    if let Some(group) = shard.replicated.share(id) {
        return share::delete_group(shard, id, group);
    }
    let tombstones = match shard.find(id) {
        Some(group) if group.is_empty() => group.tombstones(id),
        Some(_) => return ErrorCode::NonEmptyGroup,
        None => return ErrorCode::GroupIdNotFound,
    };
    let known = &shard.replicated.offsets;
    let records = &mut shard.effects.records;
    let before = records.len();
    for (topic, partitions) in known.committed_of(id).into_iter().flatten() {
        records.extend(partitions.keys().map(|index| offsets::tombstone(id, topic, *index)));
    }
    for (topic, partitions) in known.pending_of(id).flatten() {
        let pending = partitions.keys().filter(|index| known.get(id, topic, **index).is_none());
        records.extend(pending.map(|index| offsets::tombstone(id, topic, *index)));
    }
    shard.soft.counters.offset_deletions += (records.len() - before) as u64;
    records.extend(tombstones);
    ErrorCode::None
}
