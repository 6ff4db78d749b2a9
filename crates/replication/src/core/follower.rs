//! The follower side: REPL-6 to REPL-9.

use millrace_model::{BrokerId, LeaderEpoch, Offset, Planted};

use super::message::{
    Ack, Join, LeaderOffsets, MessageHeader, MessageToLeader, Refusal, RefusalReason, StreamId,
    Truncate,
};
use super::{Core, Effects, Following, Job, LogBounds, LogView, RoleState};

/// What a follower has acknowledged: its durable end, whether that is synced, and its log start.
pub(crate) type Acknowledged = (Offset, bool, Offset);

/// The state of a follower towards its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// There is no stream to the leader.
    Detached,
    /// The follower has joined and waits for the answer. Until then it acknowledges nothing
    /// (REPL-8).
    Joining {
        stream: StreamId,
        /// What the follower has acknowledged on this stream before it joined again.
        acked: Option<Acknowledged>,
    },
    /// The logs match.
    Following { stream: StreamId, acked: Option<Acknowledged> },
    /// A job truncates the log. Then the follower joins again by this stream, if that is still
    /// open.
    Truncating { stream: StreamId },
}

/// A replica that follows.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(crate) struct Follower {
    /// The leadership as the newest image shows it.
    pub(crate) image: Following,
    /// Whether the follower has joined in this leader epoch, so that the leader knows its log.
    pub(crate) joined: bool,
    /// Whether the leader's high watermark was beyond this log in its last message.
    pub(crate) is_behind: bool,
    /// The tombstones and markers that the leader has dropped before this offset concern no record of this
    /// log (REPL-32).
    pub(crate) harmless_drops_end: Offset,
    pub(crate) stage: Stage,
}

impl Follower {
    /// A follower without a stream.
    pub(super) fn new(image: Following, joined: bool) -> Follower {
        let harmless_drops_end = Offset::ZERO;
        Follower { image, joined, is_behind: false, harmless_drops_end, stage: Stage::Detached }
    }
}

impl Stage {
    fn stream(self) -> Option<StreamId> {
        match self {
            Stage::Detached => None,
            Stage::Joining { stream, .. }
            | Stage::Following { stream, .. }
            | Stage::Truncating { stream } => Some(stream),
        }
    }

    pub(crate) fn validate(self, bounds: &LogBounds, job: Option<Job>) {
        if let Stage::Following { acked: Some((acked, ..)), .. } = self {
            assert!(acked <= bounds.log_end, "acknowledged offsets beyond the log end");
            assert!(job.is_none(), "a follower whose log is being changed acknowledges");
        }
    }
}

impl Core {
    /// A stream to the leader is open, and the follower joins by it, unless it has already.
    pub fn attach(
        &mut self,
        leader: BrokerId,
        stream: StreamId,
        log: &dyn LogView,
        fx: &mut Effects,
    ) {
        let RoleState::Follower(follower) = &self.state else {
            return;
        };
        if follower.image.leader != Some(leader) || follower.stage.stream() >= Some(stream) {
            return;
        }
        if Planted::TruncateToHighWatermark.is_here() && self.job.is_none() {
            self.refresh_bounds(log);
            if self.high_watermark < self.bounds.log_end {
                self.start_job(Job::Cut(self.high_watermark), fx);
            }
        }
        self.repair(log, fx);
        if self.job.is_some() {
            // The follower joins when the job has ended.
            self.set_stage(Stage::Truncating { stream });
        } else {
            self.send_join(stream, None, log, fx);
        }
    }

    /// The stream has ended.
    pub fn detach(&mut self, stream: StreamId) {
        if self.stage().stream() == Some(stream) {
            self.set_stage(Stage::Detached);
        }
    }

    /// Joins again by the same stream, after a refusal or a gap.
    pub fn retry_join(&mut self, log: &dyn LogView, fx: &mut Effects) {
        if let (Stage::Joining { stream, acked }, None) = (self.stage(), self.job) {
            self.send_join(stream, acked, log, fx);
        }
    }

    /// Applies a `Wake`: the leader does not know this log, so the follower joins again, unless it is
    /// joining already (REPL-19).
    pub fn leader_woke(
        &mut self,
        leader: BrokerId,
        epoch: LeaderEpoch,
        log: &dyn LogView,
        fx: &mut Effects,
    ) {
        if let Stage::Following { stream, acked } = self.stage()
            && self.following() == Some((leader, epoch))
        {
            self.send_join(stream, acked, log, fx);
        }
    }

    pub(super) fn rejoin_after_cut(&mut self, log: &dyn LogView, fx: &mut Effects) {
        if let (Stage::Truncating { stream }, None) = (self.stage(), self.job) {
            self.send_join(stream, None, log, fx);
        }
    }

