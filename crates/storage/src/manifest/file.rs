//! Reads, extends and rewrites the file `manifest` of one folder. All calls may wait for the disk.
//!
//! The file is not kept open, since there may be more logs than file descriptors.

use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_host::encryption::DirectoryKeys;
use millrace_host::log_limited;

use super::Manifest;
use super::change::ManifestChange;
use super::codec::{self, ChainEnd};
use crate::error::{IfExists, StorageError};
use crate::files::{self, Folder, NamedFile};
use crate::names::MANIFEST;

/// The largest manifest that is written or read: some 4,000,000 segments.
const MAX_MANIFEST_BYTES: u64 = 256 << 20;

/// A file is rewritten when it exceeds twice the size of its state by once or twice this, depending on the log. The
/// partitions of a topic get the same edits, and must not all need their rewrites in the same group commit.
const SLACK_BYTES: u64 = 4096;

/// What the file of one folder holds.
#[derive(Default)]
pub(crate) struct ManifestFile {
    /// `None` if the file is missing or unreadable, or does not describe the log.
    stored: Option<(Manifest, ChainEnd)>,
    /// Bytes of the file, with a torn end.
    length: u64,
    /// The number of segments when the file was read or rewritten.
    first_segments: usize,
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
        Ok(ManifestFile::of(stored, content.len() as u64))
    }

    /// Makes the file of a new folder, without a sync.
    pub(crate) fn create(folder: &Folder, first: Manifest) -> Result<ManifestFile, StorageError> {
        let (frame, end) = codec::encode(None, &first, folder.disk.keys_of(&folder.path).as_ref());
        folder.open(MANIFEST, OpenMode::CreateNew)?.write_at(frame, 0)?;
        Ok(ManifestFile::of(Some((first, end)), end.length))
    }

    fn of(stored: Option<(Manifest, ChainEnd)>, length: u64) -> ManifestFile {
        let first_segments = stored.as_ref().map_or(0, |(manifest, _)| manifest.segments.len());
        ManifestFile { stored, length, first_segments }
    }

    /// The manifest in the file.
    pub(crate) fn stored(&self) -> Option<&Manifest> {
        self.stored.as_ref().map(|(manifest, _)| manifest)
    }

    /// Has the next edit replace the file, even if nothing has changed.
    pub(crate) fn disown(&mut self) {
        self.length = u64::MAX;
    }

    /// Appends the edit for a change, without a sync. The file is rewritten instead if most of it is outdated, or if
    /// another program has removed or changed it.
    pub(crate) fn edit(
        &mut self,
        folder: &Folder,
        change: ManifestChange,
    ) -> Result<(), StorageError> {
        let file = folder.open(MANIFEST, OpenMode::ReadWrite).if_exists()?;
        let length = file.as_ref().map(NamedFile::len).transpose()?;
        let (Some(file), Some((stored, end))) =
            (file.filter(|_| length == Some(self.length)), &self.stored)
        else {
            return self.rewrite(folder, self.changed_by(&change));
        };
        let before = change.replaced_part(stored);
        let wanted = &change.wanted;
        // A run that changes nothing need not name itself.
        if before.facts == wanted.facts
            && before.epochs == wanted.epochs
            && before.segments == wanted.segments
        {
            return Ok(());
        }
        let keys = folder.disk.keys_of(&folder.path);
        let (frame, new_end) = codec::encode(Some((&before, *end)), wanted, keys.as_ref());
        let segments = stored.segments.len() - before.segments.len() + wanted.segments.len();
        if new_end.length > self.length_limit(wanted, segments, new_end) {
            match self.rewrite(folder, self.changed_by(&change)) {
                // The edit may be the one that lets retention free the disk.
                Err(StorageError::NoSpace) if new_end.length <= MAX_MANIFEST_BYTES => {}
                rewritten => return rewritten,
            }
        }
        self.append(&file, frame, &change, new_end)
    }

    fn append(
        &mut self,
        file: &NamedFile,
        frame: Bytes,
        change: &ManifestChange,
        new_end: ChainEnd,
    ) -> Result<(), StorageError> {
        let (stored, end) = self.stored.as_mut().expect("an edit continues a stored manifest");
        if self.length > end.length {
            file.set_len(end.length)?;
        }
        if let Err(error) = file.write_at(frame, end.length) {
            // A full disk may have taken a part of the frame, and would have no room for a rewrite.
            self.length = file.len().unwrap_or(u64::MAX);
            return Err(error);
        }
        change.apply(stored);
        *end = new_end;
        self.length = new_end.length;
        Ok(())
    }

    /// The length above which a file with so many `segments` is rewritten.
    fn length_limit(&self, manifest: &Manifest, segments: usize, end: ChainEnd) -> u64 {
        let first_segments = self.first_segments.max(1) as u64;
        let state_bytes = end.first_length * first_segments.min(segments as u64) / first_segments;
        let hash = crc32c::crc32c_append(manifest.id.index.cast_unsigned(), &manifest.id.topic.0.0);
        (2 * state_bytes + SLACK_BYTES + u64::from(hash) % SLACK_BYTES).min(MAX_MANIFEST_BYTES)
    }

    /// The whole manifest after a change.
    fn changed_by(&self, change: &ManifestChange) -> Manifest {
        let mut whole = self.stored().unwrap_or(&change.wanted).clone();
        change.apply(&mut whole);
        whole
    }

    /// Durably replaces the file by one with a single edit.
    ///
    /// # Errors
    /// [`StorageError::NoSpace`] also for a manifest that a start would refuse. Retention makes room in both cases.
    pub(crate) fn rewrite(
        &mut self,
        folder: &Folder,
        wanted: Manifest,
    ) -> Result<(), StorageError> {
        let (frame, end) = codec::encode(None, &wanted, folder.disk.keys_of(&folder.path).as_ref());
        if end.length > MAX_MANIFEST_BYTES {
            let path = folder.path.display();
            log_limited!(error, path, %path, "a partition has too many segments for its manifest, so its log directory refuses appends; lower the topic's retention, and raise segment.ms and segment.bytes");
            return Err(StorageError::NoSpace);
        }
        folder.replace(MANIFEST, frame)?;
        *self = ManifestFile::of(Some((wanted, end)), end.length);
        Ok(())
    }
}
