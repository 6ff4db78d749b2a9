//! Which brokers the controller finds slow, and what it does about them.

use std::time::Duration;

use millrace_metadata::decide::*;
use millrace_metadata::*;
use millrace_model::sickness::*;

use crate::common::*;
use crate::leadership::{check, happen, told, world};

const NONE: [i32; 0] = [];
const WHOLE: &str = "1,2,3 isr 1,2,3 leader 1 min 2";

/// A controller, and brokers 1 to 4 that send a heartbeat every 100 ms unless they are fenced.
struct Cluster {
    image: Image,
    sessions: Sessions,
    now: Duration,
    sync_ms: [u64; 4],
    /// Each link as its leader and its follower, and whether it is slow.
    links: Vec<(i32, i32, bool)>,
    quick_link_delay: Duration,
    has_laggard: bool,
    verdicts: [HealthVerdict; 4],
    /// Whether brokers confirm a hand-over once they are asked.
    confirms: bool,
    isolates: bool,
    stopping: Option<i32>,
}

impl Cluster {
    fn of(text: &str) -> Cluster {
        Cluster {
            image: world(text),
            sessions: Sessions::new(Duration::from_secs(1)),
            now: Duration::ZERO,
            sync_ms: [1; 4],
            links: Vec::new(),
            quick_link_delay: Duration::ZERO,
            has_laggard: false,
            verdicts: Default::default(),
            confirms: true,
            isolates: true,
            stopping: None,
        }
    }

    fn three() -> Cluster {
        Cluster::of(&format!("{WHOLE} fenced 4"))
    }

    fn measurements(&self, id: i32) -> Measurements {
        let time = Duration::from_millis(self.sync_ms[id as usize - 1]);
        let (slow, quick): (Vec<&(i32, i32, bool)>, Vec<_>) =
            self.links.iter().filter(|link| link.0 == id).partition(|link| link.2);
        let times = (Duration::from_millis(20), Duration::from_millis(1));
        Measurements {
            syncs: vec![SyncTime { directory: dir(id), time, is_conclusive: true }],
            slow_links: slow
                .iter()
                .map(|link| SlowLink { peer: b(link.1), time: times.0, usual: times.1 })
                .collect(),
            quick_links: quick.len() as u32,
            quick_link_delay: self.quick_link_delay,
            has_laggard: self.has_laggard && id == 1,
        }
    }

    /// Lets time pass, and returns the brokers that are recorded as slow then.
    fn run(&mut self, millis: u64) -> Vec<i32> {
        for _ in 0..millis / 100 {
            self.now += Duration::from_millis(100);
            (1..=4).for_each(|id| self.beat(id));
        }
        self.image
            .brokers()
            .filter(|broker| broker.is_slow())
            .map(|broker| broker.id.get())
            .collect()
    }

    fn beat(&mut self, id: i32) {
        let Some(known) = self.image.broker(b(id)).filter(|known| !known.fenced) else { return };
        let beat = Heartbeat {
            id: b(id),
            epoch: known.epoch,
            image_version: self.image.version(),
            interval: Duration::from_millis(100),
            wants_fence: false,
            wants_shutdown: self.stopping == Some(id),
            offline_directories: Vec::new(),
            degraded: DegradedDirectories::default(),
            marks: Default::default(),
            measurements: self.isolates.then(|| self.measurements(id)),
            is_unprepared: !(self.confirms && self.verdicts[id as usize - 1].hands_over),
        };
        if note_heartbeat(&self.image, &mut self.sessions, &beat, self.now) {
            let decision = heartbeat(&self.image, &mut self.sessions, &beat, self.now);
            self.image = after(&self.image, decision.records);
        }
        let reply = heartbeat_reply(&self.image, &self.sessions, &beat, self.now).unwrap();
        self.verdicts[id as usize - 1] = reply.health;
    }
}

