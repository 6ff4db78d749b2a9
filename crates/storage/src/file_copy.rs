//! Copies the files of a log to another directory, piece by piece.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use crate::error::{IfExists, IoContext, StorageError};
use crate::file_syncs::{BACKGROUND_GROUP, FileSyncs, unless_gone};
use crate::files::Folder;
use crate::index::SegmentIndex;
use crate::names::{self, FileKind, MANIFEST};
use crate::open_files::SegmentNumber;
use crate::segment_files::SegmentFiles;
use crate::segment_view::SegmentView;
use crate::txn_index::TxnIndexWrite;

/// Bytes copied by one call.
const PIECE_BYTES: usize = 1 << 20;

/// The index entries of a frozen log's active segment that are only in memory. They are written into the copy alone,
/// because the log's own directory may have no space left. The log writes them again after the move, at the same positions.
pub(crate) struct UnwrittenIndexes {
    pub(crate) base: Offset,
    pub(crate) index: Option<SegmentIndex>,
    pub(crate) transactions: Option<TxnIndexWrite>,
}

/// The copy of a log, as far as it is made.
pub(crate) struct LogCopy {
    pub(crate) target: Arc<Folder>,
    /// What was copied to each file name.
    copied: BTreeMap<String, CopiedFile>,
    /// The names of the files that have changed since the last sync.
    unsynced: BTreeSet<String>,
}

#[derive(Clone, Copy)]
struct CopiedFile {
    /// The bytes do not count for another segment of the same name.
    segment: SegmentNumber,
    /// `None` if the segment has no such file.
    bytes: Option<u64>,
    /// The last read has reached the end of the file.
    is_whole: bool,
}

impl LogCopy {
    /// A copy into an empty folder.
    pub(crate) fn new(target: Arc<Folder>) -> LogCopy {
        LogCopy { target, copied: BTreeMap::new(), unsynced: BTreeSet::new() }
    }

    fn copied(&self, segment: &SegmentFiles, kind: FileKind) -> Option<CopiedFile> {
        let copied = self.copied.get(&names::file(segment.base, kind));
        copied.filter(|copied| copied.segment == segment.number).copied()
    }

    fn copied_bytes(&self, segment: &SegmentFiles, kind: FileKind) -> u64 {
        self.copied(segment, kind).and_then(|copied| copied.bytes).unwrap_or(0)
    }

    /// Whether a file is copied up to position `upto`. `u64::MAX` means the end of a file that no longer grows.
    pub(crate) fn has_copied(&self, segment: &SegmentFiles, kind: FileKind, upto: u64) -> bool {
        let is_whole = self.copied(segment, kind).is_some_and(|copied| copied.is_whole);
        (is_whole && upto == u64::MAX) || self.copied_bytes(segment, kind) >= upto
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
        let piece = unless_gone(segment.read_uncached(kind, |file| read_piece(file, from, upto)))?;
        let name = names::file(segment.base, kind);
        let len = piece.as_ref().map(|piece| piece.len() as u64);
        // If the write fails, the file is neither the earlier copy nor this one.
        self.copied.remove(&name);
        if let Some(piece) = piece {
            self.write(&name, piece, from)?;
        }
        let bytes = len.map(|len| from + len);
        let is_whole = len.is_none_or(|len| len < PIECE_BYTES as u64);
        self.copied.insert(name, CopiedFile { segment: segment.number, bytes, is_whole });
        Ok(len.unwrap_or(0))
    }

    /// Makes `piece` the end of a copied file, from position `at` on.
    fn write(&mut self, name: &str, piece: Vec<u8>, at: u64) -> Result<(), StorageError> {
        self.unsynced.insert(name.to_owned());
        self.target.write_from(name, at, piece.into()).map(drop)
    }

    /// Syncs the files that have changed since the last call.
    pub(crate) fn sync(&mut self) -> Result<(), StorageError> {
        let mut syncs = FileSyncs::default();
        for name in std::mem::take(&mut self.unsynced) {
            syncs.add_file(&self.target, name);
        }
        syncs.run(&*self.target.disk, BACKGROUND_GROUP)
    }

    /// Completes the copy of a frozen log with these segments: copies what is missing, removes other files, and syncs
    /// the changed ones. The caller adds a manifest, and syncs the names.
    pub(crate) fn complete(
        &mut self,
        source: &Folder,
        segments: &[SegmentView],
        indexes: &UnwrittenIndexes,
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
                Some((kind, self.copied(&segments[place].files, kind)?.bytes?))
            });
            let path = source.path.join(name);
            let length = source.disk.stat(&path).doing("reading", &path).if_exists()?;
            match copied {
                Some((_, bytes)) if length.is_some_and(|(length, _)| length == bytes) => {}
                Some((FileKind::Log, bytes)) => self.copy_rest(source, name, bytes)?,
                // Only batches are never written again.
                _ => self.copy_rest(source, name, 0)?,
            }
        }
        self.add_indexes(indexes)?;
        self.sync()
    }

    fn add_indexes(&mut self, indexes: &UnwrittenIndexes) -> Result<(), StorageError> {
        let UnwrittenIndexes { base, index, transactions } = indexes;
        index.iter().try_for_each(|index| index.write(&self.target, *base, ""))?;
        transactions.iter().try_for_each(|entries| entries.write(&self.target, *base))?;
        let kinds =
            [FileKind::Index, FileKind::TimeIndex, FileKind::TxnIndex, FileKind::TxnChecksum];
        let present = self.target.list()?;
        let written = kinds.map(|kind| names::file(*base, kind));
        self.unsynced.extend(written.into_iter().filter(|name| present.contains(name)));
        Ok(())
    }

    fn copy_rest(&mut self, source: &Folder, name: &str, from: u64) -> Result<(), StorageError> {
        let original = source.open(name, OpenMode::Read)?;
        let mut at = from;
        loop {
            let piece = original.read(|file| read_piece(file, at, u64::MAX))?;
            let len = piece.len();
            self.write(name, piece, at)?;
            at += len as u64;
            if len < PIECE_BYTES {
                return Ok(());
            }
        }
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
