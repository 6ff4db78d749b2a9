//! What a core does with a log and a tier. A log is its start and the epoch of each record.

use std::time::Duration;

use millrace_model::{
    BrokerEpoch, BrokerId, ObjectName, PartitionEpoch, PartitionId, TierId, TopicId,
};

use super::*;
use crate::core::message::{Join, MessageHeader, MessageToFollower, MessageToLeader, StreamId};
use crate::core::{Following, Leadership, PeerView, Role, Rules, View};

const ME: BrokerId = BrokerId(1);
const PEER: BrokerId = BrokerId(2);
const EPOCH: LeaderEpoch = LeaderEpoch(9);
const NOW: Duration = Duration::ZERO;

struct Records(i64, &'static [i32]);

impl LogView for Records {
    fn bounds(&self) -> LogBounds {
        let log_end = Offset(self.0 + self.1.len() as i64);
        LogBounds { log_start: Offset(self.0), log_end, durable_end: log_end }
    }

    fn last_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.1.last().copied().unwrap_or(-1))
    }

    fn end_offset_for(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let known = &self.1[..self.1.partition_point(|own| *own <= epoch.get())];
        (LeaderEpoch(known.last().copied().unwrap_or(-1)), Offset(self.0 + known.len() as i64))
    }

    fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        LeaderEpoch(self.1[(offset.get() - self.0) as usize])
    }
}

/// A tier whose last record is of epoch 2.
fn tier(start: i64, end: i64) -> Tier {
    Tier {
        manifest: Some(ObjectName { epoch: LeaderEpoch(5), number: 1 }),
        start: Offset(start),
        end: Offset(end),
        end_epoch: LeaderEpoch(2),
        ..Tier::new(TierId::default())
    }
}

fn assigned(log: &Records, tier: Option<Tier>, assignment: Assignment) -> (Core, Effects) {
    let peer = PeerView { epoch: BrokerEpoch(7), ..PeerView::default() };
    let view = View {
        own_epoch: Some(peer.epoch),
        brokers: [(ME, peer), (PEER, peer)].into(),
        ..View::default()
    };
    let id = PartitionId { topic: TopicId::default(), index: 0 };
    let mut core = Core::new(id, ME, Rules::default(), Arc::new(view));
    let mut fx = Effects::default();
    core.set_tier(tier.map(Arc::new), &mut fx);
    core.opened(log, Offset::ZERO, NOW, &mut fx);
    core.assign(assignment, log, NOW, &mut fx);
    (core, fx)
}

/// The leader of an unclean election.
fn leader(log: &Records, tier: Tier) -> (Core, Effects) {
    let replicas = vec![ME, PEER];
    let lead = Leadership { epoch: EPOCH, replicas, isr: vec![ME], ..Leadership::default() };
    assigned(log, Some(tier), Assignment::Lead(Leadership { is_recovering: true, ..lead }))
}

fn follower(log: &Records, tier: Option<Tier>) -> (Core, Effects) {
    let partition_epoch = PartitionEpoch(0);
    let follow = Following {
        leader: Some(PEER),
        epoch: EPOCH,
        partition_epoch,
        in_isr_or_elr: false,
        in_isr: false,
    };
    let (mut core, mut fx) = assigned(log, tier, Assignment::Follow(follow));
    core.attach(PEER, StreamId(1), log, &mut fx);
    (core, fx)
}

fn joins(fx: &Effects) -> bool {
    matches!(fx.to_leader, Some((PEER, MessageToLeader::Join(_))))
}

/// The leader's answer to the join of a follower with this log, if it is `Truncate`.
fn answer(own: &Records, tier: Tier, follower: &Records) -> Option<Truncate> {
    let (mut core, mut fx) = leader(own, tier);
    let header =
        MessageHeader { stream: StreamId(1), broker_epoch: BrokerEpoch(7), epoch: EPOCH, round: 1 };
    let LogBounds { log_start, log_end, .. } = follower.bounds();
    let join = Join { header, log_start, log_end, last_epoch: follower.last_epoch() };
    core.join(PEER, join, own, &mut fx);
    fx.to_follower.map(|(_, message)| match message {
        MessageToFollower::Truncate(_, truncate) => truncate,
        other => panic!("the join is refused: {other:?}"),
    })
}

#[test]
fn a_leader_without_the_end_of_the_tier_restarts_before_it_leads() {
    for log in [Records(0, &[]), Records(0, &[1, 2]), Records(0, &[1, 1, 1, 1]), Records(2, &[3])] {
        let (mut core, fx) = leader(&log, tier(0, 3));
        assert_eq!((fx.job, fx.start_epoch), (Some(Job::RestartAtTier), None));
        assert_eq!(core.role(), Role::Idle);
        let mut fx = Effects::default();
        core.job_done(Job::RestartAtTier, &Records(3, &[]), NOW, &mut fx);
        assert_eq!(fx.job, Some(Job::MakeDurable(EPOCH)));
        assert_eq!((core.log_start(), core.high_watermark()), (Offset(0), Offset(3)));
        let lenient = || leader(&log, tier(0, 3)).1.job;
        let job = Planted::during(Some(Planted::TierDoesNotWin), lenient);
        assert_eq!(job, Some(Job::MakeDurable(EPOCH)));
    }
    for log in [Records(0, &[1, 2, 2]), Records(2, &[2, 4]), Records(3, &[]), Records(3, &[4])] {
        assert_eq!(leader(&log, tier(0, 3)).1.job, Some(Job::MakeDurable(EPOCH)));
    }
}

