//! Tells a client that takes an answer slowly from one that has stalled.

use std::time::Duration;

use millrace_model::limits::{MIN_CLIENT_BYTES_PER_SECOND, STALLED_READER_AFTER};

/// How the client has taken the answer that is being written.
#[derive(Default)]
pub struct ReaderPace {
    /// The bytes that were written since the last check.
    written: usize,
    /// The bytes that the socket held at the last check.
    unacknowledged: usize,
    /// How far the client is behind the minimum rate.
    lag: Duration,
    /// How long it has taken nothing.
    idle: Duration,
}

impl ReaderPace {
    /// Notes bytes that the socket has taken.
    pub fn note_write(&mut self, bytes: usize) {
        self.written += bytes;
    }

    /// Ends an interval of this length, at whose end the socket holds `unacknowledged` bytes. Returns whether the
    /// socket took bytes in it.
    pub fn check(&mut self, interval: Duration, unacknowledged: usize) -> bool {
        let written = std::mem::take(&mut self.written);
        let before = std::mem::replace(&mut self.unacknowledged, unacknowledged);
        let taken = (before + written).saturating_sub(unacknowledged);
        let earned = Duration::from_millis((taken * 1000 / MIN_CLIENT_BYTES_PER_SECOND) as u64);
        self.lag = (self.lag + interval).saturating_sub(earned);
        self.idle = if taken + written > 0 { Duration::ZERO } else { self.idle + interval };
        written > 0
    }

    /// Whether the client is far behind the minimum rate.
    pub fn has_stalled(&self) -> bool {
        self.lag >= STALLED_READER_AFTER
    }

    /// How long the client has taken nothing.
    pub fn idle(&self) -> Duration {
        self.idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second in which a client stalls that takes `bytes` from a full socket after each `period` of seconds.
    fn stalls_at(bytes: usize, period: usize) -> Option<usize> {
        let mut pace = ReaderPace::default();
        pace.note_write(4 << 20);
        (1..600).find(|second| {
            pace.check(Duration::from_secs(1), (4 << 20) - second / period * bytes);
            pace.has_stalled()
        })
    }

    #[test]
    fn the_minimum_rate_is_enough_also_in_bursts() {
        assert_eq!([stalls_at(4096, 1), stalls_at(25 * 4096, 25)], [None, None]);
        assert_eq!([stalls_at(0, 1), stalls_at(2048, 1)], [Some(30), Some(60)]);
    }
}
