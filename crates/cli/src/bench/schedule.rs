//! The window of time whose records count in a bench.

use std::time::{Duration, Instant};

/// The measured time: from the end of the warm-up to the end of the bench.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    start: Instant,
    /// The end of the window; `None` if the bench ends after a number of records.
    end: Option<Instant>,
}

impl Window {
    /// A window that begins after the warm-up and lasts for `length`.
    pub fn timed(now: Instant, warm_up: Duration, length: Duration) -> Window {
        let start = now + warm_up;
        Window { start, end: Some(start + length) }
    }

    /// A window that begins after the warm-up and has no end.
    pub fn open(now: Instant, warm_up: Duration) -> Window {
        Window { start: now + warm_up, end: None }
    }

    /// When the window begins.
    pub fn start(&self) -> Instant {
        self.start
    }

    /// Whether nothing more is to be sent at this moment.
    pub fn is_over(&self, now: Instant) -> bool {
        self.end.is_some_and(|end| now >= end)
    }

    /// Whether the latency of a record counts, if the record was due at `intended`.
    pub fn counts_start(&self, intended: Instant) -> bool {
        intended >= self.start && !self.is_over(intended)
    }

    /// Whether a record counts for the throughput. In a timed window the time of its completion
    /// decides, so that the records queued at the start make up for those still queued at the end.
    pub fn counts_end(&self, intended: Instant, done: Instant) -> bool {
        match self.end {
            Some(end) => done >= self.start && done < end,
            None => intended >= self.start,
        }
    }

    /// The length of the window so far. A window without an end lasts until `last`, when its last
    /// record was done.
    pub fn length(&self, last: Option<Instant>, now: Instant) -> Duration {
        let end = match self.end {
            Some(end) => end.min(now),
            None => last.unwrap_or(now),
        };
        end.saturating_duration_since(self.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_leaves_out_the_warm_up_and_what_comes_after() {
        let now = Instant::now();
        let at = |ms| now + Duration::from_millis(ms);
        let window = Window::timed(now, Duration::from_millis(10), Duration::from_millis(20));
        assert!(!window.counts_start(at(9)) && window.counts_start(at(10)));
        assert!(window.counts_start(at(29)) && !window.counts_start(at(30)));
        assert!(window.counts_end(at(1), at(11)) && !window.counts_end(at(29), at(31)));
        assert!(window.is_over(at(30)) && !window.is_over(at(29)));
        assert_eq!(window.length(None, at(500)).as_millis(), 20);
        assert_eq!(window.length(None, at(15)).as_millis(), 5);
        let open = Window::open(now, Duration::from_millis(10));
        assert!(!open.counts_end(at(9), at(11)) && open.counts_end(at(10), at(999)));
        assert_eq!(open.length(Some(at(25)), at(99)).as_millis(), 15);
    }
}
