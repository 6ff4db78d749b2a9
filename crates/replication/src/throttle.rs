//! Limits on what goes to followers that are not in sync (KIP-73).
//!
//! In Kafka, each broker limits its own traffic, since followers fetch. Here leaders send, so a
//! leader applies both limits: its own, and its share of what the follower may receive. Only
//! throttled partitions wait. ISR members, acknowledgements and other partitions do not.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_host::{Mutex, TokenBucket};
use millrace_model::BrokerId;
use tokio::time::Instant;

use crate::options::{ThrottleRates, ThrottledTraffic};

/// An unused limit saves up at most the bytes of this much time.
const BURST: Duration = Duration::from_millis(250);

/// Throttled traffic waits until it may send the bytes of this much time, to save wake-ups.
const QUANTUM: Duration = Duration::from_millis(50);

/// A batch is sent whole, however small the limit. The wait that follows is at most this long: ten
/// of the one-second windows over which Kafka averages.
const LONGEST_DEBT: Duration = Duration::from_secs(10);

/// No wait is shorter than this.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// The limits that apply to one follower of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AppliedLimits {
    leading: bool,
    follower: Option<BrokerId>,
}

impl AppliedLimits {
    /// The limits for a follower that is not in sync; `None` if there are none.
    pub(crate) fn of(throttled: &ThrottledTraffic, follower: BrokerId) -> Option<AppliedLimits> {
        let leading = throttled.leading;
        let follower = throttled.followers.contains(&follower).then_some(follower);
        (leading || follower.is_some()).then_some(AppliedLimits { leading, follower })
    }
}

/// The limits of this broker, and their use.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<Limits>);

#[derive(Default)]
struct Limits {
    rates: ThrottleRates,
    leading: Option<TokenBucket>,
    followers: BTreeMap<BrokerId, TokenBucket>,
}

impl Throttle {
    /// Sets the limits. False if they are as before.
    pub(crate) fn set(&self, rates: ThrottleRates, now: Instant) -> bool {
        let mut limits = self.0.lock();
        if limits.rates == rates {
            return false;
        }
        let Limits { leading, followers, .. } = &mut *limits;
        let keep = |old: Option<TokenBucket>, rate: u64| match old {
            Some(old) if old.bytes_per_second() == rate => old,
            _ => TokenBucket::new(rate, BURST, now),
        };
        *leading = rates.leading.map(|rate| keep(leading.take(), rate));
        let mut old = std::mem::take(followers);
        let kept = rates.followers.iter();
        *followers = kept.map(|(id, rate)| (*id, keep(old.remove(id), *rate))).collect();
        limits.rates = rates;
        true
    }

    /// How many bytes may be sent now.
    ///
    /// # Errors
    /// When to ask again, if none may be.
    pub(crate) fn room(&self, limited: AppliedLimits, now: Instant) -> Result<u64, Instant> {
        let mut limits = self.0.lock();
        let rooms = limits.buckets(limited).map(|bucket| room_in(bucket, now)).collect::<Vec<_>>();
        match rooms.iter().filter_map(|room| room.err()).max() {
            Some(until) => Err(until),
            None => Ok(rooms.into_iter().flatten().min().unwrap_or(u64::MAX)),
        }
    }

    /// Counts bytes that were sent.
    pub(crate) fn spend(&self, limited: AppliedLimits, bytes: usize, now: Instant) {
        for bucket in self.0.lock().buckets(limited) {
            bucket.spend(bytes as u64, now);
            bucket.limit_debt(LONGEST_DEBT);
        }
    }
}

impl Limits {
    fn buckets(&mut self, limited: AppliedLimits) -> impl Iterator<Item = &mut TokenBucket> {
        let leading = self.leading.as_mut().filter(|_| limited.leading);
        let follower = limited.follower.and_then(|id| self.followers.get_mut(&id));
        leading.into_iter().chain(follower)
    }
}

