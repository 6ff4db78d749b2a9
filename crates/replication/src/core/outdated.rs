//! Followers whose log does not fit the leader's because of compaction: REPL-32.
//!
//! Compaction drops a tombstone or a transaction marker some time after the records that it has deleted or
//! aborted. A follower that still has those records, and ends before the tombstone, would keep them for ever.
//! A follower that must cut records which have replaced older ones would lack those keys.

use millrace_model::Offset;

use super::{Assignment, Core, Effects, Job, LogView, RoleState};

impl Core {
    /// Whether this follower must copy the whole log in place of a cut at `to`. Only committed records are
    /// compacted, so that takes an unclean election or a restore, and never concerns a member of ISR or ELR.
    pub(super) fn cut_loses_keys(&self, to: Offset, log: &dyn LogView) -> bool {
        let RoleState::Follower(follower) = &self.state else {
            return false;
        };
        let compacted_end = log.compacted_end().min(self.bounds.log_end);
        (self.bounds.log_start.next()..compacted_end).contains(&to)
            && Assignment::Follow(follower.image).can_be_refetched()
            && self.tier.is_none()
    }

    /// Whether the batches of an accepted message may lack a tombstone or a marker that this log needs. The
    /// caller must drop them then, and the follower copies the whole log from `leader_start` on.
    ///
    /// The leader has dropped none behind `dropped_end`. All before it is committed, so no healthy member of
    /// ISR or ELR ends before it.
    pub fn starts_copy_if_outdated(
        &mut self,
        leader_start: Offset,
        dropped_end: Offset,
        fx: &mut Effects,
    ) -> bool {
        let RoleState::Follower(follower) = &mut self.state else {
            return false;
        };
        let log_start = self.bounds.log_start.max(leader_start);
        let log_end = self.bounds.log_end;
        if dropped_end <= log_end.max(follower.harmless_drops_end) {
            return false;
        }
        if log_end <= log_start {
            // This leader has none of the records that its dropped tombstones concern. Another one may have.
            follower.harmless_drops_end = dropped_end;
            return false;
        }
        if self.tier.is_some() {
            return false;
        }
        self.start_job(Job::CopyAnew(log_start), fx);
        self.join_after_job();
        true
    }
}
