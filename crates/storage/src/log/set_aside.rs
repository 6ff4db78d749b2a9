//! Keeps committed records in a folder beside the log, before a truncation or a restart drops them.
//!
//! The first segment is copied from the cut on, since a truncation changes that file. The later ones
//! get hard links where the disk has them. The folder has the name of a deleted one until all of it is
//! durable, so a start removes an unfinished one. The writer takes no part, and goes on with other logs.

use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::{Log, LogMode};
use crate::directory::Directory;
use crate::error::{IoContext, StorageError};
use crate::file_copy::read_piece;
use crate::files::Folder;
use crate::names::{self, DELETED_DIRECTORY, FileKind, PARTITION_METADATA, STRAY_DIRECTORY};
use crate::segment_files::SegmentFiles;
use crate::strays::{Stray, StrayLabel, StrayReason};
use crate::text_files;
use crate::writer::{self, Job};

/// The bytes of one segment that are set aside.
struct Part {
    files: Arc<SegmentFiles>,
    /// The offset in the name of the new file.
    base: Offset,
    from: u64,
    to: u64,
}

impl Log {
    /// Durably keeps the records that a truncation to `from` would drop, if one of them is below
    /// `committed`. Returns their folder. The log does not change, and the caller appends nothing
    /// until it has dropped them.
    ///
    /// # Errors
    /// [`StorageError::NoSpace`] if there is no room even without the older folders, and
    /// [`StorageError::Busy`] if the log's files changed meanwhile. The caller may try again.
    pub async fn set_aside(
        &self,
        from: Offset,
        committed: Offset,
        reason: StrayReason,
    ) -> Result<Option<Stray>, StorageError> {
        let bounds = self.bounds();
        let from = from.max(bounds.log_start);
        if from >= bounds.log_end || (from >= committed && self.damaged_from().is_none()) {
            return Ok(None);
        }
        // The batches that are queued reach their files first.
        self.ask(Job::Barrier).await?;
        let log = self.arc();
        let keep = move || {
            let directory = log.directory();
            loop {
                match log.keep(&directory, from, committed, reason) {
                    Err(StorageError::NoSpace)
                        if directory.strays.make_room(&*log.context.host.disk)? => {}
                    // An erasure has removed the unfinished folder.
                    Err(error) if error.is_missing_file() => return Err(StorageError::Busy),
                    Err(StorageError::Replaced) => return Err(StorageError::Busy),
                    kept => return kept.inspect_err(|error| directory.fail_if_broken(error)),
                }
            }
        };
        self.context.host.tasks.blocking(keep).await
    }

    fn keep(
        &self,
        directory: &Directory,
        from: Offset,
        committed: Offset,
        reason: StrayReason,
    ) -> Result<Option<Stray>, StorageError> {
        directory.check_online()?;
        self.check_changeable(&self.state())?;
        let parts = self.parts_from(from)?;
        let bounds = self.bounds();
        let first = parts.first().map(|part| part.base.max(bounds.log_start));
        let Some(first) = first.filter(|first| *first < committed) else { return Ok(None) };
        let since = self.context.host.clock.wall();
        let label = StrayLabel { reason, since, offsets: first..bounds.log_end };
        let unfinished = directory.retired_path(&self.name(), DELETED_DIRECTORY);
        let unfinished = self.context.folder(unfinished);
        let disk = &*unfinished.disk;
        let finished = self.fill(&unfinished, &parts, &label).and_then(|()| {
            let _naming = directory.strays.naming.lock();
            if self.state().mode == LogMode::Deleted {
                return Err(StorageError::Deleted);
            }
            let path = directory.retired_path(&self.name(), STRAY_DIRECTORY);
            directory.rename(&unfinished.path, path)
        });
        // If the removal fails too, the next start removes the folder.
        let path = finished.inspect_err(|_| _ = disk.remove_directory(&unfinished.path))?;
        directory.sync_names()?;
        let topic_id = Some(self.id.topic);
        let (topic, index) = self.name();
        let stray = Stray { path, topic, index, topic_id, label: Some(label) };
        directory.strays.known.lock().insert(stray.path.clone(), stray.clone());
        Ok(Some(stray))
    }

    /// The bytes that a truncation to `from` drops.
    fn parts_from(&self, from: Offset) -> Result<Vec<Part>, StorageError> {
        let state = self.state();
        let first = state.segments[state.floor(from)].files.clone();
        drop(state);
        let (segment, position, base) = match writer::first_dropped(self, from) {
            Err(StorageError::Replaced) => return Err(StorageError::Replaced),
            // A segment that cannot be searched is kept whole.
            found => found.unwrap_or((first.base, 0, first.base)),
        };
        let state = self.state();
        // The position means nothing in a segment that compaction has put in meanwhile.
        first.check()?;
        let mut parts = Vec::new();
        for dropped in &state.segments[state.floor(segment)..] {
            let (base, from) =
                if dropped.base == segment { (base, position) } else { (dropped.base, 0) };
            if from < dropped.written {
                parts.push(Part { files: dropped.files.clone(), base, from, to: dropped.written });
            }
        }
        Ok(parts)
    }

    /// Makes the folder with all its files, durably.
    fn fill(
        &self,
        folder: &Folder,
        parts: &[Part],
        label: &StrayLabel,
    ) -> Result<(), StorageError> {
        folder.disk.create_directories(&folder.path).doing("making", &folder.path)?;
        let identity = text_files::encode_partition_metadata(self.id);
        folder.write(PARTITION_METADATA, identity.into())?.sync()?;
        label.write(folder)?.sync()?;
        for (place, part) in parts.iter().enumerate() {
            let name = names::file(part.base, FileKind::Log);
            if place > 0 && part.files.link(&folder.path.join(&name))? {
                folder.open(&name, OpenMode::Read)?.sync()?;
            } else {
                part.copy(folder, &name, label.reason)?;
            }
        }
        folder.sync()
    }
}

impl Part {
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
