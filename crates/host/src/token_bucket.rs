//! Limits a rate of bytes.

use std::time::Duration;

use tokio::time::Instant;

const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// Larger counts of bytes and of nanoseconds are capped to this, so that no product overflows.
const LARGEST_COUNT: i128 = i64::MAX as i128;

/// A token bucket that may go into debt: the caller spends what it has moved, and then waits.
///
/// It begins empty. It reads no clock and never sleeps.
#[derive(Debug)]
pub struct TokenBucket {
    bytes_per_second: u64,
    burst: Duration,
    /// In billionths of a byte, to avoid rounding. Negative in debt.
    balance: i128,
    refilled_at: Instant,
}

impl TokenBucket {
    /// An empty bucket that saves up at most the bytes of the time `burst`. A rate of zero counts as
    /// one byte a second, so every wait ends.
    pub fn new(bytes_per_second: u64, burst: Duration, now: Instant) -> TokenBucket {
        TokenBucket { bytes_per_second, burst, balance: 0, refilled_at: now }
    }

    /// The rate, as it was given.
    pub fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// Changes the rate, also for the time since the bucket was last used. A debt keeps its bytes.
    pub fn set_rate(&mut self, bytes_per_second: u64) {
        self.bytes_per_second = bytes_per_second;
    }

    /// Takes `bytes` out, even if the bucket holds fewer.
    pub fn spend(&mut self, bytes: u64, now: Instant) {
        self.refill(now);
        let cost = i128::from(bytes).min(LARGEST_COUNT) * NANOS_PER_SECOND;
        self.balance = self.balance.saturating_sub(cost);
    }

    /// Gives back `bytes` that were spent and not used.
    pub fn refund(&mut self, bytes: u64) {
        let refund = i128::from(bytes).min(LARGEST_COUNT) * NANOS_PER_SECOND;
        self.balance = self.balance.saturating_add(refund).min(self.worth(self.burst));
    }

    /// Takes out the bytes that the rate allows in `time`.
    pub fn spend_time(&mut self, time: Duration, now: Instant) {
        self.refill(now);
        self.balance = self.balance.saturating_sub(self.worth(time));
    }

    /// Forgives the part of a debt that would take longer than `longest` to pay.
    pub fn limit_debt(&mut self, longest: Duration) {
        self.balance = self.balance.max(-self.worth(longest));
    }

    /// The whole bytes that the bucket holds; zero in debt.
    pub fn available(&mut self, now: Instant) -> u64 {
        self.refill(now);
        u64::try_from(self.balance.max(0) / NANOS_PER_SECOND).unwrap_or(u64::MAX)
    }

    /// How long it takes to pay the debt, rounded down to nanoseconds; zero without a debt.
    pub fn debt(&mut self, now: Instant) -> Duration {
        self.time_to_save(Duration::ZERO, now).unwrap_or_default()
    }

    /// How long it takes until the bucket holds the bytes of the time `wanted`, rounded down to
    /// nanoseconds; `None` if it holds them now. `wanted` must not exceed the burst.
    pub fn time_to_save(&mut self, wanted: Duration, now: Instant) -> Option<Duration> {
        self.refill(now);
        let lacking = self.worth(wanted).saturating_sub(self.balance);
        let nanos = u64::try_from(lacking / self.rate()).unwrap_or(u64::MAX);
        (lacking > 0).then(|| Duration::from_nanos(nanos))
    }

    fn refill(&mut self, now: Instant) {
        let earned = self.worth(now.saturating_duration_since(self.refilled_at));
        self.balance = self.balance.saturating_add(earned).min(self.worth(self.burst));
        self.refilled_at = self.refilled_at.max(now);
    }

    /// What the rate allows in `time`, in the unit of the balance.
    fn worth(&self, time: Duration) -> i128 {
        let nanos = i128::try_from(time.as_nanos()).unwrap_or(LARGEST_COUNT);
        nanos.min(LARGEST_COUNT) * self.rate()
    }

    fn rate(&self) -> i128 {
        i128::from(self.bytes_per_second.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn debts_add_up_and_time_pays_them() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(1000, Duration::ZERO, start);
        assert_eq!(bucket.debt(start), Duration::ZERO);
        bucket.spend(500, start);
        bucket.spend_time(SECOND * 3 / 2, start);
        assert_eq!(bucket.debt(start), 2 * SECOND);
        assert_eq!(bucket.available(start), 0);
        assert_eq!(bucket.debt(start + SECOND), SECOND);
        assert_eq!(bucket.debt(start + 2 * SECOND), Duration::ZERO);
    }

    #[test]
    fn an_idle_bucket_saves_up_no_more_than_its_burst() {
        let start = Instant::now();
        let later = start + 3600 * SECOND;
        for (burst, saved, debt) in [(Duration::ZERO, 0, SECOND), (SECOND / 4, 250, SECOND * 3 / 4)]
        {
            let mut bucket = TokenBucket::new(1000, burst, start);
            assert_eq!(bucket.available(later), saved);
            bucket.spend(1000, later);
            assert_eq!(bucket.debt(later), debt);
        }
    }

    #[test]
    fn a_caller_can_wait_for_savings() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(1000, SECOND, start);
        assert_eq!(bucket.time_to_save(SECOND / 2, start), Some(SECOND / 2));
        assert_eq!(bucket.time_to_save(SECOND / 2, start + SECOND / 2), None);
        assert_eq!(bucket.available(start + SECOND / 2), 500);
    }

    #[test]
    fn a_new_rate_pays_the_old_debt() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(10, Duration::ZERO, start);
        bucket.spend(3000, start);
        bucket.set_rate(1000);
        assert_eq!(bucket.debt(start + SECOND), 2 * SECOND);
    }

    #[test]
    fn a_rate_of_zero_is_one_byte_a_second_and_a_debt_can_be_limited() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(0, Duration::ZERO, start);
        bucket.spend(60, start);
        assert_eq!(bucket.debt(start), 60 * SECOND);
        bucket.limit_debt(10 * SECOND);
        assert_eq!(bucket.debt(start), 10 * SECOND);
    }

    #[test]
    fn the_largest_numbers_do_not_overflow() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(u64::MAX, Duration::MAX, start);
        assert_eq!(bucket.available(start + 3600 * SECOND), u64::MAX);
        let later = start + 7200 * SECOND;
        bucket.spend(u64::MAX, later);
        bucket.spend_time(Duration::MAX, later);
        bucket.spend_time(Duration::MAX, later);
        assert!(bucket.debt(later) > 3600 * SECOND);
    }
}
