//! Wall-clock time as Kafka writes it.

use std::fmt;
use std::time::Duration;

/// Milliseconds since 1970-01-01 UTC; -1 means "none" on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// "No timestamp", as the wire writes it.
    pub const NONE: Timestamp = Timestamp(-1);

    /// The plain number of milliseconds.
    pub const fn get(self) -> i64 {
        self.0
    }

    /// This moment moved later; stops at the end of time instead of wrapping.
    #[must_use]
    pub fn after(self, span: Duration) -> Timestamp {
        let span_ms = i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        Timestamp(self.0.saturating_add(span_ms))
    }

    /// For people: `2026-12-21T06:30:00Z`, to the second.
    pub fn to_utc(self) -> String {
        let seconds = self.0.div_euclid(1_000);
        let days = seconds.div_euclid(86_400);
        let second = seconds.rem_euclid(86_400);
        let (year, month, day) = date_of(days);
        let hour = second / 3_600;
        let minute = second / 60 % 60;
        let second = second % 60;
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
    }
}

/// Year, month and day of the Gregorian calendar, from the days since 1970-01-01.
///
/// Counts in eras of 400 years that begin on March 1, so that a leap day is the last day of a year.
fn date_of(days: i64) -> (i64, i64, i64) {
    const ERA_DAYS: i64 = 146_097;
    let days = days + 719_468;
    let era = days.div_euclid(ERA_DAYS);
    let day = days.rem_euclid(ERA_DAYS);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let in_next_year = month >= 10;
    let month = if in_next_year { month - 9 } else { month + 3 };
    (era * 400 + year + i64::from(in_next_year), month, day)
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_for_people() {
        for (milliseconds, expected) in [
            (0, "1970-01-01T00:00:00Z"),
            (-1, "1969-12-31T23:59:59Z"),
            (951_782_400_000, "2000-02-29T00:00:00Z"),
            (1_700_000_000_999, "2023-11-14T22:13:20Z"),
            (4_107_542_399_000, "2100-02-28T23:59:59Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00Z"),
        ] {
            assert_eq!(Timestamp(milliseconds).to_utc(), expected);
        }
        // Clients send any number.
        assert!(Timestamp(i64::MAX).to_utc().ends_with('Z'));
        assert!(Timestamp(i64::MIN).to_utc().ends_with('Z'));
    }
}
