//! How many bytes of batches may be under way to a follower on one call.
//!
//! A call delivers in order, so a quiet partition's batch waits for all that is under way. The window
//! therefore holds only what the follower handles in about [`WINDOW_TIME`]. Batches beyond it wait at
//! the leader, where the partitions take turns.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

/// A window on a link with a shorter round trip grows until the link or the follower is the limit.
const WINDOW_TIME: Duration = Duration::from_millis(200);

/// The follower's rate is averaged over so many times [`WINDOW_TIME`]. A busy broker reports in bursts.
const AVERAGED_WINDOWS: u32 = 5;

/// The window of one call. Its counts are bytes since the call began.
pub(crate) struct Window {
    /// The least and the most bytes of the window.
    sizes: RangeInclusive<u64>,
    sent: u64,
    handled: u64,
    /// The handled bytes, of which older ones count less. At a steady rate they are those of [`AVERAGED_WINDOWS`].
    recent: u64,
    /// Since when the bytes under way have had no report. Time without any says nothing of the follower's rate.
    waiting_since: Instant,
}

impl Window {
    pub(crate) fn new(sizes: RangeInclusive<u64>, now: Instant) -> Window {
        Window { sizes, sent: 0, handled: 0, recent: 0, waiting_since: now }
    }

    pub(crate) fn has_room(&self) -> bool {
        let by_rate = self.recent / u64::from(AVERAGED_WINDOWS);
        let size = self.sizes.start().saturating_add(by_rate).min(*self.sizes.end());
        self.sent - self.handled < size
    }

    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent
    }

    pub(crate) fn note_sent(&mut self, bytes: usize, now: Instant) {
        if self.sent == self.handled {
            self.waiting_since = now;
        }
        self.sent += bytes as u64;
    }

    /// The follower reports that it has handled so many bytes in all.
    pub(crate) fn note_handled(&mut self, total: u64, now: Instant) {
        // The number comes from a peer, so it may be wrong.
        let total = total.clamp(self.handled, self.sent);
        if total == self.handled {
            return;
        }
        let passed = now.saturating_duration_since(self.waiting_since);
        let faded = u128::from(self.recent) * passed.as_nanos()
            / (WINDOW_TIME * AVERAGED_WINDOWS).as_nanos();
        self.recent = self.recent.saturating_sub(faded.try_into().unwrap_or(u64::MAX));
        self.recent += total - self.handled;
        self.handled = total;
        self.waiting_since = now;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Floods a follower that handles a message of 1 MiB in `work_ms`. Returns how many it handles in the
    /// twentieth second, and the most that are under way then.
    fn flood(
        window: &mut Window,
        began: Instant,
        round_trip_ms: u64,
        work_ms: u64,
    ) -> (u64, usize) {
        let mut reports = VecDeque::new();
        let mut handled = 0;
        let mut most = 0;
        for ms in 0..20_000 {
            if ms == 19_000 {
                handled = 0;
                most = 0;
            }
            while reports.pop_front_if(|due| *due <= ms).is_some() {
                window.note_handled(window.handled + MIB, began + Duration::from_millis(ms));
                handled += 1;
            }
            while window.has_room() {
                window.note_sent(1 << 20, began + Duration::from_millis(ms));
                reports.push_back(
                    reports.back().map_or(0, |due| *due).max(ms + round_trip_ms) + work_ms,
                );
            }
            most = most.max(reports.len());
        }
        window.handled = window.sent;
        (handled, most)
    }

    #[test]
    fn a_slow_follower_is_kept_busy_with_few_bytes_under_way() {
        let began = Instant::now();
        let mut window = Window::new(MIB..=32 * MIB, began);
        assert_eq!(flood(&mut window, began, 1, 1).0, 1_000);
        // The follower gets slow while the window is large.
        let (handled, under_way) = flood(&mut window, began + Duration::from_secs(20), 1, 100);
        assert_eq!(handled, 10);
        assert!(under_way <= 4, "{under_way} MiB are under way");
    }

    #[test]
    fn a_distant_follower_gets_the_whole_window() {
        for round_trip_ms in [20, 80, 150] {
            let began = Instant::now();
            let mut window = Window::new(MIB..=32 * MIB, began);
            assert_eq!(flood(&mut window, began, round_trip_ms, 0).1, 32, "{round_trip_ms} ms");
        }
    }

    #[test]
    fn a_follower_that_reports_in_rare_bursts_gets_a_small_window() {
        let began = Instant::now();
        let mut window = Window::new(MIB..=32 * MIB, began);
        assert!(flood(&mut window, began, 600, 0).1 <= 2);
    }

    #[test]
    fn a_pause_of_the_producers_leaves_the_window_as_it_is() {
        let began = Instant::now();
        let mut window = Window::new(MIB..=32 * MIB, began);
        flood(&mut window, began, 20, 0);
        let later = began + Duration::from_secs(100);
        window.note_sent(100, later);
        window.note_handled(window.sent, later + Duration::from_millis(20));
        window.note_sent(30 << 20, later + Duration::from_millis(20));
        assert!(window.has_room());
    }

    #[test]
    fn a_wrong_report_gives_no_more_room_than_a_true_one() {
        let now = Instant::now();
        let mut window = Window::new(100..=100, now);
        window.note_sent(100, now);
        window.note_handled(u64::MAX, now);
        window.note_handled(0, now);
        assert!(window.has_room());
        window.note_sent(100, now);
        assert!(!window.has_room());
    }
}
