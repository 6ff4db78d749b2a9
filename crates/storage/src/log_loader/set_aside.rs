//! Sets aside what a start cuts off a log, if it may have been acknowledged: bytes below the stored high
//! watermark, and a last segment that has no mark after a crash.
//!
//! A mark is synced with the first batch. So a power cut can leave the last segment with batches and without a
//! mark, and none of them was acknowledged as durable. The segment of another log looks the same, and must not
//! continue this one. It may also be the only copy of records that have lost their mark, so it is kept.
//!
//! No crash explains any other segment without a mark. Such a log is unproven.

use std::ops::Range;

use millrace_host::disk::OpenMode;
use millrace_host::log_grouped;
use millrace_model::Offset;

use super::{LogLoader, gaps};
use crate::error::StorageError;
use crate::log::stray_copy::{StrayCopy, StraySegment};
use crate::names::{self, FileKind};
use crate::strays::{Stray, StrayLabel, StrayReason};

impl LogLoader<'_> {
    /// Empties an unmarked last segment of the log, whose segments begin at `bases`.
    pub(super) fn cut_unmarked_end(&mut self, bases: &mut Vec<Offset>) -> Result<(), StorageError> {
        let Some(&base) = bases.last().filter(|base| self.may_be_unsynced(**base)) else {
            return Ok(());
        };
        let size = self.size(base)?;
        if size == 0 || !self.needs_marks()? {
            return Ok(());
        }
        let last = gaps::last_batch(&self.files(base), size)?;
        self.set_aside(
            base,
            0,
            StrayReason::Unmarked,
            base..last.map_or(base, |last| last.next_offset()),
        )?;
        // The empty file keeps the log's offset, and stays the successor of a compacted segment.
        self.found.cut_bytes += size;
        self.folder.open(&names::file(base, FileKind::Log), OpenMode::ReadWrite)?.set_len(0)?;
        if let [.., before, _] = bases[..]
            && self.is_covered(before, base)?
        {
            // The file of another log begins in the midst of the last segment.
            bases.pop();
            self.drop_from(&[base])?;
        }
        Ok(())
    }

    /// Whether a power cut explains that the last segment has no mark. It explains no lost end mark.
    fn may_be_unsynced(&self, base: Offset) -> bool {
        let is_covered = self.params.clean || base < self.recovery_point.max(self.high_watermark);
        !is_covered && !self.marks.has_mark(base) && self.end_mark.is_some() && !self.accepts_loss
    }

    /// Before the log is cut at `position` of the segment at `base`, where it ends with the offset `end`.
    pub(super) fn keep_committed(
        &self,
        base: Offset,
        position: u64,
        end: Offset,
    ) -> Result<(), StorageError> {
        if end >= self.high_watermark {
            return Ok(());
        }
        // Records behind the stored high watermark may have been acknowledged too.
        let last = names::bases(&self.names, FileKind::Log).last().copied().unwrap_or(base);
        let last_batch = gaps::last_batch(&self.files(last), self.size(last)?)?;
        let known_end =
            last_batch.map_or(last, |batch| batch.next_offset()).max(self.high_watermark);
        self.set_aside(base, position, StrayReason::Torn, end..known_end)
    }

    /// Keeps all bytes from `position` of the segment at `base` on, in a folder beside the log. On a full disk
    /// the log must open all the same, so that retention can make room.
    fn set_aside(
        &self,
        base: Offset,
        position: u64,
        reason: StrayReason,
        offsets: Range<Offset>,
    ) -> Result<(), StorageError> {
        let mut parts = Vec::new();
        for later in names::bases(&self.names, FileKind::Log).into_iter().filter(|at| *at >= base) {
            let from = if later == base { position } else { 0 };
            parts.push(StraySegment {
                files: self.files(later),
                base: later,
                from,
                to: self.size(later)?,
            });
        }
        parts.retain(|part| part.from < part.to);
        if parts.is_empty() {
            return Ok(());
        }
        let opened = Vec::from_iter(parts.iter().map(|part| part.files.clone()));
        let from = offsets.start;
        let label = StrayLabel::new(reason, self.now, offsets);
        let copy = StrayCopy { name: self.name.clone(), id: self.marks.id, parts, label };
        let made = self.make_with_room(&copy);
        for files in opened {
            files.retire();
            files.close();
        }
        let reason = reason.name();
        match made {
            Ok(stray) => {
                log_grouped!(warn, stray.path.display(), "set aside the end of a log after a crash", %from, reason);
            }
            Err(StorageError::NoSpace) => {
                log_grouped!(error, self.folder.path.display(), "cutting the end of a log after a crash without a copy, since the disk has no room", %from, reason);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Makes the folder. Older ones go if the disk has no room for it.
    fn make_with_room(&self, copy: &StrayCopy) -> Result<Stray, StorageError> {
        let directory = &self.params.directory;
        loop {
            match copy.make(directory, || false) {
                Err(StorageError::NoSpace) if directory.strays.make_room(&*self.folder.disk)? => {}
                made => return made,
            }
        }
    }
}
