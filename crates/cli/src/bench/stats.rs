//! Counts and latencies of one bench, by the second for the live line and over all for the result.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Instant;

use millrace_host::Mutex;
use millrace_tools::measure::Latencies;

use super::schedule::Window;

/// The counts of a bench, which all its workers update. Clones share the counts.
#[derive(Clone)]
pub struct BenchStats(Arc<SharedStats>);

struct SharedStats {
    window: Window,
    /// One part for each worker, so that workers do not wait for one another.
    parts: Vec<Mutex<Part>>,
    sent: AtomicU64,
    settled: AtomicU64,
    first_error: Mutex<Option<String>>,
}

#[derive(Default)]
struct Part {
    second: Latencies,
    second_records: u64,
    second_bytes: u64,
    total: Totals,
}

/// The counts of a whole bench.
#[derive(Clone, Default)]
pub struct Totals {
    /// Latencies of all records of the window.
    pub latencies: Latencies,
    /// Records of the window that were acknowledged or read.
    pub records: u64,
    /// The bytes of the counted records.
    pub bytes: u64,
    /// Records, of the window or not, that failed.
    pub failed: u64,
    /// When the last record of the window was done.
    pub last: Option<Instant>,
}

/// The counts of one second, for the live line.
#[derive(Default)]
pub struct Second {
    /// The latencies of the records that were done in this second.
    pub latencies: Latencies,
    /// The records that were acknowledged or read in this second.
    pub records: u64,
    /// The bytes of the counted records.
    pub bytes: u64,
}

impl BenchStats {
    /// Empty counts for `workers` workers. The totals cover `window`.
    pub fn new(window: Window, workers: usize) -> BenchStats {
        BenchStats(Arc::new(SharedStats {
            window,
            parts: (0..workers).map(|_| Mutex::default()).collect(),
            sent: AtomicU64::new(0),
            settled: AtomicU64::new(0),
            first_error: Mutex::default(),
        }))
    }

    /// The window that the totals cover.
    pub fn window(&self) -> &Window {
        &self.0.window
    }

    fn part(&self, worker: usize) -> MutexGuard<'_, Part> {
        let part = &self.0.parts[worker % self.0.parts.len()];
        part.lock()
    }

    /// Counts a record that is handed to a producer.
    pub fn sent(&self) {
        self.0.sent.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a completed record that was due at `intended`.
    pub fn done(&self, worker: usize, intended: Instant, bytes: u64) {
        let now = Instant::now();
        let latency = now.saturating_duration_since(intended);
        let window = &self.0.window;
        let mut part = self.part(worker);
        part.second.note(latency);
        part.second_records += 1;
        part.second_bytes += bytes;
        if window.counts_start(intended) {
            part.total.latencies.note(latency);
        }
        if window.counts_end(intended, now) {
            part.total.records += 1;
            part.total.bytes += bytes;
            part.total.last = Some(now);
        }
        drop(part);
        self.0.settled.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts records that were read together and have no latency.
    pub fn read(&self, worker: usize, records: u64, bytes: u64) {
        let now = Instant::now();
        let mut part = self.part(worker);
        part.second_records += records;
        part.second_bytes += bytes;
        if self.0.window.counts_end(now, now) {
            part.total.records += records;
            part.total.bytes += bytes;
            part.total.last = Some(now);
        }
    }

    /// Counts a failed record, and keeps the first error.
    pub fn failed(&self, worker: usize, why: &dyn std::fmt::Display) {
        self.part(worker).total.failed += 1;
        let mut first = self.0.first_error.lock();
        first.get_or_insert_with(|| why.to_string());
        self.0.settled.fetch_add(1, Ordering::Relaxed);
    }

    /// How many sent records have no outcome yet.
    pub fn unsettled(&self) -> u64 {
        let settled = self.0.settled.load(Ordering::Relaxed);
        self.0.sent.load(Ordering::Relaxed).saturating_sub(settled)
    }

    /// Why the first record failed.
    pub fn first_error(&self) -> Option<String> {
        self.0.first_error.lock().clone()
    }

    /// Takes the counts since the last call.
    pub fn second(&self) -> Second {
        let mut all = Second::default();
        for worker in 0..self.0.parts.len() {
            let mut part = self.part(worker);
            all.latencies.add(&part.second.take());
            all.records += std::mem::take(&mut part.second_records);
            all.bytes += std::mem::take(&mut part.second_bytes);
        }
        all
    }

    /// The totals of all workers.
    pub fn totals(&self) -> Totals {
        let mut all = Totals::default();
        for worker in 0..self.0.parts.len() {
            let part = self.part(worker);
            all.latencies.add(&part.total.latencies);
            all.records += part.total.records;
            all.bytes += part.total.bytes;
            all.failed += part.total.failed;
            all.last = all.last.max(part.total.last);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_what_falls_into_the_window_counts() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let window = Window::timed(start, Duration::from_millis(50), Duration::from_secs(3600));
        let stats = BenchStats::new(window, 2);
        while Instant::now() < at(60) {
            std::thread::sleep(Duration::from_millis(5));
        }
        for (worker, intended) in [(0, at(10)), (1, at(51)), (0, at(55))] {
            stats.sent();
            stats.done(worker, intended, 7);
        }
        stats.sent();
        stats.failed(0, &"why");
        let totals = stats.totals();
        // A rate counts the records that ended in the window, a latency those that began in it.
        assert_eq!((totals.records, totals.bytes, totals.failed), (3, 21, 1));
        assert!(totals.latencies.max_ms() < 1000.0 && !totals.latencies.is_empty());
        assert_eq!(totals.latencies.len(), 2);
        assert_eq!(stats.unsettled(), 0);
        assert_eq!(stats.second().records, 3);
        assert_eq!(stats.second().records, 0);
    }
}
