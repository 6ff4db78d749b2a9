//! Repair of a log that is damaged on its disk.
//!
//! The broker reports the damage to the controller. If another member of ISR or ELR can lead, the
//! controller removes the damaged replica from both and begins a new leadership. The new leader
//! does not know the replica's log yet, and requests of the former leader cannot bring the replica
//! back into the ISR. So the replica truncates its log where the damaged segment begins, before it joins,
//! and fetches the rest again. The last member of an ISR keeps its log and serves what is intact.

use millrace_model::{BrokerId, Durability, LeaderEpoch, Offset, Planted};

use super::{ActiveTime, Assignment, Core, Effects, Following, Job, LogView, Role, RoleState};

impl Core {
    /// Truncates a damaged log, if the replica need not keep it.
    pub(super) fn repair(&mut self, log: &dyn LogView, fx: &mut Effects) {
        let RoleState::Follower(follower) = &self.state else {
            return;
        };
        let mut unknown_to_leader = !follower.joined;
        unknown_to_leader |= Planted::RepairsInSameEpoch.is_here();
        let can_be_refetched = Assignment::Follow(follower.image).can_be_refetched();
        if !can_be_refetched || !unknown_to_leader || self.job.is_some() {
            return;
        }
        if let Some(damaged) = log.repair_from() {
            self.start_job(Job::Cut(damaged.max(log.bounds().log_start)), fx);
        }
    }

    /// Whether a leader's order to cut at `to` must wait for the repair. The cut may remove the only sign of the
    /// damage, or more than was ordered, while the leader counts on this log.
    pub(super) fn must_repair_before_cut(&self, to: Offset, log: &dyn LogView) -> bool {
        to > self.bounds.log_start && log.repair_from().is_some_and(|from| from <= to)
    }

    /// A [`Job::Cut`] has met damage, and has left the log as it was.
    pub fn cut_refused(&mut self, log: &dyn LogView, now: ActiveTime, fx: &mut Effects) {
        assert!(matches!(self.job, Some(Job::Cut(_))), "only a cut is refused");
        self.job = None;
        self.take_waiting(log, now, fx);
        self.rejoin_after_cut(log, fx);
        self.validate();
    }

    /// The leader epoch in which to report this log as damaged, if it is.
    pub fn needs_replacement(&self, log: &dyn LogView) -> Option<LeaderEpoch> {
        let has_role = matches!(self.role(), Role::Leader { .. } | Role::Follower(_));
        (has_role && self.job.is_none() && log.damaged_from().is_some()).then(|| self.epoch())
    }

    /// Whether a leader may count on the log that this replica had while it was dormant. The replica
    /// must then report damage, and wait for a new leadership before it drops records (REPL-18).
    pub fn is_known_to_leader_of(&self, assignment: &Assignment) -> bool {
        assignment.epoch() <= self.woke_in
    }

    /// The assignment of a replica that has failed, while it is in ISR or ELR.
    pub fn failed_while_eligible(&self) -> Option<&Assignment> {
        let assignment = self.waiting.as_ref().filter(|_| self.role() == Role::Offline)?;
        let has_left =
            matches!(assignment, Assignment::Follow(Following { in_isr_or_elr: false, .. }));
        (!has_left).then_some(assignment)
    }

    /// The assignment of a replica whose log is not open yet.
    pub fn assignment_before_open(&self) -> Option<&Assignment> {
        let current = self.view.shows(self.me);
        self.waiting.as_ref().filter(|_| current && self.job == Some(Job::Open))
    }
}

impl Assignment {
    /// Whether the replica can fetch its whole log from a leader, and need not keep its own.
    pub fn can_be_refetched(&self) -> bool {
        matches!(self, Assignment::Follow(Following { leader: Some(_), in_isr_or_elr: false, .. }))
    }

    /// Whether the replica is in ISR or ELR, and may not be their only member. A follower does not know the others.
    pub fn may_have_eligible_peer(&self, me: BrokerId) -> bool {
        match self {
            Assignment::Lead(lead) => lead.has_possible_successor(me),
            Assignment::Follow(following) => following.in_isr_or_elr,
        }
    }

