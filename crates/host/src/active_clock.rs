//! Time that this process has run.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::Clock;

/// Counts time as long as [`ActiveClock::beat`] is called regularly. A process that was stopped for
/// ten seconds must not conclude that its peers were silent for ten seconds.
pub struct ActiveClock {
    clock: Clock,
    start: Instant,
    longest_gap_us: u64,
    beat_us: AtomicU64,
    lost_us: AtomicU64,
}

impl ActiveClock {
    /// Starts at zero. Of the time between two beats, at most `longest_gap` counts.
    pub fn new(clock: Clock, longest_gap: Duration) -> ActiveClock {
        ActiveClock {
            start: clock.now(),
            clock,
            longest_gap_us: micros(longest_gap),
            beat_us: AtomicU64::new(0),
            lost_us: AtomicU64::new(0),
        }
    }

    fn raw_us(&self) -> u64 {
        micros(self.clock.now().duration_since(self.start))
    }

    fn latest_us(&self) -> u64 {
        self.beat_us.load(Ordering::Acquire) + self.longest_gap_us
    }

    /// The time that the process has run so far.
    pub fn now(&self) -> Duration {
        let ran = self.raw_us().min(self.latest_us());
        Duration::from_micros(ran.saturating_sub(self.lost_us.load(Ordering::Acquire)))
    }

    /// Notes that the process runs.
    pub fn beat(&self) {
        let raw = self.raw_us();
        let lost = raw.saturating_sub(self.latest_us());
        self.lost_us.fetch_add(lost, Ordering::AcqRel);
        self.beat_us.store(raw, Ordering::Release);
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_in_which_the_process_was_stopped_does_not_count() {
        let clock = ActiveClock::new(Clock::real(), Duration::from_millis(300));
        for _ in 0..10 {
            tokio::time::advance(Duration::from_millis(100)).await;
            clock.beat();
        }
        assert_eq!(clock.now(), Duration::from_secs(1));
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(clock.now(), Duration::from_millis(1300));
        clock.beat();
        assert_eq!(clock.now(), Duration::from_millis(1300));
    }
}
