//! The logs of a directory that have a file which was closed with unsynced bytes.
//!
//! A closed file may forget a failed write. So only a sync of the file system makes such a log durable.

use std::collections::BTreeMap;

/// Logs by their numbers, each with the count of closings at its last one.
#[derive(Default)]
pub(crate) struct ClosedUnsynced {
    logs: BTreeMap<u64, u64>,
    closings: u64,
}

impl ClosedUnsynced {
    pub(crate) fn add(&mut self, log: u64) {
        self.closings += 1;
        self.logs.insert(log, self.closings);
    }

    pub(crate) fn contains(&self, log: u64) -> bool {
        self.logs.contains_key(&log)
    }

    /// Forgets a log whose segments have left the directory.
    pub(crate) fn remove(&mut self, log: u64) {
        self.logs.remove(&log);
    }

    /// How many files were closed so far.
    pub(crate) fn closings(&self) -> u64 {
        self.closings
    }

    /// A sync of the file system has succeeded, which began after so many `closings`.
    pub(crate) fn note_synced(&mut self, closings: u64) {
        self.logs.retain(|_, last| *last > closings);
    }
}
