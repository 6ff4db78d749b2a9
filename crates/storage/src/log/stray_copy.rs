//! Copies the end of a log into a folder that is set aside.
//!
//! The first segment is copied from the cut on, since a truncation changes that file. The later ones
//! get hard links where the disk has them. The folder has the name of a deleted one until all of it is
//! durable, so a start removes an unfinished one.

use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_model::{Offset, PartitionId};

use crate::directory::Directory;
use crate::error::{IoContext, StorageError};
use crate::file_copy::read_piece;
use crate::files::Folder;
use crate::names::{
    self, DELETED_DIRECTORY, FileKind, LogName, PARTITION_METADATA, STRAY_DIRECTORY,
};
use crate::segment_files::SegmentFiles;
use crate::strays::{Stray, StrayLabel, StrayReason, write_erasure_number};
use crate::text_files;

/// What a new folder is to hold.
pub(crate) struct StrayCopy {
    pub(crate) name: LogName,
    pub(crate) id: PartitionId,
    pub(crate) parts: Vec<StraySegment>,
    pub(crate) label: StrayLabel,
    /// See [`Stray::erasure`].
    pub(crate) erasure: Option<u32>,
}

/// The bytes of one segment that are set aside.
pub(crate) struct StraySegment {
    pub(crate) files: Arc<SegmentFiles>,
    /// The offset in the name of the new file.
    pub(crate) base: Offset,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl StrayCopy {
    /// Makes the folder durably, unless the log is deleted by then. Waits for the disk.
    pub(crate) fn make(
        &self,
        directory: &Directory,
        is_deleted: impl FnOnce() -> bool,
    ) -> Result<Stray, StorageError> {
        let unfinished = directory.retired_path(&self.name, DELETED_DIRECTORY);
        let unfinished = directory.context.folder(unfinished);
        let finished = self.fill(&unfinished).and_then(|()| {
            let _naming = directory.strays.naming.lock();
            if is_deleted() {
                return Err(StorageError::Deleted);
            }
            let path = directory.retired_path(&self.name, STRAY_DIRECTORY);
            directory.rename(&unfinished.path, path)
        });
        // If the removal fails too, the next start removes the folder.
        let path =
            finished.inspect_err(|_| _ = unfinished.disk.remove_directory(&unfinished.path))?;
        directory.sync_names()?;
        let (topic, index) = self.name.clone();
        let topic_id = Some(self.id.topic);
        let label = Some(self.label.clone());
        let stray = Stray { path, topic, index, topic_id, label, erasure: self.erasure };
        directory.strays.known.lock().insert(stray.path.clone(), stray.clone());
        Ok(stray)
    }

    /// Makes the folder with all its files, durably.
    fn fill(&self, folder: &Folder) -> Result<(), StorageError> {
        folder.disk.create_directories(&folder.path).doing("making", &folder.path)?;
        let identity = text_files::encode_partition_metadata(self.id.topic);
        folder.write(PARTITION_METADATA, identity.into())?.sync()?;
        self.label.write(folder)?.sync()?;
        if let Some(number) = self.erasure {
            write_erasure_number(folder, number)?;
        }
        for (place, part) in self.parts.iter().enumerate() {
            let name = names::file(part.base, FileKind::Log);
            if place > 0 && part.files.link(&folder.path.join(&name))? {
                folder.open(&name, OpenMode::Read)?.sync()?;
            } else {
                part.copy(folder, &name, self.label.reason)?;
            }
        }
        folder.sync()
    }
}

impl StraySegment {
    /// Copies the bytes durably, as far as they can be read.
    fn copy(&self, folder: &Folder, name: &str, reason: StrayReason) -> Result<(), StorageError> {
        let copy = folder.open(name, OpenMode::Create)?;
        let mut at = self.from;
        while at < self.to {
            let piece = match self.files.read(FileKind::Log, |file| read_piece(file, at, self.to)) {
                Ok(piece) => piece,
                Err(StorageError::Replaced) => return Err(StorageError::Replaced),
                // What cannot be read must not stop the repair that replaces it.
                Err(_) if reason == StrayReason::Repaired => break,
                Err(error) if error.is_missing_file() || !error.is_disk_failure() => break,
                Err(error) => return Err(error),
            };
            if piece.is_empty() {
                break;
            }
            let position = at - self.from;
            at += piece.len() as u64;
            copy.write_at(piece.into(), position)?;
        }
        copy.sync()
    }
}