    /// A job has begun to change the log. The follower joins again when it has ended.
    pub(super) fn join_after_job(&mut self) {
        if let Some(stream) = self.stage().stream() {
            self.set_stage(Stage::Truncating { stream });
        }
    }

    pub(super) fn start_job(&mut self, job: Job, fx: &mut Effects) {
        self.job = Some(job);
        fx.job = Some(job);
    }

    /// `Detached` on a replica that does not follow.
    fn stage(&self) -> Stage {
        if let RoleState::Follower(follower) = &self.state {
            follower.stage
        } else {
            Stage::Detached
        }
    }

    fn set_stage(&mut self, stage: Stage) {
        if let RoleState::Follower(follower) = &mut self.state {
            follower.stage = stage;
            follower.joined |= matches!(stage, Stage::Joining { .. });
        }
    }

    fn send_join(
        &mut self,
        stream: StreamId,
        acked: Option<Acknowledged>,
        log: &dyn LogView,
        fx: &mut Effects,
    ) {
        let Some((leader, epoch)) = self.following() else {
            return;
        };
        let Some(broker_epoch) = self.view.own_epoch else {
            return;
        };
        self.refresh_bounds(log);
        if self.may_skip_tier() {
            self.start_job(Job::RestartAtTier, fx);
            return self.set_stage(Stage::Truncating { stream });
        }
        self.rounds += 1;
        let LogBounds { log_start, log_end, .. } = self.bounds;
        self.set_stage(Stage::Joining { stream, acked });
        let header = MessageHeader { stream, broker_epoch, epoch, round: self.rounds };
        let join = Join { header, log_start, log_end, last_epoch: log.last_epoch() };
        fx.to_leader = Some((leader, MessageToLeader::Join(join)));
    }

    /// Whether a message of a leader answers this follower's newest join (REPL-6 and REPL-16). The
    /// caller must drop any other message.
    pub(crate) fn accepts(&self, from: BrokerId, header: &MessageHeader) -> bool {
        let RoleState::Follower(follower) = &self.state else {
            return false;
        };
        let mut answers_join = self.following() == Some((from, header.epoch))
            && (follower.stage.stream(), self.rounds) == (Some(header.stream), header.round);
        let mut same_broker_epoch = Some(header.broker_epoch) == self.view.own_epoch;
        answers_join |= Planted::FollowsStaleLeader.is_here();
        same_broker_epoch |= Planted::FencedJoins.is_here();
        answers_join && same_broker_epoch && self.job.is_none()
    }

    /// Whether to append the batches of an accepted message, which begin at `base`. The caller does
    /// so under the same lock, and then calls [`Core::followed`].
    pub fn may_append(&mut self, base: Offset, fx: &mut Effects) -> bool {
        if Planted::AppendsAtAnyOffset.is_here() {
            return true;
        }
        if base > self.bounds.log_end {
            // Batches in between are missing: join again, to agree on where to go on.
            self.join_later(fx);
        }
        base == self.bounds.log_end
    }

    /// The log is empty and begins within the first batch of an accepted message. It begins anew with
    /// that batch, and the follower joins again (REPL-9).
    pub fn restart_with_batch(&mut self, fx: &mut Effects) {
        if let Some(stream) = self.stage().stream() {
            self.start_job(Job::Restart(self.bounds.log_start), fx);
            self.set_stage(Stage::Truncating { stream });
        }
    }

    /// Joins again, and drops all that the leader has sent for the earlier join.
    pub(crate) fn join_later(&mut self, fx: &mut Effects) {
        if let Stage::Following { stream, acked } | Stage::Joining { stream, acked } = self.stage()
        {
            self.set_stage(Stage::Joining { stream, acked });
            // A new round makes the follower drop answers to its earlier join.
            self.rounds += 1;
            fx.retry_join = true;
        }
    }

    fn finish_joining(&mut self) {
        if let Stage::Joining { stream, acked } = self.stage() {
            self.set_stage(Stage::Following { stream, acked });
            self.has_matched = true;
        }
    }

    /// Applies the offsets of an accepted message, whose batches are appended by now. So the logs
    /// match: the follower acknowledges, and takes the high watermark over (REPL-8 and REPL-9).
    pub fn followed(&mut self, offsets: LeaderOffsets, log: &dyn LogView, fx: &mut Effects) {
        let is_answer = matches!(self.stage(), Stage::Joining { .. });
        self.finish_joining();
        self.refresh_bounds(log);
        if let RoleState::Follower(follower) = &mut self.state {
            follower.is_behind = offsets.high_watermark > self.bounds.log_end;
            self.evidence.leader_high_watermark = offsets.high_watermark;
        }
        let hint = offsets.high_watermark.min(self.bounds.log_end);
        if hint > self.high_watermark {
            self.high_watermark = hint;
            fx.high_watermark_moved = true;
        }
        // A leader that was dormant has forgotten what was acknowledged before the join.
        self.send_ack(is_answer, log, fx);
        self.validate();
    }

