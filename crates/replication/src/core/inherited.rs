//! The evidence that records of an older epoch were committed: REPL-31.
//!
//! A leader commits the records that it inherits, and may write none of its own. A leadership in between
//! may have left other records at those offsets, in a newer epoch, on a replica that has cut them since. If
//! that replica goes back to a snapshot, its log looks newer than the committed one. The high watermark is
//! stored too late to tell. So a replica stores that such records match those of the present leader, before
//! it helps to commit them (figure 8 of the Raft paper; the view number of Viewstamped Replication).

use millrace_model::{LeaderEpoch, Matched, Offset};

use super::{ActiveTime, Core, Effects, Job, LogView, RoleState};

/// What the disk of a replica shows of the records that it has helped to commit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Evidence {
    /// The records before this offset need no more evidence.
    settled_end: Offset,
    /// What the log must store before its durable records may be committed.
    missing: Option<Matched>,
    /// Whether a job stores a match. There is one at a time, so that none overwrites a later one.
    is_storing: bool,
    /// The leadership in which nothing can be missing any more, since only new records follow.
    complete_in: Option<LeaderEpoch>,
    /// On a follower: the high watermark in the leader's last message.
    pub(super) leader_high_watermark: Offset,
}

impl Evidence {
    /// The evidence of a log that was opened with this stored high watermark.
    pub(super) fn of_opened(high_watermark: Offset) -> Evidence {
        Evidence { settled_end: high_watermark, ..Evidence::default() }
    }

    /// The replica's role ends with this high watermark.
    pub(super) fn end_role(&mut self, high_watermark: Offset) {
        if self.missing.is_none() {
            self.settled_end = self.settled_end.max(high_watermark);
        }
    }

    /// The log has lost its records from `end` on.
    pub(super) fn cut_to(&mut self, end: Offset) {
        let kept = Evidence::of_opened(self.settled_end.min(end));
        *self = Evidence { is_storing: self.is_storing, ..kept };
    }
}

/// What `log` has stored as matched, if it still has that record. The files may be of different ages.
pub(super) fn valid_match(log: &dyn LogView) -> Option<Matched> {
    log.matched().filter(|matched| has_record(log, matched))
}

/// Whether `log` has the last record that `matched` names, and so all before it.
pub(super) fn has_record(log: &dyn LogView, matched: &Matched) -> bool {
    let bounds = log.bounds();
    let last = matched.end.plus(-1);
    (bounds.log_start..bounds.log_end).contains(&last) && log.epoch_at(last) == matched.last_epoch
}

impl Core {
    /// Finds the durable records with a leadership between their own and the present one.
    pub(super) fn refresh_evidence(&mut self, log: &dyn LogView) {
        let epoch = self.epoch();
        if self.evidence.complete_in == Some(epoch) {
            return;
        }
        let durable_end = self.bounds.durable_end;
        let (last_old, old_end) = log.end_offset_for(LeaderEpoch(epoch.get().saturating_sub(2)));
        let end =
            if last_old == LeaderEpoch::NONE { Offset::ZERO } else { old_end.min(durable_end) };
        let is_stored = |matched: Matched| matched.epoch == epoch && matched.end >= end;
        let is_missing = end > self.evidence.settled_end.max(self.bounds.log_start)
            && !valid_match(log).is_some_and(is_stored);
        self.evidence.missing =
            is_missing.then(|| Matched { epoch, end, last_epoch: log.epoch_at(end.plus(-1)) });
        let has_newer_record = durable_end > end.max(self.bounds.log_start);
        self.evidence.complete_in = (!is_missing && has_newer_record).then_some(epoch);
    }

    /// Whether the replica must not help to commit yet. If so, it asks for the job that ends the wait. The
    /// caller knows that this log is the leader's, or a part of it.
    pub(super) fn waits_for_evidence(&mut self, fx: &mut Effects) -> bool {
        let Some(missing) = self.evidence.missing else { return false };
        let is_needed = match self.state.leader() {
            Some(leader) => leader.image.replicas.len() > 1,
            // A follower that is further behind commits nothing, and cannot enter the ISR.
            None => self.bounds.durable_end >= self.evidence.leader_high_watermark,
        };
        if !is_needed {
            return false;
        }
        if !self.evidence.is_storing && fx.job.is_none() {
            self.evidence.is_storing = true;
            fx.job = Some(Job::NoteMatch(missing));
        }
        true
    }

    /// The log has stored what was missing.
    pub(super) fn match_noted(&mut self, log: &dyn LogView, now: ActiveTime, fx: &mut Effects) {
        self.evidence.is_storing = false;
        if self.job.is_some() {
            return;
        }
        self.refresh_evidence(log);
        match self.state {
            RoleState::Leader(_) => {
                self.move_high_watermark(fx);
                self.ask_for_isr(now, fx);
            }
            // The leader may have been dormant, and still wait for the answer to a join.
            RoleState::Follower(_) => self.send_ack(true, log, fx),
            RoleState::Idle | RoleState::Offline => {}
        }
    }
}
