//! Counts durations by their size, without a lock.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Buckets with an upper bound: from 100 microseconds to 26 seconds.
const BOUNDED: usize = 10;

/// A distribution of durations. An observation costs two atomic additions.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BOUNDED + 1],
    sum_micros: AtomicU64,
}

impl Histogram {
    /// Counts one duration.
    pub fn observe(&self, duration: Duration) {
        let micros = u64::try_from((duration.as_nanos() + 500) / 1_000).unwrap_or(u64::MAX);
        let place = (0..BOUNDED).find(|place| micros <= bound_micros(*place)).unwrap_or(BOUNDED);
        self.buckets[place].fetch_add(1, Relaxed);
        self.sum_micros.fetch_add(micros, Relaxed);
    }

    /// Each upper bound, with the number of durations up to it. The last bucket has no bound.
    pub fn cumulative(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        self.buckets.iter().enumerate().scan(0, |total, (place, bucket)| {
            *total += bucket.load(Relaxed);
            Some(((place < BOUNDED).then(|| Duration::from_micros(bound_micros(place))), *total))
        })
    }

    /// The number of durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Relaxed)).sum()
    }

    /// The sum of all durations.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_micros.load(Relaxed))
    }
}

fn bound_micros(place: usize) -> u64 {
    100 << (2 * place)
}