#[test]
fn a_disk_is_slow_from_15_ms_and_five_times_the_median_of_its_peers() {
    let cases: [([u64; 4], &[i32]); 6] = [
        ([20, 1, 1, 1], &[1]),
        ([1, 1, 400, 1], &[3]),
        ([14, 1, 1, 1], &[]),
        ([40, 10, 10, 1], &[]),
        ([50, 50, 1, 1], &[]),
        ([50, 50, 50, 1], &[]),
    ];
    for (sync_ms, slow) in cases {
        assert_eq!(Cluster { sync_ms, ..Cluster::three() }.run(20_000), slow, "{sync_ms:?}");
    }
}

#[test]
fn half_of_the_brokers_are_never_slow_by_comparison() {
    assert_eq!(Cluster { sync_ms: [50, 50, 1, 1], ..Cluster::of(WHOLE) }.run(20_000).len(), 1);
    let pair = Cluster::of("1,2 isr 1,2 leader 1 fenced 3,4");
    assert_eq!(Cluster { sync_ms: [50, 1, 1, 1], ..pair }.run(20_000), NONE);
}

#[test]
fn a_short_slowness_changes_nothing() {
    let mut cluster = Cluster { sync_ms: [50, 1, 1, 1], ..Cluster::three() };
    assert_eq!(cluster.run(2_900), NONE);
    cluster.sync_ms[0] = 1;
    assert_eq!(cluster.run(10_000), NONE);
    assert_eq!(told(&cluster.image), "1,2,3 isr 1,2,3 leader 1 epoch 0");
}

#[test]
fn slow_links_are_blamed_on_the_broker_that_they_have_in_common() {
    type Links = &'static [(i32, i32, bool)];
    let cases: [(Links, &[i32]); 6] = [
        (
            &[(1, 2, false), (1, 3, true), (2, 1, false), (2, 3, true), (3, 1, true), (3, 2, true)],
            &[3],
        ),
        (&[(1, 2, false), (1, 3, true)], &[3]),
        (&[(1, 2, true), (1, 3, true)], &[1]),
        (&[(1, 2, true)], &[]),
        (&[(1, 2, true), (1, 3, false), (2, 1, true), (2, 3, false)], &[]),
        (&[(1, 2, true), (1, 3, true), (2, 3, true)], &[]),
    ];
    for (links, slow) in cases {
        assert_eq!(
            Cluster { links: links.to_vec(), ..Cluster::three() }.run(5_000),
            slow,
            "{links:?}"
        );
    }
}

#[test]
fn leaderships_move_when_the_slow_broker_is_prepared_or_has_taken_too_long() {
    for (confirms, patience_ms) in [(true, 200), (false, 2_200)] {
        let mut cluster = Cluster { sync_ms: [50, 1, 1, 1], confirms: false, ..Cluster::three() };
        assert_eq!(cluster.run(8_000), NONE);
        let evidence = Slowness {
            part: SlowPart::Disk,
            time: Duration::from_millis(50),
            usual: Duration::from_millis(1),
        };
        let asked = HealthVerdict {
            hands_over: true,
            slowness: Some(evidence),
            ..HealthVerdict::default()
        };
        assert_eq!(cluster.verdicts[..2], [asked, HealthVerdict::default()]);
        cluster.confirms = confirms;
        assert_eq!(cluster.run(patience_ms), [1]);
        assert_eq!(told(&cluster.image), "1,2,3 isr 2,3 leader 2 epoch 1");
        assert!(cluster.sessions.is_too_slow_to_control(&cluster.image, b(1)));
    }
}

#[test]
fn a_broker_returns_later_after_each_relapse() {
    let mut cluster = Cluster::three();
    let seconds_out = [(); 3].map(|()| {
        cluster.sync_ms[0] = 50;
        assert_eq!(cluster.run(4_000), [1]);
        cluster.sync_ms[0] = 1;
        assert_eq!(cluster.run(100), [1]);
        assert!(cluster.verdicts[0].has_recovered);
        (1..100).find(|_| cluster.run(1_000).is_empty())
    });
    assert_eq!(seconds_out, [7, 12, 22].map(Some));
}

#[test]
fn the_setting_turns_the_comparison_off() {
    let mut cluster = Cluster { sync_ms: [50, 1, 1, 1], ..Cluster::three() };
    assert_eq!(cluster.run(4_000), [1]);
    cluster.isolates = false;
    assert_eq!(cluster.run(2_000), NONE);
    assert_eq!(cluster.run(20_000), NONE);
}

