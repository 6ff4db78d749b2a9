//! When a follower broker hangs, is overloaded, or has a slow link.

use super::*;

const FOLLOWER: BrokerId = BrokerId(2);
const TICK: Duration = Duration::from_millis(40);

/// A leader broker with one follower broker that lacks records, unless it is fenced.
#[derive(Default)]
struct Leader {
    followers: FollowerBrokers,
    now: Duration,
    epoch: BrokerEpoch,
    sent_bytes: u64,
    bytes_per_tick: u64,
    backlog_bytes: u64,
    is_fenced: bool,
    probe_began_at: Option<Duration>,
}

impl Leader {
    /// Ticks for `millis`, while probes take `round_trip_ms` or get no response. Returns the condition at each tick.
    fn run(
        &mut self,
        millis: u32,
        acknowledges: bool,
        round_trip_ms: Option<u64>,
    ) -> Vec<Condition> {
        let round_trip = round_trip_ms.map(Duration::from_millis);
        let tick = |_| {
            self.now += TICK;
            let is_over = |began_at: &mut Duration| {
                round_trip.is_some_and(|time| *began_at + time <= self.now)
            };
            if self.probe_began_at.take_if(is_over).is_some() {
                self.followers.probe_ended(FOLLOWER, self.epoch, round_trip, self.now);
            }
            self.sent_bytes += self.bytes_per_tick;
            let stream = Activity {
                broker: FOLLOWER,
                broker_epoch: self.epoch,
                has_acknowledged: acknowledges,
                sent_bytes: self.sent_bytes,
            };
            let (mut survey, _) = self.followers.begin_tick(&[stream], TICK, self.now);
            let copied_bytes = if acknowledges { self.bytes_per_tick } else { 0 };
            if !self.is_fenced {
                survey
                    .backlogs
                    .insert(FOLLOWER, Backlog { bytes: self.backlog_bytes, copied_bytes });
            }
            if !self.followers.end_tick(&survey, self.now).is_empty() {
                self.probe_began_at = Some(self.now);
            }
            survey.conditions[&FOLLOWER]
        };
        (0..millis / 40).map(tick).collect()
    }

    fn millis_until_hang(&mut self) -> Option<usize> {
        self.run(2_000, false, None).iter().position(|now| now.hangs).map(|tick| 40 * (tick + 1))
    }
}

#[test]
fn a_follower_that_responds_to_nothing_hangs_sooner_if_it_is_near_and_not_busy() {
    for (round_trip_ms, bytes_per_tick, expected_ms) in
        [(1, 200_000, 160), (250, 0, 920), (1, 2_000_000, 920)]
    {
        let mut leader = Leader { bytes_per_tick, ..Leader::default() };
        leader.run(3_000, true, Some(round_trip_ms));
        assert_eq!(
            leader.millis_until_hang(),
            Some(expected_ms),
            "{round_trip_ms} ms, {bytes_per_tick} bytes"
        );
    }
}

#[test]
fn a_follower_that_responds_to_probes_or_acknowledges_does_not_hang() {
    for (acknowledges, round_trip_ms) in [(false, Some(1)), (false, Some(250)), (true, None)] {
        let conditions = Leader::default().run(10_000, acknowledges, round_trip_ms);
        assert!(conditions.iter().all(|now| !now.hangs && !now.has_hung));
    }
}

#[test]
fn a_follower_stays_out_longer_after_a_relapse_but_not_after_a_restart() {
    let mut leader = Leader::default();
    leader.run(1_000, true, Some(1));
    let seconds_out = [false, false, false, true].map(|restarts| {
        leader.epoch.0 += i64::from(restarts);
        assert_eq!(leader.followers.held_out(leader.now), []);
        assert!(leader.millis_until_hang().is_some());
        assert!(matches!(leader.followers.held_out(leader.now)[..], [(FOLLOWER, _)]));
        (leader.run(10_000, true, Some(1)).iter().filter(|now| now.has_hung).count() + 1) / 25
    });
    assert_eq!(seconds_out, [2, 4, 8, 2]);
}

#[test]
fn the_healthy_period_begins_when_a_fenced_follower_responds_again() {
    for registers_again in [false, true] {
        let mut leader = Leader::default();
        leader.run(1_000, true, Some(1));
        assert!(leader.millis_until_hang().is_some());
        leader.is_fenced = true;
        assert!(
            leader.run(10_000, false, None).last().is_some_and(|now| !now.hangs && now.has_hung)
        );
        assert!(leader.followers.has_hung(FOLLOWER, leader.now));
        leader.is_fenced = false;
        leader.epoch.0 += i64::from(registers_again);
        let ticks_out = leader.run(5_000, true, Some(1)).iter().filter(|now| now.has_hung).count();
        assert_eq!(ticks_out, 50, "{registers_again}");
        assert!(!leader.followers.has_hung(FOLLOWER, leader.now));
    }
}

#[test]
fn a_link_is_slow_only_against_its_own_earlier_round_trip() {
    for (earlier_ms, later_ms, is_slow) in
        [(1, 20, true), (1, 14, false), (250, 250, false), (10, 40, false)]
    {
        let mut leader = Leader::default();
        leader.run(3_000, true, Some(earlier_ms));
        leader.run(3_000, true, Some(later_ms));
        let Measurements { slow_links: slow, quick_links: quick, .. } =
            leader.followers.measurements(leader.now);
        assert_eq!(
            (slow.len(), quick),
            if is_slow { (1, 0) } else { (0, 1) },
            "{earlier_ms} to {later_ms}"
        );
        assert_eq!(
            leader.followers.measurements(leader.now + READING_LIFETIME),
            Measurements::default()
        );
    }
}

#[test]
fn a_follower_is_overloaded_if_it_needs_seconds_to_catch_up() {
    for (bytes_per_tick, backlog_bytes, is_overloaded) in
        [(400_000, 12_000_000, false), (400_000, 26_000_000, true), (0, 4_000_000, false)]
    {
        let mut leader = Leader { bytes_per_tick, backlog_bytes, ..Leader::default() };
        let conditions = leader.run(5_000, true, Some(1));
        assert_eq!(conditions.last().map(|now| now.is_overloaded), Some(is_overloaded));
    }
}

#[test]
fn a_narrow_disk_that_acknowledges_in_bursts_is_overloaded_until_it_stops() {
    let mut leader =
        Leader { bytes_per_tick: 30_000_000, backlog_bytes: 20_000_000, ..Leader::default() };
    let stops = [(); 3].map(|()| {
        let mut conditions = leader.run(6_000, false, Some(1));
        conditions.extend(leader.run(40, true, Some(1)));
        assert!(conditions[1..].iter().all(|now| now.is_overloaded));
        conditions.iter().any(|now| now.has_stopped)
    });
    assert_eq!(stops, [true, false, false]);
    assert!(leader.run(12_040, false, Some(1)).last().is_some_and(|now| now.has_stopped));
}
