//! Reads, extends and rewrites the file of a replica table. All calls may wait for the disk.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use millrace_host::disk::{self, OpenMode};

use super::codec::{self, HEAD_BYTES, Unreadable};
use super::{PAGE_ROWS, Table};
use crate::directory::Directory;
use crate::error::{IfExists, IoContext, StorageError};
use crate::files::{self, Folder, NamedFile};
use crate::names::REPLICA_TABLE;

/// Largest table that is read: 6,000,000 rows with the longest names, and as many bytes of changes.
const MAX_TABLE_BYTES: u64 = 4 << 30;

/// The file is rewritten when it has twice the bytes of its rows, and this many more.
const SLACK_BYTES: u64 = 64 << 10;

/// The file of a table. Its lock is held during a write and its sync, so waiters share the next.
#[derive(Default)]
pub(crate) struct TableFile {
    /// `None` until the first log sleeps.
    file: Option<NamedFile>,
    /// The bytes that are durable.
    length: u64,
    /// Another process may own the directory now.
    pub(crate) is_closed: bool,
}

/// Reads the table of a directory. A damaged one is removed, so that all folders are opened.
///
/// # Errors
/// If the disk fails, or a later release wrote the table.
pub(crate) fn read(
    root: &Folder,
    maybe_unsynced: bool,
) -> Result<(Table, TableFile), StorageError> {
    let none = || (Table::of(BTreeMap::new()), TableFile::default());
    let Some(file) = root.open(REPLICA_TABLE, OpenMode::ReadWrite).if_exists()? else {
        return Ok(none());
    };
    // A killed process may have left changes in the page cache only. This run builds on them.
    file.sync()?;
    root.sync()?;
    if maybe_unsynced {
        file.handle.drop_cache().doing("syncing", &file.path)?;
    }
    let content = file.read(|file| files::read_whole(file, MAX_TABLE_BYTES))?;
    let content = content.ok_or_else(|| Unreadable::Damaged("it is too large".to_owned()));
    match content.and_then(|content| codec::decode(&content)) {
        Ok((rows, length)) => {
            if file.len()? > length {
                file.set_len(length)?;
                file.sync()?;
            }
            Ok((Table::of(rows), TableFile { file: Some(file), length, is_closed: false }))
        }
        Err(Unreadable::Newer(version)) => {
            let why = format!("it has version {version} of a later release; start that release");
            Err(StorageError::corrupt(&file.path, why))
        }
        Err(Unreadable::Damaged(why)) => {
            tracing::error!(file = %file.path.display(), why, "removing a damaged replica table and opening all partitions, which takes longer; check the disk");
            root.remove(REPLICA_TABLE)?;
            root.sync()?;
            Ok(none())
        }
    }
}

impl TableFile {
    fn append(&mut self, root: &Folder, changes: &[u8]) -> Result<(), StorageError> {
        let file = match &mut self.file {
            Some(file) => file,
            absent @ None => {
                let path = root.path.join(REPLICA_TABLE);
                let made = disk::replace_file(&*root.disk, &path, codec::head(HEAD_BYTES));
                made.doing("writing", &path)?;
                self.length = HEAD_BYTES;
                absent.insert(root.open(REPLICA_TABLE, OpenMode::ReadWrite)?)
            }
        };
        let frame = codec::frame(changes);
        let bytes = frame.len() as u64;
        // After a write that found no space, the next frame is at least as long and covers it.
        file.write_at(frame, self.length)?;
        sync_once(file)?;
        self.length += bytes;
        Ok(())
    }
}

/// A failed sync is never tried again, not even if it failed for lack of space.
fn sync_once(file: &NamedFile) -> Result<(), StorageError> {
    file.sync()
        .map_err(|error| StorageError::corrupt(&file.path, format!("a sync failed: {error}")))
}

impl Directory {
    /// Makes all changes of the table so far durable. On a full disk the directory refuses appends
    /// until a later call succeeds. Any other error takes it offline.
    pub(crate) fn flush_table(&self) -> Result<(), StorageError> {
        let mut file = self.table_file.lock();
        self.check_online()?;
        let mut changes = std::mem::take(&mut self.table.lock().queue);
        if changes.is_empty() {
            return Ok(());
        }
        if file.is_closed {
            return Err(StorageError::closed());
        }
        let written = file.append(&self.context.folder(&self.path), &changes);
        match &written {
            Ok(()) => self.table_lags.store(false, Ordering::SeqCst),
            Err(StorageError::NoSpace) => {
                let queue = &mut self.table.lock().queue;
                changes.append(queue);
                *queue = changes;
                if !self.table_lags.swap(true, Ordering::SeqCst) {
                    self.context.maintenance_wakeup.notify_one();
                }
            }
            Err(error) => self.fail(error),
        }
        written
    }

    /// Replaces the file by a snapshot, if most of it is outdated. Wakes wait only for the last step.
    pub(crate) fn shrink_table(&self) -> Result<(), StorageError> {
        let from = self.table_file.lock().length;
        if from <= 2 * self.table.lock().encoded_bytes + SLACK_BYTES || self.is_full() {
            return Ok(());
        }
        let root = self.context.folder(&self.path);
        let temporary = format!("{REPLICA_TABLE}.tmp");
        let replaced = self.replace_table(&root, &temporary, from);
        if replaced.is_err() {
            let _ = root.remove(&temporary);
        }
        replaced
    }

    /// The rows change while they are written. The changes behind `from` follow them in the new file,
    /// and each sets a whole state, so a replay ends with the same rows.
    fn replace_table(&self, root: &Folder, temporary: &str, from: u64) -> Result<(), StorageError> {
        let new = root.write(temporary, Bytes::new())?;
        let mut length = self.write_rows(&new)?;
        new.sync()?;
        let mut current = self.table_file.lock();
        self.check_online()?;
        let Some(old) = current.file.as_ref().filter(|_| !current.is_closed) else {
            return Err(StorageError::closed());
        };
        let mut changes = vec![0; usize::try_from(current.length - from).unwrap_or(0)];
        if old.read(|file| file.read_at(&mut changes, from))? < changes.len() {
            return Err(StorageError::corrupt(&old.path, "it has lost its end"));
        }
        if !changes.is_empty() {
            new.write_at(changes.into(), length)?;
        }
        length += current.length - from;
        new.write_at(codec::head(length), 0)?;
        new.sync()?;
        let path = old.path.clone();
        root.rename(temporary, REPLICA_TABLE)?;
        // Without the sync it is not known which of the two files a start would find.
        root.sync().inspect_err(|error| self.fail(error))?;
        current.file = Some(NamedFile { handle: new.handle, path });
        current.length = length;
        Ok(())
    }

    /// Writes all rows behind the place of the head. Returns their end.
    fn write_rows(&self, file: &NamedFile) -> Result<u64, StorageError> {
        let mut length = HEAD_BYTES;
        let mut after = None;
        loop {
            let mut page = Vec::new();
            for (id, row) in self.table.lock().behind(after).take(PAGE_ROWS) {
                codec::put_row(&mut page, id, row);
                after = Some(id);
            }
            if page.is_empty() {
                return Ok(length);
            }
            let frame = codec::frame(&page);
            let at = length;
            length += frame.len() as u64;
            file.write_at(frame, at)?;
        }
    }
}
