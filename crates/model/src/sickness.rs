//! The rules for brokers that are slow or hang, which the controller and the leaders of partitions share (REPL-35 to REPL-39).

use std::collections::VecDeque;
use std::time::Duration;

use crate::{BrokerId, DirectoryId};

/// No sync and no round trip counts as slow below this time.
pub const SLOW_FROM: Duration = Duration::from_millis(15);

/// A sync or a round trip is slow if it takes this many times as long as usual.
pub const SLOW_FACTOR: u32 = 5;

/// A disk or a link that is in use is measured this often.
pub const READING_INTERVAL: Duration = Duration::from_millis(500);

/// A reading proves for this long that a disk or a link is slow.
pub const READING_LIFETIME: Duration = Duration::from_secs(5);

/// The number of readings that a verdict needs.
const READINGS: usize = 5;

/// A sick replica leaves the ISR only if at least this many members remain, so that every record still has two copies.
const FEWEST_MEMBERS: usize = 2;

/// The longest time for which a broker must be healthy before it returns.
const LONGEST_HEALTHY_PERIOD: Duration = Duration::from_secs(600);

/// A broker has relapsed if it is sick again within this time and the length of its last healthy period.
const RELAPSE_WITHIN: Duration = Duration::from_secs(60);

/// Whether a sync or a round trip of this `time` is slow beside the `usual` one.
pub fn is_slow(time: Duration, usual: Duration) -> bool {
    time >= SLOW_FROM.max(usual.saturating_mul(SLOW_FACTOR))
}

/// Whether an ISR can do without a sick replica in `rack`. `others` has the rack of each member that would remain.
///
/// Two members and `min.insync.replicas` must remain. They must be in two racks, unless the sick replica shares their rack.
pub fn can_spare<Rack: PartialEq>(rack: &Rack, others: &[Rack], min_insync: usize) -> bool {
    others.len() >= min_insync.max(FEWEST_MEMBERS)
        && (others[0] == *rack || others.iter().any(|other| *other != others[0]))
}

/// The part of a broker that is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowPart {
    /// A log directory, compared with the median of the other brokers' directories.
    Disk,
    /// The links to other brokers, compared with their own earlier round trips.
    Network,
}

/// The evidence that a broker is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slowness {
    /// What is slow.
    pub part: SlowPart,
    /// How long a sync or a round trip takes.
    pub time: Duration,
    /// The time that it is compared with.
    pub usual: Duration,
}

/// What the controller tells a broker about its health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthVerdict {
    /// The broker is slow, or is about to be recorded as slow. Its leaderships may move at any moment.
    pub hands_over: bool,
    /// The latest evidence. There is none if only the fixed threshold applies.
    pub slowness: Option<Slowness>,
    /// The broker is quick again, and waits for the end of its healthy period.
    pub has_recovered: bool,
    /// Some slow broker of the cluster could not rejoin its ISRs within seconds.
    pub has_laggard: bool,
}

/// What a broker has measured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    /// One entry for each log directory that has been written.
    pub syncs: Vec<SyncTime>,
    /// The links to followers that are slow.
    pub slow_links: Vec<SlowLink>,
    /// The number of other links that were measured lately.
    pub quick_links: u32,
    /// The most by which one of those other links exceeds its usual round trip. On a busy machine, all links do.
    pub quick_link_delay: Duration,
    /// Whether a slow follower is outside an ISR, and could not return within seconds.
    pub has_laggard: bool,
}

/// How long a small sync takes in a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncTime {
    /// Which directory.
    pub directory: DirectoryId,
    /// The median of the latest readings.
    pub time: Duration,
    /// Whether there are enough recent readings for a verdict. Otherwise the time serves only for comparisons.
    pub is_conclusive: bool,
}

/// A link whose round trip has become slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowLink {
    /// The broker at the other end.
    pub peer: BrokerId,
    /// The shortest of the latest round trips.
    pub time: Duration,
    /// The shortest round trip since both brokers started.
    pub usual: Duration,
}

