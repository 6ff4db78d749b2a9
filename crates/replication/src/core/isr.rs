//! How a leader moves the high watermark and requests changes of the ISR (REPL-3 and REPL-5).

use millrace_model::{BrokerEpoch, BrokerId, Offset, Planted};

use super::leader::Leader;
use super::{ActiveTime, Core, Effects, IsrChange, Progress, RoleState};

/// The request to the controller. There is one at a time (REPL-5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// No request is in flight. The next one may be sent from this time on.
    None(ActiveTime),
    /// A request is sent and not answered.
    InFlight,
    /// The controller has accepted the request. The image with the result has not arrived yet.
    Accepted,
}

impl Request {
    /// Whether no request is in flight, and none waits for its image.
    pub(crate) fn is_none(self) -> bool {
        matches!(self, Request::None(_))
    }
}

impl Core {
    /// Moves the high watermark, if more is committed by now (REPL-3).
    pub(super) fn move_high_watermark(&mut self, fx: &mut Effects) {
        if self.serving().is_none() || self.waits_for_evidence(fx) {
            return;
        }
        let RoleState::Leader(leader) = &mut self.state else {
            return;
        };
        let mut enough_in_sync = leader.image.isr.len() >= leader.image.min_isr;
        enough_in_sync |= Planted::CommitsBelowMinIsr.is_here();
        if !enough_in_sync {
            return;
        }
        let mut minimum = self.bounds.durable_end;
        if Planted::LeaderNotCounted.is_here() {
            minimum = self.bounds.log_end;
        }
        for id in leader.maximal_isr().filter(|id| *id != self.me) {
            if Planted::PendingNotCounted.is_here() && leader.pending.contains(&id) {
                continue;
            }
            let hangs = || leader.follower(id).is_some_and(|follower| follower.condition.hangs);
            if Planted::HungNotCounted.is_here() && hangs() {
                continue;
            }
            match leader.follower(id).and_then(|follower| follower.durable_end) {
                Some(durable_end) => minimum = minimum.min(durable_end),
                None => return,
            }
        }
        let awaited = leader.followers.iter().filter(|follower| follower.is_awaited);
        minimum = awaited.filter_map(|follower| follower.durable_end).fold(minimum, Ord::min);
        if minimum > self.high_watermark {
            self.high_watermark = minimum;
            fx.high_watermark_moved = true;
            for follower in &mut leader.followers {
                if !follower.queued && !follower.advance_queued && follower.is_known() {
                    follower.advance_queued = true;
                    fx.advance.push(follower.id);
                }
            }
        }
        if Planted::WatermarkFalls.is_here() {
            let ends = leader.followers.iter().filter_map(|follower| follower.durable_end);
            self.high_watermark = ends.fold(self.high_watermark, Ord::min);
        }
    }

    /// Asks the controller for another ISR, if that should change (REPL-5).
    pub fn ask_for_isr(&mut self, now: ActiveTime, fx: &mut Effects) {
        let RoleState::Leader(leader) = &self.state else {
            return;
        };
        let free = matches!(leader.request, Request::None(from) if from <= now);
        if !free || !self.is_prepared() {
            return;
        }
        let isr = self.wanted_isr(leader, now);
        let withdraws = leader.pending.iter().any(|id| !isr.contains(id));
        let same = isr.len() == leader.image.isr.len()
            && isr.iter().all(|id| leader.image.isr.contains(id));
        let confirms_fsync = same && self.isr_has_synced(leader);
        if same && !withdraws && !confirms_fsync {
            return;
        }
        let is_new = |id: &BrokerId| leader.maximal_isr().all(|member| member != *id);
        let added: Vec<BrokerId> = isr.iter().copied().filter(is_new).collect();
        let broker_epoch = |id| {
            if id == self.me { self.view.own_epoch } else { leader.follower(id)?.broker_epoch }
        };
        fx.isr = Some(IsrChange {
            id: self.id,
            leader_epoch: leader.image.epoch,
            partition_epoch: leader.image.partition_epoch,
            isr: isr.iter().map(|id| (*id, broker_epoch(*id).unwrap_or(BrokerEpoch(-1)))).collect(),
            confirms_fsync,
        });
        let RoleState::Leader(leader) = &mut self.state else {
            return;
        };
        leader.pending.extend(added);
        leader.request = Request::InFlight;
        if Planted::RemovalNotConfirmed.is_here() {
            leader.image.isr.retain(|id| isr.contains(id));
            self.move_high_watermark(fx);
        }
    }

    /// Whether every ISR member has synced what the log held when the partition was changed to
    /// fsync.
    fn isr_has_synced(&self, leader: &Leader) -> bool {
        let Some(end) = leader.unconfirmed else {
            return false;
        };
        let synced =
            |id| leader.follower(id).is_some_and(|f| f.synced && f.durable_end >= Some(end));
        self.synced && self.bounds.durable_end >= end && self.others_in_sync().all(synced)
    }

    fn wanted_isr(&self, leader: &Leader, now: ActiveTime) -> Vec<BrokerId> {
        let log_end = self.bounds.log_end;
        let lags = |f: &Progress| f.lags(log_end, self.high_watermark, now, &self.rules);
        let mut isr = leader.image.isr.clone();
        for follower in &leader.followers {
            let removable = isr.len() > leader.image.min_isr && isr.contains(&follower.id);
            if removable && (lags(follower) || leader.gives_up(follower, &isr, &self.view)) {
                isr.retain(|id| *id != follower.id);
            }
        }
        let mut needed = self.high_watermark.max(leader.epoch_start);
        if leader.image.isr.len() < leader.image.min_isr
            && leader.image.is_slow(self.me, &self.view)
        {
            // The new member takes over at once, so it needs the records that were acknowledged with acks=1 (REPL-37).
            needed = needed.max(self.bounds.durable_end);
        }
        if Planted::JoinsBehind.is_here() {
            needed = Offset::ZERO;
        }
        if Planted::JoinsBelowHighWatermark.is_here() {
            needed = leader.epoch_start;
        }
        if Planted::JoinsBelowEpochStart.is_here() {
            needed = self.high_watermark;
        }
        for follower in &leader.followers {
            let caught_up = follower.is_known()
                && follower.durable_end >= Some(needed)
                && follower.has_missed_deletions_on_disk(self.log_start());
            let outside = !leader.image.isr.contains(&follower.id);
            let is_wanted = || {
                !follower.condition.hangs
                    && (!leader.image.is_sick(follower, &self.view)
                        || leader.image.needs(follower.id, &self.view))
            };
            if outside && follower.may_join && caught_up && !lags(follower) && is_wanted() {
                isr.push(follower.id);
            }
        }
        isr
    }

    /// A request has ended. If it was refused or not answered, a copy of it may still be granted,
    /// so its additions stay pending until an image arrives.
    pub fn isr_answered(
        &mut self,
        request: &IsrChange,
        granted: bool,
        now: ActiveTime,
        fx: &mut Effects,
    ) {
        let is_current = self.state.epochs() == (request.leader_epoch, request.partition_epoch);
        let RoleState::Leader(leader) = &mut self.state else {
            return;
        };
        if !is_current || leader.request != Request::InFlight {
            return;
        }
        leader.request =
            if granted { Request::Accepted } else { Request::None(now + self.rules.isr_backoff) };
        if Planted::RefusalClearsPending.is_here() && !granted {
            leader.pending.clear();
            self.move_high_watermark(fx);
        }
        self.validate();
    }
}