    /// Whether other replicas may hold committed records that this one lacks but is expected to
    /// have. A replica outside ISR and ELR may have them too. It counts only under fsync: without
    /// it every power cut loses records, and the last leader leads again (REPL-11).
    pub fn others_may_have_more(&self, me: BrokerId, durability: Durability) -> bool {
        match self {
            Assignment::Lead(lead) => {
                let has_other_replica = lead.replicas.iter().any(|id| *id != me);
                lead.has_possible_successor(me)
                    || (has_other_replica && durability == Durability::Fsync)
            }
            Assignment::Follow(follow) => follow.in_isr_or_elr,
        }
    }

    /// Whether the replica leads, and only an unclean election can replace it.
    pub fn is_only_eligible_leader(&self, me: BrokerId) -> bool {
        matches!(self, Assignment::Lead(lead) if !lead.has_possible_successor(me))
    }

    /// The assignment's leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epochs().0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use millrace_model::{BrokerEpoch, PartitionEpoch, PartitionId, TopicId, Uuid};

    use super::*;
    use crate::core::message::{MessageToLeader, StreamId, Truncate};
    use crate::core::{CarriedOver, Leadership, LogBounds, PeerView, Rules, View};

    /// A log of ten records, damaged from this offset on, if any.
    struct Damaged(Option<i64>);

    impl LogView for Damaged {
        fn bounds(&self) -> LogBounds {
            LogBounds { log_start: Offset::ZERO, log_end: Offset(10), durable_end: Offset(10) }
        }

        fn last_epoch(&self) -> LeaderEpoch {
            LeaderEpoch(3)
        }

        fn end_offset_for(&self, _: LeaderEpoch) -> (LeaderEpoch, Offset) {
            (LeaderEpoch(3), Offset(10))
        }

        fn damaged_from(&self) -> Option<Offset> {
            self.0.map(Offset)
        }
    }

    const SOUND: Damaged = Damaged(None);
    const DAMAGED: Damaged = Damaged(Some(4));

    struct Follower(Core);

    impl Follower {
        /// Broker 1 in the ISR. It follows broker 2 in epoch 3 by stream 7.
        fn in_sync() -> Follower {
            let peer = |epoch| PeerView { epoch: BrokerEpoch(epoch), ..PeerView::default() };
            let view = View {
                own_epoch: Some(BrokerEpoch(11)),
                brokers: [(BrokerId(1), peer(11)), (BrokerId(2), peer(12))].into(),
                ..View::default()
            };
            let id = PartitionId { topic: TopicId(Uuid([1; 16])), index: 0 };
            let mut core = Core::new(id, BrokerId(1), Rules::default(), Arc::new(view));
            let mut fx = Effects::default();
            core.opened(&SOUND, Offset::ZERO, Duration::ZERO, &mut fx);
            let mut follower = Follower(core);
            follower.sees(3, true, &SOUND);
            follower.0.attach(BrokerId(2), StreamId(7), &SOUND, &mut fx);
            assert!(matches!(fx.to_leader, Some((_, MessageToLeader::Join(_)))));
            follower
        }

        /// Applies an image of this epoch and returns the resulting job.
        fn sees(&mut self, epoch: i32, in_isr_or_elr: bool, log: &Damaged) -> Option<Job> {
            let mut fx = Effects::default();
            let follow = Following {
                leader: Some(BrokerId(2)),
                epoch: LeaderEpoch(epoch),
                partition_epoch: PartitionEpoch(epoch),
                in_isr_or_elr,
                in_isr: in_isr_or_elr,
            };
            self.0.assign(Assignment::Follow(follow), log, Duration::ZERO, &mut fx);
            fx.job
        }
    }

    #[test]
    fn a_damaged_log_is_truncated_in_a_new_epoch_outside_the_isr_before_it_joins() {
        let mut follower = Follower::in_sync();
        assert_eq!(follower.0.needs_replacement(&SOUND), None);
        assert_eq!(follower.0.needs_replacement(&DAMAGED), Some(LeaderEpoch(3)));
        // In the same epoch the leader may be about to bring it back into the ISR.
        assert_eq!(follower.sees(3, false, &DAMAGED), None);
        assert_eq!(follower.sees(4, false, &DAMAGED), Some(Job::Cut(Offset(4))));
        let mut fx = Effects::default();
        follower.0.attach(BrokerId(2), StreamId(8), &DAMAGED, &mut fx);
        assert!(fx.to_leader.is_none(), "it joins when the log is truncated");
    }

