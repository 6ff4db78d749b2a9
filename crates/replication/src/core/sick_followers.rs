//! How a leader treats followers that hang, are slow or are distant (REPL-35, REPL-38 and REPL-39).
//!
//! The high watermark may wait for a follower outside the ISR. That is always safe, and has two uses. It slows producers
//! to the rate of a sick follower that would otherwise fall far behind. And it lets a follower reach the high watermark
//! that is always a little later than the members of the ISR.

use std::time::Duration;

use millrace_model::sickness::can_spare;
use millrace_model::{BrokerId, Offset, Planted};

use super::leader::Leader;
use super::{ActiveTime, Condition, Core, Effects, Leadership, Progress, RoleState, Survey, View};

/// The high watermark waits for a healthy follower outside the ISR only if that is at most this far behind.
const LONGEST_JOIN_WAIT: Duration = Duration::from_millis(500);

impl Leadership {
    /// Whether the controller has recorded the directory of this broker's replica as slow.
    pub(super) fn is_slow(&self, broker: BrokerId, view: &View) -> bool {
        let directory = || {
            let place = self.replicas.iter().position(|replica| *replica == broker)?;
            *self.directories.get(place)?
        };
        view.brokers.get(&broker).is_some_and(|peer| peer.slow)
            && directory().is_none_or(|directory| view.slow_directories.contains(&directory))
    }

    /// Whether `follower` stays out of an ISR that does not need it.
    pub(super) fn is_sick(&self, follower: &Progress, view: &View) -> bool {
        follower.condition.has_hung || self.is_slow(follower.id, view)
    }

    /// Whether `follower` belongs in the ISR even if it is sick. The controller has the same rule.
    pub(super) fn needs(&self, follower: BrokerId, view: &View) -> bool {
        !self.can_spare(follower, view, |_| true)
    }

    /// Whether those other members of the ISR are enough for which `counts` is true. Members that are stopping, or that
    /// a reassignment is about to remove, do not count.
    fn can_spare(
        &self,
        follower: BrokerId,
        view: &View,
        counts: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let have_all_joined = self.adding.iter().all(|added| self.isr.contains(added));
        let stays = |id: &BrokerId| !(have_all_joined && self.removing.contains(id));
        let others = self.isr.iter().filter(|id| **id != follower && stays(id) && counts(**id));
        let peers = others.filter_map(|id| view.brokers.get(id));
        let active = peers.filter(|peer| !peer.fenced && !peer.shutting_down);
        let racks: Vec<usize> = active.map(|peer| peer.rack).collect();
        let rack = view.brokers.get(&follower).map_or(0, |peer| peer.rack);
        !self.adding.contains(&follower) && can_spare(&rack, &racks, self.min_isr)
    }
}

impl Leader {
    /// Whether `follower` hangs, and enough members of `isr` have records that it lacks. A leader that hears no
    /// follower at all therefore removes none.
    pub(super) fn gives_up(&self, follower: &Progress, isr: &[BrokerId], view: &View) -> bool {
        if Planted::LastFollowerSpared.is_here() {
            return follower.condition.hangs;
        }
        let is_ahead =
            |other: &Progress| !other.condition.hangs && other.durable_end > follower.durable_end;
        let counts = |id| isr.contains(&id) && self.follower(id).is_none_or(is_ahead);
        follower.condition.hangs && self.image.can_spare(follower.id, view, counts)
    }
}

impl Core {
    /// Takes over the condition of each follower's broker, notes in `survey` what the followers lack, and decides for which
    /// followers outside the ISR the high watermark waits. `bytes_of` estimates the size of a number of records.
    pub fn survey_followers(
        &mut self,
        survey: &mut Survey,
        bytes_of: impl Fn(u64) -> u64,
        now: ActiveTime,
        fx: &mut Effects,
    ) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let Leader { image, followers, .. } = &mut **leader;
        let log_end = self.bounds.log_end;
        let high_watermark = self.high_watermark;
        let is_enabled = self.view.isolates_sick_brokers;
        let mut has_released = false;
        for follower in followers {
            let is_member = image.isr.contains(&follower.id);
            let lacks_records = follower.durable_end.unwrap_or(high_watermark) < log_end;
            let condition = survey.conditions.get(&follower.id).copied();
            follower.condition =
                condition.filter(|_| lacks_records || !is_member).unwrap_or_default();
            follower.is_close &=
                !lacks_records || now.saturating_sub(follower.caught_up) <= self.rules.lag_max;
            let may_return = is_enabled && !is_member && follower.may_join && follower.is_close;
            let is_spared = !is_member && !image.adding.contains(&follower.id);
            let earlier_end = follower.kept_close_at;
            let is_kept_close = may_return
                && is_spared
                && (earlier_end.is_some() || image.is_sick(follower, &self.view));
            follower.kept_close_at = follower.durable_end.filter(|_| is_kept_close);
            survey.has_laggard |= is_spared
                && lacks_records
                && !is_kept_close
                && follower.may_join
                && image.is_slow(follower.id, &self.view);
            if (lacks_records && (is_member || may_return)) || follower.kept_close_at > earlier_end
            {
                let backlog = survey.backlogs.entry(follower.id).or_default();
                if let Some(end) = follower.kept_close_at {
                    backlog.bytes += bytes_of(records_between(end, log_end));
                    backlog.copied_bytes +=
                        bytes_of(records_between(earlier_end.unwrap_or(end), end));
                }
            }
            let is_awaited = may_return
                && lacks_records
                && follower.is_worth_waiting_for(image, &self.view, now);
            has_released |= follower.is_awaited && !is_awaited;
            follower.is_awaited = is_awaited;
        }
        if has_released {
            self.move_high_watermark(fx);
        }
    }

    /// Keeps a follower that returns from a hang out of the ISR until the next survey. Its disk is busy catching up, and
    /// a single partition that waits for that disk delays all later responses on a producer's connection.
    pub fn note_hang(&mut self, follower: BrokerId) {
        if let Some(progress) = self.state.progress(self.epoch(), follower) {
            progress.condition.has_hung = true;
        }
    }

    /// On a leader: whether this follower has left the ISR for being sick, and must stay close. No throttle applies to it.
    pub fn keeps_close(&self, follower: BrokerId) -> bool {
        let progress = self.state.leader().and_then(|leader| leader.follower(follower));
        progress.is_some_and(|progress| progress.kept_close_at.is_some())
    }
}

impl Progress {
    /// Whether the next tick may change what [`Core::survey_followers`] has noted.
    pub(super) fn needs_survey(&self) -> bool {
        self.is_awaited || self.condition != Condition::default()
    }

    /// Whether the high watermark should wait for this follower, which is outside the ISR.
    fn is_worth_waiting_for(&self, image: &Leadership, view: &View, now: ActiveTime) -> bool {
        if self.condition.hangs || self.condition.has_stopped || !self.is_known() {
            return false;
        }
        let is_needed = || image.needs(self.id, view);
        // The backlog of a hang does not show that the follower cannot keep up.
        let has_only_hung = self.condition.has_hung && !image.is_slow(self.id, view);
        let sets_pace = self.condition.is_overloaded && !has_only_hung;
        if self.kept_close_at.is_some() && (sets_pace || is_needed()) {
            return true;
        }
        self.stays_behind_by(now) <= LONGEST_JOIN_WAIT
            && (!image.is_sick(self, view) || is_needed())
    }
}

fn records_between(from: Offset, to: Offset) -> u64 {
    u64::try_from(to.0 - from.0).unwrap_or(0)
}

#[cfg(test)]
mod tests;
