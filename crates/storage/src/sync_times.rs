//! Measures how long a small sync takes in a log directory, so that the controller can compare the brokers' disks.
//!
//! The wait of a group commit also depends on its size. So a commit is a reading only if it was quick. Otherwise a probe
//! syncs one byte, and the shorter of the two times counts. A directory without commits gets no probes.

use std::time::Duration;

use millrace_model::sickness::{
    READING_INTERVAL, READING_LIFETIME, Readings, SLOW_FACTOR, SLOW_FROM,
};
use tokio::time::Instant;

/// A shorter commit needs no probe, because a still shorter reading would change no verdict.
const QUICK_COMMIT: Duration = SLOW_FROM.checked_div(SLOW_FACTOR).expect("the factor is not zero");

/// The readings of one directory.
#[derive(Debug, Default)]
pub(crate) struct SyncTimes {
    readings: Readings,
    /// When the latest reading began.
    began_at: Option<Instant>,
    /// When the latest reading ended.
    ended_at: Option<Instant>,
    /// While a probe runs: the wait of the commit that it checks.
    probed_wait: Option<Duration>,
}

impl SyncTimes {
    /// Takes a reading if one is due. `wait` is that of the latest group commit, which ended at `committed_at`.
    /// Returns whether the caller must start a probe, and report it to [`SyncTimes::probed`].
    pub(crate) fn read(&mut self, wait: Duration, committed_at: Instant, now: Instant) -> bool {
        let is_due = self.began_at.is_none_or(|began_at| now >= began_at + READING_INTERVAL);
        let is_new = self.began_at < Some(committed_at);
        // On a slow disk, commits are too rare to drive the readings.
        let seems_slow =
            self.readings.latest() >= Some(SLOW_FROM) && now < committed_at + READING_LIFETIME;
        if self.probed_wait.is_some() || !is_due || !(is_new || seems_slow) {
            return false;
        }
        if !self.are_recent(now) {
            self.readings = Readings::default();
        }
        self.began_at = Some(now);
        self.probed_wait = Some(wait);
        if wait < QUICK_COMMIT {
            self.probed(Some(wait), now);
        }
        self.probed_wait.is_some()
    }

    /// A probe ended after this time; `None` if it failed.
    pub(crate) fn probed(&mut self, took: Option<Duration>, now: Instant) {
        if let Some((wait, took)) = self.probed_wait.take().zip(took) {
            self.readings.add(wait.min(took));
            self.ended_at = Some(now);
        }
    }

    /// The median of the readings, and whether they are enough and recent enough for a verdict.
    pub(crate) fn median(&self, now: Instant) -> Option<(Duration, bool)> {
        let is_conclusive = self.readings.are_enough() && self.are_recent(now);
        self.readings.median().map(|time| (time, is_conclusive))
    }

    fn are_recent(&self, now: Instant) -> bool {
        self.ended_at.is_some_and(|ended_at| now < ended_at + READING_LIFETIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits and probes take these milliseconds for three seconds. Returns the times and the number of probes.
    fn after(commit_ms: u64, probe_ms: u64, now: &mut Instant) -> (SyncTimes, usize) {
        let mut times = SyncTimes::default();
        let mut probes = 0;
        for _ in 0..30 {
            *now += Duration::from_millis(100);
            if times.read(Duration::from_millis(commit_ms), *now, *now) {
                probes += 1;
                times.probed(Some(Duration::from_millis(probe_ms)), *now);
            }
        }
        (times, probes)
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_tells_a_large_commit_from_a_slow_disk() {
        let mut now = Instant::now();
        for (commit_ms, probe_ms, time_ms, probes) in [(2, 9, 2, 0), (80, 1, 1, 6), (40, 20, 20, 6)]
        {
            let (times, started) = after(commit_ms, probe_ms, &mut now);
            assert_eq!(times.median(now), Some((Duration::from_millis(time_ms), true)));
            assert_eq!(started, probes);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_directory_gets_no_probes_and_its_old_readings_prove_nothing() {
        let mut now = Instant::now();
        let (mut times, _) = after(40, 20, &mut now);
        let later = now + READING_LIFETIME;
        let committed_at = times.began_at.unwrap();
        assert!(!times.read(Duration::from_millis(40), committed_at, later));
        assert_eq!(times.median(later), Some((Duration::from_millis(20), false)));
        assert!(!times.read(Duration::from_millis(1), later, later));
        assert_eq!(times.median(later), Some((Duration::from_millis(1), false)));
    }
}
