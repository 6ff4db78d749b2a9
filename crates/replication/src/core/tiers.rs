//! A replica of a partition with a tier: REPL-22 to REPL-25.
//!
//! The tier holds committed records, and outlives every unclean election. So where a log and the tier
//! disagree, the log gives way.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use millrace_model::{LeaderEpoch, Offset, Planted, Tier};

use super::message::Truncate;
use super::{Assignment, Core, DormantLog, Effects, Job, LogBounds, LogView, RoleState};

impl Core {
    /// Takes the pointer of an image. The assignment of the same image must follow.
    pub fn set_tier(&mut self, tier: Option<Arc<Tier>>, fx: &mut Effects) {
        let before = self.log_start();
        self.tier = tier;
        if self.log_start() == before {
            return;
        }
        fx.low_watermark_moved = true;
        if let RoleState::Leader(leader) = &mut self.state {
            leader.followers.iter_mut().for_each(|follower| follower.enqueue(fx));
        }
    }

    /// The newest pointer, if the partition has a tier.
    pub fn tier(&self) -> Option<&Tier> {
        self.tier.as_deref()
    }

    /// The log start that clients and followers see (REPL-22).
    pub fn log_start(&self) -> Offset {
        self.tier().map_or(self.bounds.log_start, |tier| tier.log_start(self.bounds.log_start))
    }

    /// The start of the tier, if the log has records before it and may drop them now (REPL-22).
    pub fn start_to_follow(&self) -> Option<Offset> {
        let LogBounds { log_start, log_end, .. } = self.bounds;
        let has_role = matches!(self.state, RoleState::Leader(_) | RoleState::Follower(_));
        let is_settled = has_role && self.job.is_none() && self.waiting.is_none();
        Some(self.tier()?.start).filter(|start| is_settled && log_start < log_end.min(*start))
    }

    /// Before a leadership begins: restarts a log that lacks the end of the tier, and returns whether
    /// the leadership must wait for that (REPL-23).
    pub(super) fn restart_before_leading(&mut self, log: &dyn LogView, fx: &mut Effects) -> bool {
        let (Some(tier), Some(Assignment::Lead(lead))) = (self.tier(), &self.waiting) else {
            return false;
        };
        let leads = self.state.leader().is_some_and(|leader| leader.image.epoch == lead.epoch);
        let lacks_end =
            log.bounds().log_end < tier.end || contradicts(tier, log, !lead.is_recovering);
        if leads || !lacks_end {
            return false;
        }
        if Planted::TierDoesNotWin.is_here() {
            return false;
        }
        self.become_state(RoleState::Idle, fx);
        self.start_job(Job::RestartAtTier, fx);
        true
    }

    /// Restarts a follower's log that contradicts the tier (REPL-23).
    pub(super) fn restart_if_contradicted(&mut self, log: &dyn LogView, fx: &mut Effects) {
        let RoleState::Follower(follower) = &self.state else { return };
        let is_in_sync = follower.image.in_isr_or_elr;
        let is_wrong = self.tier().is_some_and(|tier| contradicts(tier, log, is_in_sync));
        if is_wrong && self.job.is_none() {
            if Planted::TierDoesNotWin.is_here() {
                return;
            }
            self.start_job(Job::RestartAtTier, fx);
            self.join_after_job();
        }
    }

    /// Whether a follower has no record, and would copy what the tier has (REPL-23). A log that was
    /// restarted at an earlier end joins, or it might never catch up with the pointer.
    pub(super) fn may_skip_tier(&self) -> bool {
        let LogBounds { log_start, log_end, .. } = self.bounds;
        let is_before = |tier: &Tier| log_end <= tier.start && log_end < tier.end;
        log_start == log_end && self.tier().is_some_and(is_before)
    }

    /// The job of a follower that has no record in common with its leader, and would begin anew at
    /// `at`. `None` if it must wait for a newer image (REPL-24).
    pub(super) fn restart_job(&self, truncate: &Truncate, at: Offset) -> Option<Job> {
        if !truncate.is_tiered {
            return Some(Job::Restart(at));
        }
        let LogBounds { log_start, log_end, .. } = self.bounds;
        if at == log_start && log_start < log_end {
            // The log keeps its producers, and needs no store.
            return Some(Job::Cut(at));
        }
        let end = self.tier()?.end;
        let job = if at <= end { Job::RestartAtTier } else { Job::Restart(at) };
        (end >= truncate.log_start).then_some(job)
    }
}

/// Whether the log has the last record of the tier, but of another epoch. `is_in_sync` says that the
/// replica is in the ISR or the ELR, and not through an unclean election.
fn contradicts(tier: &Tier, log: &dyn LogView, is_in_sync: bool) -> bool {
    let LogBounds { log_start, log_end, .. } = log.bounds();
    let has_offset = log_start < tier.end && tier.end <= log_end;
    // A log that was copied after a compaction may lack that record, and begin its epoch later.
    let goes_on_in_epoch = || {
        let (epoch, end) = log.end_offset_for(tier.end_epoch);
        epoch == tier.end_epoch && end >= tier.end
    };
    // It may lack that whole epoch. A log that has diverged looks alike, but is not in sync.
    let is_in_sync_without_epoch = || {
        let skips_epoch = log.epoch_at(tier.end.plus(-1)) < tier.end_epoch;
        is_in_sync && skips_epoch && tier.end_epoch < log.last_epoch()
    };
    has_offset
        && tier.end_epoch != LeaderEpoch::NONE
        && ![tier.end_epoch, LeaderEpoch::NONE].contains(&log.epoch_at(tier.end.plus(-1)))
        && !goes_on_in_epoch()
        && !is_in_sync_without_epoch()
        && !had_whole(tier, log.last_epoch())
}

/// Whether the leader of `epoch` had the whole tier: it wrote the manifest, or came later. That is not
/// known where a start took the end along.
fn had_whole(tier: &Tier, epoch: LeaderEpoch) -> bool {
    !tier.is_empty() && tier.manifest.is_some_and(|manifest| epoch >= manifest.epoch)
}

/// Like [`LogView::end_offset_for`]. A log that begins at the end of the tier also knows the epoch
/// before it. Otherwise followers that are in sync would drop their logs, and need the store (REPL-24).
pub(super) fn end_offset_for(
    epoch: LeaderEpoch,
    log: &dyn LogView,
    tier: Option<&Tier>,
) -> (LeaderEpoch, Offset) {
    let found = log.end_offset_for(epoch);
    let is_answer = |tier: &&Tier| {
        found.0 == LeaderEpoch::NONE
            && tier.end_epoch <= epoch
            && tier.end == log.bounds().log_start
    };
    tier.filter(is_answer).map_or(found, |tier| (tier.end_epoch, tier.end))
}

impl DormantLog {
    /// Whether the row shows that the log agrees with the tier, and reaches its end (REPL-25).
    pub fn agrees_with(&self, tier: &Tier) -> bool {
        let is_later = had_whole(tier, self.last_epoch);
        let matches = self.log_start >= tier.end || self.last_epoch == tier.end_epoch || is_later;
        self.log_end >= tier.end && matches
    }
}
