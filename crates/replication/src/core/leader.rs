//! The leader side: REPL-1 to REPL-5.

use millrace_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, Planted, Tier};

use super::isr::Request;
use super::message::{
    Ack, Join, LeaderOffsets, MessageHeader, MessageToFollower, Refusal, RefusalReason, StreamId,
    Truncate,
};
use super::{
    ActiveTime, Core, Effects, Job, Leadership, LogBounds, LogMatch, LogView, Progress, RoleState,
    View, tiers,
};

/// The phase of a leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The log is being made durable.
    Preparing,
    /// The leader takes requests, unless it is unverified.
    Prepared,
}

#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(crate) struct Leader {
    /// The leadership as the newest image shows it, with the committed ISR.
    pub(crate) image: Leadership,
    /// The log end when the leadership began.
    pub(crate) epoch_start: Offset,
    pub(crate) phase: Phase,
    /// Brokers whose addition was requested at this partition epoch and may still be granted
    /// (REPL-3).
    pub(crate) pending: Vec<BrokerId>,
    pub(crate) request: Request,
    /// The log end when the partition was changed to fsync, until the controller knows that the ISR
    /// has synced everything below it.
    pub(crate) unconfirmed: Option<Offset>,
    pub(crate) followers: Vec<Progress>,
}

/// What to send to a follower next: the offsets, and the batches of a range that may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub header: MessageHeader,
    pub offsets: LeaderOffsets,
    /// The first offset that was not sent yet. Call [`Core::sent`] before batches are sent.
    pub from: Offset,
    /// The log end.
    pub upper: Offset,
}

impl Leader {
    fn track_followers(&mut self, me: BrokerId, view: &View, log_end: Offset, now: ActiveTime) {
        let replicas = &self.image.replicas;
        self.followers.retain(|follower| replicas.contains(&follower.id));
        for id in replicas {
            if *id != me && self.followers.iter().all(|follower| follower.id != *id) {
                let mut progress = Progress::new(*id, log_end, now);
                progress.apply_view(view);
                self.followers.push(progress);
            }
        }
    }

    pub(crate) fn follower(&self, id: BrokerId) -> Option<&Progress> {
        self.followers.iter().find(|follower| follower.id == id)
    }

    pub(super) fn follower_mut(&mut self, id: BrokerId) -> Option<&mut Progress> {
        self.followers.iter_mut().find(|follower| follower.id == id)
    }

    /// The committed ISR and every broker whose addition may still be granted (REPL-3).
    pub(crate) fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> {
        self.image.isr.iter().chain(&self.pending).copied()
    }

    pub(crate) fn validate(&self, me: BrokerId, bounds: &LogBounds) {
        assert!(self.image.isr.contains(&me), "a leader outside its ISR");
        assert!(self.epoch_start <= bounds.log_end, "a leader's log became shorter");
        for id in &self.pending {
            assert!(!self.image.isr.contains(id), "an addition that was granted is still pending");
        }
        for follower in &self.followers {
            if let LogMatch::Known { sent_end, .. } = follower.state {
                assert!(sent_end <= bounds.log_end, "sent offsets beyond the log end");
            }
        }
    }
}

impl Core {
    /// Begins a leadership (REPL-1).
    pub(super) fn lead(
        &mut self,
        lead: Leadership,
        log: &dyn LogView,
        now: ActiveTime,
        fx: &mut Effects,
    ) {
        self.refresh_bounds(log);
        let log_end = self.bounds.log_end;
        let additions = self.additions.take().unwrap_or_default();
        let mut leader = Leader {
            epoch_start: log_end,
            phase: Phase::Preparing,
            pending: additions.at(lead.partition_epoch).to_vec(),
            request: Request::None(ActiveTime::ZERO),
            unconfirmed: lead.confirm_fsync.then_some(log_end),
            followers: Vec::new(),
            image: lead,
        };
        leader.track_followers(self.me, &self.view, log_end, now);
        let epoch = leader.image.epoch;
        self.become_state(RoleState::Leader(Box::new(leader)), fx);
        if self.epoch() == epoch {
            fx.start_epoch = Some(epoch);
            fx.job = Some(Job::MakeDurable(epoch));
        }
    }

