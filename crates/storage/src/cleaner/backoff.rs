//! Gives appends priority over compaction.
//!
//! Compaction without pauses keeps a core, the page cache and the file system's journal busy, and
//! appends wait where there are few cores. So a task works a quarter of the time, in small pieces,
//! while there are appends, and all of the time otherwise. A quarter is always granted, so that
//! compaction ends.

use std::time::Duration;

use tokio::time::Instant;

/// After an append, more are expected for this long.
const LINGER: Duration = Duration::from_millis(100);

/// The usual amount of work between two pauses.
const STEP_BYTES: u64 = 128 << 10;

/// The length of a pause, as a multiple of the work before it.
const PAUSE: u32 = 3;

/// Pauses shorter than this are added up.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);

/// Longest pause, also after a piece of work that took long because the disk was stuck.
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// The pauses of one cleaner task.
#[derive(Debug, Default)]
pub(super) struct CleanerBackoff {
    seen: u64,
    busy_until: Option<Instant>,
    owed: Duration,
}

impl CleanerBackoff {
    /// Bytes for the next piece of work, at most `most`.
    pub(super) fn step_bytes(&self, most: u64, now: Instant) -> u64 {
        if self.has_appends(now) { most.min(STEP_BYTES) } else { most }
    }

    /// Whether there are appends.
    fn has_appends(&self, now: Instant) -> bool {
        self.busy_until.is_some_and(|until| now < until)
    }

    /// The pause after a piece of work that took `took`. `writes` is the number of writes since the
    /// start.
    pub(super) fn pause(&mut self, took: Duration, writes: u64, now: Instant) -> Option<Duration> {
        if writes != self.seen {
            self.seen = writes;
            self.busy_until = Some(now + LINGER);
        }
        if !self.has_appends(now) {
            self.owed = Duration::ZERO;
            return None;
        }
        self.owed = (self.owed + took * PAUSE).min(LONGEST_PAUSE);
        let due = self.owed >= SHORTEST_PAUSE;
        due.then(|| std::mem::take(&mut self.owed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_pauses_only_during_appends() {
        let mut backoff = CleanerBackoff::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let short = Duration::from_micros(200);
        let long = Duration::from_millis(2);
        assert_eq!(backoff.pause(long, 0, at(0)), None);
        assert_eq!(backoff.step_bytes(1 << 20, at(0)), 1 << 20);
        assert_eq!(backoff.pause(long, 1, at(1)), Some(long * 3));
        assert_eq!(backoff.step_bytes(1 << 20, at(1)), STEP_BYTES);
        assert_eq!(backoff.step_bytes(700, at(1)), 700);
        assert_eq!(backoff.pause(short, 1, at(8)), None);
        assert_eq!(backoff.pause(short, 1, at(9)), Some(short * 6));
        let stuck = Duration::from_secs(60);
        assert_eq!(backoff.pause(stuck, 2, at(50)), Some(LONGEST_PAUSE));
        assert_eq!(backoff.pause(long, 2, at(149)), Some(long * 3));
        assert_eq!(backoff.pause(long, 2, at(150)), None);
    }
}
