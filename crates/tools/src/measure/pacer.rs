//! When records are sent.

use std::time::{Duration, Instant};

/// The lowest rate, in records a second, that does not count as 0.
const MIN_RATE: f64 = 1e-9;

/// A loop that need not wait lets the client's tasks run after this many records.
const RECORDS_PER_TURN: u64 = 64;

/// The schedule of one of several workers: evenly spread and independent of how fast the cluster answers
/// (an open loop), or as fast as possible.
pub struct Pacer {
    next: Instant,
    interval: Option<Duration>,
}

impl Pacer {
    /// The schedule of worker `index` of `workers`, which together send `rate` records a second.
    pub fn new(now: Instant, rate: Option<f64>, index: usize, workers: usize) -> Pacer {
        let interval = rate.map(|rate| Duration::from_secs_f64(workers as f64 / rate));
        let offset = interval
            .map_or(Duration::ZERO, |interval| interval.mul_f64(index as f64 / workers as f64));
        Pacer { next: now + offset, interval }
    }

    /// Waits until the next record is due, and returns when that was; a late worker does not wait.
    pub fn wait(&mut self) -> Instant {
        let Some(intended) = self.next_due() else {
            return Instant::now();
        };
        let now = Instant::now();
        if intended > now {
            std::thread::sleep(intended - now);
        }
        intended
    }

    fn next_due(&mut self) -> Option<Instant> {
        let due = self.next;
        self.next += self.interval?;
        Some(due)
    }
}

/// Paces a loop that shares its thread with the client. Its timer is exact to a millisecond.
pub struct Throttle {
    /// The schedule; `None` for a rate of 0, at which only the first record is sent.
    pacer: Option<Pacer>,
    records: u64,
}

impl Throttle {
    /// A throttle for `rate` records a second; a negative rate is no limit.
    pub fn new(rate: f64) -> Throttle {
        let is_zero = (0.0..MIN_RATE).contains(&rate);
        let pacer =
            (!is_zero).then(|| Pacer::new(Instant::now(), (rate > 0.0).then_some(rate), 0, 1));
        Throttle { pacer, records: 0 }
    }

    /// Waits until the next record is due.
    pub async fn wait(&mut self) {
        self.records += 1;
        match self.pacer.as_mut().map(Pacer::next_due) {
            None if self.records > 1 => std::future::pending().await,
            Some(Some(due)) if due > Instant::now() => tokio::time::sleep_until(due.into()).await,
            _ if self.records.is_multiple_of(RECORDS_PER_TURN) => tokio::task::yield_now().await,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_share_the_rate_evenly() {
        let now = Instant::now() - Duration::from_secs(60);
        let mut times = Vec::new();
        for index in 0..4 {
            let mut pacer = Pacer::new(now, Some(1000.0), index, 4);
            times.extend((0..25).map(|_| pacer.wait()));
        }
        times.sort();
        for pair in times.windows(2) {
            let gap = pair[1] - pair[0];
            let off = gap.abs_diff(Duration::from_millis(1));
            assert!(off < Duration::from_micros(2), "{gap:?}");
        }
    }

    #[test]
    fn a_late_worker_keeps_its_schedule() {
        let now = Instant::now();
        let mut pacer = Pacer::new(now, Some(100.0), 0, 1);
        let first = pacer.wait();
        std::thread::sleep(Duration::from_millis(35));
        let late: Vec<Instant> = (0..3).map(|_| pacer.wait()).collect();
        for (place, intended) in late.iter().enumerate() {
            let since = *intended - first;
            assert_eq!(since.as_millis(), 10 * (place as u128 + 1));
        }
    }
}
