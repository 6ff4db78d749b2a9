//! How far retention moves the log start (TIER-10). As in a local log, whole segments go, the oldest
//! first.

use millrace_model::{Offset, Timestamp};

/// A remote or local segment, as retention sees it.
#[derive(Clone, Copy, Debug)]
pub struct Retained {
    /// The offset behind the segment.
    pub end: Offset,
    /// Its bytes.
    pub bytes: u64,
    /// The time from which its age counts; `None` if that is not known.
    pub expires_from: Option<Timestamp>,
}

/// The first moment at which records of this time are too old; `None` without a limit.
pub fn expiry(from: Timestamp, retention_ms: i64) -> Option<Timestamp> {
    let at = from.get().saturating_add(retention_ms).saturating_add(1);
    (retention_ms >= 0).then_some(Timestamp(at))
}

/// How many of the first `segments` go. `total_bytes` counts each byte of the partition once, also
/// those of segments that may not go yet. A negative limit is none.
pub fn expired(
    segments: &[Retained],
    total_bytes: u64,
    retention_bytes: i64,
    retention_ms: i64,
    now: Timestamp,
) -> usize {
    let limit = u64::try_from(retention_bytes).ok();
    let mut excess = limit.and_then(|limit| total_bytes.checked_sub(limit));
    let is_surplus = |segment: &&Retained| {
        excess = excess.and_then(|excess| excess.checked_sub(segment.bytes));
        excess.is_some()
    };
    let by_size = segments.iter().take_while(is_surplus).count();
    let is_old = |segment: &&Retained| {
        let expiry = segment.expires_from.and_then(|from| expiry(from, retention_ms));
        expiry.is_some_and(|expiry| expiry <= now)
    };
    by_size + segments[by_size..].iter().take_while(is_old).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_segment_goes_before_its_time_or_below_the_size() {
        let segments = [Some(100), Some(300), Some(200), None].map(|time| Retained {
            end: Offset::ZERO,
            bytes: 10,
            expires_from: time.map(Timestamp),
        });
        for (limits, now, expected) in [
            ((-1, -1), 9_999, 0),
            ((-1, 50), 150, 0),
            ((-1, 50), 151, 1),
            ((-1, 50), 350, 1),
            ((-1, 50), 9_999, 3),
            ((-1, i64::MAX), 9_999, 0),
            ((36, -1), 0, 0),
            ((35, -1), 0, 1),
            ((0, -1), 0, 4),
            ((25, 50), 251, 3),
        ] {
            assert_eq!(
                expired(&segments, 45, limits.0, limits.1, Timestamp(now)),
                expected,
                "{limits:?} {now}"
            );
        }
    }
}
