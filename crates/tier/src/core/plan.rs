//! Which local segments a leader uploads (TIER-1).

use millrace_model::{Offset, Planted};
use millrace_storage::LocalSegment;

use crate::limits::{MAX_BYTES_OF_A_CHANGE, MAX_SEGMENTS_OF_A_CHANGE};

/// What a leader knows of its log.
#[derive(Clone, Copy, Debug)]
pub struct Backlog<'a> {
    /// The segments that end behind the tier's end, the active one last.
    pub segments: &'a [LocalSegment],
    /// The last stable offset.
    pub last_stable: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The records before this offset are older than `remote.copy.lag.ms`.
    pub old_end: Offset,
    /// A segment that so many bytes follow is due at any age; negative for no such limit.
    pub lag_bytes: i64,
}

/// The first segments, as far as they are due for an upload.
pub fn due<'a>(backlog: &Backlog<'a>) -> &'a [LocalSegment] {
    let decided = if Planted::UploadsOpenTransaction.is_here() {
        backlog.high_watermark
    } else {
        backlog.last_stable
    };
    let lag_bytes = u64::try_from(backlog.lag_bytes).ok();
    let mut following: u64 = backlog.segments.iter().map(|segment| segment.bytes).sum();
    let is_due = |segment: &&LocalSegment| {
        following -= segment.bytes;
        let has_waited =
            segment.end <= backlog.old_end || lag_bytes.is_some_and(|lag| following >= lag);
        segment.closed && segment.end <= decided && has_waited
    };
    &backlog.segments[..backlog.segments.iter().take_while(is_due).count()]
}

/// The first of the `due` segments that one change takes.
pub fn of_one_change(due: &[LocalSegment]) -> &[LocalSegment] {
    let mut bytes = 0;
    let has_room = |segment: &&LocalSegment| {
        bytes += segment.bytes;
        bytes - segment.bytes < MAX_BYTES_OF_A_CHANGE
    };
    &due[..due.iter().take(MAX_SEGMENTS_OF_A_CHANGE).take_while(has_room).count()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments(count: i64, bytes: u64) -> Vec<LocalSegment> {
        let segment = |at: i64| LocalSegment {
            base: Offset(at * 10),
            end: Offset(at * 10 + 10),
            bytes,
            closed: at + 1 < count,
        };
        (0..count).map(segment).collect()
    }

    #[test]
    fn a_segment_is_due_once_it_is_closed_decided_and_has_waited() {
        let segments = segments(4, 100);
        for (last_stable, old_end, lag_bytes, expected) in [
            (40, 40, -1, 3),
            (29, 40, -1, 2),
            (40, 19, -1, 1),
            (40, 0, 200, 2),
            (40, 30, 300, 3),
            (9, 40, 0, 0),
        ] {
            let backlog = Backlog {
                segments: &segments,
                last_stable: Offset(last_stable),
                high_watermark: Offset(40),
                old_end: Offset(old_end),
                lag_bytes,
            };
            assert_eq!(due(&backlog).len(), expected, "{backlog:?}");
        }
    }

    #[test]
    fn a_change_is_bounded_and_never_empty() {
        assert_eq!(of_one_change(&segments(100, 1)).len(), MAX_SEGMENTS_OF_A_CHANGE);
        assert_eq!(of_one_change(&segments(3, 4 * MAX_BYTES_OF_A_CHANGE)).len(), 1);
    }
}
