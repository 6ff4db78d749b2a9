//! Limits on what goes to followers that are not in sync: those of KIP-73, and those of the running job.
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

/// The same for a limit of a job. A copy pauses while its target's disk is busy, and what the limit had saved up
/// meanwhile would delay the producers a second time.
const JOB_BURST: Duration = Duration::from_millis(50);

/// Throttled traffic waits until it may send the bytes of this much time, to save wake-ups.
const QUANTUM: Duration = Duration::from_millis(25);

/// A batch is sent whole, however small the limit. The wait that follows is at most this long: ten
/// of the one-second windows over which Kafka averages.
const LONGEST_DEBT: Duration = Duration::from_secs(10);

/// No wait is shorter than this.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// The limits that apply to one follower of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AppliedLimits([Option<Limit>; 4]);

/// One limit of this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Limit {
    Leading,
    Follower(BrokerId),
    JobLeading,
    JobFollower(BrokerId),
}

impl Limit {
    fn is_of_job(self) -> bool {
        matches!(self, Limit::JobLeading | Limit::JobFollower(_))
    }
}

impl AppliedLimits {
    /// The limits for a follower that is not in sync; `None` if there are none.
    pub(crate) fn of(throttled: &ThrottledTraffic, follower: BrokerId) -> Option<AppliedLimits> {
        let is_moved = throttled.moved.contains(&follower);
        let limits = [
            throttled.leading.then_some(Limit::Leading),
            throttled.followers.contains(&follower).then_some(Limit::Follower(follower)),
            is_moved.then_some(Limit::JobLeading),
            is_moved.then_some(Limit::JobFollower(follower)),
        ];
        limits.iter().any(Option::is_some).then_some(AppliedLimits(limits))
    }
}

/// The bytes that producers have written to a partition while it is copied to one follower, less those that were sent
/// in return.
#[derive(Default)]
pub(crate) struct WriteCredit {
    log_bytes: Option<u64>,
    bytes: u64,
}

impl WriteCredit {
    /// How many of the `sent` bytes make up for writes, now that the log has `log_bytes`.
    pub(crate) fn cover(&mut self, sent: u64, log_bytes: u64) -> u64 {
        let before = self.log_bytes.replace(log_bytes).unwrap_or(log_bytes);
        self.bytes += log_bytes.saturating_sub(before);
        let covered = self.bytes.min(sent);
        self.bytes -= covered;
        covered
    }
}

/// The limits of this broker, and their use.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<Limits>);

#[derive(Default)]
struct Limits {
    rates: ThrottleRates,
    buckets: BTreeMap<Limit, TokenBucket>,
}

impl Throttle {
    /// Sets the limits. False if they are as before.
    pub(crate) fn set(&self, rates: ThrottleRates, now: Instant) -> bool {
        let mut limits = self.0.lock();
        if limits.rates == rates {
            return false;
        }
        let mut wanted = Vec::from_iter(rates.leading.map(|rate| (Limit::Leading, rate)));
        wanted.extend(rates.followers.iter().map(|(id, rate)| (Limit::Follower(*id), *rate)));
        wanted.extend(rates.job_leading.map(|rate| (Limit::JobLeading, rate)));
        wanted
            .extend(rates.job_followers.iter().map(|(id, rate)| (Limit::JobFollower(*id), *rate)));
        let mut old = std::mem::take(&mut limits.buckets);
        for (limit, rate) in wanted {
            let kept = old.remove(&limit).filter(|bucket| bucket.bytes_per_second() == rate);
            let burst = if limit.is_of_job() { JOB_BURST } else { BURST };
            limits
                .buckets
                .insert(limit, kept.unwrap_or_else(|| TokenBucket::new(rate, burst, now)));
        }
        limits.rates = rates;
        true
    }

    /// How many bytes may be sent now.
    ///
    /// # Errors
    /// When to ask again, if none may be.
    pub(crate) fn room(&self, limited: AppliedLimits, now: Instant) -> Result<u64, Instant> {
        let mut limits = self.0.lock();
        let rooms = limited.0.map(|limit| Some(room_in(limits.buckets.get_mut(&limit?)?, now)));
        match rooms.iter().flatten().filter_map(|room| room.err()).max() {
            Some(until) => Err(until),
            None => Ok(rooms.into_iter().flatten().flatten().min().unwrap_or(u64::MAX)),
        }
    }

    /// Counts bytes that were sent, of which `covered` make up for the writes of producers.
    pub(crate) fn spend(&self, limited: AppliedLimits, bytes: u64, covered: u64, now: Instant) {
        let Limits { rates, buckets } = &mut *self.0.lock();
        for limit in limited.0.into_iter().flatten() {
            let is_spared = rates.job_spares_writes && limit.is_of_job();
            if let Some(bucket) = buckets.get_mut(&limit) {
                bucket.spend(if is_spared { bytes - covered } else { bytes }, now);
                bucket.limit_debt(LONGEST_DEBT);
            }
        }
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
            moved: Vec::new(),
        };
        AppliedLimits::of(&throttled, FOLLOWER).unwrap()
    }

    fn throttle(leading: Option<u64>, follower: Option<u64>) -> (Throttle, Instant) {
        let throttle = Throttle::default();
        let now = Instant::now();
        let rates = ThrottleRates {
            leading,
            followers: follower.map(|rate| (FOLLOWER, rate)).into_iter().collect(),
            ..ThrottleRates::default()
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
                    throttle.spend(limited, bytes, 0, now);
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
    fn the_default_throttle_of_a_job_is_added_to_the_writes_and_an_explicit_one_is_not() {
        let moved = ThrottledTraffic { moved: vec![FOLLOWER], ..ThrottledTraffic::default() };
        let limited = AppliedLimits::of(&moved, FOLLOWER).unwrap();
        for (job_spares_writes, expected) in [(true, 8_000_000), (false, 2_000_000)] {
            let (throttle, begin) = throttle(Some(1), Some(1));
            let job_leading = Some(100_000);
            throttle
                .set(ThrottleRates { job_leading, job_spares_writes, ..Default::default() }, begin);
            let mut credit = WriteCredit::default();
            let mut sent = 0;
            let mut now = begin;
            while now < begin + Duration::from_secs(20) {
                match throttle.room(limited, now) {
                    Ok(bytes) => {
                        let written = 300 * (now - begin).as_millis() as u64;
                        throttle.spend(limited, bytes, credit.cover(bytes, written), now);
                        sent += bytes;
                    }
                    Err(until) => now = until,
                }
            }
            assert!(sent.abs_diff(expected) < expected / 20, "{sent}");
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
        throttle.set(ThrottleRates { job_leading: Some(1_000_000), ..Default::default() }, now);
        let moved = ThrottledTraffic { moved: vec![FOLLOWER], ..ThrottledTraffic::default() };
        assert_eq!(throttle.room(AppliedLimits::of(&moved, FOLLOWER).unwrap(), later), Ok(50_000));
    }

    #[test]
    fn the_smallest_limit_lets_a_batch_pass_in_ten_seconds() {
        let (throttle, now) = throttle(Some(0), None);
        throttle.spend(limited(true, true), 1 << 20, 0, now);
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