#[test]
fn a_new_controller_keeps_a_slow_broker_out() {
    let mut cluster =
        Cluster { sync_ms: [50, 1, 1, 1], ..Cluster::of("1,2,3 isr 2,3 leader 2 slow 1") };
    cluster.sessions.activate(&cluster.image, Duration::ZERO);
    assert!((0..100).all(|_| cluster.run(100) == [1]));
}

#[test]
fn a_stopping_broker_waits_until_the_slow_one_has_rejoined_but_not_for_ever() {
    for rejoins in [true, false] {
        let spared = Cluster::of("1,2,3 isr 1,2 leader 1 min 2 slow 3");
        let mut cluster = Cluster { sync_ms: [1, 1, 50, 1], stopping: Some(2), ..spared };
        cluster.run(5_000);
        assert_eq!(told(&cluster.image), "1,2,3 isr 1,2 leader 1 epoch 0");
        if rejoins {
            cluster.image = happen(&cluster.image, "join 3");
            cluster.run(300);
            assert_eq!(told(&cluster.image), "1,2,3 isr 1,3 leader 1 epoch 0");
        } else {
            cluster.run(1_500);
        }
        assert!(cluster.image.broker(b(2)).unwrap().fenced);
    }
}

#[test]
fn a_slow_replica_that_was_needed_leaves_again_when_the_other_one_is_back() {
    check("1,2,3 isr 1,3 leader 1 slow 3", "join 2", "1,2,3 isr 1,2 leader 1 epoch 0");
    check("1,2,3 isr 1,2 leader 1 slow 3", "prefer; join 3", "1,2,3 isr 1,2 leader 1 epoch 0");
    check("1,2,3 isr 2,3 leader 2 slow 1", "join 1; prefer", "1,2,3 isr 2,3 leader 2 epoch 0");
}

#[test]
fn a_slow_replica_stays_if_it_is_the_only_one_in_another_rack() {
    check("1,2,3 isr 1,2,3 leader 3 away 3", "slow 3", "1,2,3 isr 1,2,3 leader 1 epoch 1");
    check("1,2,3 isr 1,2,3 leader 1 away 3", "slow 2", "1,2,3 isr 1,3 leader 1 epoch 0");
}

#[test]
fn a_reassignment_completes_without_a_slow_replica_that_stays() {
    let spared = "1,2,3 isr 1,2 leader 1 min 2 slow 3";
    check(spared, "move 1,4,3; join 4", "1,4,3 isr 1,4 leader 1 epoch 1");
    // Too few members would remain, so the slow one rejoins first.
    check(spared, "move 1,3", "1,3,2 isr 1,2 leader 1 epoch 0 removing 2");
    check(spared, "move 1,3; join 3", "1,3 isr 1,3 leader 1 epoch 1");
    // A new replica must have been in sync once.
    let adding = "1,2,3 isr 1,2,3 leader 1 min 2 slow 4";
    check(adding, "move 1,2,4", "1,2,4,3 isr 1,2,3 leader 1 epoch 0 adding 4 removing 3");
    check(adding, "move 1,2,4; join 4", "1,2,4 isr 1,2 leader 1 epoch 1");
}

#[test]
fn no_network_is_slow_on_a_busy_machine_where_all_round_trips_grow() {
    for (delay_ms, count) in [(10, 0), (3, 1)] {
        let links = vec![(1, 2, false), (1, 3, true), (2, 3, true)];
        let quick_link_delay = Duration::from_millis(delay_ms);
        assert_eq!(Cluster { links, quick_link_delay, ..Cluster::three() }.run(5_000).len(), count);
    }
}

#[test]
fn every_broker_learns_that_a_slow_replica_is_far_behind() {
    let mut cluster = Cluster::three();
    for has_laggard in [true, false] {
        cluster.has_laggard = has_laggard;
        cluster.run(100);
        assert_eq!(cluster.verdicts[1].has_laggard, has_laggard);
    }
}