    /// The log of a new leader is durable, so it takes requests.
    pub(super) fn serve(
        &mut self,
        epoch: LeaderEpoch,
        log: &dyn LogView,
        now: ActiveTime,
        fx: &mut Effects,
    ) {
        let RoleState::Leader(leader) = &mut self.state else {
            return;
        };
        if leader.image.epoch == epoch && leader.phase == Phase::Preparing {
            leader.phase = Phase::Prepared;
            self.refresh_bounds(log);
            fx.role_changed = true;
            self.move_high_watermark(fx);
            self.ask_for_isr(now, fx);
        }
    }

    /// A newer image of the same leadership. The committed ISR follows the partition epoch
    /// (REPL-3).
    pub(super) fn update_leadership(
        &mut self,
        lead: Leadership,
        now: ActiveTime,
        fx: &mut Effects,
    ) {
        let log_end = self.bounds.log_end;
        let RoleState::Leader(leader) = &mut self.state else {
            return;
        };
        leader.image.min_isr = lead.min_isr;
        leader.unconfirmed = lead.confirm_fsync.then_some(leader.unconfirmed.unwrap_or(log_end));
        if lead.partition_epoch > leader.image.partition_epoch {
            fx.role_changed |= leader.image.is_unverified != lead.is_unverified;
            fx.low_watermark_moved |= leader.image.isr.len() == 1;
            leader.image = lead;
            // Requests of the older partition epoch cannot be granted any more.
            leader.pending.clear();
            leader.request = Request::None(now);
            leader.track_followers(self.me, &self.view, log_end, now);
        }
        self.move_high_watermark(fx);
        self.ask_for_isr(now, fx);
    }

    pub(super) fn leader_log_moved(&mut self, old: LogBounds, now: ActiveTime, fx: &mut Effects) {
        let RoleState::Leader(leader) = &mut self.state else {
            return;
        };
        let awaits_fsync = leader.unconfirmed.is_some();
        for follower in &mut leader.followers {
            if self.bounds.log_end != old.log_end {
                follower.leader_appended(old.log_end, now);
                follower.enqueue(fx);
            } else if self.bounds.log_start != old.log_start {
                follower.enqueue(fx);
            }
        }
        if self.bounds.durable_end != old.durable_end {
            self.move_high_watermark(fx);
        }
        if awaits_fsync {
            self.ask_for_isr(now, fx);
        }
    }

    /// A follower joins with its log (REPL-2).
    pub fn join(&mut self, from: BrokerId, join: Join, log: &dyn LogView, fx: &mut Effects) {
        let MessageHeader { stream, broker_epoch, epoch, round } = join.header;
        let image = self.state.leader().map(|leader| &leader.image);
        let is_admitted = image.is_some_and(|image| image.admits(from));
        let is_unverified = image.is_some_and(|image| image.is_unverified);
        let later_start = self.later_start_of(&join);
        let Some(follower) = self.state.progress(epoch, from).filter(|_| is_admitted) else {
            return self.refuse(from, stream, RefusalReason::WrongEpoch, fx);
        };
        if follower.broker_epoch != Some(broker_epoch) {
            return self.refuse(from, stream, RefusalReason::WrongIncarnation, fx);
        }
        // A newer join of the same process has arrived before this one.
        if let LogMatch::Known { stream: known_stream, round: known_round, .. } = follower.state
            && (known_stream, known_round) >= (stream, round)
        {
            return;
        }
        follower.queued = false;
        follower.advance_queued = false;
        if let Some(truncate) = find_divergence(&join, log, self.tier.as_deref()) {
            follower.state = LogMatch::Diverged;
            let leader = Some(self.describe_log(log, is_unverified));
            let truncate = Truncate { leader, ..truncate };
            fx.to_follower = Some((from, MessageToFollower::Truncate(join.header, truncate)));
        } else {
            follower.state =
                LogMatch::Known { stream, round, sent_end: join.log_end, answered: false };
            follower.enqueue(fx);
            fx.log_start = later_start;
        }
        self.validate();
    }

