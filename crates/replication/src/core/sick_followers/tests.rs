//! Which followers a leader gives up, and for which it waits.

use std::sync::Arc;

use millrace_model::{BrokerEpoch, DirectoryId, LeaderEpoch, PartitionId, Uuid};

use super::*;
use crate::core::message::{Ack, Join, MessageHeader, StreamId};
use crate::core::{Assignment, Job, LogBounds, LogView, PeerView, Rules};

const EPOCH: LeaderEpoch = LeaderEpoch(1);
const HANGS: Condition =
    Condition { hangs: true, has_hung: true, has_stopped: false, is_overloaded: false };
const HAS_HUNG: Condition = Condition { hangs: false, ..HANGS };
const OVERLOADED: Condition = Condition { is_overloaded: true, ..HAS_HUNG };

/// A log of this many records, all durable.
struct Records(i64);

impl LogView for Records {
    fn bounds(&self) -> LogBounds {
        LogBounds { log_start: Offset::ZERO, log_end: Offset(self.0), durable_end: Offset(self.0) }
    }

    fn last_epoch(&self) -> LeaderEpoch {
        EPOCH
    }

    fn end_offset_for(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        if epoch < EPOCH { (LeaderEpoch::NONE, Offset::ZERO) } else { (EPOCH, Offset(self.0)) }
    }
}

/// Broker 1 leads, and brokers 2 and 3 have joined with empty logs.
struct Partition {
    core: Core,
    now: ActiveTime,
    end: i64,
    /// The latest ISR that the leader has asked for.
    asked: Option<Vec<i32>>,
    has_laggard: bool,
}

impl Partition {
    fn new(isr: &[i32], min_isr: usize, edit: impl Fn(i32, &mut PeerView)) -> Partition {
        let peer = |id| {
            let mut peer = PeerView::default();
            edit(id, &mut peer);
            (BrokerId(id), peer)
        };
        let brokers = [1, 2, 3].map(peer).into();
        let view = View {
            own_epoch: Some(BrokerEpoch::default()),
            brokers,
            isolates_sick_brokers: true,
            ..View::default()
        };
        let id = PartitionId { topic: Default::default(), index: 0 };
        let rules = Rules { session: Duration::from_secs(3), ..Rules::default() };
        let mut core = Core::new(id, BrokerId(1), rules, Arc::new(view));
        let log = &Records(0);
        let now = ActiveTime::ZERO;
        let fx = &mut Effects::default();
        core.opened(log, Offset::ZERO, now, fx);
        let replicas = Vec::from([1, 2, 3].map(BrokerId));
        let isr = isr.iter().copied().map(BrokerId).collect();
        let lead = Leadership { epoch: EPOCH, replicas, isr, min_isr, ..Leadership::default() };
        core.assign(Assignment::Lead(lead), log, now, fx);
        core.job_done(Job::MakeDurable(EPOCH), log, now, fx);
        let header = MessageHeader {
            stream: StreamId(1),
            broker_epoch: BrokerEpoch::default(),
            epoch: EPOCH,
            round: 1,
        };
        let join = Join {
            header,
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            last_epoch: LeaderEpoch::NONE,
        };
        for follower in [2, 3] {
            core.join(BrokerId(follower), join, log, fx);
        }
        Partition { core, now, end: 0, asked: None, has_laggard: false }
    }

    fn act(&mut self, act: impl FnOnce(&mut Core, ActiveTime, &mut Effects)) {
        let mut fx = Effects::default();
        act(&mut self.core, self.now, &mut fx);
        let asked = fx.isr.map(|change| change.isr.iter().map(|(id, _)| id.get()).collect());
        self.asked = asked.or_else(|| self.asked.take());
    }

    fn ack(&mut self, follower: i32, end: i64) {
        let ack = Ack {
            broker_epoch: BrokerEpoch::default(),
            epoch: EPOCH,
            durable_end: Offset(end),
            log_start: Offset::ZERO,
            synced: true,
        };
        self.act(|core, now, fx| core.ack(BrokerId(follower), ack, now, fx));
    }

