//! Finds out whether a log directory is slow.
//!
//! A failing or shared disk can be a thousand times slower than before and still return no error.
//! For each group commit with waiters we record the longest wait, including time queued behind the
//! previous commit. A directory is slow when all waits were long for a while, or when nothing was
//! written for as long.

use std::time::Duration;

use millrace_model::limits::{HEALTHY_AFTER, RECENT_SYNC_AGE, RECENT_SYNCS, SLOW_AFTER, SLOW_SYNC};
use tokio::time::Instant;

/// The recent group commits of a directory.
#[derive(Debug, Default)]
pub(crate) struct SyncHealth {
    /// Start of the first wait in an unbroken row of long waits.
    row: Option<Instant>,
    /// End of the last long wait.
    last: Option<Instant>,
    /// Number of completed group commits.
    ended: u64,
    /// Since when batches have waited without a completed group commit, and the number of commits
    /// then.
    stuck: Option<(Instant, u64)>,
    /// A ring of the latest waits, each with its end.
    recent: [Option<(Duration, Instant)>; RECENT_SYNCS],
    pub(crate) slow: bool,
}

impl SyncHealth {
    /// A group commit ended whose first waiter has waited since `since`.
    pub(crate) fn synced(&mut self, since: Instant, now: Instant) {
        self.ended += 1;
        let wait = now.saturating_duration_since(since);
        self.recent[self.ended as usize % RECENT_SYNCS] = Some((wait, now));
        if wait >= SLOW_SYNC { self.long(since, now) } else { self.row = None }
    }

    /// The median of the latest waits. Old and missing ones count as short, so that a few long
    /// waits of an idle directory mean nothing.
    pub(crate) fn median_wait(&self, now: Instant) -> Option<Duration> {
        let mut waits = self.recent.map(|it| it.filter(|(_, end)| now < *end + RECENT_SYNC_AGE));
        waits.sort_unstable();
        waits[RECENT_SYNCS / 2].map(|(wait, _)| wait)
    }

    fn long(&mut self, since: Instant, now: Instant) {
        let first = *self.row.get_or_insert(since);
        self.last = Some(now);
        self.slow |= now.saturating_duration_since(first) >= SLOW_AFTER;
    }

    /// Checks by the clock. `waits` tells whether batches wait to be written.
    pub(crate) fn check(&mut self, waits: bool, now: Instant) {
        self.stuck = match self.stuck {
            Some((at, ended)) if waits && ended == self.ended => Some((at, ended)),
            _ => waits.then_some((now, self.ended)),
        };
        let passed = |at: Instant| now.saturating_duration_since(at);
        if let Some((at, _)) = self.stuck.filter(|(at, _)| passed(*at) >= SLOW_AFTER) {
            self.long(at, now);
        }
        self.slow &= self.last.is_some_and(|last| passed(last) < HEALTHY_AFTER);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: Duration = Duration::from_millis(5);

    /// Simulates waits of these lengths in milliseconds. Returns whether the directory is slow
    /// then.
    fn after(waits: &[u64]) -> bool {
        let (mut sync_health, mut now) = (SyncHealth::default(), Instant::now());
        for wait in waits {
            let since = now;
            now += Duration::from_millis(*wait);
            sync_health.synced(since, now);
            sync_health.check(false, now);
            now += GAP;
        }
        sync_health.slow
    }

    #[tokio::test(start_paused = true)]
    async fn a_row_of_long_waits_is_slow_and_one_long_wait_is_not() {
        assert!(!after(&[1, 1, 1_900, 1, 1]));
        assert!(!after(&[600; 3]));
        assert!(after(&[600; 4]));
        assert!(after(&[5_000]));
        assert!(!after(&[600, 600, 600, 1, 600, 600, 600]), "a quick one between");
        assert!(!after(&[400; 20]));
    }

    #[tokio::test(start_paused = true)]
    async fn the_median_needs_enough_recent_waits() {
        let (mut sync_health, now) = (SyncHealth::default(), Instant::now());
        sync_health.synced(now, now + SLOW_SYNC);
        assert_eq!(sync_health.median_wait(now), None);
        (1..RECENT_SYNCS).for_each(|_| sync_health.synced(now, now + GAP));
        assert_eq!(sync_health.median_wait(now), Some(GAP));
        assert_eq!(sync_health.median_wait(now + 2 * RECENT_SYNC_AGE), None);
    }

    #[tokio::test(start_paused = true)]
    async fn it_stays_slow_until_no_wait_was_long_for_a_while() {
        let mut waits = vec![600; 4];
        waits.extend([1; 100]);
        assert!(after(&waits));
        waits.extend([100; 45]);
        assert!(!after(&waits));
    }

    #[tokio::test(start_paused = true)]
    async fn a_directory_that_writes_nothing_any_more_is_slow() {
        let (mut sync_health, now) = (SyncHealth::default(), Instant::now());
        sync_health.check(true, now);
        sync_health.synced(now, now + GAP);
        sync_health.check(true, now + GAP);
        sync_health.check(true, now + SLOW_AFTER);
        assert!(!sync_health.slow, "one has ended meanwhile");
        sync_health.check(true, now + SLOW_AFTER + GAP);
        assert!(sync_health.slow);
        sync_health.check(true, now + 10 * HEALTHY_AFTER);
        assert!(sync_health.slow, "it still writes nothing");
        sync_health.check(false, now + 11 * HEALTHY_AFTER);
        assert!(!sync_health.slow, "no batch has waited since");
    }
}
