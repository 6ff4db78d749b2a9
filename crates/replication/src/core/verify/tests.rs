//! Two replicas that meet after a restart: REPL-28, REPL-29, REPL-31 and REPL-32.

use std::sync::Arc;
use std::time::Duration;

use millrace_model::{BrokerEpoch, PartitionEpoch, PartitionId, TopicId};

use super::*;
use crate::core::message::{Ack, LeaderOffsets, MessageToFollower, MessageToLeader, StreamId};
use crate::core::{Assignment, Job, LogBounds, PeerView, Rules, View};

const LEADER: BrokerId = BrokerId(1);
const FOLLOWER: BrokerId = BrokerId(2);
const BROKER_EPOCH: BrokerEpoch = BrokerEpoch(7);
const EPOCH: LeaderEpoch = LeaderEpoch(9);
const NOW: Duration = Duration::ZERO;

/// A durable log.
#[derive(Clone, Copy, Default)]
struct Records {
    log_start: i64,
    /// The epoch of each record, from offset 0 on.
    epochs: &'static [i32],
    high_watermark: i64,
    matched: Option<Matched>,
    damaged_from: Option<Offset>,
}

impl LogView for Records {
    fn bounds(&self) -> LogBounds {
        let log_end = Offset(self.epochs.len() as i64);
        LogBounds { log_start: Offset(self.log_start), log_end, durable_end: log_end }
    }

    fn last_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epochs.last().copied().unwrap_or(-1))
    }

    fn end_offset_for(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let known = &self.epochs[..self.epochs.partition_point(|own| *own <= epoch.get())];
        (LeaderEpoch(known.last().copied().unwrap_or(-1)), Offset(known.len() as i64))
    }

    fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        LeaderEpoch(self.epochs[offset.get() as usize])
    }

    fn matched(&self) -> Option<Matched> {
        self.matched
    }

    fn damaged_from(&self) -> Option<Offset> {
        self.damaged_from
    }
}

fn records(epochs: &'static [i32], high_watermark: i64) -> Records {
    Records { epochs, high_watermark, ..Records::default() }
}

fn matched(epoch: i32, end: i64, last_epoch: i32) -> Option<Matched> {
    Some(Matched {
        epoch: LeaderEpoch(epoch),
        end: Offset(end),
        last_epoch: LeaderEpoch(last_epoch),
    })
}

fn assigned(me: BrokerId, log: &Records, assignment: Assignment, fx: &mut Effects) -> Core {
    let peer = PeerView { epoch: BROKER_EPOCH, ..PeerView::default() };
    let brokers = [(LEADER, peer), (FOLLOWER, peer)].into();
    let view = View { own_epoch: Some(BROKER_EPOCH), brokers, ..View::default() };
    let id = PartitionId { topic: TopicId::default(), index: 0 };
    let mut core = Core::new(id, me, Rules::default(), Arc::new(view));
    core.opened(log, Offset(log.high_watermark), NOW, fx);
    core.assign(assignment, log, NOW, fx);
    core
}

/// A leader with this ISR, which needs two members. The follower is in the ELR if it is not in the ISR.
fn leader(log: &Records, isr: &[BrokerId], is_unverified: bool) -> (Core, Effects) {
    let lead = Leadership {
        epoch: EPOCH,
        replicas: vec![LEADER, FOLLOWER],
        isr: isr.to_vec(),
        elr: Vec::from_iter((isr.len() == 1).then_some(FOLLOWER)),
        min_isr: 2,
        is_unverified,
        ..Leadership::default()
    };
    let mut core = assigned(LEADER, log, Assignment::Lead(lead), &mut Effects::default());
    let mut fx = Effects::default();
    core.job_done(Job::MakeDurable(EPOCH), log, NOW, &mut fx);
    (core, fx)
}

/// A member of ISR or ELR, and its join.
fn follower(log: &Records) -> (Core, Join) {
    let partition_epoch = PartitionEpoch::default();
    let follow = Following {
        leader: Some(LEADER),
        epoch: EPOCH,
        partition_epoch,
        in_isr_or_elr: true,
        in_isr: true,
    };
    let mut fx = Effects::default();
    let mut core = assigned(FOLLOWER, log, Assignment::Follow(follow), &mut fx);
    core.attach(LEADER, StreamId(1), log, &mut fx);
    let Some((_, MessageToLeader::Join(join))) = fx.to_leader else { panic!("no join: {fx:?}") };
    (core, join)
}

