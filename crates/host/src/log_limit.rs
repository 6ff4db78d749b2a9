//! Log lines that would repeat: of those about the same subject, one a minute is written.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

use crate::Mutex;

/// How long after a line the next ones like it are left out.
const INTERVAL: Duration = Duration::from_secs(60);

/// Lines that are remembered, and so the most that all limited places write in a minute.
const MAX_LINES: usize = 1000;

struct Line {
    written_at: Instant,
    left_out: u64,
}

/// The remembered lines, by their place in the code and their subject.
type Lines = BTreeMap<(&'static str, String), Line>;

static LINES: Mutex<Lines> = Mutex::new(Lines::new());

/// Writes a log line as `tracing` does, unless this place wrote one about the same subject within the
/// last minute. The next line that is written says how many were left out. The level comes first, then
/// the subject, then what `tracing` takes: `log_limited!(warn, node, port, "refused a connection")`.
#[macro_export]
macro_rules! log_limited {
    ($level:ident, $subject:expr, $($line:tt)+) => {
        if let Some(left_out) = $crate::log_limit::admit(concat!(file!(), ":", line!()), &$subject) {
            tracing::$level!(left_out, $($line)+);
        }
    };
}

/// For [`log_limited!`]: whether a line may be written, and how many were left out since the last one.
pub fn admit(place: &'static str, subject: &dyn Display) -> Option<Option<u64>> {
    let mut lines = LINES.lock();
    admit_at(&mut lines, (place, subject.to_string()), Instant::now())
}

fn admit_at(lines: &mut Lines, key: (&'static str, String), now: Instant) -> Option<Option<u64>> {
    let is_recent = |line: &Line| now.saturating_duration_since(line.written_at) < INTERVAL;
    if let Some(line) = lines.get_mut(&key) {
        if is_recent(line) {
            line.left_out += 1;
            return None;
        }
        let left_out = std::mem::take(&mut line.left_out);
        line.written_at = now;
        return Some((left_out > 0).then_some(left_out));
    }
    if lines.len() >= MAX_LINES {
        lines.retain(|_, line| is_recent(line));
    }
    if lines.len() >= MAX_LINES {
        return None;
    }
    lines.insert(key, Line { written_at: now, left_out: 0 });
    Some(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_about_the_same_subject_is_written_once_a_minute() {
        let mut lines = Lines::new();
        let begun = Instant::now();
        let mut admit = |subject: &str, seconds| {
            admit_at(&mut lines, ("here", subject.to_owned()), begun + Duration::from_secs(seconds))
        };
        assert_eq!(admit("a", 0), Some(None));
        assert_eq!(admit("b", 1), Some(None));
        assert_eq!([admit("a", 1), admit("a", 59)], [None, None]);
        assert_eq!(admit("a", 60), Some(Some(2)));
        assert_eq!(admit("a", 61), None);
        assert_eq!(admit("b", 300), Some(None));
    }

    #[test]
    fn many_subjects_do_not_fill_the_log() {
        let mut lines = Lines::new();
        let now = Instant::now();
        let admitted = (0..3 * MAX_LINES)
            .filter(|subject| admit_at(&mut lines, ("here", subject.to_string()), now).is_some());
        assert_eq!(admitted.count(), MAX_LINES);
        assert!(admit_at(&mut lines, ("here", "later".to_owned()), now + INTERVAL).is_some());
        assert_eq!(lines.len(), 1);
    }
}
