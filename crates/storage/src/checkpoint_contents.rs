//! The entries of a directory's checkpoint files in memory, and which files lag behind them.

use std::collections::BTreeSet;

use millrace_model::PartitionId;

use crate::error::StorageError;
use crate::files::Folder;
use crate::history::History;
use crate::names::LogName;
use crate::text_files::{self, Checkpoints, LogCheckpoint};

/// What the checkpoint files hold after the next write. Every entry is true already.
#[derive(Default)]
pub(crate) struct CheckpointContents {
    entries: Checkpoints,
    /// The files that differ from the entries.
    is_unwritten: [bool; text_files::CHECKPOINT_FILES],
    /// The logs whose entries are removed, and may still be in a file.
    stale: BTreeSet<LogName>,
    /// The woken logs whose rows can go when the entries are written.
    pub(crate) woken: Vec<PartitionId>,
}

impl CheckpointContents {
    /// Reads the files in a log directory.
    pub(crate) fn read(folder: &Folder) -> Result<CheckpointContents, StorageError> {
        let (entries, is_unwritten) = text_files::read_checkpoints(folder)?;
        Ok(CheckpointContents { entries, is_unwritten, ..CheckpointContents::default() })
    }

    /// Takes the tags from log starts that another store has written, so that no write makes them this store's.
    pub(crate) fn doubt_foreign_starts(&mut self, history: &History) {
        for entry in self.entries.values_mut() {
            entry.start_run = entry.start_run.filter(|run| !history.allows_run(*run));
            if entry.start_run.is_some() {
                entry.start_tag = None;
            }
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &LogName> {
        self.entries.keys()
    }

    pub(crate) fn get(&self, name: &LogName) -> LogCheckpoint {
        self.entries.get(name).copied().unwrap_or_default()
    }

    pub(crate) fn set(&mut self, name: &LogName, entry: LogCheckpoint) {
        let before = self.get(name);
        if before == entry {
            return;
        }
        for (is_unwritten, differs) in self.is_unwritten.iter_mut().zip(before.differences(entry)) {
            *is_unwritten |= differs;
        }
        if entry == LogCheckpoint::default() {
            self.entries.remove(name);
            self.stale.insert(name.clone());
        } else {
            self.entries.insert(name.clone(), entry);
        }
    }

    /// Whether a file may still hold offsets of an earlier log with this name.
    pub(crate) fn is_stale(&self, name: &LogName) -> bool {
        self.stale.contains(name)
    }

    /// Replaces the files that differ from the entries, durably. `run` is that of the store.
    pub(crate) fn write(&mut self, folder: &Folder, run: i64) -> Result<(), StorageError> {
        for (file, is_unwritten) in self.is_unwritten.iter_mut().enumerate() {
            if *is_unwritten {
                text_files::write_checkpoint(folder, file, &self.entries, run)?;
                *is_unwritten = false;
            }
        }
        self.stale.clear();
        Ok(())
    }
}
