//! Limits the disk throughput of compaction (`log.cleaner.io.max.bytes.per.second`).

use std::time::Duration;

use millrace_host::{Mutex, TokenBucket};
use tokio::time::Instant;

use crate::settings::CleanerOptions;

/// Pauses shorter than this are added up.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);

/// The throughput that all tasks have used.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// `None` until the first bytes are counted.
    bucket: Mutex<Option<TokenBucket>>,
}

impl Throttle {
    /// Waits until `bytes` more are within the limit.
    pub(crate) async fn pause(&self, bytes: u64, options: &CleanerOptions, now: Instant) {
        let wait = self.spend(bytes, options.max_bytes_per_second as u64, now);
        if wait >= SHORTEST_PAUSE {
            tokio::time::sleep_until(now + wait).await;
        }
    }

    /// Counts `bytes`, and returns the wait for all bytes so far. The largest rate is no limit.
    fn spend(&self, bytes: u64, rate: u64, now: Instant) -> Duration {
        let empty = || TokenBucket::new(rate, Duration::ZERO, now);
        let mut bucket = self.bucket.lock();
        let bucket = bucket.get_or_insert_with(empty);
        if bucket.bytes_per_second() != rate {
            // Other tasks already sleep for the old debt, so that debt keeps its length in time.
            let debt = bucket.debt(now);
            *bucket = empty();
            bucket.spend_time(debt, now);
        }
        if rate < u64::MAX {
            bucket.spend(bytes, now);
        }
        bucket.debt(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tasks_share_the_rate() {
        let throttle = Throttle::default();
        let start = Instant::now();
        let options = CleanerOptions { max_bytes_per_second: 1_000.0, ..CleanerOptions::default() };
        for _ in 0..10 {
            throttle.pause(500, &options, Instant::now()).await;
        }
        assert_eq!(start.elapsed(), Duration::from_secs(5));
        let free = CleanerOptions::default();
        throttle.pause(u64::MAX, &free, Instant::now()).await;
        assert_eq!(start.elapsed(), Duration::from_secs(5));
    }

    #[test]
    fn a_new_rate_applies_only_to_new_bytes() {
        let throttle = Throttle::default();
        let now = Instant::now();
        assert_eq!(throttle.spend(2000, 1000, now), Duration::from_secs(2));
        assert_eq!(throttle.spend(10, 10, now), Duration::from_secs(3));
    }
}
