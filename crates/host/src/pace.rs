//! Tells a slow client from one that has stalled: each byte that it moves earns it time. Pure.

use std::time::Duration;

use millrace_model::limits::MIN_CLIENT_BYTES_PER_SECOND;
use tokio::time::Instant;

/// Compares the reading of a connection's peer with the minimum rate.
///
/// A peer's system acknowledges bytes before its program reads them, and then takes no more until a
/// large part is read. So a steady reader can be silent for as long as the acknowledged bytes last.
pub struct ReadingPace {
    /// When a peer at the minimum rate would have read all that was written.
    read_at: Instant,
}

/// How far a peer may be from the minimum rate.
#[derive(Clone, Copy)]
pub struct Tolerance {
    /// A peer that is further behind has stalled.
    pub lag: Duration,
    /// The most time that a quick peer can save up. Otherwise it could stall for hours.
    pub lead: Duration,
}

impl Tolerance {
    /// The lead covers a receive buffer of 32 MiB, the largest default of Linux, which takes bytes again when a
    /// sixteenth is free.
    pub const USUAL: Tolerance =
        Tolerance { lag: Duration::from_secs(60), lead: Duration::from_secs(600) };
    /// For a peer that holds memory which others need. The lead covers a buffer of 6 MiB.
    pub const IN_SHORTAGE: Tolerance =
        Tolerance { lag: Duration::from_secs(3), lead: Duration::from_secs(120) };
}

impl ReadingPace {
    /// Nothing was written.
    pub fn new(now: Instant) -> ReadingPace {
        ReadingPace { read_at: now }
    }

    /// Notes that the socket has taken `bytes`.
    pub fn note_written(&mut self, bytes: usize, now: Instant) {
        self.read_at = self.read_at.max(now) + time_for(bytes);
    }

    /// Whether the peer has stalled. It has got all written bytes except the `unacknowledged` ones.
    pub fn has_stalled(
        &mut self,
        unacknowledged: usize,
        tolerance: Tolerance,
        now: Instant,
    ) -> bool {
        let earliest_read_at = now + time_for(unacknowledged);
        self.read_at = self.read_at.min(earliest_read_at + tolerance.lead);
        earliest_read_at >= self.read_at + tolerance.lag
    }
}

/// Postpones `deadline` by the time that `bytes` take at the minimum rate, but not beyond `latest`.
/// Without that bound, a caller could send much at once and then stall for hours.
pub fn postponed(deadline: Instant, bytes: usize, latest: Instant) -> Instant {
    (deadline + time_for(bytes)).min(latest)
}

/// The time that `bytes` take at the minimum rate.
pub fn time_for(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / MIN_CLIENT_BYTES_PER_SECOND as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEND_BUFFER_BYTES: usize = 4 << 20;

    /// The second in which a peer counts as stalled, within an hour. It gets `first` bytes at once. It
    /// then reads at `rate`, and its system acknowledges further bytes only in whole `step`s.
    fn stalls_after(first: usize, step: usize, rate: usize, tolerance: Tolerance) -> Option<usize> {
        let start = Instant::now();
        let mut pace = ReadingPace::new(start);
        let mut written = first + SEND_BUFFER_BYTES;
        pace.note_written(written, start);
        (0..3600).find(|second| {
            let now = start + Duration::from_secs(*second as u64);
            let acknowledged = first + second * rate / step * step;
            let free = SEND_BUFFER_BYTES - (written - acknowledged);
            // Linux wakes a writer when a third of its buffer is free.
            if free >= SEND_BUFFER_BYTES / 3 {
                written += free;
                pace.note_written(free, now);
            }
            pace.has_stalled(written - acknowledged, tolerance, now)
        })
    }

    #[test]
    fn a_reader_at_the_minimum_rate_never_counts_as_stalled() {
        for (first, step, tolerance) in [
            (0, 1460, Tolerance::IN_SHORTAGE),
            (128 << 10, 128 << 10, Tolerance::IN_SHORTAGE),
            (100 << 20, (6 << 20) / 16, Tolerance::IN_SHORTAGE),
            (100 << 20, (32 << 20) / 16, Tolerance::USUAL),
        ] {
            assert_eq!(stalls_after(first, step, 4096, tolerance), None, "{first} {step}");
        }
    }

    #[test]
    fn a_stalled_reader_is_found_sooner_while_memory_is_short() {
        for (first, rate, expected) in [
            (0, 0, [3, 60]),
            (0, 1024, [4, 80]),
            (128 << 10, 0, [35, 92]),
            (100 << 20, 0, [123, 660]),
        ] {
            let tolerances = [Tolerance::IN_SHORTAGE, Tolerance::USUAL];
            let found = tolerances.map(|tolerance| stalls_after(first, 1024, rate, tolerance));
            assert_eq!(found, expected.map(Some), "{first} {rate}");
        }
    }
}