    /// After 100 ms, the leader appends ten records. Broker 2 acknowledges them if `is_copied`.
    fn append(&mut self, is_copied: bool) {
        self.now += Duration::from_millis(100);
        self.end += 10;
        let log = Records(self.end);
        self.act(|core, now, fx| core.log_moved(&log, now, fx));
        if is_copied {
            self.ack(2, self.end);
        }
    }

    /// A tick at which broker 3 is in this condition. Returns its backlog, in records.
    fn tick(&mut self, condition: Condition) -> u64 {
        let mut survey =
            Survey { conditions: [(BrokerId(3), condition)].into(), ..Survey::default() };
        self.act(|core, now, fx| {
            core.survey_followers(&mut survey, |records| records, now, fx);
            core.ask_for_isr(now, fx);
        });
        self.has_laggard = survey.has_laggard;
        survey.backlogs.get(&BrokerId(3)).map_or(0, |backlog| backlog.bytes)
    }

    /// Under a steady load, broker 3 always acknowledges the records of `lag` appends ago, for twenty appends.
    fn follow_late(&mut self, lag: i64, is_copied: bool, condition: Condition) {
        for _ in 0..20 {
            self.append(is_copied);
            if self.end > 10 * lag {
                self.ack(3, self.end - 10 * lag);
            }
            self.tick(condition);
        }
    }

    fn committed(&self) -> i64 {
        self.core.high_watermark().get()
    }
}

fn slow(slow_id: i32) -> impl Fn(i32, &mut PeerView) {
    move |id, peer| peer.slow = id == slow_id
}

#[test]
fn a_follower_that_hangs_leaves_only_an_isr_that_can_spare_it() {
    type Edit = fn(i32, &mut PeerView);
    let healthy: Edit = |_, _| ();
    let cases: [(&[i32], usize, bool, Edit, bool); 7] = [
        (&[1, 2, 3], 2, true, healthy, true),
        (&[1, 2, 3], 2, true, |id, peer| peer.rack = id as usize, true),
        (&[1, 2, 3], 2, false, healthy, false),
        (&[1, 2, 3], 3, true, healthy, false),
        (&[1, 3], 1, false, healthy, false),
        (&[1, 2, 3], 2, true, |id, peer| peer.rack = usize::from(id == 3), false),
        (&[1, 2, 3], 2, true, |id, peer| peer.shutting_down = id == 2, false),
    ];
    for (place, (isr, min_isr, is_copied, edit, leaves)) in cases.into_iter().enumerate() {
        let mut partition = Partition::new(isr, min_isr, edit);
        partition.ack(3, 0);
        if isr.contains(&2) {
            partition.ack(2, 0);
        }
        partition.append(is_copied);
        partition.tick(HANGS);
        assert_eq!(partition.asked, leaves.then(|| vec![1, 2]), "case {place}");
        assert_eq!(partition.committed(), 0, "only an image ends the wait for a member");
    }
}

#[test]
fn a_follower_that_has_hung_returns_after_its_healthy_period() {
    let mut partition = Partition::new(&[1, 2], 2, |_, _| ());
    partition.append(true);
    partition.tick(HAS_HUNG);
    partition.ack(3, 10);
    partition.tick(HAS_HUNG);
    assert!(partition.asked.is_none() && partition.core.needs_tick(partition.now));
    partition.tick(Condition::default());
    assert_eq!(partition.asked, Some(vec![1, 2, 3]));
}

#[test]
fn a_follower_that_returns_from_a_hang_stays_out_before_the_first_tick() {
    for (has_hung, asked) in [(true, None), (false, Some(vec![1, 2, 3]))] {
        let mut partition = Partition::new(&[1, 2], 2, |_, _| {});
        partition.append(true);
        if has_hung {
            partition.core.note_hang(BrokerId(3));
        }
        partition.ack(3, 10);
        assert_eq!(partition.asked, asked);
    }
}

