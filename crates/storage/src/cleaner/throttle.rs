//! Limits the disk throughput of compaction (`log.cleaner.io.max.bytes.per.second`).

use std::time::Duration;

use millrace_host::Mutex;
use tokio::time::Instant;

use crate::settings::CleanerOptions;

/// Shorter pauses are added up.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);

/// The throughput that all tasks have used.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// When the bytes moved so far are within the limit.
    paid: Mutex<Option<Instant>>,
}

impl Throttle {
    /// Waits until `bytes` more are within the limit.
    pub(crate) async fn pause(&self, bytes: u64, options: &CleanerOptions, now: Instant) {
        let seconds = bytes as f64 / options.max_bytes_per_second.max(1.0);
        let Ok(cost) = Duration::try_from_secs_f64(seconds) else { return };
        let until = {
            let paid = &mut *self.paid.lock();
            *paid.insert(paid.unwrap_or(now).max(now) + cost)
        };
        if until >= now + SHORTEST_PAUSE {
            tokio::time::sleep_until(until).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tasks_share_the_rate() {
        let (throttle, start) = (Throttle::default(), Instant::now());
        let options = CleanerOptions { max_bytes_per_second: 1_000.0, ..CleanerOptions::default() };
        for _ in 0..10 {
            throttle.pause(500, &options, Instant::now()).await;
        }
        assert_eq!(start.elapsed(), Duration::from_secs(5));
        let free = CleanerOptions::default();
        throttle.pause(u64::MAX, &free, Instant::now()).await;
        assert_eq!(start.elapsed(), Duration::from_secs(5));
    }
}
