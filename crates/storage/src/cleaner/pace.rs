//! Gives appends priority over compaction and erasure.
//!
//! Compaction without pauses keeps a core, the page cache and the file system's journal busy, and
//! appends wait where there are few cores. So a task works a quarter of the time, in small pieces,
//! while there are appends, and all of the time otherwise. A quarter is always granted, so that
//! compaction ends.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::directory::StoreContext;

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

/// The pauses of one job of the cleaner.
#[derive(Debug, Default)]
pub(super) struct Pace {
    seen: u64,
    busy_until: Option<Instant>,
    owed: Duration,
}

/// Work that is done in steps.
pub(super) trait Stepwise: Send + 'static {
    /// The time in which the last step has given the processor away. That needs no further pause.
    fn take_yielded_time(&mut self) -> Duration;
}

impl Pace {
    /// Runs one `step` of at most `most_bytes` on a blocking thread, and then pauses.
    pub(super) async fn step<W: Stepwise, T: Send + 'static>(
        &mut self,
        context: &StoreContext,
        mut work: W,
        most_bytes: u64,
        step: fn(&mut W, u64) -> T,
    ) -> (T, W) {
        let began = context.host.clock.now();
        let bytes = self.step_bytes(most_bytes, began);
        let stepping = context.host.tasks.blocking(move || (step(&mut work, bytes), work));
        let (result, mut work) = stepping.await;
        let ended = context.host.clock.now();
        let took = (ended - began).saturating_sub(work.take_yielded_time());
        if let Some(pause) = self.pause(took, context.writes.load(Ordering::Relaxed), ended) {
            tokio::time::sleep(pause).await;
        }
        (result, work)
    }

    /// Bytes for the next piece of work, at most `most`.
    fn step_bytes(&self, most: u64, now: Instant) -> u64 {
        if self.has_appends(now) { most.min(STEP_BYTES) } else { most }
    }

    /// Whether there are appends.
    fn has_appends(&self, now: Instant) -> bool {
        self.busy_until.is_some_and(|until| now < until)
    }

    /// The pause after a piece of work that took `took`. `writes` is the number of writes since the
    /// start.
    fn pause(&mut self, took: Duration, writes: u64, now: Instant) -> Option<Duration> {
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
        let mut pace = Pace::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let short = Duration::from_micros(200);
        let long = Duration::from_millis(2);
        assert_eq!(pace.pause(long, 0, at(0)), None);
        assert_eq!(pace.step_bytes(1 << 20, at(0)), 1 << 20);
        assert_eq!(pace.pause(long, 1, at(1)), Some(long * 3));
        assert_eq!(pace.step_bytes(1 << 20, at(1)), STEP_BYTES);
        assert_eq!(pace.step_bytes(700, at(1)), 700);
        assert_eq!(pace.pause(short, 1, at(8)), None);
        assert_eq!(pace.pause(short, 1, at(9)), Some(short * 6));
        let stuck = Duration::from_secs(60);
        assert_eq!(pace.pause(stuck, 2, at(50)), Some(LONGEST_PAUSE));
        assert_eq!(pace.pause(long, 2, at(149)), Some(long * 3));
        assert_eq!(pace.pause(long, 2, at(150)), None);
    }
}