#[test]
fn a_follower_that_is_empty_or_contradicts_the_tier_restarts_before_it_joins() {
    for log in [Records(0, &[]), Records(0, &[1, 1, 1, 1])] {
        let (mut core, fx) = follower(&log, Some(tier(0, 3)));
        assert!(fx.job == Some(Job::RestartAtTier) && !joins(&fx), "{fx:?}");
        // The pointer has moved on meanwhile. The leader decides whether that matters.
        let mut fx = Effects::default();
        core.set_tier(Some(Arc::new(tier(0, 8))), &mut fx);
        core.job_done(Job::RestartAtTier, &Records(3, &[]), NOW, &mut fx);
        assert!(fx.job.is_none() && joins(&fx), "{fx:?}");
    }
    let (_, fx) = follower(&Records(0, &[1, 2]), Some(tier(0, 3)));
    assert!(fx.job.is_none() && joins(&fx), "a log that only lags is kept");
}

/// Compaction has removed the tier's last record from these logs, so an earlier epoch seems to cover it.
#[test]
fn a_log_with_a_gap_at_the_end_of_the_tier_keeps_its_later_records() {
    for log in [Records(0, &[1, 1, 1, 1, 2, 3]), Records(0, &[1, 1, 1, 1, 5])] {
        assert_eq!(leader(&log, tier(0, 3)).1.job, Some(Job::MakeDurable(EPOCH)));
        let (_, fx) = follower(&log, Some(tier(0, 3)));
        assert!(fx.job.is_none() && joins(&fx), "{fx:?}");
    }
    for log in [Records(0, &[1, 1, 1, 1, 4]), Records(0, &[1, 2, 4, 4])] {
        assert_eq!(leader(&log, tier(0, 3)).1.job, Some(Job::RestartAtTier));
    }
}

#[test]
fn a_replica_in_sync_that_lacks_the_last_epoch_of_the_tier_keeps_its_later_records() {
    let log = Records(0, &[1, 1, 1, 1, 4]);
    let replicas = vec![ME, PEER];
    let lead = Leadership { epoch: EPOCH, replicas, isr: vec![ME], ..Leadership::default() };
    let (_, fx) = assigned(&log, Some(tier(0, 3)), Assignment::Lead(lead));
    assert_eq!(fx.job, Some(Job::MakeDurable(EPOCH)));

    let partition_epoch = PartitionEpoch(0);
    for (in_isr_or_elr, job) in [(true, None), (false, Some(Job::RestartAtTier))] {
        let follow = Following {
            leader: Some(PEER),
            epoch: EPOCH,
            partition_epoch,
            in_isr_or_elr,
            in_isr: in_isr_or_elr,
        };
        assert_eq!(assigned(&log, Some(tier(0, 3)), Assignment::Follow(follow)).1.job, job);
    }
}

#[test]
fn a_follower_before_the_local_start_needs_an_image_whose_tier_reaches_it() {
    let log = Records(0, &[1, 2]);
    let truncate = answer(&Records(5, &[2, 2, 2]), tier(0, 6), &log).expect("it lacks records");
    let job = |tier| {
        let mut fx = Effects::default();
        follower(&log, tier).0.truncate(truncate, &log, &mut fx);
        assert_eq!(fx.retry_join, fx.job.is_none());
        fx.job
    };
    assert_eq!([job(None), job(Some(tier(0, 4)))], [None, None]);
    assert_eq!(job(Some(tier(0, 5))), Some(Job::RestartAtTier));
}

#[test]
fn deleted_records_need_no_tier() {
    let log = Records(0, &[1, 2]);
    let never_used = Tier::new(TierId::default());
    let truncate = answer(&Records(5, &[2]), never_used, &log).expect("it lacks records");
    let mut fx = Effects::default();
    follower(&log, Some(never_used)).0.truncate(truncate, &log, &mut fx);
    assert_eq!(fx.job, Some(Job::Restart(Offset(5))));
}

#[test]
fn followers_in_sync_keep_their_logs_under_a_leader_that_begins_at_the_end_of_the_tier() {
    let own = Records(3, &[9]);
    assert_eq!(answer(&own, tier(0, 3), &Records(0, &[1, 2, 2])), None);
    for log in [Records(0, &[1, 2, 2, 2]), Records(0, &[1, 2, 2, 4]), Records(3, &[4])] {
        let truncate = answer(&own, tier(0, 3), &log).expect("its last record is not committed");
        let mut fx = Effects::default();
        follower(&log, Some(tier(0, 3))).0.truncate(truncate, &log, &mut fx);
        assert_eq!(fx.job, Some(Job::Cut(Offset(3))));
    }
}

#[test]
fn followers_learn_the_start_of_the_tier_and_not_the_local_start() {
    let log = Records(2, &[2, 2]);
    let (mut core, mut fx) = leader(&log, tier(1, 3));
    assert_eq!((core.offsets().log_start, core.start_to_follow()), (Offset(1), None));
    core.set_tier(Some(Arc::new(tier(3, 3))), &mut fx);
    assert_eq!((core.offsets().log_start, core.start_to_follow()), (Offset(3), Some(Offset(3))));
    let (mut core, mut fx) = leader(&log, tier(1, 3));
    core.set_tier(None, &mut fx);
    assert_eq!(core.offsets().log_start, Offset(2), "the tier is disabled");
}

#[test]
fn a_row_answers_only_if_it_is_known_to_agree_with_the_tier() {
    let agrees = |start, end, epoch| {
        let last_epoch = LeaderEpoch(epoch);
        DormantLog { log_start: Offset(start), log_end: Offset(end), last_epoch }
            .agrees_with(&tier(0, 3))
    };
    assert!(agrees(0, 3, 2) && agrees(0, 9, 5) && agrees(3, 3, -1));
    assert!(!agrees(0, 0, -1) && !agrees(0, 2, 2) && !agrees(0, 9, 1) && !agrees(0, 9, 4));
}
