//! What a log does for an erasure, apart from the rewriting of its segments.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::{Log, LogMode};
use crate::erasures::{self, ErasureStage, LogErasure};
use crate::error::StorageError;
use crate::segment_files::SegmentFiles;
use crate::segment_view::CompleteSegment;

impl Log {
    /// Whether the log must be erased before its replica leads, follows or serves.
    pub fn awaits_erasure(&self) -> bool {
        !self.context.erasures.up_to(self.id, ErasureStage::Blocking).is_empty()
    }

    /// Whole batches of a leader, without the records that open orders erase.
    pub fn without_erased(&self, batches: Bytes) -> Bytes {
        erasures::filtered(&self.context.erasures.up_to(self.id, ErasureStage::Done), batches)
    }

    /// The orders whose records the log may still hold. A read leaves those records out.
    pub(crate) fn pending_erasures(&self) -> Vec<LogErasure> {
        self.context.erasures.up_to(self.id, ErasureStage::Pending)
    }

    /// A segment once it is complete, with the generation of the log. Rolls if the segment is active.
    pub(crate) fn close_segment(
        &self,
        files: &SegmentFiles,
    ) -> Result<Option<(CompleteSegment, u64)>, StorageError> {
        self.directory().check_online()?;
        let mut state = self.state();
        let place = state.place_of(files).ok_or(StorageError::Replaced)?;
        if state.mode != LogMode::Open {
            return Err(StorageError::Busy);
        }
        let Some(next) = state.segments.get(place + 1) else {
            let end = state.log_end;
            state.roll_at(end, self.context.host.clock.wall(), &self.context.host);
            self.queue(&mut state);
            return Ok(None);
        };
        let complete = CompleteSegment::of(&state.segments[place], next);
        Ok(complete.map(|segment| (segment, state.generation)))
    }

    /// Drops all written batches from the tail. One entry of it can reach over several segments.
    pub(crate) fn evict_written(&self) {
        let mut state = self.state();
        let written_end = state.written_end;
        self.context.tail_bytes.fetch_sub(state.tail.evict_to(written_end), Ordering::Relaxed);
    }

    /// Whether the writer has yet to remove segments before the log start.
    pub(crate) fn has_deleted_segments(&self) -> bool {
        let state = self.state();
        state.floor(state.log_start) > 0
    }
}