    /// The batches could not be appended. The follower tells the leader, and joins again later.
    pub fn append_failed(&mut self, fx: &mut Effects) {
        let Some((leader, epoch)) = self.following() else {
            return;
        };
        if let Some(stream) = self.stage().stream() {
            let refusal = Refusal { why: RefusalReason::Storage, epoch };
            fx.to_leader = Some((leader, MessageToLeader::Refusal(stream, refusal)));
        }
        self.join_later(fx);
    }

    /// Acknowledges what is durable, once the logs are known to match (REPL-8).
    pub(super) fn acknowledge(&mut self, log: &dyn LogView, fx: &mut Effects) {
        self.send_ack(false, log, fx);
    }

    /// Sends an `Ack` if it says something new, or if it `repeats`.
    pub(super) fn send_ack(&mut self, repeats: bool, log: &dyn LogView, fx: &mut Effects) {
        let Some(broker_epoch) = self.view.own_epoch else {
            return;
        };
        if Planted::AckBeforeAnswer.is_here() {
            self.finish_joining();
        }
        let Stage::Following { stream, acked } = self.stage() else {
            return;
        };
        let Some((leader, epoch)) = self.following() else {
            return;
        };
        if self.waits_for_evidence(fx) {
            return;
        }
        let mut durable_end = self.bounds.durable_end;
        if Planted::AckFromMemory.is_here() {
            durable_end = self.bounds.log_end;
        }
        let synced = log.synced();
        let log_start = log.durable_log_start();
        let is_outdated = |(end, was_synced, start): Acknowledged| {
            end < durable_end || was_synced != synced || start < log_start
        };
        if repeats || acked.is_none_or(is_outdated) {
            let acked = Some((durable_end, synced, log_start));
            self.set_stage(Stage::Following { stream, acked });
            let ack = Ack { broker_epoch, epoch, durable_end, synced, log_start };
            fx.to_leader = Some((leader, MessageToLeader::Ack(stream, ack)));
        }
    }

    /// Applies an accepted `Truncate`: cuts to the largest common point by leader epoch (REPL-7),
    /// unless this log is the better one (REPL-28).
    pub fn truncate(&mut self, truncate: Truncate, log: &dyn LogView, fx: &mut Effects) {
        // A join has one answer. Should a second one come, what was acknowledged must not be cut.
        let (stream, acked, joining) = match self.stage() {
            Stage::Joining { stream, acked } => (stream, acked, true),
            Stage::Following { stream, acked } => (stream, acked, false),
            Stage::Detached | Stage::Truncating { .. } => return,
        };
        self.refresh_bounds(log);
        let common = common_end(&truncate, log);
        let keeps = common.unwrap_or_else(|| restart_offset(&truncate, self.bounds.log_start));
        if let Some((acked, ..)) = acked.filter(|(acked, ..)| keeps < *acked) {
            // The leader counts on this log, so only a new leadership can settle the contradiction.
            fx.refused_cut = Some((keeps, acked));
            self.claim_leadership(fx);
        } else if joining && self.has_better_log(&truncate, common, log) {
            self.claim_leadership(fx);
        } else if joining && common.is_some_and(|to| self.must_repair_before_cut(to, log)) {
            self.join_later(fx);
        } else if joining
            && acked.is_none()
            && common.is_some_and(|to| self.cut_loses_keys(to, log))
        {
            self.start_job(Job::CopyAnew(self.bounds.log_start), fx);
            self.set_stage(Stage::Truncating { stream });
        } else if joining {
            let job = common.map(Job::Cut).or_else(|| self.restart_job(&truncate, keeps));
            let Some(job) = job else { return self.join_later(fx) };
            self.start_job(job, fx);
            self.set_stage(Stage::Truncating { stream });
        }
    }

    /// The leader has refused a join. The follower joins again later, unless a new image arrives
    /// first.
    pub fn leader_refused(&mut self, from: BrokerId, stream: StreamId, fx: &mut Effects) {
        let is_leader = self.following().is_some_and(|(leader, _)| leader == from);
        if is_leader && self.stage().stream() == Some(stream) {
            self.join_later(fx);
        }
    }
}

/// Where a log begins anew that has no record in common with the leader's. It may have deleted more
/// than the leader has. Those offsets were committed, so it does not go back behind them, unless an
/// unclean leader lacks them.
fn restart_offset(truncate: &Truncate, log_start: Offset) -> Offset {
    let leader_has_them = truncate.epoch != LeaderEpoch::NONE && truncate.end >= log_start;
    if leader_has_them { log_start.max(truncate.log_start) } else { truncate.log_start }
}