/// How many bytes one limit allows now, or when to ask again.
fn room_in(bucket: &mut TokenBucket, now: Instant) -> Result<u64, Instant> {
    match bucket.time_to_save(QUANTUM, now) {
        Some(wait) => Err(now + wait.max(SHORTEST_WAIT)),
        None => Ok(bucket.available(now).max(1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: BrokerId = BrokerId(2);

    fn limited(leading: bool, follower: bool) -> AppliedLimits {
        let throttled = ThrottledTraffic {
            leading,
            followers: if follower { vec![FOLLOWER] } else { Vec::new() },
        };
        AppliedLimits::of(&throttled, FOLLOWER).unwrap()
    }

    fn throttle(leading: Option<u64>, follower: Option<u64>) -> (Throttle, Instant) {
        let throttle = Throttle::default();
        let now = Instant::now();
        let rates = ThrottleRates {
            leading,
            followers: follower.map(|rate| (FOLLOWER, rate)).into_iter().collect(),
        };
        assert!(throttle.set(rates.clone(), now));
        assert!(!throttle.set(rates, now));
        (throttle, now)
    }

    /// Sends as much as it may, in batches of `batch` bytes; returns how much that was.
    fn send_for(
        throttle: &Throttle,
        limited: AppliedLimits,
        begin: Instant,
        span: Duration,
    ) -> u64 {
        const BATCH: u64 = 1000;
        let mut sent = 0;
        let mut now = begin;
        while now < begin + span {
            match throttle.room(limited, now) {
                Ok(room) => {
                    let bytes = room.div_ceil(BATCH) * BATCH;
                    sent += bytes;
                    throttle.spend(limited, usize::try_from(bytes).unwrap(), now);
                }
                Err(until) => {
                    assert!(until > now);
                    now = until;
                }
            }
        }
        sent
    }

    #[test]
    fn traffic_keeps_to_its_limits_within_five_percent() {
        let span = Duration::from_secs(20);
        for (leading, follower, expected) in [
            (Some(100_000), None, 2_000_000),
            (None, Some(50_000), 1_000_000),
            (Some(100_000), Some(30_000), 600_000),
            (Some(30_000), Some(100_000), 600_000),
        ] {
            let (throttle, now) = throttle(leading, follower);
            let sent = send_for(&throttle, limited(true, true), now, span);
            let slack = expected / 20;
            assert!((expected - slack..expected + slack).contains(&sent), "{sent}");
        }
    }

    #[test]
    fn traffic_that_no_limit_names_is_free() {
        let (throttle, now) = throttle(Some(10), None);
        assert_eq!(throttle.room(limited(false, true), now), Ok(u64::MAX));
        assert!(throttle.room(limited(true, false), now).is_err());
        assert_eq!(AppliedLimits::of(&ThrottledTraffic::default(), FOLLOWER), None);
    }

    #[test]
    fn an_idle_limit_saves_up_little() {
        let (throttle, now) = throttle(Some(1_000_000), None);
        let later = now + Duration::from_secs(3600);
        assert_eq!(throttle.room(limited(true, true), later), Ok(250_000));
    }

    #[test]
    fn the_smallest_limit_lets_a_batch_pass_in_ten_seconds() {
        let (throttle, now) = throttle(Some(0), None);
        throttle.spend(limited(true, true), 1 << 20, now);
        let until = throttle.room(limited(true, true), now).unwrap_err();
        assert!(until <= now + Duration::from_secs(11));
        assert_eq!(throttle.room(limited(true, true), until), Ok(1));
    }

    #[test]
    fn a_limit_that_is_lifted_holds_nothing_back() {
        let (throttle, now) = throttle(Some(1), Some(1));
        assert!(throttle.room(limited(true, true), now).is_err());
        assert!(throttle.set(ThrottleRates::default(), now));
        assert_eq!(throttle.room(limited(true, true), now), Ok(u64::MAX));
    }
}
