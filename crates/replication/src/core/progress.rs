//! What a leader knows about one follower.

use std::time::Duration;

use millrace_model::{BrokerEpoch, BrokerId, Offset, Planted};

use super::message::{LeaderOffsets, StreamId};
use super::{ActiveTime, Condition, Effects, Rules, View};

/// A follower is close once it has finished a lap within this time.
const CLOSE_LAP: Duration = Duration::from_secs(5);

/// How the follower's log relates to the leader's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LogMatch {
    /// Nothing is known: the follower has not joined under its current broker epoch.
    #[default]
    Unknown,
    /// The logs diverge. The follower will truncate its log and join again.
    Diverged,
    /// The follower's log is a prefix of the leader's.
    Known {
        stream: StreamId,
        round: u32,
        /// Everything below was in the follower's log when it joined, or was sent on this stream.
        sent_end: Offset,
        /// Whether the join has been answered.
        answered: bool,
    },
}

/// The leader's knowledge of one follower.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) id: BrokerId,
    /// The follower's broker epoch in the leader's image.
    pub(crate) broker_epoch: Option<BrokerEpoch>,
    /// Whether the follower is neither fenced nor shutting down, by the leader's image.
    pub(crate) may_join: bool,
    /// The condition of its broker at the last tick.
    pub(crate) condition: Condition,
    /// Whether it has been within a few seconds of the leader. A restart, a fence and a lag beyond
    /// `replica.lag.time.max.ms` end that.
    pub(crate) is_close: bool,
    /// Set if it has left the ISR for being sick, and must not fall far behind (REPL-39): its durable end at the last tick.
    pub(crate) kept_close_at: Option<Offset>,
    /// Whether the high watermark waits for it although it is outside the ISR (REPL-39).
    pub(crate) is_awaited: bool,
    pub(crate) state: LogMatch,
    /// What the follower has acknowledged. Survives the end of a stream, but not a new broker
    /// epoch.
    pub(crate) durable_end: Option<Offset>,
    /// Whether the acknowledged records are synced to its disk.
    pub(crate) synced: bool,
    /// The first offset of its log, as it reported.
    pub(crate) log_start: Option<Offset>,
    /// The leader's log start at the follower's first acknowledgement since it was gone. DeleteRecords
    /// waits for the follower from then on, so it can have missed only deletions up to here.
    pub(crate) start_at_return: Option<Offset>,
    /// Whether the controller has fenced it, or it is not registered.
    pub(crate) is_gone: bool,
    /// The high watermark and the log start that were sent to it last.
    pub(crate) last_sent: Option<LeaderOffsets>,
    /// Whether the replica waits in the follower's send queue already.
    pub(crate) queued: bool,
    /// Whether an advance waits in the follower's send queue already.
    pub(crate) advance_queued: bool,
    /// The last time at which it had the whole log, as it was then (REPL-5).
    pub(crate) caught_up: ActiveTime,
    /// The leader's log end at an earlier time. When the follower reaches it, it had caught up
    /// then. The time from one mark to the next is a *lap*.
    mark: (Offset, ActiveTime),
    /// The lengths of the lap before the last one, and of the last one.
    laps: [Option<Duration>; 2],
    /// When the follower's durable end moved last, or when it began to lack records.
    moved: ActiveTime,
}

impl Progress {
    pub(crate) fn new(id: BrokerId, log_end: Offset, now: ActiveTime) -> Progress {
        Progress { id, caught_up: now, mark: (log_end, now), moved: now, ..Progress::default() }
    }

    /// Applies the follower's registration. Under a new broker epoch its log is unknown (REPL-2).
    pub(crate) fn apply_view(&mut self, view: &View) {
        let peer = view.brokers.get(&self.id);
        let broker_epoch = peer.map(|peer| peer.epoch);
        let restarted = std::mem::replace(&mut self.broker_epoch, broker_epoch) != broker_epoch;
        self.may_join = peer.is_some_and(|peer| !peer.fenced && !peer.shutting_down);
        self.is_gone = peer.is_none_or(|peer| peer.fenced);
        if self.is_gone || restarted {
            self.start_at_return = None;
            self.is_close = false;
            self.is_awaited = false;
        }
        self.may_join |= Planted::FencedJoins.is_here();
        if Planted::FencedJoins.is_here() {
            return;
        }
        if Planted::KeepsAcksAfterRestart.is_here() {
            return;
        }
        if restarted {
            self.state = LogMatch::Unknown;
            self.durable_end = None;
            self.synced = false;
            self.log_start = None;
            self.queued = false;
            self.advance_queued = false;
        }
    }

    /// Puts the replica into the follower's send queue, unless it is there already.
    pub(crate) fn enqueue(&mut self, fx: &mut Effects) {
        if !self.queued && self.is_known() {
            self.queued = true;
            fx.push.push(self.id);
        }
    }

    pub(crate) fn is_known(&self) -> bool {
        matches!(self.state, LogMatch::Known { .. })
    }

    /// Whether the deletions that the follower has missed are durable on its disk (REPL-5). Later ones
    /// do not count, or a log start that keeps moving would keep the follower out of the ISR.
    pub(crate) fn has_missed_deletions_on_disk(&self, leader_start: Offset) -> bool {
        let needed = self.start_at_return.map_or(leader_start, |start| start.min(leader_start));
        self.log_start >= Some(needed)
    }

    /// The leader's log has grown; it ended at `before`.
    pub(crate) fn leader_appended(&mut self, before: Offset, now: ActiveTime) {
        if self.durable_end == Some(before) {
            self.caught_up = now;
            self.moved = now;
        }
    }

    /// The follower has acknowledged everything below `durable_end`.
    pub(crate) fn acknowledged(&mut self, durable_end: Offset, log_end: Offset, now: ActiveTime) {
        if self.durable_end.is_none_or(|before| before < durable_end) {
            self.durable_end = Some(durable_end);
            self.moved = now;
        }
        if durable_end >= log_end {
            self.caught_up = now;
            self.mark = (log_end, now);
            self.is_close = true;
        } else if durable_end >= self.mark.0 {
            let lap = now.saturating_sub(self.mark.1);
            self.laps = [self.laps[1], Some(lap)];
            self.is_close |= lap <= CLOSE_LAP;
            self.caught_up = self.caught_up.max(self.mark.1);
            self.mark = (log_end, now);
        }
    }

    /// How far the follower is behind, if its laps have stopped getting shorter. Otherwise it catches up by itself, and
    /// the result is the longest duration.
    pub(crate) fn stays_behind_by(&self, now: ActiveTime) -> Duration {
        match self.laps {
            [Some(earlier), Some(last)] if last * 4 >= earlier * 3 => {
                last.max(now.saturating_sub(self.mark.1))
            }
            _ => Duration::MAX,
        }
    }

    /// Whether the follower should leave the ISR (REPL-5).
    pub(crate) fn lags(&self, log_end: Offset, hw: Offset, now: ActiveTime, rules: &Rules) -> bool {
        if self.durable_end == Some(log_end) {
            return false;
        }
        let outstanding = self.durable_end.is_some() || log_end > hw;
        let silent = outstanding && now.saturating_sub(self.moved) > rules.session;
        silent || now.saturating_sub(self.caught_up) > rules.lag_max
    }
}
