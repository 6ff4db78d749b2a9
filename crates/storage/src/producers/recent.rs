//! Copies of a log's producers from shortly before its end, so that a truncation need not read the whole active segment.
//!
//! A follower truncates at most changes of the leader under load. The writer does that, so all partitions of the
//! directory wait meanwhile. Without a copy, they would wait for the headers of up to a gigabyte of batches.

use millrace_host::DiskFile;
use millrace_model::Offset;

use super::{Checks, ProducerStates};

/// A log takes a copy after this many bytes, or after an eighth of a smaller segment.
const INTERVAL_BYTES: u64 = 1 << 20;

/// Larger states are not copied, because the copies count against no budget.
const MAX_COPIED_BYTES: usize = 64 << 10;

/// The producers of the batches before one position of the active segment.
#[derive(Clone, Debug)]
pub(crate) struct ProducersCopy {
    position: u64,
    end: Offset,
    producers: ProducerStates,
}

/// The two latest copies. The older one ends at or below the high watermark, so only the loss of committed records
/// truncates before it. Their positions belong to the active segment, so a roll must drop them.
#[derive(Debug, Default)]
pub(crate) struct RecentProducers {
    older: Option<Box<ProducersCopy>>,
    newer: Option<Box<ProducersCopy>>,
}

/// Where the active segment ends after an append.
#[derive(Clone, Copy)]
pub(crate) struct SegmentEnd {
    pub(crate) position: u64,
    pub(crate) offset: Offset,
}

impl RecentProducers {
    /// Takes a copy of the `producers` at the `end`, if one is due.
    pub(crate) fn note_append(
        &mut self,
        producers: &ProducerStates,
        end: SegmentEnd,
        high_watermark: Offset,
        segment_bytes: u64,
    ) {
        let (last_position, is_committed) = self
            .newer
            .as_ref()
            .map_or((0, true), |last| (last.position, last.end <= high_watermark));
        let is_due = end.position >= last_position + INTERVAL_BYTES.min(segment_bytes / 8);
        if is_due && is_committed && producers.bytes() <= MAX_COPIED_BYTES {
            let copy = ProducersCopy {
                position: end.position,
                end: end.offset,
                producers: producers.clone(),
            };
            self.older = self.newer.replace(Box::new(copy));
        }
    }

    /// Drops the copies that know batches after the `cut`, and returns the newest of the others.
    pub(crate) fn truncate(&mut self, cut: SegmentEnd) -> Option<ProducersCopy> {
        let stays = |copy: &ProducersCopy| copy.position <= cut.position && copy.end <= cut.offset;
        self.older.take_if(|copy| !stays(copy));
        if self.newer.as_deref().is_some_and(|copy| !stays(copy)) {
            self.newer = self.older.take();
        }
        self.newer.as_deref().cloned()
    }
}

impl ProducersCopy {
    /// The producers at the `cut`, from the segment's `file`; `None` if a batch before the cut is damaged.
    pub(crate) fn advance_to(
        mut self,
        cut: SegmentEnd,
        high_watermark: Offset,
        file: &dyn DiskFile,
    ) -> std::io::Result<Option<ProducerStates>> {
        self.producers.unstable.note_high_watermark(high_watermark);
        let positions = self.position..cut.position;
        let is_intact =
            self.producers.replay(file, positions, self.end..cut.offset, Checks::Surprises)?;
        Ok(is_intact.then_some(self.producers))
    }
}