/// What a follower does after its join. It does nothing if the logs match.
fn meet(mut leader: Core, of_leader: &Records, of_follower: &Records) -> Effects {
    let (mut follower, join) = follower(of_follower);
    let mut answer = Effects::default();
    leader.join(FOLLOWER, join, of_leader, &mut answer);
    let mut fx = Effects::default();
    if let Some((_, MessageToFollower::Truncate(_, truncate))) = answer.to_follower {
        follower.truncate(truncate, of_follower, &mut fx);
    }
    fx
}

/// `winner` keeps its log, whichever of the two unverified members is elected.
fn expect_winner(winner: &Records, loser: &Records) {
    let fx = meet(leader(winner, &[LEADER], true).0, winner, loser);
    assert!(fx.claim.is_none() && matches!(fx.job, Some(Job::Cut(_))), "{fx:?}");
    let fx = meet(leader(loser, &[LEADER], true).0, loser, winner);
    assert!(fx.claim.is_some() && fx.job.is_none(), "{fx:?}");
}

#[test]
fn records_that_a_later_leader_has_committed_win_against_a_newer_epoch() {
    let inherited = records(&[5, 5], 1);
    let overruled = records(&[5, 6], 1);
    expect_winner(&overruled, &inherited);
    expect_winner(&Records { matched: matched(7, 2, 5), ..inherited }, &overruled);
}

#[test]
fn an_unverified_leader_wins_nothing_by_its_damaged_records() {
    let sound = records(&[0, 0, 0], 0);
    for from in [0, 1, 2] {
        let foreign = Records { damaged_from: Some(Offset(from)), ..records(&[0, 2, 2], 3) };
        let fx = meet(leader(&foreign, &[LEADER], true).0, &foreign, &sound);
        assert!(fx.claim.is_some() && fx.job.is_none(), "{fx:?}");
    }
}

#[test]
fn a_damaged_follower_obeys_a_sound_leader_whose_log_differs() {
    let sound = records(&[1, 1, 1], 1);
    let flipped = Records { damaged_from: Some(Offset(0)), ..records(&[1, 1, 5], 1) };
    let fx = meet(leader(&sound, &[LEADER], true).0, &sound, &flipped);
    assert!(fx.claim.is_none(), "{fx:?}");
}

#[test]
fn a_log_start_does_not_vouch_for_the_records_behind_it() {
    let old_tail = Records { log_start: 2, ..records(&[5, 5, 5, 5], 2) };
    let fx = meet(leader(&old_tail, &[LEADER], true).0, &old_tail, &records(&[5, 6, 6], 1));
    assert!(fx.claim.is_some() && fx.job.is_none(), "{fx:?}");
}

#[test]
fn a_leader_that_was_verified_wins_nothing_by_its_damaged_records() {
    let sound = records(&[0, 0, 0], 0);
    let foreign = Records { damaged_from: Some(Offset(0)), ..records(&[0, 0, 1, 1], 3) };
    let fx = meet(leader(&foreign, &[LEADER], false).0, &foreign, &sound);
    assert!(fx.claim.is_some() && fx.job.is_none(), "{fx:?}");
}

#[test]
fn a_match_counts_only_for_the_records_that_it_names() {
    let committed = records(&[5, 5, 7], 1);
    for newer_mark in [matched(8, 1, 5), matched(8, 2, 5), matched(8, 3, 7)] {
        expect_winner(&committed, &Records { matched: newer_mark, ..records(&[5, 6], 1) });
    }
}

#[test]
fn a_follower_stores_the_match_before_it_acknowledges_records_of_an_older_epoch() {
    let offsets = LeaderOffsets { high_watermark: Offset(1), log_start: Offset::ZERO };
    let answered = |log: &Records| {
        let (mut core, _) = follower(log);
        let mut fx = Effects::default();
        core.followed(offsets, log, &mut fx);
        (core, fx)
    };
    // No leadership lies in between, or the high watermark is stored.
    for log in [records(&[5, 8], 1), records(&[5], 1)] {
        let (_, fx) = answered(&log);
        assert!(fx.job.is_none() && fx.to_leader.is_some(), "{fx:?}");
    }
    // The stored match is from metadata that the cluster has lost.
    let log = Records { matched: matched(12, 2, 7), ..records(&[5, 7, 9], 1) };
    let (mut core, fx) = answered(&log);
    let job = matched(9, 2, 7).map(Job::NoteMatch);
    assert!(fx.job == job && fx.to_leader.is_none(), "{fx:?}");
    let mut fx = Effects::default();
    core.job_done(job.unwrap(), &Records { matched: matched(9, 2, 7), ..log }, NOW, &mut fx);
    assert!(matches!(fx.to_leader, Some((_, MessageToLeader::Ack(..)))), "{fx:?}");
}

