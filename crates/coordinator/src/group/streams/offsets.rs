//! Checks of commits and fetches of a streams group's offsets.

use millrace_model::{ErrorCode, Planted};

use super::streams_group::StreamsGroup;
use super::tasks::Task;
use crate::consumer::FIRST_COMMIT_WITH_EPOCH;
use crate::group::commit::Committer;

impl StreamsGroup {
    /// Whether this caller may commit offsets of these partitions. A commit counts with the member's
    /// epoch, or with an older one if the member has held the task since (KAFKA-19779).
    ///
    /// Unlike in Kafka it never counts for a task that another member holds: a member that was removed
    /// and joins again can get its old epoch back while its last commit is still on the way.
    pub fn validate_commit<'a>(
        &self,
        committer: &Committer<'_>,
        mut partitions: impl Iterator<Item = (&'a str, i32)>,
    ) -> Result<(), ErrorCode> {
        let Committer { member, instance, generation: epoch, transactional, .. } = *committer;
        if transactional && epoch == -1 && member.is_empty() && instance.is_none() {
            return Ok(());
        }
        let member = self.members.get(member).ok_or(ErrorCode::UnknownMemberId)?;
        if !transactional && committer.version < FIRST_COMMIT_WITH_EPOCH {
            return Err(ErrorCode::UnsupportedVersion);
        }
        if Planted::CommitOfLostTask.is_here() {
            return Ok(());
        }
        let current = member.progress.epoch;
        let may_commit = |(topic, partition): (&str, i32)| {
            let Some(subtopology) = self.topology.readers.get(topic).cloned() else {
                return epoch == current;
            };
            let task = Task { subtopology, partition };
            match member.progress.active_since.get(&task) {
                Some(since) => epoch >= *since,
                None => epoch == current && !self.indexes.is_active_elsewhere(member, &task),
            }
        };
        let allowed = epoch <= current && partitions.all(may_commit);
        if allowed { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }

    /// Whether this caller may fetch offsets (Kafka method `StreamsGroup.validateOffsetFetch`).
    pub fn validate_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        let Some(member) = member.or_else(|| (epoch >= 0).then_some("")) else {
            return Ok(());
        };
        let member = self.members.get(member).ok_or(ErrorCode::UnknownMemberId)?;
        if epoch == member.progress.epoch { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }
}
