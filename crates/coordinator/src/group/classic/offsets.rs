//! When a classic group's offsets may be committed or deleted, and when they expire.

use millrace_model::ErrorCode;

use super::{ClassicGroupState, ClassicGroupView};
use crate::group::commit::Committer;
use crate::group::expire::ExpirationBase;

impl ClassicGroupView<'_> {
    /// Whether this caller may commit offsets (Kafka method `ClassicGroup.validateOffsetCommit`).
    pub fn validate_commit(self, committer: &Committer<'_>) -> Result<(), ErrorCode> {
        if committer.generation >= 0 || !committer.member.is_empty() || committer.instance.is_some()
        {
            let group = self.active.ok_or(ErrorCode::UnknownMemberId)?;
            group.validate(committer.member, committer.instance)?;
            group.check_generation(committer.generation)?;
        } else if !committer.transactional {
            return Err(ErrorCode::UnknownMemberId);
        }
        // The member has joined the new generation and commits offsets of the old one.
        if self.state == ClassicGroupState::CompletingRebalance && !committer.transactional {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// Refuses OffsetDelete if the group has members that are not consumers, since their
    /// subscriptions are unknown.
    pub fn validate_offset_delete(self) -> Result<(), ErrorCode> {
        if !self.is_empty() && !self.uses_consumer_protocol() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        Ok(())
    }

    /// The time from which the retention of the group's offsets counts; `None` if they do not expire.
    pub fn expiration_base(self) -> Option<ExpirationBase> {
        use ExpirationBase::{CommitTime, GroupEmptySince};
        let knows_subscriptions = self.uses_consumer_protocol()
            && self.active.is_some_and(|group| group.subscribed_topics.is_some());
        match (self.protocol_type, self.state, self.since) {
            (Some(_), ClassicGroupState::Empty, Some(since)) => Some(GroupEmptySince(since)),
            (None, _, _) | (_, ClassicGroupState::Empty, None) => Some(CommitTime),
            (_, ClassicGroupState::Stable, _) if knows_subscriptions => Some(CommitTime),
            _ => None,
        }
    }
}