/// Up to where this log may equal the leader's; `None` if they have nothing in common.
fn common_end(truncate: &Truncate, log: &dyn LogView) -> Option<Offset> {
    if truncate.epoch == LeaderEpoch::NONE {
        return None;
    }
    let bounds = log.bounds();
    let (epoch, end) = log.end_offset_for(truncate.epoch);
    if epoch == LeaderEpoch::NONE {
        return None;
    }
    let own = end.min(bounds.log_end);
    // If this log has only a smaller epoch than the leader named, the next join is about that one.
    let common = if epoch == truncate.epoch { own.min(truncate.end) } else { own };
    (common >= bounds.log_start).then_some(common)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use millrace_model::{BrokerEpoch, PartitionEpoch, PartitionId, TopicId, Uuid};

    use super::*;
    use crate::core::message::MessageToFollower;
    use crate::core::{Assignment, PeerView, Rules, View};

    struct Empty;

    impl LogView for Empty {
        fn bounds(&self) -> LogBounds {
            LogBounds::default()
        }

        fn last_epoch(&self) -> LeaderEpoch {
            LeaderEpoch::NONE
        }

        fn end_offset_for(&self, _: LeaderEpoch) -> (LeaderEpoch, Offset) {
            (LeaderEpoch::NONE, Offset::ZERO)
        }
    }

    /// Broker 1, which follows broker 2 by stream 7.
    fn follower() -> Core {
        let peer = |epoch| PeerView { epoch: BrokerEpoch(epoch), ..PeerView::default() };
        let view = View {
            own_epoch: Some(BrokerEpoch(11)),
            brokers: [(BrokerId(1), peer(11)), (BrokerId(2), peer(12))].into(),
            ..View::default()
        };
        let id = PartitionId { topic: TopicId(Uuid([1; 16])), index: 0 };
        let mut core = Core::new(id, BrokerId(1), Rules::default(), Arc::new(view));
        let now = Duration::ZERO;
        let mut fx = Effects::default();
        core.opened(&Empty, Offset::ZERO, now, &mut fx);
        let follow = Following {
            leader: Some(BrokerId(2)),
            epoch: LeaderEpoch(3),
            partition_epoch: PartitionEpoch(5),
            in_isr_or_elr: true,
            in_isr: true,
        };
        core.assign(Assignment::Follow(follow), &Empty, now, &mut fx);
        core.attach(BrokerId(2), StreamId(7), &Empty, &mut fx);
        core
    }

    /// Two brokers swap roles, and the new follower learns of it first. Without an answer it would
    /// wait for ever.
    #[test]
    fn a_join_that_comes_before_the_image_is_refused() {
        let mut core = follower();
        let mut fx = Effects::default();
        let join = Join {
            header: MessageHeader {
                stream: StreamId(9),
                broker_epoch: BrokerEpoch(12),
                epoch: LeaderEpoch(4),
                round: 1,
            },
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            last_epoch: LeaderEpoch::NONE,
        };
        core.join(BrokerId(2), join, &Empty, &mut fx);
        let Some((to, MessageToFollower::Refusal(stream, _))) = fx.to_follower else {
            panic!("the join is not refused: {fx:?}");
        };
        assert_eq!((to, stream), (BrokerId(2), StreamId(9)));
        assert!(fx.to_leader.is_none());
    }

    /// A log with the offsets 77 to 85, of an epoch that the leader lacks.
    struct Trimmed;

    impl LogView for Trimmed {
        fn bounds(&self) -> LogBounds {
            LogBounds { log_start: Offset(77), log_end: Offset(86), durable_end: Offset(86) }
        }

        fn last_epoch(&self) -> LeaderEpoch {
            LeaderEpoch(2)
        }

        fn end_offset_for(&self, _: LeaderEpoch) -> (LeaderEpoch, Offset) {
            (LeaderEpoch::NONE, Offset(77))
        }
    }

    #[test]
    fn a_follower_that_has_deleted_more_than_its_leader_keeps_its_offsets() {
        for (end, restart) in [(77, 77), (60, 55)] {
            let mut fx = Effects::default();
            let truncate = Truncate {
                epoch: LeaderEpoch(1),
                end: Offset(end),
                ..Truncate::restart_at(Offset(55))
            };
            follower().truncate(truncate, &Trimmed, &mut fx);
            assert_eq!(fx.job, Some(Job::Restart(Offset(restart))));
        }
    }

    #[test]
    fn a_follower_that_cannot_append_tells_its_leader() {
        let mut core = follower();
        let mut fx = Effects::default();
        core.append_failed(&mut fx);
        let Some((to, MessageToLeader::Refusal(stream, _))) = fx.to_leader else {
            panic!("the leader gets no refusal: {fx:?}");
        };
        assert_eq!((to, stream), (BrokerId(2), StreamId(7)));
        assert!(fx.to_follower.is_none());
        assert!(fx.retry_join);
    }
}
