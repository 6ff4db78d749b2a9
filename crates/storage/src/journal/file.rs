//! One of the two files of a journal.
//!
//! The sync of an append must also commit the file system's own journal, which takes two more round trips to the
//! disk than the sync of an overwrite. So a file grows in steps of zeros, and most frames overwrite those.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_host::disk::OpenMode;

use super::codec::{BLOCK_BYTES, zeros};
use super::{JournalOwner, JournaledLog};
use crate::error::{IoContext, StorageError};
use crate::files::{Folder, NamedFile};

/// A file grows by zeros for this many frames of the present size. One commit waits until they are written.
const GROWTH_FRAMES: u64 = 32;

/// The most zeros that a file grows by at a time, and that a cleared file keeps.
const MAX_GROWTH_BYTES: u64 = 1 << 20;

/// A frame of this size gets no zeros: such frames soon fill the file, which is overwritten from then on.
const LARGE_FRAME_BYTES: u64 = 128 << 10;

pub(super) struct JournalFile {
    name: &'static str,
    /// The size at which the file is full.
    capacity: u64,
    /// The file system suits writes that pass by the page cache.
    suits_direct_writes: bool,
    /// `None` while the file does not exist.
    file: Option<NamedFile>,
    length: u64,
    /// Where the next frame goes.
    pub(super) position: u64,
    /// The logs that need the frames of this file, by their numbers.
    pub(super) logs: BTreeMap<u64, JournaledLog>,
    /// The file may hold records, even if no log needs them.
    has_frames: bool,
}

/// What a checkpoint does with the file that it frees.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Afterwards {
    /// The frames stay until new ones overwrite them.
    Reuse,
    /// The frames go, and some zeros stay for the next commits.
    Clear,
    Remove,
}

impl JournalFile {
    pub(super) fn missing(
        name: &'static str,
        capacity: u64,
        suits_direct_writes: bool,
    ) -> JournalFile {
        let logs = BTreeMap::new();
        JournalFile {
            name,
            capacity,
            suits_direct_writes,
            file: None,
            length: 0,
            position: 0,
            logs,
            has_frames: false,
        }
    }

    /// Writes and syncs a frame, whose parts have these `bytes` together.
    pub(super) fn append(
        &mut self,
        root: &Folder,
        directory: &impl JournalOwner,
        mut frame: Vec<Bytes>,
        bytes: u64,
    ) -> Result<(), StorageError> {
        let file = match &mut self.file {
            Some(file) => file,
            missing => {
                let file = missing.insert(root.open(self.name, OpenMode::Create)?);
                self.length = 0;
                directory.sync_names()?;
                file
            }
        };
        let end = self.position + bytes;
        self.has_frames = true;
        let mut length = self.length.max(end);
        if end > self.length && bytes < LARGE_FRAME_BYTES {
            let growth = MAX_GROWTH_BYTES.min(GROWTH_FRAMES * bytes).min(self.capacity - end);
            let growth = growth - growth % BLOCK_BYTES as u64;
            frame.extend(zeros(growth));
            length += growth;
        }
        // While Linux writes changed files back, it throttles all writes from the page cache, also those of a sync.
        // Direct writes are exempt, so commits go on during a writeback of a thousand segments.
        let written = if self.suits_direct_writes {
            file.handle.write_uncached(&frame, self.position)
        } else {
            file.handle.write_at(&frame, self.position)
        };
        written.doing("writing", &file.path)?;
        self.length = length;
        // The frame may be lost even if the error says only that the disk is full.
        file.sync().inspect_err(|error| directory.fail(error))?;
        self.position = end;
        Ok(())
    }

    /// Prepares the file for its next use, after its segments were synced.
    pub(super) fn free(&mut self, root: &Folder, then: Afterwards) -> Result<(), StorageError> {
        let exists = root.disk.exists(&root.path.join(self.name));
        if then == Afterwards::Remove || !exists {
            // A file that another program has removed is created again.
            self.file = None;
            self.has_frames = false;
            return if exists { root.remove(self.name) } else { Ok(()) };
        }
        let Some(file) = self.file.as_ref().filter(|_| self.has_frames) else { return Ok(()) };
        // Otherwise records of an earlier round through the file could stay at its end for long.
        let length = if then == Afterwards::Reuse { self.position } else { MAX_GROWTH_BYTES };
        self.length = self.length.min(length);
        let mut freed = file.set_len(self.length);
        if then == Afterwards::Clear {
            let zeros = Vec::from_iter(zeros(self.length));
            freed =
                freed.and_then(|()| file.handle.write_at(&zeros, 0).doing("writing", &file.path));
            freed = freed.and_then(|()| file.sync());
            self.has_frames = freed.is_err();
        }
        match freed {
            // btrfs needs free space even to shorten or overwrite a file.
            Err(StorageError::NoSpace) if then == Afterwards::Clear => {
                self.free(root, Afterwards::Remove)
            }
            Err(StorageError::NoSpace) => Ok(()),
            freed => freed,
        }
    }
}