#[test]
fn producers_do_not_wait_for_the_backlog_of_a_hang() {
    let mut partition = Partition::new(&[1, 2], 2, |_, _| {});
    partition.append(true);
    partition.tick(HAS_HUNG);
    partition.ack(3, 10);
    partition.append(true);
    partition.tick(OVERLOADED);
    partition.append(true);
    assert_eq!((partition.committed(), partition.core.keeps_close(BrokerId(3))), (30, true));
}

#[test]
fn producers_wait_for_a_slow_follower_only_while_it_is_overloaded_and_works() {
    let mut partition = Partition::new(&[1, 2], 2, slow(3));
    partition.follow_late(3, true, Condition::default());
    assert_eq!((partition.committed(), partition.tick(OVERLOADED)), (200, 30));
    partition.append(true);
    partition.append(true);
    // A large commit may take longer than a session.
    partition.now += Duration::from_secs(6);
    partition.tick(OVERLOADED);
    assert_eq!((partition.committed(), partition.has_laggard), (200, false));
    partition.ack(3, 210);
    assert_eq!(partition.committed(), 210);
    partition.tick(Condition { hangs: true, ..OVERLOADED });
    assert_eq!((partition.committed(), partition.asked), (220, None));
}

#[test]
fn producers_never_wait_for_a_slow_follower_that_was_not_close() {
    let mut partition = Partition::new(&[1, 2], 2, slow(3));
    for _ in 0..60 {
        partition.append(true);
    }
    partition.ack(3, 10);
    assert_eq!(partition.tick(OVERLOADED), 0);
    assert!(partition.has_laggard);
    partition.append(true);
    assert_eq!(partition.committed(), partition.end);
}

#[test]
fn a_slow_follower_rejoins_under_load_if_the_isr_needs_it() {
    let mut alone = Partition::new(&[1], 1, slow(3));
    alone.follow_late(8, false, Condition::default());
    assert_eq!(alone.asked, Some(vec![1, 3]));
    let mut beside_stopping = Partition::new(&[1, 2], 2, |id, peer| {
        (peer.slow, peer.shutting_down) = (id == 3, id == 2);
    });
    beside_stopping.follow_late(8, true, Condition::default());
    assert_eq!(beside_stopping.asked, Some(vec![1, 2, 3]));
}

#[test]
fn a_distant_follower_joins_under_load_but_producers_do_not_wait_for_one_that_is_far_behind() {
    for (lag, joins) in [(3, true), (7, false)] {
        let mut partition = Partition::new(&[1, 2], 2, |_, _| ());
        partition.follow_late(lag, true, Condition::default());
        assert_eq!(partition.asked.is_some(), joins, "{lag}");
        assert_eq!(partition.committed() < partition.end, joins, "{lag}");
    }
}

#[test]
fn the_successor_of_a_slow_leader_that_was_alone_has_all_its_durable_records() {
    for (slow_id, joins_early) in [(1, false), (0, true)] {
        let mut partition = Partition::new(&[1], 2, slow(slow_id));
        partition.append(false);
        partition.ack(3, 5);
        assert_eq!(partition.asked.is_some(), joins_early);
        partition.ack(3, 10);
        assert_eq!(partition.asked, Some(vec![1, 3]));
    }
}

#[test]
fn a_replica_in_a_healthy_directory_of_a_slow_broker_joins() {
    let directory = |number| DirectoryId(Uuid([number; 16]));
    for (own, joins) in [(directory(1), true), (directory(2), false)] {
        let mut partition = Partition::new(&[1, 2], 2, slow(3));
        Arc::make_mut(&mut partition.core.view).slow_directories.insert(directory(2));
        let RoleState::Leader(leader) = &mut partition.core.state else { panic!("it leads") };
        leader.image.directories = vec![None, None, Some(own)];
        partition.ack(3, 0);
        assert_eq!(partition.asked.is_some(), joins);
    }
}
