//! How replicas keep one wrong log from costing records: REPL-27 to REPL-29.
//!
//! Every committed record is on all members of ISR and ELR. If one of them comes back with old or
//! missing files, a second one still has the record. So an unverified leader serves nothing until it has
//! been compared with a second member, and a member that has more than its leader takes over.

#[cfg(test)]
mod tests;

use millrace_model::{BrokerId, LeaderEpoch, Matched, Offset, Planted};

use super::inherited::{has_record, valid_match};
use super::message::{Join, LeaderLog, Truncate};
use super::{Claim, Core, Effects, Following, Leadership, LogView, RoleState};

impl Leadership {
    /// Whether the leader replicates to this follower. An unverified leader replicates only to the
    /// ELR: any other replica may lack committed records too, and would vouch for nothing (REPL-27).
    pub(super) fn admits(&self, follower: BrokerId) -> bool {
        !self.is_unverified || self.elr.contains(&follower)
    }
}

impl Core {
    /// The log start that an unverified leader takes over from a follower whose log matches. The
    /// leader's own may be from before a deletion (REPL-29). A tier has its start in the metadata.
    pub(super) fn later_start_of(&self, join: &Join) -> Option<Offset> {
        let is_unverified = self.state.leader()?.image.is_unverified;
        let is_later = join.log_start > self.bounds.log_start;
        (is_unverified && is_later && self.tier.is_none()).then_some(join.log_start)
    }

    /// What a follower needs to judge a `Truncate`. A leader counts its log only up to its first damage, since
    /// the offsets and epochs from there on may be those of another log. That log counts as unverified (REPL-28).
    pub(super) fn describe_log(&self, log: &dyn LogView, is_unverified: bool) -> LeaderLog {
        let bounds = log.bounds();
        let whole = LeaderLog {
            log_end: bounds.log_end,
            last_epoch: log.last_epoch(),
            matched: valid_match(log),
            high_watermark: self.high_watermark,
            is_unverified,
            is_damaged: false,
        };
        let Some(damaged) = log.damaged_from() else { return whole };
        let log_end = damaged.min(bounds.log_end);
        let has_records = log_end > bounds.log_start;
        LeaderLog {
            log_end,
            last_epoch: if has_records {
                log.epoch_at(log_end.plus(-1))
            } else {
                LeaderEpoch::NONE
            },
            matched: whole.matched.filter(|matched| matched.end <= log_end),
            high_watermark: self.high_watermark.min(log_end),
            is_unverified: true,
            is_damaged: true,
        }
    }

    /// Whether this follower must lead, and not cut its log for `truncate` (REPL-28). `common` is the
    /// end of what both logs may share, if they share anything.
    pub(super) fn has_better_log(
        &self,
        truncate: &Truncate,
        common: Option<Offset>,
        log: &dyn LogView,
    ) -> bool {
        let (RoleState::Follower(follower), Some(leader)) = (&self.state, truncate.leader) else {
            return false;
        };
        if !follower.image.in_isr_or_elr {
            return false;
        }
        // The leader is the wrong node, and its log may be wrong before the damage too.
        if leader.is_damaged && log.damaged_from().is_none() {
            return true;
        }
        let differs_from = common.unwrap_or_else(|| self.bounds.log_start.max(truncate.log_start));
        // A sound log that differs would take the leadership back at once, and so on for ever.
        if log.damaged_from().is_some() && !leader.is_damaged && differs_from < leader.log_end {
            return false;
        }
        // A log start counts as committed, but it may be newer than the records behind it.
        let is_only_start = leader.high_watermark <= truncate.log_start
            && truncate.log_start < leader.log_end
            && truncate.log_start <= self.bounds.log_end;
        // The leader knows records as committed that this log lacks. So this log is the wrong one.
        if !is_only_start && leader.high_watermark > differs_from.min(self.bounds.log_end) {
            return false;
        }
        let loses_committed = self.high_watermark > differs_from.min(leader.log_end);
        if Planted::ObeysUnverifiedLeader.is_here() {
            return loses_committed;
        }
        // After a crash the high watermark is some seconds old. So the longer log wins too.
        loses_committed || (leader.is_unverified && is_ahead_of(&leader, log, differs_from))
    }

    /// Asks the controller for the leadership, and keeps the log. If the claim is refused or lost, the
    /// next join leads to a new one.
    pub(super) fn claim_leadership(&mut self, fx: &mut Effects) {
        if let RoleState::Follower(follower) = &self.state {
            let Following { partition_epoch, .. } = follower.image;
            fx.claim = Some(Claim { id: self.id, partition_epoch });
        }
        self.join_later(fx);
    }
}

/// Whether `log` continues the leader's, or differs from it and is newer: by the last epoch that it has
/// written or matched, and then by end (KIP-966, REPL-31). A log whose records are all deleted has no epoch,
/// so only its end counts.
fn is_ahead_of(leader: &LeaderLog, log: &dyn LogView, differs_from: Offset) -> bool {
    let last_epoch = log.last_epoch();
    let log_end = log.bounds().log_end;
    if last_epoch == LeaderEpoch::NONE || leader.last_epoch == LeaderEpoch::NONE {
        return log_end > leader.log_end;
    }
    let (epoch, end) = log.end_offset_for(leader.last_epoch);
    if epoch == leader.last_epoch && end >= leader.log_end {
        return log_end > leader.log_end;
    }
    // A match counts only if it covers a record that the other log lacks.
    let own = valid_match(log).filter(|matched| matched.end > differs_from);
    let of_leader = leader.matched.filter(|matched| !has_record(log, matched));
    let rank = |matched: Option<Matched>, last_epoch: LeaderEpoch, log_end| {
        (matched.map_or(last_epoch, |matched| matched.epoch.max(last_epoch)), last_epoch, log_end)
    };
    rank(own, last_epoch, log_end) > rank(of_leader, leader.last_epoch, leader.log_end)
}
