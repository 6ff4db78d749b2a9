//! A change of a manifest. It leaves out the segments that stay as they are, so that an edit costs the same however
//! many segments a log has.

use std::ops::Range;

use millrace_model::Offset;

use super::{Manifest, SegmentEntry};

/// The next state of a manifest.
pub(crate) struct ManifestChange {
    /// The whole state, apart from the `unchanged` segments.
    pub(crate) wanted: Manifest,
    /// The segments with these bases keep their stored entries. The ranges rise, and do not overlap.
    pub(crate) unchanged: Vec<Range<Offset>>,
}

impl From<Manifest> for ManifestChange {
    fn from(wanted: Manifest) -> ManifestChange {
        ManifestChange { wanted, unchanged: Vec::new() }
    }
}

impl ManifestChange {
    /// Replaces the segments with these `bases` by one segment.
    pub(crate) fn replace(&mut self, bases: Range<Offset>, entry: SegmentEntry) {
        let places = places(&self.wanted, &bases);
        self.wanted.segments.splice(places, [(bases.start, entry)]);
        let around = |range: &Range<Offset>| {
            [range.start..range.end.min(bases.start), range.start.max(bases.end)..range.end]
        };
        let parts = self.unchanged.iter().flat_map(around);
        self.unchanged = parts.filter(|part| !part.is_empty()).collect();
    }

    /// The part of `stored` that `wanted` replaces.
    pub(super) fn replaced_part(&self, stored: &Manifest) -> Manifest {
        let in_range = |bases| stored.segments[places(stored, &bases)].iter().cloned();
        Manifest {
            segments: self.changed().flat_map(in_range).collect(),
            epochs: stored.epochs.clone(),
            ..*stored
        }
    }

    /// Makes the change in `stored`.
    pub(super) fn apply(&self, stored: &mut Manifest) {
        let wanted = &self.wanted;
        for bases in self.changed() {
            let new = wanted.segments[places(wanted, &bases)].iter().cloned();
            stored.segments.splice(places(stored, &bases), new);
        }
        stored.epochs.clone_from(&wanted.epochs);
        stored.id = wanted.id;
        stored.run = wanted.run;
        stored.facts = wanted.facts;
    }

    /// The ranges of bases before, between and after the unchanged ones.
    fn changed(&self) -> impl Iterator<Item = Range<Offset>> {
        let starts = self.unchanged.iter().map(|range| range.end);
        let ends = self.unchanged.iter().map(|range| range.start).chain([Offset(i64::MAX)]);
        [Offset(i64::MIN)].into_iter().chain(starts).zip(ends).map(|(start, end)| start..end)
    }
}

/// The places of the segments with these `bases` in the list of a manifest.
pub(crate) fn places(manifest: &Manifest, bases: &Range<Offset>) -> Range<usize> {
    let place = |offset| manifest.segments.partition_point(|(base, _)| *base < offset);
    place(bases.start)..place(bases.end)
}

#[cfg(test)]
mod tests {
    use millrace_model::{PartitionId, TopicId, Uuid};

    use super::*;

    fn manifest(bases: impl IntoIterator<Item = i64>) -> Manifest {
        let id = PartitionId { topic: TopicId(Uuid([1; 16])), index: 0 };
        let segments = bases.into_iter().map(|base| (Offset(base), SegmentEntry::default()));
        Manifest { segments: segments.collect(), ..Manifest::empty(id, 1, Offset::ZERO) }
    }

    #[test]
    fn a_change_touches_only_the_segments_that_it_removes_merges_or_adds() {
        let mut stored = manifest(0..10_000);
        let unchanged = vec![Offset(2)..Offset(9_999)];
        let mut change = ManifestChange { wanted: manifest([9_999, 10_000]), unchanged };
        change.replace(Offset(5)..Offset(8), SegmentEntry::default());
        assert_eq!(change.wanted, manifest([5, 9_999, 10_000]));
        assert_eq!(change.replaced_part(&stored), manifest([0, 1, 5, 6, 7, 9_999]));
        change.apply(&mut stored);
        assert_eq!(stored, manifest((2..6).chain(8..=10_000)));
    }
}
