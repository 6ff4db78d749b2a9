//! Sets the last segment aside if it has no mark after a crash.
//!
//! A mark is synced with the first batch. So a power cut can leave the last segment with batches and without a
//! mark, and none of them was acknowledged as durable. The segment of another log looks the same, and must not
//! continue this one. It may also be the only copy of records that have lost their mark, so it is kept.
//!
//! No crash explains any other segment without a mark. Such a log is unproven.

use millrace_host::disk::OpenMode;
use millrace_host::log_grouped;
use millrace_model::Offset;

use super::{LogLoader, gaps};
use crate::error::StorageError;
use crate::log::stray_copy::{Part, StrayCopy};
use crate::names::{self, FileKind, LogName};
use crate::strays::{StrayLabel, StrayReason};

impl LogLoader<'_> {
    /// Takes such a segment out of the log `name`, whose segments begin at `bases`.
    pub(super) fn cut_unmarked_end(
        &mut self,
        name: &LogName,
        bases: &mut Vec<Offset>,
    ) -> Result<(), StorageError> {
        let Some(&base) = bases.last().filter(|base| self.may_be_unsynced(**base)) else {
            return Ok(());
        };
        let size = self.size(base)?;
        if size == 0 || !self.needs_marks()? {
            return Ok(());
        }
        self.set_aside(name, base, size)?;
        if bases.len() > 1 {
            bases.pop();
            return self.drop_from(&[base]);
        }
        // The empty file keeps the log's offset.
        self.found.cut_bytes += size;
        self.folder.open(&names::file(base, FileKind::Log), OpenMode::ReadWrite)?.set_len(0)
    }

    /// Whether a power cut explains that the last segment has no mark. It explains no lost end mark.
    fn may_be_unsynced(&self, base: Offset) -> bool {
        let is_covered = self.params.clean || base < self.recovery_point.max(self.high_watermark);
        !is_covered && !self.marks.has_mark(base) && self.end_mark.is_some() && !self.accepts_loss
    }

    /// Keeps the segment in a folder beside the log. On a full disk the log must open all the same, so
    /// that retention can make room.
    fn set_aside(&self, name: &LogName, base: Offset, size: u64) -> Result<(), StorageError> {
        let files = self.files(base);
        let end = gaps::last_batch(&files, size)?.map_or(base, |last| last.next_offset());
        let label =
            StrayLabel { reason: StrayReason::Unmarked, since: self.now, offsets: base..end };
        let parts = vec![Part { files: files.clone(), base, from: 0, to: size }];
        let copy = StrayCopy { name: name.clone(), id: self.marks.id, parts, label };
        let made = copy.make(&self.params.directory, || false);
        files.retire();
        files.close();
        let log = self.folder.path.display();
        match made {
            Ok(stray) => {
                log_grouped!(warn, stray.path.display(), "set aside the last segment of a log, since it has no mark after a crash", %base);
            }
            Err(StorageError::NoSpace) => {
                log_grouped!(error, log, "deleting the last segment of a log without a copy: it has no mark after a crash, and the disk has no room", %base);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