    #[test]
    fn a_member_that_is_told_to_cut_behind_its_damage_waits_for_its_repair() {
        let truncate = Truncate {
            epoch: LeaderEpoch(3),
            end: Offset(7),
            ..Truncate::restart_at(Offset::ZERO)
        };
        let mut follower = Follower::in_sync();
        let mut fx = Effects::default();
        follower.0.truncate(truncate, &SOUND, &mut fx);
        assert_eq!(fx.job, Some(Job::Cut(Offset(7))));

        let mut fx = Effects::default();
        follower.0.cut_refused(&DAMAGED, Duration::ZERO, &mut fx);
        follower.0.truncate(truncate, &DAMAGED, &mut fx);
        assert!(fx.job.is_none() && fx.retry_join);
        assert_eq!(follower.0.needs_replacement(&DAMAGED), Some(LeaderEpoch(3)));
        assert_eq!(follower.sees(4, false, &DAMAGED), Some(Job::Cut(Offset(4))));
    }

    /// The leader may have compared its row, and be about to bring it back into the ISR (REPL-18).
    #[test]
    fn a_damaged_log_is_kept_in_the_epoch_in_which_it_wakes() {
        let Core { id, me, rules, view, .. } = Follower::in_sync().0;
        let follow = Following {
            leader: Some(BrokerId(2)),
            epoch: LeaderEpoch(4),
            partition_epoch: PartitionEpoch(4),
            in_isr_or_elr: false,
            in_isr: false,
        };
        let assignment = Assignment::Follow(follow);
        let mut core = Core::woken(id, me, rules, view, assignment, CarriedOver::default());
        let mut fx = Effects::default();
        core.opened(&DAMAGED, Offset(10), Duration::ZERO, &mut fx);
        assert_eq!(fx.job, None);
        assert_eq!(core.needs_replacement(&DAMAGED), Some(LeaderEpoch(4)));
        assert_eq!(Follower(core).sees(5, false, &DAMAGED), Some(Job::Cut(Offset(4))));
    }

    #[test]
    fn only_the_last_copy_leads_without_committed_records() {
        let lead = |replicas: &[i32], isr: &[i32], elr: &[i32], durability| {
            let [replicas, isr, elr] =
                [replicas, isr, elr].map(|ids| ids.iter().copied().map(BrokerId).collect());
            let lead = Leadership { replicas, isr, elr, ..Leadership::default() };
            Assignment::Lead(lead).others_may_have_more(BrokerId(1), durability)
        };
        for durability in [Durability::Fsync, Durability::PageCache] {
            assert!(lead(&[1, 2], &[1, 2], &[], durability));
            assert!(lead(&[1, 2], &[1], &[2], durability));
            assert!(!lead(&[1], &[1], &[], durability));
        }
        assert!(lead(&[1, 2], &[1], &[], Durability::Fsync));
        assert!(!lead(&[1, 2], &[1], &[], Durability::PageCache));
        let follow = |in_isr_or_elr| {
            let follow = Following {
                leader: None,
                epoch: LeaderEpoch(1),
                partition_epoch: PartitionEpoch(1),
                in_isr_or_elr,
                in_isr: in_isr_or_elr,
            };
            Assignment::Follow(follow).others_may_have_more(BrokerId(1), Durability::Fsync)
        };
        assert!(follow(true) && !follow(false));
    }

    #[test]
    fn a_damaged_log_of_an_isr_member_is_kept() {
        let mut follower = Follower::in_sync();
        assert_eq!(follower.sees(4, true, &DAMAGED), None);
        let mut fx = Effects::default();
        follower.0.attach(BrokerId(2), StreamId(8), &DAMAGED, &mut fx);
        assert!(fx.job.is_none() && matches!(fx.to_leader, Some((_, MessageToLeader::Join(_)))));
    }
}
