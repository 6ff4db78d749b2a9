//! Checks the invariants that `lib.rs` lists. A check that takes constant time runs in release builds too, because
//! a node that stops loses less than one that goes on with wrong offsets.

use bytes::Bytes;
use millrace_model::{Offset, Planted, dev_assert};

use super::LogState;
use crate::batch;
use crate::manifest::Manifest;
use crate::manifest::change::{self, ManifestChange};
use crate::segment_files::SegmentFiles;

impl LogState {
    /// Checks the offsets and the segments, after every change.
    pub(crate) fn validate(&self) {
        assert!(self.log_start <= self.log_end, "a log begins before its end");
        assert!(self.synced_end <= self.durable_end, "what is synced is durable");
        assert!(self.durable_end <= self.written_end, "what is durable is written");
        assert!(self.written_end <= self.log_end, "what is written is in the log");
        assert!(
            self.written_end == self.log_end
                || self.tail.start().is_some_and(|start| start <= self.written_end),
            "what is not written is in the tail"
        );
        assert!(
            self.producers.unstable.first().is_none_or(|first| first <= self.log_end),
            "the last stable offset is in the log"
        );
        dev_assert!(self.segments.is_sorted_by(|a, b| a.base < b.base));
    }

    /// Notes that the segments have all batches before `end` durably. Manifests and rows rely on that.
    pub(crate) fn raise_synced_end(&mut self, end: Offset) {
        if end <= self.synced_end {
            return;
        }
        for segment in &self.segments[self.floor(self.synced_end)..=self.floor(end)] {
            check_synced(&segment.files, end);
        }
        self.synced_end = end;
    }
}

/// Checks that no batch of a segment before `end` is called synced without a sync.
pub(super) fn check_synced(segment: &SegmentFiles, end: Offset) {
    assert!(
        segment.is_synced_up_to(end) || Planted::is_any_here(),
        "{segment:?} is synced up to offset {end}"
    );
}

/// Checks that the segments which a change leaves out have the same entries in the file and in memory.
pub(super) fn check_unchanged(
    state: &LogState,
    stored: Option<&Manifest>,
    change: &ManifestChange,
) {
    for bases in change.unchanged.iter().filter(|bases| !bases.is_empty()) {
        let stored = stored.expect("the first edit describes all segments");
        let in_file = || stored.segments[change::places(stored, bases)].iter();
        let in_memory = || state.segments.iter().filter(|segment| bases.contains(&segment.base));
        dev_assert!(
            in_file()
                .map(|(base, entry)| (*base, entry))
                .eq(in_memory().map(|one| (one.base, &one.entry)))
                || Planted::is_any_here(),
            "the manifest has the entries of the segments {bases:?}"
        );
    }
}

/// Checks that a verified read returns only intact batches.
pub(crate) fn check_verified(parts: &[Bytes]) {
    let is_intact = |part: &Bytes| {
        batch::whole_batches(part)
            .all(|(at, header)| batch::crc_matches(&part[at..at + header.size]))
    };
    dev_assert!(parts.iter().all(is_intact) || Planted::is_any_here(), "a read is verified");
}