    fn refuse(&self, to: BrokerId, stream: StreamId, why: RefusalReason, fx: &mut Effects) {
        let refusal = Refusal { why, epoch: self.epoch() };
        fx.to_follower = Some((to, MessageToFollower::Refusal(stream, refusal)));
    }

    /// A follower acknowledges records (REPL-2, REPL-3 and REPL-5).
    pub fn ack(&mut self, from: BrokerId, ack: Ack, now: ActiveTime, fx: &mut Effects) {
        let log_end = self.bounds.log_end;
        let log_start = self.log_start();
        let Some(follower) = self.state.progress(ack.epoch, from) else {
            return;
        };
        let mut current = follower.broker_epoch == Some(ack.broker_epoch);
        current |= Planted::FencedJoins.is_here();
        if !current || !follower.is_known() || ack.durable_end > log_end {
            return;
        }
        follower.synced = ack.synced;
        if !follower.is_gone {
            follower.start_at_return.get_or_insert(log_start);
        }
        if follower.log_start < Some(ack.log_start) {
            follower.log_start = Some(ack.log_start);
            fx.low_watermark_moved = true;
        }
        follower.acknowledged(ack.durable_end, log_end, now);
        self.move_high_watermark(fx);
        let RoleState::Leader(leader) = &self.state else {
            return;
        };
        if !leader.image.isr.contains(&from) || leader.unconfirmed.is_some() {
            self.ask_for_isr(now, fx);
        }
        self.validate();
    }

    /// A follower has refused a message. It gets nothing until it joins again.
    pub fn follower_refused(&mut self, from: BrokerId, epoch: LeaderEpoch) {
        if let Some(follower) = self.state.progress(epoch, from) {
            follower.state = LogMatch::Unknown;
            follower.queued = false;
        }
    }

    /// The log does not hold what the follower needs next. The follower joins again, and begins its
    /// log anew (REPL-9).
    pub fn out_of_range(&mut self, to: BrokerId, stream: StreamId, fx: &mut Effects) {
        self.follower_refused(to, self.epoch());
        self.refuse(to, stream, RefusalReason::WrongEpoch, fx);
    }

    /// What to send next to a follower on the stream `asking`. The number alone does not identify a
    /// stream: a restarted follower counts from the beginning, and may connect before this leader's
    /// image shows its new broker epoch.
    pub fn next_for(
        &mut self,
        to: BrokerId,
        asking_epoch: BrokerEpoch,
        asking: StreamId,
    ) -> Option<Outgoing> {
        let epoch = self.epoch();
        let offsets = self.offsets();
        let upper = self.bounds.log_end;
        let follower = self.state.progress(epoch, to)?;
        let broker_epoch = follower.broker_epoch?;
        let LogMatch::Known { stream, round, sent_end, ref mut answered } = follower.state else {
            return None;
        };
        if broker_epoch != asking_epoch || stream != asking {
            return None;
        }
        follower.advance_queued = false;
        // With batches, the replica stays queued until `sent` knows whether there are more.
        follower.queued = sent_end < upper;
        if !follower.queued {
            if *answered && follower.last_sent == Some(offsets) {
                return None;
            }
            *answered = true;
        }
        follower.last_sent = Some(offsets);
        let header = MessageHeader { stream, broker_epoch, epoch, round };
        Some(Outgoing { header, offsets, from: sent_end, upper })
    }

