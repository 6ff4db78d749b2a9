//! Percentiles of any number of latencies, in constant memory.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Value, json};

/// Latencies are kept in microseconds, to three digits.
const DIGITS: u8 = 3;
/// The longest latency that is kept. Longer ones count as this long.
const LONGEST: Duration = Duration::from_secs(3600);

/// A histogram of latencies, which gives percentiles in milliseconds.
#[derive(Clone, Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Latencies {
        let longest = LONGEST.as_micros() as u64;
        Latencies(Histogram::new_with_max(longest, DIGITS).expect("the bounds are constants"))
    }
}

impl Latencies {
    /// Adds a latency.
    pub fn note(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.0.saturating_record(micros);
    }

    /// Returns the latencies, and leaves the histogram empty.
    pub fn take(&mut self) -> Latencies {
        let taken = self.clone();
        self.0.reset();
        taken
    }

    /// Adds all latencies of `other`.
    pub fn add(&mut self, other: &Latencies) {
        self.0.add(&other.0).expect("all have the same bounds and digits");
    }

    /// The number of latencies.
    pub fn len(&self) -> u64 {
        self.0.len()
    }

    /// Whether there is no latency.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The latency that `percent` percent of the latencies do not exceed.
    pub fn percentile_ms(&self, percent: f64) -> f64 {
        self.0.value_at_quantile(percent / 100.0) as f64 / 1000.0
    }

    /// The largest latency.
    pub fn max_ms(&self) -> f64 {
        self.0.max() as f64 / 1000.0
    }

    /// The mean latency.
    pub fn mean_ms(&self) -> f64 {
        self.0.mean() / 1000.0
    }

    pub(crate) fn json(&self) -> Value {
        let p50 = self.percentile_ms(50.0);
        let p95 = self.percentile_ms(95.0);
        let p99 = self.percentile_ms(99.0);
        let p999 = self.percentile_ms(99.9);
        let mean = self.mean_ms();
        let max = self.max_ms();
        json!({"mean": mean, "max": max, "p50": p50, "p95": p95, "p99": p99, "p999": p999})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(percent: f64, expected_ms: f64, latencies: &Latencies) {
        let found = latencies.percentile_ms(percent);
        let off = (found - expected_ms).abs() / expected_ms;
        assert!(off < 0.002, "p{percent} is {found}, not {expected_ms}");
    }

    #[test]
    fn percentiles_are_those_of_what_was_noted() {
        let mut latencies = Latencies::default();
        for ms in 1..=1000 {
            latencies.note(Duration::from_millis(ms));
        }
        for (percent, ms) in [(50.0, 500.0), (95.0, 950.0), (99.0, 990.0), (99.9, 999.0)] {
            check(percent, ms, &latencies);
        }
        check(100.0, latencies.max_ms(), &latencies);
        assert_eq!(latencies.max_ms().round(), 1000.0);
    }
}