/// The latest times of a disk or a link.
#[derive(Clone, Debug, Default)]
pub struct Readings(VecDeque<Duration>);

impl Readings {
    /// Adds a reading, and forgets the oldest one if there are enough.
    pub fn add(&mut self, time: Duration) {
        self.0.truncate(READINGS - 1);
        self.0.push_front(time);
    }

    /// Whether there are enough readings for a verdict.
    pub fn are_enough(&self) -> bool {
        self.0.len() == READINGS
    }

    /// The newest reading.
    pub fn latest(&self) -> Option<Duration> {
        self.0.front().copied()
    }

    /// The shortest reading.
    pub fn shortest(&self) -> Option<Duration> {
        self.0.iter().min().copied()
    }

    /// The median of the readings.
    pub fn median(&self) -> Option<Duration> {
        median(self.0.iter().copied().collect())
    }
}

/// The median of these times. Of an even number, it is the mean of the two in the middle.
pub fn median(mut times: Vec<Duration>) -> Option<Duration> {
    times.sort_unstable();
    let upper = *times.get(times.len() / 2)?;
    Some(times[(times.len() - 1) / 2].saturating_add(upper) / 2)
}

/// The time for which a broker must be healthy before it returns to the ISRs. It doubles with each relapse.
#[derive(Clone, Copy, Debug, Default)]
pub struct HealthyPeriod {
    length: Duration,
    ends_at: Option<Duration>,
}

impl HealthyPeriod {
    /// The broker is sick at `now`, so the period begins again. Without a relapse, its length is `first`.
    pub fn restart(&mut self, first: Duration, now: Duration) {
        self.length = match self.ends_at {
            Some(end) if now < end => self.length,
            Some(end) if now < end + self.length + RELAPSE_WITHIN => {
                (self.length * 2).min(LONGEST_HEALTHY_PERIOD)
            }
            _ => first,
        };
        self.ends_at = Some(now + self.length);
    }

    /// The broker was sick for longer than was known, so a period of the same length begins at `now`.
    pub fn repeat(&mut self, now: Duration) {
        self.ends_at = Some(now + self.length);
    }

    /// Whether the broker must still stay out.
    pub fn lasts(&self, now: Duration) -> bool {
        self.ends_at.is_some_and(|end| now < end)
    }

    /// The length of the current or the last period.
    pub fn length(&self) -> Duration {
        self.length
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_slow_from_15_ms_and_five_times_the_usual_one() {
        let cases = [(15, 1), (14, 1), (50, 10), (49, 10)];
        let slow = cases.map(|(time, usual)| {
            is_slow(Duration::from_millis(time), Duration::from_millis(usual))
        });
        assert_eq!(slow, [true, false, true, false]);
    }

    #[test]
    fn two_members_the_minimum_and_two_racks_remain() {
        assert!(can_spare(&'a', &['a', 'a'], 1));
        assert!(can_spare(&'c', &['a', 'b'], 2));
        assert!(can_spare(&'a', &['a', 'b'], 2));
        assert!(!can_spare(&'a', &['a'], 1));
        assert!(!can_spare(&'a', &['a', 'a'], 3));
        assert!(!can_spare(&'b', &['a', 'a'], 2));
    }

    #[test]
    fn the_healthy_period_doubles_with_each_relapse_up_to_ten_minutes() {
        let first = Duration::from_secs(100);
        let mut period = HealthyPeriod::default();
        let mut now = Duration::ZERO;
        let lengths = [0, 50, 101, 201, 401, 601, 2_000].map(|pause| {
            now += Duration::from_secs(pause);
            period.restart(first, now);
            assert!(
                period.lasts(now + period.length() / 2) && !period.lasts(now + period.length())
            );
            period.length().as_secs()
        });
        assert_eq!(lengths, [100, 100, 200, 400, 600, 600, 100]);
    }
}
