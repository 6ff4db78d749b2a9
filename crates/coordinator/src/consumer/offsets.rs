//! Checks of commits and fetches of a consumer group's offsets.

use millrace_model::{ErrorCode, TopicId};

use super::consumer_group::ConsumerGroup;
use super::member::ConsumerGroupMember;
use crate::group::commit::Committer;

/// First version of OffsetCommit that carries a member epoch.
pub(crate) const FIRST_COMMIT_WITH_EPOCH: i16 = 9;

impl ConsumerGroup {
    /// Whether this caller may commit offsets of these partitions (Kafka method
    /// `ConsumerGroup.validateOffsetCommit`). A member may commit with an older epoch if it has
    /// owned the partition since then, so that a commit need not wait for the next heartbeat
    /// (KIP-1251).
    pub fn validate_commit(
        &self,
        committer: &Committer<'_>,
        mut partitions: impl Iterator<Item = (TopicId, i32)>,
    ) -> Result<(), ErrorCode> {
        let Committer { member, instance, generation: epoch, transactional, .. } = *committer;
        if transactional && epoch == -1 && member.is_empty() && instance.is_none() {
            return Ok(());
        }
        let member = self.members.get(member).ok_or(ErrorCode::UnknownMemberId)?;
        if !transactional && !member.is_classic() && committer.version < FIRST_COMMIT_WITH_EPOCH {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let owned_then = |(topic, partition)| {
            let since = member.assigned.epoch_of(topic, partition);
            let since = since.or_else(|| member.pending_revocation.epoch_of(topic, partition));
            since.is_some_and(|since| epoch >= since)
        };
        let allowed = epoch == member.epoch || (epoch < member.epoch && partitions.all(owned_then));
        if allowed { Ok(()) } else { Err(stale(member)) }
    }

    /// Whether this caller may fetch offsets (Kafka method `ConsumerGroup.validateOffsetFetch`).
    pub fn validate_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        let Some(member) = member.or_else(|| (epoch >= 0).then_some("")) else {
            return Ok(());
        };
        let member = self.members.get(member).ok_or(ErrorCode::UnknownMemberId)?;
        if epoch == member.epoch { Ok(()) } else { Err(stale(member)) }
    }
}

/// The error of each protocol for an epoch that is not the member's.
fn stale(member: &ConsumerGroupMember) -> ErrorCode {
    if member.is_classic() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}
