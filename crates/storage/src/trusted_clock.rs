//! The clock by which retention deletes records.
//!
//! The wall clock may jump, because of a wrong time server or a suspended machine. Records that
//! were deleted by a wrong clock are lost, and records that are kept too long only cost space. So a
//! jump ahead counts only after the clock has kept to it for a day. A jump back counts at once.

use std::time::Duration;

use millrace_model::Timestamp;
use tokio::time::Instant;

/// Larger jumps ahead are not trusted at once. Time servers correct less, and deleting a minute
/// early does no harm.
const TOLERATED: Duration = Duration::from_secs(60);

/// How long a clock must keep to a jump ahead before it is trusted.
const PROBATION: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
pub(crate) struct TrustedClock {
    /// The largest trusted time, and when it was read.
    trusted: Option<(Timestamp, Instant)>,
    ahead_since: Option<Instant>,
}

impl TrustedClock {
    /// The time for retention, from both clocks. Must be called every few seconds.
    pub(crate) fn read(&mut self, wall: Timestamp, now: Instant) -> Timestamp {
        let trusted = match self.trusted {
            None => wall,
            Some((trusted, at)) => {
                let expected = trusted.after(now.saturating_duration_since(at));
                self.accept_or_ignore(wall, expected, now)
            }
        };
        self.trusted = Some((trusted, now));
        trusted.min(wall)
    }

    fn accept_or_ignore(
        &mut self,
        wall: Timestamp,
        expected: Timestamp,
        now: Instant,
    ) -> Timestamp {
        if wall <= expected.after(TOLERATED) {
            self.ahead_since = None;
            return expected.max(wall);
        }
        let since = *self.ahead_since.get_or_insert_with(|| {
            let ahead_ms = wall.get().saturating_sub(expected.get());
            tracing::warn!(ahead_ms, "the wall clock jumped ahead; retention ignores the jump for a day, check the time service");
            now
        });
        if now.saturating_duration_since(since) < PROBATION {
            return expected;
        }
        tracing::warn!(
            "the wall clock has stayed at its new time for a day; retention uses the wall clock again"
        );
        self.ahead_since = None;
        wall
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// Reads the clock after so many milliseconds.
    fn read(clock: &mut TrustedClock, start: Instant, passed: i64, wall: i64) -> i64 {
        let now = start + Duration::from_millis(passed.unsigned_abs());
        clock.read(Timestamp(wall), now).get()
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_ahead_is_not_believed_for_a_day() {
        let mut clock = TrustedClock::default();
        let start = Instant::now();
        assert_eq!(read(&mut clock, start, 0, 1_000), 1_000);
        assert_eq!(read(&mut clock, start, 500, 1_600), 1_600);
        assert_eq!(read(&mut clock, start, 1_500, 2_600 + HOUR), 2_600);
        assert_eq!(read(&mut clock, start, 2_500, 3_600 + HOUR), 3_600);
        let day = 24 * HOUR;
        assert_eq!(read(&mut clock, start, 1_400 + day, 2_500 + HOUR + day), 2_500 + day);
        assert_eq!(read(&mut clock, start, 1_600 + day, 2_700 + HOUR + day), 2_700 + HOUR + day);
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_goes_back_and_returns_is_followed() {
        let mut clock = TrustedClock::default();
        let start = Instant::now();
        assert_eq!(read(&mut clock, start, 0, 2 * HOUR), 2 * HOUR);
        assert_eq!(read(&mut clock, start, 1_000, HOUR), HOUR);
        assert_eq!(read(&mut clock, start, 2_000, 2 * HOUR + 2_000), 2 * HOUR + 2_000);
    }
}