    /// Drops the queued advance for a follower if it is queued for batches too, which carry the same
    /// offsets. Returns whether it did.
    pub fn leave_advance_to_batches(&mut self, to: BrokerId) -> bool {
        let epoch = self.epoch();
        let queued = self.state.progress(epoch, to).filter(|follower| follower.queued);
        queued.map(|follower| follower.advance_queued = false).is_some()
    }

    /// Notes that batches up to `end` are about to be sent, and returns whether there is more to
    /// send. `None` if they must be dropped, because the leadership or the stream has changed since
    /// they were read.
    pub fn sent(&mut self, to: BrokerId, header: MessageHeader, end: Offset) -> Option<bool> {
        let offsets = self.offsets();
        let follower = self.state.progress(header.epoch, to)?;
        let LogMatch::Known { stream, round, sent_end, answered } = &mut follower.state else {
            return None;
        };
        if (*stream, *round) != (header.stream, header.round) || end <= *sent_end {
            return None;
        }
        *sent_end = end;
        *answered = true;
        follower.queued = end < self.bounds.log_end || follower.last_sent != Some(offsets);
        Some(follower.queued)
    }

    /// Whether [`Core::ask_for_isr`] must be called regularly, because time alone can change
    /// something: a follower may lag for too long, a caller may give up, or a request is due later.
    pub fn needs_tick(&self, now: ActiveTime) -> bool {
        let RoleState::Leader(leader) = &self.state else {
            return false;
        };
        let lacks_records = |f: &Progress| f.durable_end != Some(self.bounds.log_end);
        let counts = |f: &Progress| f.may_join || leader.image.isr.contains(&f.id);
        matches!(leader.request, Request::None(from) if from > now)
            || leader.unconfirmed.is_some()
            || self.high_watermark != self.bounds.log_end
            || leader.followers.iter().any(|f| (lacks_records(f) && counts(f)) || f.needs_survey())
    }

    /// Whether the follower has acknowledged everything that was sent to it.
    pub fn has_acknowledged_all_sent(&self, id: BrokerId) -> bool {
        let RoleState::Leader(leader) = &self.state else {
            return true;
        };
        leader.follower(id).is_none_or(|follower| match follower.state {
            // A follower acknowledges nothing before its join is answered (REPL-8).
            LogMatch::Known { answered: false, .. } => true,
            LogMatch::Known { sent_end, .. } => follower.durable_end >= Some(sent_end),
            _ => true,
        })
    }

    /// The offset before which no live replica has records (Kafka method
    /// `Partition.lowWatermarkIfLeader`). `None` on a broker that does not lead, and until every
    /// live replica has reported its log start. Also while the leader is alone in an ISR that needs two members,
    /// since one disk may forget a deletion (REPL-29).
    pub fn low_watermark(&self, log: &dyn LogView) -> Option<Offset> {
        let leader = self.state.leader()?;
        if leader.image.isr.len() == 1 && leader.image.min_isr > 1 {
            return None;
        }
        let mut live = leader.followers.iter().filter(|follower| !follower.is_gone);
        let own = log.durable_log_start();
        let own = self.tier().map_or(own, |tier| own.min(tier.log_start(own)));
        live.try_fold(own, |low, follower| Some(low.min(follower.log_start?)))
    }

    pub(super) fn offsets(&self) -> LeaderOffsets {
        LeaderOffsets { high_watermark: self.high_watermark, log_start: self.log_start() }
    }

    /// Where the leadership began, once the replica serves and everything before that is committed.
    pub fn committed_epoch_start(&self) -> Option<Offset> {
        self.serving()?;
        Some(self.state.leader()?.epoch_start).filter(|start| *start <= self.high_watermark)
    }

    /// The leader epoch in which the replica takes requests (REPL-1 and REPL-27).
    pub fn serving(&self) -> Option<LeaderEpoch> {
        let leader = self.state.leader()?;
        (self.is_prepared() && !leader.image.is_unverified).then_some(leader.image.epoch)
    }

