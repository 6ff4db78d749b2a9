//! When the replica table of a directory is written, and what a failed write means.

use std::sync::atomic::Ordering;

use millrace_model::{BrokerEpoch, Planted};

use super::Directory;
use crate::error::StorageError;
use crate::names::NEW_REPLICA_TABLE;
use crate::table::codec;
use crate::table::file::Snapshot;

/// The file is rewritten when it has twice the bytes of its rows, and this many more.
const SLACK_BYTES: u64 = 64 << 10;

impl Directory {
    /// Makes all changes of the table so far durable. On a full disk the directory refuses appends
    /// until a later call succeeds. Any other error takes it offline.
    pub(crate) fn flush_table(&self) -> Result<(), StorageError> {
        let mut file = self.table_file.lock();
        self.check_online()?;
        let changes = self.table.lock().take_changes();
        if changes.is_empty() {
            return Ok(());
        }
        if file.is_closed {
            return Err(StorageError::closed());
        }
        let run = self.context.options.runs.current;
        let written = file.append(&self.context.folder(&self.path), run, &changes);
        match &written {
            Ok(()) => self.table_lags.store(false, Ordering::SeqCst),
            Err(StorageError::NoSpace) => {
                self.table.lock().put_back(changes);
                if !self.table_lags.swap(true, Ordering::SeqCst) {
                    self.context.maintenance_wakeup.notify_one();
                }
            }
            Err(error) => self.fail(error),
        }
        written
    }

    /// Ends the table with the record of a clean shutdown in `epoch`, if there is one. No change follows.
    pub(crate) fn close_table(&self, epoch: Option<BrokerEpoch>) -> Result<(), StorageError> {
        let mut file = self.table_file.lock();
        let was_closed = std::mem::replace(&mut file.is_closed, true);
        let Some(epoch) = epoch.filter(|_| !was_closed) else { return Ok(()) };
        let root = self.context.folder(&self.path);
        let run = self.context.options.runs.current;
        let changes = self.table.lock().take_changes();
        if !changes.is_empty() {
            file.append(&root, run, &changes)?;
        }
        // A frame of its own, which the next start can cut off even on a full disk.
        file.append(&root, run, &codec::stop(epoch))
    }

    /// Makes the removal of rows durable, before a folder is renamed or made. A start would take a row
    /// without its folder for damage, and a new folder for the dormant log of an old row.
    pub(crate) fn flush_removals(&self) -> Result<(), StorageError> {
        if Planted::RowOutlivesLog.is_here() {
            return Ok(());
        }
        self.flush_table()
    }

    /// Like [`Directory::flush_removals`], before a deletion. That must work on a full disk too.
    pub(crate) fn flush_removals_if_space(&self) -> Result<(), StorageError> {
        match self.flush_removals() {
            Err(StorageError::NoSpace) => Ok(()),
            flushed => flushed,
        }
    }

    /// Replaces the file by a snapshot, if most of it is outdated. Wakes wait only for the last step.
    pub(crate) fn shrink_table(&self) -> Result<(), StorageError> {
        let from = self.table_file.lock().length;
        if from <= 2 * self.table.lock().encoded_bytes() + SLACK_BYTES || self.is_full() {
            return Ok(());
        }
        let root = self.context.folder(&self.path);
        let run = self.context.options.runs.current;
        let replaced = Snapshot::write(&root, run, &self.table).and_then(|snapshot| {
            let mut file = self.table_file.lock();
            self.check_online()?;
            file.replace(&root, snapshot, from)?;
            // Without the sync it is not known which of the two files a start would find.
            root.sync().and_then(|()| self.name_syncs.check()).inspect_err(|error| self.fail(error))
        });
        if replaced.is_err() {
            let _ = root.remove(NEW_REPLICA_TABLE);
        }
        replaced
    }
}
