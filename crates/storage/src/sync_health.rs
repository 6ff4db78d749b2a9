//! Finds out whether a log directory is slow.
//!
//! A failing or shared disk can be a thousand times slower than before and still return no error.
//! For each group commit with waiters we record the longest wait, including time queued behind the
//! previous commit. A directory is slow when all waits were long for a while, or when nothing was
//! written for as long.
//!
//! A commit of many files or bytes takes long on a healthy disk too. So a long wait starts a probe,
//! which syncs one byte. If that is quick, the waits before it do not count.
//!
//! A pause of the whole process looks like one very long wait. So each observation counts for
//! [`LONGEST_COUNTED_WAIT`] at most, and the disk must still be slow when the process runs again.

use std::time::Duration;

use millrace_model::limits::{
    HEALTHY_AFTER, LONGEST_COUNTED_WAIT, RECENT_SYNC_AGE, RECENT_SYNCS, SLOW_AFTER, SLOW_SYNC,
};
use tokio::time::Instant;

/// A probe below this time shows a healthy disk. A batch waits for two syncs under load: that of the
/// previous commit, and its own.
const QUICK_PROBE: Duration = SLOW_SYNC.checked_div(2).expect("2 is not zero");

/// If no commit ends for this long, quick probes no longer excuse the directory.
const LONGEST_EXCUSED_COMMIT: Duration = Duration::from_secs(20);

/// The recent group commits of a directory.
#[derive(Debug, Default)]
pub(crate) struct SyncHealth {
    /// The counted time of an unbroken row of long waits.
    row: Duration,
    /// End of the last long wait.
    last: Option<Instant>,
    /// Number of completed group commits.
    ended: u64,
    /// Set if batches waited at the last check.
    stuck: Option<Stuck>,
    /// A ring of the latest waits, each with its end.
    recent: [Option<(Duration, Instant)>; RECENT_SYNCS],
    probe: Probe,
    /// End of the first quick probe after the last slow one.
    quick_since: Option<Instant>,
    pub(crate) slow: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Probe {
    #[default]
    Idle,
    Wanted,
    Running,
}

/// Batches wait, and no group commit ends.
#[derive(Clone, Copy, Debug)]
struct Stuck {
    checked_at: Instant,
    /// The number of completed group commits.
    ended: u64,
    /// The counted time since the first check that saw this value of `ended`.
    lasted: Duration,
    /// The time of that first check.
    since: Instant,
}

fn counted(since: Instant, now: Instant) -> Duration {
    now.saturating_duration_since(since).min(LONGEST_COUNTED_WAIT)
}

impl SyncHealth {
    /// A group commit ended whose first waiter has waited since `since`.
    pub(crate) fn synced(&mut self, since: Instant, now: Instant) {
        self.ended += 1;
        let wait = now.saturating_duration_since(since);
        self.recent[self.ended as usize % RECENT_SYNCS] = Some((wait, now));
        if wait < SLOW_SYNC {
            self.row = Duration::ZERO;
            return;
        }
        self.want_probe();
        // Waits overlap, since batches queue behind the previous commit.
        self.row += counted(self.last.map_or(since, |last| last.max(since)), now);
        self.last = Some(now);
        self.slow |= self.row >= SLOW_AFTER;
    }

    /// The wait of the latest group commit, and when it ended.
    pub(crate) fn latest_commit(&self) -> Option<(Duration, Instant)> {
        self.recent[self.ended as usize % RECENT_SYNCS]
    }

    /// The median of the latest waits. Old and missing ones count as short, so that a few long
    /// waits of an idle directory mean nothing.
    pub(crate) fn median_wait(&self, now: Instant) -> Option<Duration> {
        let mut waits =
            self.recent.map(|sync| sync.filter(|(_, end)| now < *end + RECENT_SYNC_AGE));
        waits.sort_unstable();
        waits[RECENT_SYNCS / 2].map(|(wait, _)| wait)
    }

    /// Checks by the clock. `waits` tells whether batches wait to be written.
    pub(crate) fn check(&mut self, waits: bool, now: Instant) {
        let before = self.stuck.filter(|stuck| waits && stuck.ended == self.ended);
        let lasted = before.map(|stuck| stuck.lasted + counted(stuck.checked_at, now));
        let lasted = lasted.unwrap_or_default();
        let since = before.map_or(now, |stuck| stuck.since);
        self.stuck = waits.then_some(Stuck { checked_at: now, ended: self.ended, lasted, since });
        if !lasted.is_zero() {
            self.want_probe();
        }
        if lasted >= SLOW_AFTER {
            self.last = Some(now);
            self.slow = true;
        }
        let is_recent = |last| now.saturating_duration_since(last) < HEALTHY_AFTER;
        self.slow &= self.last.is_some_and(is_recent);
    }