    /// Whether the replica leads with a durable log, by an image of its own registration (REPL-1).
    pub(super) fn is_prepared(&self) -> bool {
        let is_durable = self.state.leader().is_some_and(|leader| leader.phase == Phase::Prepared);
        is_durable && self.view.shows(self.me)
    }
}

/// Where the follower must truncate its log; `None` if that is a prefix of the leader's.
fn find_divergence(join: &Join, log: &dyn LogView, tier: Option<&Tier>) -> Option<Truncate> {
    if Planted::NoDivergenceCheck.is_here() && join.log_end <= log.bounds().log_end {
        return None;
    }
    let LogBounds { log_start, log_end, .. } = log.bounds();
    let is_tiered = tier.is_some_and(|tier| !tier.is_empty() && tier.end >= log_start);
    let restart = Truncate { is_tiered, ..Truncate::restart_at(log_start) };
    if join.log_end < log_start {
        return Some(restart);
    }
    if join.last_epoch == LeaderEpoch::NONE {
        let empty = join.log_end == join.log_start;
        return if empty && join.log_end <= log_end { None } else { Some(restart) };
    }
    let (epoch, end) = tiers::end_offset_for(join.last_epoch, log, tier);
    if epoch == LeaderEpoch::NONE {
        return Some(restart);
    }
    let is_prefix = epoch == join.last_epoch && join.log_end <= end;
    (!is_prefix).then_some(Truncate { epoch, end, ..restart })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use millrace_model::{PartitionId, TopicId, Uuid};

    use super::*;
    use crate::core::{Assignment, PeerView, Rules};

    /// A log of so many records, all durable.
    struct Records(i64);

    impl LogView for Records {
        fn bounds(&self) -> LogBounds {
            LogBounds {
                log_start: Offset::ZERO,
                log_end: Offset(self.0),
                durable_end: Offset(self.0),
            }
        }

        fn last_epoch(&self) -> LeaderEpoch {
            LeaderEpoch(3)
        }

        fn end_offset_for(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
            if epoch < LeaderEpoch(3) {
                return (LeaderEpoch::NONE, Offset::ZERO);
            }
            (LeaderEpoch(3), Offset(self.0))
        }
    }

    const FOLLOWER: BrokerId = BrokerId(2);
    const LATER: ActiveTime = Duration::from_secs(1);

    fn peer(epoch: i64) -> PeerView {
        PeerView { epoch: BrokerEpoch(epoch), ..PeerView::default() }
    }

    /// Broker 1 leads, broker 2 is in sync, and both logs are empty.
    fn leader() -> Core {
        let view = View {
            own_epoch: Some(BrokerEpoch(11)),
            brokers: [(BrokerId(1), peer(11)), (FOLLOWER, peer(12))].into(),
            ..View::default()
        };
        let id = PartitionId { topic: TopicId(Uuid([1; 16])), index: 0 };
        let mut core = Core::new(id, BrokerId(1), Rules::default(), Arc::new(view));
        let log = Records(0);
        let now = ActiveTime::ZERO;
        let mut fx = Effects::default();
        core.opened(&log, Offset::ZERO, now, &mut fx);
        let lead = Leadership {
            epoch: LeaderEpoch(3),
            replicas: vec![BrokerId(1), FOLLOWER],
            isr: vec![BrokerId(1), FOLLOWER],
            min_isr: 1,
            ..Leadership::default()
        };
        core.assign(Assignment::Lead(lead), &log, now, &mut fx);
        core.job_done(Job::MakeDurable(LeaderEpoch(3)), &log, now, &mut fx);
        let join = Join {
            header: MessageHeader {
                stream: StreamId(7),
                broker_epoch: BrokerEpoch(12),
                epoch: LeaderEpoch(3),
                round: 1,
            },
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            last_epoch: LeaderEpoch::NONE,
        };
        core.join(FOLLOWER, join, &log, &mut fx);
        acknowledge(&mut core, 0);
        core
    }

    fn acknowledge(core: &mut Core, end: i64) {
        let ack = Ack {
            broker_epoch: BrokerEpoch(12),
            epoch: LeaderEpoch(3),
            durable_end: Offset(end),
            log_start: Offset::ZERO,
            synced: true,
        };
        core.ack(FOLLOWER, ack, LATER, &mut Effects::default());
    }

    #[test]
    fn a_restarted_follower_gets_nothing_that_its_former_process_asked_for() {
        let mut core = leader();
        core.log_moved(&Records(1), LATER, &mut Effects::default());
        let next = core.next_for(FOLLOWER, BrokerEpoch(13), StreamId(7));
        assert_eq!(next, None, "its log may be another one");
        let next = core.next_for(FOLLOWER, BrokerEpoch(12), StreamId(7));
        assert!(next.is_some_and(|next| next.from < next.upper), "{next:?}");
    }

    #[test]
    fn no_acknowledgement_is_awaited_from_a_follower_whose_join_is_not_answered() {
        let mut core = leader();
        core.log_moved(&Records(3), LATER, &mut Effects::default());
        let stream = StreamId(7);
        let broker_epoch = BrokerEpoch(12);
        let header = MessageHeader { stream, broker_epoch, epoch: LeaderEpoch(3), round: 2 };
        let join =
            Join { header, log_start: Offset::ZERO, log_end: Offset(2), last_epoch: header.epoch };
        core.join(FOLLOWER, join, &Records(3), &mut Effects::default());
        assert!(core.has_acknowledged_all_sent(FOLLOWER));
        core.sent(FOLLOWER, header, Offset(3));
        assert!(!core.has_acknowledged_all_sent(FOLLOWER));
    }

    #[test]
    fn a_follower_enters_the_isr_when_the_log_start_that_it_missed_is_durable() {
        let mut core = leader();
        core.log_moved(&Records(30), LATER, &mut Effects::default());
        let mut view = (*core.view).clone();
        view.brokers.insert(FOLLOWER, PeerView { fenced: true, ..peer(12) });
        let RoleState::Leader(leader) = &mut core.state else { panic!("it leads") };
        leader.image.isr = vec![BrokerId(1)];
        leader.followers[0].apply_view(&view);
        leader.followers[0].apply_view(&core.view);
        let is_added = [(16, 9), (20, 15), (25, 16)].map(|(leader_start, follower_start)| {
            core.bounds.log_start = Offset(leader_start);
            let ack = Ack {
                broker_epoch: BrokerEpoch(12),
                epoch: LeaderEpoch(3),
                durable_end: Offset(30),
                log_start: Offset(follower_start),
                synced: true,
            };
            let mut fx = Effects::default();
            core.ack(FOLLOWER, ack, LATER, &mut fx);
            fx.isr.is_some()
        });
        assert_eq!(is_added, [false, false, true]);
    }

    #[test]
    fn ticks_are_needed_while_a_follower_lacks_records() {
        let mut core = leader();
        assert!(!core.needs_tick(LATER), "the follower has everything");
        core.log_moved(&Records(1), LATER, &mut Effects::default());
        assert!(core.needs_tick(LATER), "the follower may lag for too long");
        acknowledge(&mut core, 1);
        assert!(!core.needs_tick(LATER));
    }

    #[test]
    fn ticks_are_needed_until_a_refused_request_is_repeated() {
        let mut core = leader();
        core.log_moved(&Records(1), LATER, &mut Effects::default());
        let late = LATER * 100;
        let mut fx = Effects::default();
        core.ask_for_isr(late, &mut fx);
        let request = fx.isr.expect("the silent follower should leave the ISR");
        acknowledge(&mut core, 1);
        core.isr_answered(&request, false, late, &mut Effects::default());
        assert!(core.needs_tick(late));
        assert!(!core.needs_tick(late + LATER * 100));
    }
}
