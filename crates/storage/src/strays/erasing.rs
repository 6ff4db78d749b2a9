//! Removes erased keys from a folder that is set aside, and keeps its other records (ERASE-20).
//!
//! A segment is replaced by a rename, because it may be a hard link to a file of the log. After a crash, each segment
//! is the old or the new one, and the order, which is still open, filters the folder again.

use std::io;

use bytes::{Bytes, BytesMut};
use millrace_host::disk::OpenMode;
use millrace_model::{ErasureEnd, LeaderEpoch, Offset};

use super::{Stray, write_erasure_number};
use crate::erasures::ErasureRule;
use crate::error::StorageError;
use crate::files::{Folder, NamedFile};
use crate::names::{self, CLEANED_SUFFIX, FileKind, MANIFEST, PARTITION_METADATA};
use crate::scan::{ReadBuffer, Scanned, Scanner};
use crate::text_files;

/// The size of the writes to a new segment.
const WRITE_BYTES: usize = 1 << 20;

/// The files that have positions in a segment, or hashes of its keys.
const INDEXES: [FileKind; 4] =
    [FileKind::Index, FileKind::TimeIndex, FileKind::TimeChecksum, FileKind::KeyIndex];

/// The erasure of one order from one folder. All calls wait for the disk.
pub(crate) struct StrayErasure {
    folder: Folder,
    stray: Stray,
    rule: ErasureRule,
}

/// What a pass over a segment has met.
#[derive(Default)]
struct Pass {
    erased_records: u64,
    /// Some bytes are not an intact batch, so nothing shows which keys they hold.
    is_damaged: bool,
}

impl StrayErasure {
    pub(crate) fn new(folder: Folder, stray: Stray, rule: &ErasureRule) -> StrayErasure {
        // The folder may be from another history of the partition, whose epochs and offsets mean nothing to the order.
        let end = ErasureEnd { epoch: LeaderEpoch(i32::MAX), offset: Offset(i64::MAX) };
        StrayErasure { folder, stray, rule: ErasureRule { end, ..rule.clone() } }
    }

    /// Removes deleted and unfinished files, and returns the base offsets of the segments.
    pub(crate) fn begin(&self) -> Result<Vec<Offset>, StorageError> {
        let files = self.folder.list()?;
        let mut leftovers = files.iter().filter(|name| names::is_leftover(name));
        leftovers.try_for_each(|name| self.folder.remove(name))?;
        Ok(names::bases(&files, FileKind::Log))
    }

    /// Rewrites a segment if it has the keys, and returns the number of removed records.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if the segment is damaged, and may be the only copy of its records.
    pub(crate) fn erase_segment(&self, base: Offset) -> Result<u64, StorageError> {
        let found = self.pass(base, &mut |_| Ok(()))?;
        if found.is_damaged && (self.stray.is_loss() || self.stray.awaits_comparison()) {
            let why = "it is damaged, so it may hold erased keys, and the partition may lack its \
                       other records; save the records that you need, and remove the directory";
            let path = self.folder.path.join(names::file(base, FileKind::Log));
            return Err(StorageError::corrupt(&path, why));
        }
        if found.is_damaged || found.erased_records > 0 {
            let name = names::suffixed(base, FileKind::Log, CLEANED_SUFFIX);
            // If the removal fails too, the next attempt removes the file.
            self.replace(base, &name).inspect_err(|_| _ = self.folder.remove(&name))?;
        }
        Ok(found.erased_records)
    }

    /// Makes all changes durable, and then records that the folder has been through the order.
    pub(crate) fn finish(&self) -> Result<(), StorageError> {
        self.folder.sync()?;
        let number = self.stray.erasure.unwrap_or(0).max(self.rule.number);
        write_erasure_number(&self.folder, number)
    }

    fn replace(&self, base: Offset, new_name: &str) -> Result<(), StorageError> {
        let copy = self.folder.write(new_name, Bytes::new())?;
        let mut pending = BytesMut::new();
        let mut written = 0;
        self.pass(base, &mut |batch| {
            pending.extend_from_slice(batch);
            if pending.len() >= WRITE_BYTES {
                let at = written;
                written += pending.len() as u64;
                copy.write_at(pending.split().freeze(), at)?;
            }
            Ok(())
        })?;
        if !pending.is_empty() {
            copy.write_at(pending.freeze(), written)?;
        }
        copy.sync()?;
        self.remove_descriptions(base)?;
        self.folder.rename(new_name, &names::file(base, FileKind::Log))
    }

    /// Durably removes the files that describe the old segment. A manifest has checksums of the erased records.
    fn remove_descriptions(&self, base: Offset) -> Result<(), StorageError> {
        let has_manifest = self.folder.disk.exists(&self.folder.path.join(MANIFEST));
        if let Some(topic) = self.stray.topic_id.filter(|_| has_manifest) {
            let identity = text_files::encode_partition_metadata(topic);
            self.folder.replace(PARTITION_METADATA, identity.into())?;
            if let Some(number) = self.stray.erasure {
                write_erasure_number(&self.folder, number)?;
            }
        }
        self.folder.remove(MANIFEST)?;
        INDEXES.into_iter().try_for_each(|kind| self.folder.remove(&names::file(base, kind)))?;
        self.folder.sync()
    }

    /// Hands each intact batch of a segment to `keep`, without the erased records.
    fn pass(
        &self,
        base: Offset,
        keep: &mut dyn FnMut(&[u8]) -> Result<(), StorageError>,
    ) -> Result<Pass, StorageError> {
        let mut pass = Pass::default();
        let file = self.folder.open(&names::file(base, FileKind::Log), OpenMode::Read);
        match file.and_then(|file| self.read_batches(&file, &mut pass, keep)) {
            // An encrypted file refuses to read its damaged parts.
            Err(error) if error.is_wrong_file() && !error.is_missing_file() => {
                pass.is_damaged = true;
            }
            read => read?,
        }
        Ok(pass)
    }

    fn read_batches(
        &self,
        file: &NamedFile,
        pass: &mut Pass,
        keep: &mut dyn FnMut(&[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let failed = |error: io::Error| StorageError::io("reading", &file.path, error);
        let size = file.len()?;
        let mut scanner = Scanner::resume(&*file.handle, 0, size, ReadBuffer::default());
        loop {
            match scanner.next_verified().map_err(failed)? {
                Scanned::End => return Ok(()),
                // Intact batches may follow the damage, at any position.
                Scanned::Torn(_) => {
                    pass.is_damaged = true;
                    let next = scanner.position() + 1;
                    scanner = Scanner::resume(&*file.handle, next, size, scanner.buffer);
                }
                Scanned::Batch(position, header) => {
                    let batch = scanner.batch(position, &header).map_err(failed)?;
                    match self.rule.apply(batch) {
                        Ok(None) => keep(batch)?,
                        Ok(Some((rest, count))) => {
                            pass.erased_records += count;
                            keep(&rest)?;
                        }
                        Err(_) => pass.is_damaged = true,
                    }
                }
            }
        }
    }
}
