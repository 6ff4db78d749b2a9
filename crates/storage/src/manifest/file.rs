//! Reads, extends and rewrites the file `manifest` of one folder. All calls may wait for the disk.
//!
//! The file is not kept open, since there may be more logs than file descriptors.

use millrace_host::disk::OpenMode;
use millrace_host::encryption::DirectoryKeys;

use super::Manifest;
use super::codec::{self, ChainEnd};
use crate::error::{IfExists, IoContext, StorageError};
use crate::files::{self, Folder, NamedFile};
use crate::names::MANIFEST;

/// Largest manifest that is read: some 2,000,000 segments.
const MAX_MANIFEST_BYTES: u64 = 256 << 20;

/// A file below this size takes one block of the disk, so a rewrite would gain nothing.
const LEAST_REWRITTEN_BYTES: u64 = 4096;

/// What the file of one folder holds.
#[derive(Default)]
pub(crate) struct ManifestFile {
    /// `None` if the file is missing or unreadable, or does not describe the log.
    stored: Option<(Manifest, ChainEnd)>,
    /// Bytes of the file, with a torn end.
    length: u64,
    /// How often the name has got another file. Descriptors from before a rewrite do not reach later edits.
    pub(crate) rewrites: u32,
}

/// The keys that may have sealed an edit in `folder`. An operator may have moved it from another directory.
pub(crate) fn keys_for(folder: &Folder) -> Vec<DirectoryKeys> {
    folder.disk.keys_of(&folder.path).into_iter().chain(folder.disk.all_keys()).collect()
}

/// The bytes of a folder's manifest; none if it is missing or too large.
pub(crate) fn read_bytes(folder: &Folder) -> Result<Vec<u8>, StorageError> {
    let Some(file) = folder.open(MANIFEST, OpenMode::Read).if_exists()? else {
        return Ok(Vec::new());
    };
    Ok(file.read(|file| files::read_whole(file, MAX_MANIFEST_BYTES))?.unwrap_or_default())
}

impl ManifestFile {
    /// Reads the file of a folder.
    pub(crate) fn read(folder: &Folder) -> Result<ManifestFile, StorageError> {
        let content = read_bytes(folder)?;
        let stored = codec::decode(&content, &keys_for(folder));
        Ok(ManifestFile { stored, length: content.len() as u64, rewrites: 0 })
    }

    /// Like [`ManifestFile::read`], after a failed sync. The page cache may then have edits that the disk lacks.
    pub(crate) fn read_from_disk(folder: &Folder) -> Result<ManifestFile, StorageError> {
        if let Some(file) = folder.open(MANIFEST, OpenMode::Read).if_exists()? {
            file.sync()?;
            file.handle.drop_cache().doing("syncing", &file.path)?;
        }
        ManifestFile::read(folder)
    }

    /// Makes the file of a new folder, without a sync.
    pub(crate) fn create(folder: &Folder, first: Manifest) -> Result<ManifestFile, StorageError> {
        let (frame, end) = codec::encode(None, &first, folder.disk.keys_of(&folder.path).as_ref());
        folder.open(MANIFEST, OpenMode::CreateNew)?.write_at(frame, 0)?;
        Ok(ManifestFile { stored: Some((first, end)), length: end.length, rewrites: 0 })
    }

    /// The manifest in the file.
    pub(crate) fn stored(&self) -> Option<&Manifest> {
        self.stored.as_ref().map(|(manifest, _)| manifest)
    }

    /// Has the next edit replace the file, even if nothing has changed.
    pub(crate) fn disown(&mut self) {
        self.length = u64::MAX;
    }

    /// Whether most of the file is outdated.
    pub(crate) fn has_doubled(&self) -> bool {
        let limit = |end: &ChainEnd| (2 * end.first_length).max(LEAST_REWRITTEN_BYTES);
        self.stored.as_ref().is_some_and(|(_, end)| end.length > limit(end))
    }

    /// Appends the edit that leads to `wanted`, without a sync. Returns the file if it may have unsynced edits.
    /// A file that another program has removed or changed is rewritten.
    pub(crate) fn edit(
        &mut self,
        folder: &Folder,
        wanted: Manifest,
    ) -> Result<Option<NamedFile>, StorageError> {
        let file = folder.open(MANIFEST, OpenMode::ReadWrite).if_exists()?;
        let length = file.as_ref().map(NamedFile::len).transpose()?;
        let (Some(file), Some((stored, end))) =
            (file.filter(|_| length == Some(self.length)), &self.stored)
        else {
            return self.rewrite(folder, wanted).map(|()| None);
        };
        // A run that changes nothing need not name itself.
        if stored.facts == wanted.facts
            && stored.epochs == wanted.epochs
            && stored.segments == wanted.segments
        {
            return Ok(Some(file));
        }
        let keys = folder.disk.keys_of(&folder.path);
        let (frame, new_end) = codec::encode(Some((stored, *end)), &wanted, keys.as_ref());
        if self.length > end.length {
            file.set_len(end.length)?;
        }
        if let Err(error) = file.write_at(frame, end.length) {
            // A full disk may have taken a part of the frame, and would have no room for a rewrite.
            self.length = file.len().unwrap_or(u64::MAX);
            return Err(error);
        }
        self.length = new_end.length;
        self.stored = Some((wanted, new_end));
        Ok(Some(file))
    }

    /// Durably replaces the file by one with a single edit.
    pub(crate) fn rewrite(
        &mut self,
        folder: &Folder,
        wanted: Manifest,
    ) -> Result<(), StorageError> {
        let (frame, end) = codec::encode(None, &wanted, folder.disk.keys_of(&folder.path).as_ref());
        folder.replace(MANIFEST, frame)?;
        self.length = end.length;
        self.stored = Some((wanted, end));
        self.rewrites = self.rewrites.wrapping_add(1);
        Ok(())
    }
}
