//! Reads, extends and rewrites the file of a replica table. All calls may wait for the disk.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_host::Mutex;
use millrace_host::disk::{self, Cache, OpenMode};
use millrace_model::{BrokerEpoch, PartitionId};

use super::codec::{self, HEAD_BYTES, StoredTable};
use super::{PAGE_ROWS, Table, TableRow};
use crate::error::{IfExists, IoContext, StorageError};
use crate::files::{self, Folder, NamedFile};
use crate::names::{NEW_REPLICA_TABLE, REPLICA_TABLE};
use crate::runs::OwnRuns;

/// Largest table that is read: 6,000,000 rows with the longest names, and as many bytes of changes.
const MAX_TABLE_BYTES: u64 = 4 << 30;

/// The file of a table. Its lock is held during a write and its sync, so waiters share the next.
#[derive(Default)]
pub(crate) struct TableFile {
    /// `None` until the first change.
    file: Option<NamedFile>,
    /// The bytes that are durable.
    pub(crate) length: u64,
    /// The run that has last written the file.
    run: u64,
    /// Another process may own the directory now.
    pub(crate) is_closed: bool,
}

/// The table of a directory, as a start finds it.
pub(crate) struct FoundTable {
    pub(crate) table: Table,
    pub(crate) file: TableFile,
    /// The broker epoch, if the last run has ended with a clean shutdown.
    pub(crate) stop: Option<BrokerEpoch>,
}

/// Reads the table of a directory, and durably cuts off its record of a clean shutdown, so that a crash of this run
/// does not find it. A table that is damaged, or that none of the `runs` wrote, is removed. All folders are opened then.
///
/// # Errors
/// If the disk fails, or a later release wrote the table.
pub(crate) fn read(
    root: &Folder,
    runs: &OwnRuns,
    cache: Cache,
) -> Result<FoundTable, StorageError> {
    let lost =
        || FoundTable { table: Table::of(BTreeMap::new()), file: TableFile::default(), stop: None };
    let Some(file) = root.open(REPLICA_TABLE, OpenMode::ReadWrite).if_exists()? else {
        return Ok(lost());
    };
    // A killed process may have left changes in the page cache only. This run builds on them.
    disk::settle(&*file.handle, cache).doing("syncing", &file.path)?;
    root.sync()?;
    let content = file.read(|file| files::read_whole(file, MAX_TABLE_BYTES))?.unwrap_or_default();
    if let Some(version) = codec::later_version(&content) {
        let why = format!("it has version {version} of a later release; start that release");
        return Err(StorageError::corrupt(&file.path, why));
    }
    match codec::decode(&content) {
        Ok(StoredTable { rows, length, run, stop, .. }) if runs.contains(run) => {
            if file.len()? > length {
                file.set_len(length)?;
                file.sync()?;
            }
            let file = TableFile { file: Some(file), length, run, is_closed: false };
            return Ok(FoundTable { table: Table::of(rows), file, stop });
        }
        // Its log starts would delete records.
        Ok(_) => {
            tracing::warn!(file = %file.path.display(), "removing a replica table (a cache of partition states) that this broker may not have written, and opening all partitions, which takes longer");
        }
        Err(why) => {
            tracing::error!(file = %file.path.display(), why, "removing a damaged replica table and opening all partitions, which takes longer; check the disk");
        }
    }
    root.remove(REPLICA_TABLE)?;
    root.sync()?;
    Ok(lost())
}

/// Durably replaces the table of a directory by one with these rows, and perhaps a clean shutdown.
pub(crate) fn create(
    root: &Folder,
    run: u64,
    rows: BTreeMap<PartitionId, TableRow>,
    stop: Option<BrokerEpoch>,
) -> Result<(), StorageError> {
    let Snapshot { file, length } = Snapshot::write(root, run, &Mutex::new(Table::of(rows)))?;
    file.write_at(codec::head(length), 0)?;
    if let Some(epoch) = stop {
        file.write_at(codec::frame(&codec::stop(epoch)), length)?;
    }
    file.sync()?;
    root.rename(NEW_REPLICA_TABLE, REPLICA_TABLE)?;
    root.sync()
}

impl TableFile {
    /// Adds a frame of changes, durably. `run` is the present run.
    pub(crate) fn append(
        &mut self,
        root: &Folder,
        run: u64,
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
        // A snapshot without rows names no run.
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
        run: u64,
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