    fn want_probe(&mut self) {
        if self.probe == Probe::Idle {
            self.probe = Probe::Wanted;
        }
    }

    /// Whether the caller must start a probe, and report it to [`SyncHealth::probed`].
    pub(crate) fn begin_probe(&mut self) -> bool {
        let is_wanted = self.probe == Probe::Wanted;
        if is_wanted {
            self.probe = Probe::Running;
        }
        is_wanted
    }

    /// A probe ended after this time; `None` if it failed.
    pub(crate) fn probed(&mut self, took: Option<Duration>, now: Instant) {
        self.probe = Probe::Idle;
        let hangs = self.stuck.is_some_and(|stuck| {
            stuck.ended == self.ended && now >= stuck.since + LONGEST_EXCUSED_COMMIT
        });
        if hangs || took.is_none_or(|took| took >= QUICK_PROBE) {
            self.quick_since = None;
            return;
        }
        self.row = Duration::ZERO;
        // Earlier waits stay counted, so that disks that recover together are healthy together.
        let quick_since = *self.quick_since.get_or_insert(now);
        self.last = self.last.min(Some(quick_since));
        if let Some(stuck) = &mut self.stuck {
            stuck.lasted = Duration::ZERO;
        }
    }

    /// Whether no group commit ended between the last two checks although batches waited. The next
    /// check should come soon.
    pub(crate) fn seems_stuck(&self) -> bool {
        self.stuck.is_some_and(|stuck| !stuck.lasted.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: Duration = Duration::from_millis(5);

    /// Simulates waits of these lengths in milliseconds. Returns whether the directory is slow
    /// then.
    fn after(waits: &[u64]) -> bool {
        let mut sync_health = SyncHealth::default();
        let mut now = Instant::now();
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
        assert!(after(&[5_000, 5_000]));
        assert!(!after(&[600, 600, 600, 1, 600, 600, 600]), "a quick one between");
        assert!(!after(&[400; 20]));
    }

    /// Simulates commits of this length, during which every probe takes `probe`. Returns whether the
    /// directory was ever slow.
    fn is_slow_with_probes(commit_seconds: u32, probe: Duration) -> bool {
        let mut sync_health = SyncHealth::default();
        let mut now = Instant::now();
        let mut since = now;
        let mut was_slow = false;
        for second in 1..=60 {
            now += Duration::from_secs(1);
            if second % commit_seconds == 0 {
                sync_health.synced(std::mem::replace(&mut since, now), now);
            }
            sync_health.check(true, now);
            was_slow |= sync_health.slow;
            if sync_health.begin_probe() {
                assert!(!sync_health.begin_probe(), "one probe at a time");
                sync_health.probed(Some(probe), now);
            }
        }
        was_slow
    }

    #[tokio::test(start_paused = true)]
    async fn wide_commits_on_a_disk_with_quick_syncs_are_not_slow() {
        assert!(!is_slow_with_probes(1, GAP));
        assert!(!is_slow_with_probes(10, GAP));
        assert!(is_slow_with_probes(1, QUICK_PROBE));
        assert!(is_slow_with_probes(10, QUICK_PROBE));
        assert!(is_slow_with_probes(40, GAP), "the writer hangs");
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_process_is_no_slow_disk() {
        let mut sync_health = SyncHealth::default();
        let before = Instant::now();
        let resumed = before + Duration::from_secs(60);
        sync_health.check(true, before);
        sync_health.check(true, resumed);
        // One commit was under way, and the batches of the next one were queued.
        sync_health.synced(before, resumed + GAP);
        sync_health.synced(before + GAP, resumed + 2 * GAP);
        assert!(!sync_health.slow);
    }

    #[tokio::test(start_paused = true)]
    async fn the_median_needs_enough_recent_waits() {
        let mut sync_health = SyncHealth::default();
        let now = Instant::now();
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
        let mut sync_health = SyncHealth::default();
        let now = Instant::now();
        sync_health.check(true, now);
        sync_health.synced(now, now + GAP);
        sync_health.check(true, now + GAP);
        assert!(!sync_health.seems_stuck());
        sync_health.check(true, now + SLOW_AFTER / 2 + GAP);
        assert!(sync_health.seems_stuck());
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
