//! Copies the files of a log to another directory, piece by piece.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;

use crate::error::{IfExists, StorageError};
use crate::files::Folder;
use crate::names::{self, FileKind, MANIFEST};
use crate::open_files::SegmentNumber;
use crate::segment_files::SegmentFiles;
use crate::segment_view::SegmentView;

/// Bytes copied by one call.
const PIECE_BYTES: usize = 1 << 20;

/// The copy of a log, as far as it is made.
pub(crate) struct LogCopy {
    pub(crate) target: Arc<Folder>,
    /// For each file name, the segment that it was copied from and the number of copied bytes. They
    /// do not count for another segment of the same name.
    copied: BTreeMap<String, (SegmentNumber, u64)>,
}

impl LogCopy {
    /// A copy into an empty folder.
    pub(crate) fn new(target: Arc<Folder>) -> LogCopy {
        LogCopy { target, copied: BTreeMap::new() }
    }

    fn copied_bytes(&self, segment: &SegmentFiles, kind: FileKind) -> u64 {
        let copied = self.copied.get(&names::file(segment.base, kind));
        copied.filter(|(number, _)| *number == segment.number).map_or(0, |(_, len)| *len)
    }

    /// Bytes of batches in these segments that are not copied yet.
    pub(crate) fn missing_bytes(&self, segments: &[SegmentView]) -> u64 {
        let missing =
            |segment: &SegmentView| segment.size - self.copied_bytes(&segment.files, FileKind::Log);
        segments.iter().map(missing).sum()
    }

    /// Copies the next piece of a file that only grows, up to position `upto`; waits for the disk.
    /// Returns the number of copied bytes; 0 at the end, or if the segment was replaced.
    pub(crate) fn copy_piece(
        &mut self,
        segment: &SegmentFiles,
        kind: FileKind,
        upto: u64,
    ) -> Result<u64, StorageError> {
        let from = self.copied_bytes(segment, kind);
        if from >= upto {
            return Ok(0);
        }
        let piece = match segment.read_uncached(kind, |file| read_piece(file, from, upto)) {
            Err(StorageError::Replaced) => None,
            piece => piece.if_exists()?,
        };
        let Some(piece) = piece.filter(|piece| !piece.is_empty()) else { return Ok(0) };
        let len = piece.len() as u64;
        let name = names::file(segment.base, kind);
        // If the write fails, the file is neither the earlier copy nor this one.
        self.copied.remove(&name);
        self.target.open(&name, OpenMode::Create)?.write_at(piece.into(), from)?;
        self.copied.insert(name, (segment.number, from + len));
        Ok(len)
    }

    /// Syncs what is copied so far.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.target.sync_named(&Vec::from_iter(self.copied.keys().cloned()))
    }

    /// Completes the copy of a log with these segments: copies what is missing, removes other files,
    /// and syncs all. It gets a manifest of its own. Only the writer calls this, so the log does not change.
    pub(crate) fn complete(
        &mut self,
        source: &Folder,
        segments: &[SegmentView],
    ) -> Result<(), StorageError> {
        let mut names = source.list()?;
        names.retain(|name| !names::is_leftover(name) && name != MANIFEST);
        // The indexer may change a key index meanwhile, and makes it anew in the target.
        names.retain(|name| !matches!(names::parse_file(name), Some((_, FileKind::KeyIndex))));
        for name in self.target.list()?.iter().filter(|name| names.binary_search(name).is_err()) {
            self.target.remove(name)?;
        }
        for name in &names {
            let copied = names::parse_file(name).and_then(|(base, kind)| {
                let place = segments.binary_search_by_key(&base, SegmentView::base).ok()?;
                Some(self.copied_bytes(&segments[place].files, kind))
            });
            let mut len = copied.unwrap_or(0);
            let original = source.open(name, OpenMode::Read)?;
            let copy = self.target.open(name, OpenMode::Create)?;
            loop {
                let piece = original.read(|file| read_piece(file, len, u64::MAX))?;
                if piece.is_empty() {
                    break;
                }
                let at = len;
                len += piece.len() as u64;
                copy.write_at(piece.into(), at)?;
            }
            copy.set_len(len)?;
            copy.sync()?;
        }
        self.target.sync()
    }
}

/// The piece of a file that begins at `from` and ends at `upto` or before.
pub(crate) fn read_piece(file: &dyn DiskFile, from: u64, upto: u64) -> io::Result<Vec<u8>> {
    let left = upto.min(file.len()?).saturating_sub(from);
    let mut bytes = vec![0; usize::try_from(left).unwrap_or(usize::MAX).min(PIECE_BYTES)];
    let read = file.read_at(&mut bytes, from)?;
    bytes.truncate(read);
    Ok(bytes)
}
