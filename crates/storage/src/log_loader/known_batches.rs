//! Compares the segments of a log with its [batches mark](crate::batches_mark).

use millrace_model::Offset;

use super::LogLoader;
use crate::batches_mark::KnownBatches;
use crate::error::StorageError;
use crate::number_mark::NumberMark;
use crate::segment_mark::BatchDigest;

impl LogLoader<'_> {
    /// What the segment at `base` must begin with.
    pub(super) fn known_batches(&self, base: Offset) -> Option<KnownBatches> {
        let holds = self.marks.is_as_appended(base) && !self.accepts_loss;
        self.marks.batches.filter(|known| known.base == base && holds)
    }

    /// Gives the mark to its segment, or removes a mark that the next batches would contradict.
    pub(super) fn apply_batches_mark(&mut self) -> Result<(), StorageError> {
        let Some(known) = self.marks.batches else { return Ok(()) };
        let holds = self.known_batches(known.base).is_some() && known.end <= self.found.end;
        let found = &mut self.found;
        let is_closed = found.segments.last().is_some_and(|active| known.base < active.base);
        let segment = found.segments.iter_mut().rfind(|segment| segment.base == known.base);
        if let Some(segment) = segment.filter(|_| holds) {
            segment.known_batches = Some(known);
            if known.end == found.end {
                let contradicts = |last| known.is_contradicted_by(&last, BatchDigest::UNKNOWN);
                if found.last_batch.is_some_and(contradicts) {
                    found.other_version = Some(known.base);
                }
                if known.digest != BatchDigest::UNKNOWN {
                    segment.batches = Some(known.digest);
                }
            }
        } else if !is_closed || self.accepts_loss {
            self.marks.batches = None;
            self.folder.remove(&known.name(self.marks.id))?;
            self.folder.sync()?;
        }
        Ok(())
    }
}
