//! Finds segments that are missing or too short.
//!
//! A closed segment ends where the next one begins. That holds after compaction too, which keeps the
//! last batch of a segment, at least empty.

use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::LogLoader;
use crate::error::StorageError;
use crate::index::{self, OffsetEntry};
use crate::names::{self, FileKind};
use crate::segment;
use crate::segment_files::SegmentFiles;

/// The offset that follows the last batch of a closed segment; `None` if a header is damaged.
pub(super) fn end_of(files: &SegmentFiles, size: u64) -> Result<Option<Offset>, StorageError> {
    if size == 0 {
        return Ok(Some(files.base));
    }
    let (_, last) = segment::last_entry::<OffsetEntry>(files)?;
    let indexed = last.map_or(0, |entry| u64::from(entry.position));
    files.read_uncached(FileKind::Log, |file| match segment::end_of_batches(file, indexed, size)? {
        // The index is wrong, or the file has lost its end.
        None if indexed > 0 => segment::end_of_batches(file, 0, size),
        end => Ok(end),
    })
}

impl LogLoader<'_> {
    /// Whether the log may continue at `next` behind a segment that ends at `end`.
    pub(super) fn explains_gap(&self, end: Offset, next: Offset) -> Result<bool, StorageError> {
        if end > next {
            return Ok(false);
        }
        if self.compacted_by_kafka || self.names.contains(&names::accepted_gap(end)) {
            return Ok(true);
        }
        // A follower begins a segment at a batch that lies too far ahead for the index.
        let file = self.folder.reader(next, FileKind::Log)?;
        let first = file.read(|file: &dyn DiskFile| segment::first_header(file, file.len()?))?;
        Ok(first.is_some_and(|first| index::relative(end, first.last_offset()).is_none()))
    }

    /// After a clean shutdown, two files say where the log begins: the checkpoint and the leader
    /// epochs. If both name an offset before the first segment, segments are missing. An empty one
    /// takes their place, so that the gap lies between two segments and stays known.
    pub(super) fn mark_missing_start(
        &mut self,
        bases: &mut Vec<Offset>,
        log_start: Offset,
    ) -> Result<(), StorageError> {
        let Some(first_epoch) = self.found.epochs.start_in_file() else { return Ok(()) };
        let start = first_epoch.max(log_start);
        if self.params.clean && bases.first().is_some_and(|first| start < *first) {
            let name = names::file(start, FileKind::Log);
            self.folder.open(&name, OpenMode::Create)?;
            self.folder.sync()?;
            self.names.insert(name);
            bases.insert(0, start);
        }
        Ok(())
    }
}
