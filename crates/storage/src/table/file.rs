//! Reads, extends and rewrites the file of a replica table. All calls may wait for the disk.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_host::Mutex;
use millrace_host::disk::{self, OpenMode};

use super::codec::{self, HEAD_BYTES, StoredTable, Unreadable};
use super::{PAGE_ROWS, Table};
use crate::error::{IfExists, IoContext, StorageError};
use crate::files::{self, Folder, NamedFile};
use crate::names::{NEW_REPLICA_TABLE, REPLICA_TABLE};

/// Largest table that is read: 6,000,000 rows with the longest names, and as many bytes of changes.
const MAX_TABLE_BYTES: u64 = 4 << 30;

/// The file of a table. Its lock is held during a write and its sync, so waiters share the next.
#[derive(Default)]
pub(crate) struct TableFile {
    /// `None` until the first log sleeps.
    file: Option<NamedFile>,
    /// The bytes that are durable.
    pub(crate) length: u64,
    /// The start of the store that has last written the file; 0 if that is not known.
    pub(crate) run: i64,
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
        Ok(StoredTable { rows, length, run }) => {
            if file.len()? > length {
                file.set_len(length)?;
                file.sync()?;
            }
            Ok((Table::of(rows), TableFile { file: Some(file), length, run, is_closed: false }))
        }
        Err(Unreadable::Newer(version)) => {
            let why = format!("it has version {version} of a later release; start that release");
            Err(StorageError::corrupt(&file.path, why))
        }
        Err(Unreadable::Damaged(why)) => {
            tracing::error!(file = %file.path.display(), why, "removing a damaged replica table and opening all partitions, which takes longer; check the disk");
            remove(root)
        }
    }
}

/// Durably removes the table of a directory, and returns an empty one.
pub(crate) fn remove(root: &Folder) -> Result<(Table, TableFile), StorageError> {
    root.remove(REPLICA_TABLE)?;
    root.sync()?;
    Ok(none())
}

fn none() -> (Table, TableFile) {
    (Table::of(BTreeMap::new()), TableFile::default())
}

impl TableFile {
    /// Adds a frame of changes, durably. `run` is the present start of the store.
    pub(crate) fn append(
        &mut self,
        root: &Folder,
        run: i64,
        changes: &[u8],
    ) -> Result<(), StorageError> {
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
        let mut named = Vec::new();
        if run != self.run {
            codec::put_run(&mut named, run);
        }
        let frame = codec::frame(&[&named, changes].concat());
        let bytes = frame.len() as u64;
        // After a write that found no space, the next frame is at least as long and covers it.
        file.write_at(frame, self.length)?;
        sync_once(file)?;
        self.length += bytes;
        self.run = run;
        Ok(())
    }

    /// Adds the changes behind `from` to a snapshot, and gives it the table's name. The caller syncs
    /// the name. The rows changed while they were written, but each change sets a whole state, so a
    /// replay ends with the same rows.
    pub(crate) fn replace(
        &mut self,
        root: &Folder,
        snapshot: Snapshot,
        from: u64,
    ) -> Result<(), StorageError> {
        let Some(old) = self.file.as_ref().filter(|_| !self.is_closed) else {
            return Err(StorageError::closed());
        };
        let mut changes = vec![0; usize::try_from(self.length - from).unwrap_or(0)];
        if old.read(|file| file.read_at(&mut changes, from))? < changes.len() {
            return Err(StorageError::corrupt(&old.path, "it has lost its end"));
        }
        let new = snapshot.file;
        if !changes.is_empty() {
            new.write_at(changes.into(), snapshot.length)?;
        }
        let length = snapshot.length + self.length - from;
        new.write_at(codec::head(length), 0)?;
        new.sync()?;
        root.rename(NEW_REPLICA_TABLE, REPLICA_TABLE)?;
        self.file = Some(NamedFile { handle: new.handle, path: root.path.join(REPLICA_TABLE) });
        self.length = length;
        // A snapshot without rows names no start.
        self.run = 0;
        Ok(())
    }
}

/// A failed sync is never tried again, not even if it failed for lack of space.
fn sync_once(file: &NamedFile) -> Result<(), StorageError> {
    file.sync()
        .map_err(|error| StorageError::corrupt(&file.path, format!("a sync failed: {error}")))
}

/// A new file with all rows, which has no head yet.
pub(crate) struct Snapshot {
    file: NamedFile,
    length: u64,
}

impl Snapshot {
    /// Writes and syncs the rows. The table is locked for one page at a time.
    pub(crate) fn write(
        root: &Folder,
        run: i64,
        table: &Mutex<Table>,
    ) -> Result<Snapshot, StorageError> {
        let file = root.write(NEW_REPLICA_TABLE, Bytes::new())?;
        let mut length = HEAD_BYTES;
        let mut after = None;
        loop {
            let mut page = Vec::new();
            for (id, row) in table.lock().behind(after).take(PAGE_ROWS) {
                codec::put_row(&mut page, id, row);
                after = Some(id);
            }
            if page.is_empty() {
                file.sync()?;
                return Ok(Snapshot { file, length });
            }
            if length == HEAD_BYTES {
                codec::put_run(&mut page, run);
            }
            let frame = codec::frame(&page);
            let at = length;
            length += frame.len() as u64;
            file.write_at(frame, at)?;
        }
    }
}