#[test]
fn a_leader_stores_the_match_before_it_commits_records_of_an_older_epoch() {
    let log = records(&[5, 5], 1);
    assert_eq!(leader(&log, &[LEADER], true).1.job, None, "it may be the wrong one");
    let (mut core, fx) = leader(&log, &[LEADER, FOLLOWER], false);
    assert_eq!(fx.job, matched(9, 2, 5).map(Job::NoteMatch));
    core.join(FOLLOWER, follower(&log).1, &log, &mut Effects::default());
    core.ack(FOLLOWER, ack(2, 0), NOW, &mut Effects::default());
    assert_eq!(core.high_watermark(), Offset(1));
    let log = Records { matched: matched(9, 2, 5), ..log };
    core.job_done(fx.job.unwrap(), &log, NOW, &mut Effects::default());
    assert_eq!(core.high_watermark(), Offset(2));
}

fn ack(durable_end: i64, log_start: i64) -> Ack {
    Ack {
        broker_epoch: BROKER_EPOCH,
        epoch: EPOCH,
        durable_end: Offset(durable_end),
        synced: true,
        log_start: Offset(log_start),
    }
}

/// The job of a follower whose leader says `dropped_end` with its next batches.
fn job_before_append(core: &mut Core, dropped_end: i64) -> Option<Job> {
    let mut fx = Effects::default();
    let copies = core.starts_copy_if_outdated(Offset::ZERO, Offset(dropped_end), &mut fx);
    assert_eq!(copies, fx.job.is_some());
    fx.job
}

const COPY_ANEW: Option<Job> = Some(Job::CopyAnew(Offset::ZERO));

#[test]
fn a_follower_that_ends_before_a_dropped_tombstone_copies_the_log_anew() {
    let job = |log: Records| job_before_append(&mut follower(&log).0, 3);
    let old = records(&[5, 5], 2);
    assert_eq!(job(old), COPY_ANEW);
    assert_eq!(job(records(&[5, 5, 5], 3)), None);
    assert_eq!(job(records(&[], 0)), None);
}

#[test]
fn a_slow_copy_begins_anew_only_if_the_leader_drops_more_meanwhile() {
    let empty = records(&[], 0);
    let (mut core, _) = follower(&empty);
    assert_eq!(job_before_append(&mut core, 7), None);
    let begun = records(&[5, 5], 2);
    let offsets = LeaderOffsets { high_watermark: Offset(9), log_start: Offset::ZERO };
    core.followed(offsets, &begun, &mut Effects::default());
    assert_eq!(job_before_append(&mut core, 7), None);
    assert_eq!(job_before_append(&mut core, 8), COPY_ANEW);
    let mut fx = Effects::default();
    core.job_done(Job::CopyAnew(Offset::ZERO), &empty, NOW, &mut fx);
    assert!(matches!(fx.to_leader, Some((LEADER, MessageToLeader::Join(_)))), "{fx:?}");
}

/// The former leader may have sent records that the new one has compacted, with their tombstones.
#[test]
fn a_copy_begins_anew_under_a_leader_that_has_dropped_what_it_lacks() {
    let (mut core, _) = follower(&records(&[], 0));
    assert_eq!(job_before_append(&mut core, 7), None);
    let begun = records(&[5, 5], 2);
    let mut fx = Effects::default();
    core.log_moved(&begun, NOW, &mut fx);
    let next = Following {
        leader: Some(LEADER),
        epoch: EPOCH.next(),
        partition_epoch: PartitionEpoch::default().next(),
        in_isr_or_elr: false,
        in_isr: false,
    };
    core.assign(Assignment::Follow(next), &begun, NOW, &mut fx);
    assert_eq!(job_before_append(&mut core, 7), COPY_ANEW);
}

#[test]
fn a_deletion_is_not_confirmed_by_one_member_alone() {
    let log = records(&[8], 1);
    for (isr, confirmed) in [(&[LEADER][..], None), (&[LEADER, FOLLOWER], Some(Offset::ZERO))] {
        let (mut core, _) = leader(&log, isr, false);
        core.join(FOLLOWER, follower(&log).1, &log, &mut Effects::default());
        core.ack(FOLLOWER, ack(1, 0), NOW, &mut Effects::default());
        assert_eq!(core.low_watermark(&log), confirmed);
    }
}
