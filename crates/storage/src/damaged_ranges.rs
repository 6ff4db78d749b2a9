//! The offsets of a log that are damaged on its disk. Readers do not get them; replication fetches
//! them from other replicas.
//!
//! The ranges are not written to disk. After a start, the next read for a follower or the next
//! scrub finds the damage again.

use millrace_model::Offset;

/// Largest number of ranges for one log. Beyond it, the last range reaches to the end of its
/// segment.
const MAX_RANGES: usize = 256;

/// A range of offsets that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DamagedRange {
    /// The offset that follows the last intact batch before it.
    pub(crate) from: Offset,
    /// The first offset of the next intact batch, or the end of the segment.
    pub(crate) to: Offset,
    pub(crate) segment: Offset,
    /// Position of the damage in the segment's file.
    pub(crate) position: u64,
    /// Position of `to` in the segment's file, or the end of the file.
    pub(crate) resume: u64,
}

/// All damaged ranges of a log, by rising offset.
#[derive(Clone, Debug, Default)]
pub(crate) struct DamagedRanges(Vec<DamagedRange>);

impl DamagedRanges {
    /// The first damaged offset.
    pub(crate) fn first(&self) -> Option<Offset> {
        self.0.first().map(|range| range.from)
    }

    /// The first range that ends after `offset`.
    pub(crate) fn from(&self, offset: Offset) -> Option<&DamagedRange> {
        self.0.iter().find(|range| range.to > offset)
    }

    /// The first position for a search for `offset` in a segment, behind earlier damage.
    pub(crate) fn search_from(&self, segment: Offset, offset: Offset) -> u64 {
        let before = |range: &&DamagedRange| range.segment == segment && range.to <= offset;
        self.0.iter().rfind(before).map_or(0, |range| range.resume)
    }

    /// Whether the segment with this base offset has damage.
    pub(crate) fn is_in(&self, segment: Offset) -> bool {
        self.0.iter().any(|range| range.segment == segment)
    }

    /// The range that holds `offset`.
    pub(crate) fn holding(&self, offset: Offset) -> Option<&DamagedRange> {
        self.from(offset).filter(|range| range.from <= offset)
    }

    /// Replaces the ranges of one segment. Returns true if there is new damage.
    pub(crate) fn set(&mut self, segment: Offset, found: Vec<DamagedRange>) -> bool {
        let is_new = found.iter().any(|range| !self.0.contains(range));
        self.forget_segment(segment);
        self.0.extend(found);
        self.0.sort_by_key(|range| range.from);
        if let Some([kept, .., last]) = self.0.get_mut(MAX_RANGES - 1..) {
            kept.to = last.to;
            kept.resume = last.resume;
        }
        self.0.truncate(MAX_RANGES);
        is_new
    }

    /// Forgets the ranges of a segment whose files were replaced.
    pub(crate) fn forget_segment(&mut self, segment: Offset) {
        self.0.retain(|range| range.segment != segment);
    }

    /// The log begins at `start` now.
    pub(crate) fn forget_before(&mut self, start: Offset) {
        self.0.retain(|range| range.to > start);
    }

    /// The log ends at `end` now.
    pub(crate) fn forget_from(&mut self, end: Offset) {
        self.0.retain(|range| range.from < end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(from: i64, to: i64, segment: i64) -> DamagedRange {
        DamagedRange {
            from: Offset(from),
            to: Offset(to),
            segment: Offset(segment),
            position: 0,
            resume: 0,
        }
    }

    #[test]
    fn damaged_ranges_are_kept_until_they_are_deleted() {
        let mut damages = DamagedRanges::default();
        assert!(damages.set(Offset(100), vec![range(120, 130, 100)]));
        assert!(damages.set(Offset(0), vec![range(10, 20, 0)]));
        assert!(!damages.set(Offset(0), vec![range(10, 20, 0)]), "no news");
        assert_eq!(damages.first(), Some(Offset(10)));
        assert_eq!(damages.from(Offset(19)), Some(&range(10, 20, 0)));
        assert_eq!(damages.from(Offset(20)), Some(&range(120, 130, 100)));
        assert_eq!(damages.from(Offset(130)), None);
        assert!(damages.holding(Offset(120)).is_some());
        assert!(damages.holding(Offset(119)).is_none());
        damages.forget_before(Offset(15));
        assert_eq!(damages.first(), Some(Offset(10)), "it reaches beyond");
        damages.forget_before(Offset(20));
        assert_eq!(damages.first(), Some(Offset(120)));
        damages.forget_from(Offset(120));
        assert_eq!(damages.first(), None);
    }

    #[test]
    fn many_ranges_become_one() {
        let mut damages = DamagedRanges::default();
        let many = (0..1000).map(|n| range(n * 10, n * 10 + 1, 0)).collect();
        damages.set(Offset(0), many);
        assert_eq!(damages.0.len(), MAX_RANGES);
        assert_eq!(damages.from(Offset(5000)).unwrap().to, Offset(9991));
    }
}
