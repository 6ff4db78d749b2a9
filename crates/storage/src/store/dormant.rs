//! What the owner of a store can learn and change of dormant logs without a disk call.

use std::sync::Arc;

use millrace_model::{DirectoryId, LeaderEpoch, Offset, PartitionId, Timestamp, TopicName};

use super::{OpenDirectory, Store, StoreInner};
use crate::directory::Directory;
use crate::log::Log;
use crate::settings::LogSettings;
use crate::table::{self, RowState, TableRow};

/// A dormant log: it has files and a row in its directory's replica table, and no [`Log`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DormantLog {
    /// The partition.
    pub id: PartitionId,
    /// The topic's name.
    pub topic: TopicName,
    /// The log's directory.
    pub directory: DirectoryId,
    /// The first offset.
    pub log_start: Offset,
    /// The offset of the next record. All records before it are synced, committed and stable.
    pub log_end: Offset,
    /// The epoch of the first record; `NONE` if the log has no record.
    pub first_epoch: LeaderEpoch,
    /// The epoch of the last record; `NONE` if the log has no record.
    pub last_epoch: LeaderEpoch,
    /// No record has a later timestamp. It is the largest of all timestamps if the store does not know.
    pub newest: Timestamp,
    /// Bytes of all batches.
    pub size_bytes: u64,
    /// Whether a closed segment was not uploaded when the log fell asleep.
    pub has_backlog: bool,
}

/// What a store has of a partition.
#[derive(Clone)]
pub enum Presence {
    /// The log is open.
    Awake(Arc<Log>),
    /// The log sleeps.
    Dormant(DormantLog),
    /// The store has nothing, and no reason to think that it had. Such a replica needs no file until
    /// its first batch.
    Empty,
    /// The log may have records that the store cannot vouch for: its directory has failed, or its
    /// folder is damaged, missing or waits for space. [`Store::create_in`] gives the log or the reason.
    Unavailable,
}

impl DormantLog {
    fn of(id: PartitionId, row: &TableRow, directory: &Directory) -> DormantLog {
        DormantLog {
            id,
            topic: row.topic.clone(),
            directory: directory.id,
            log_start: row.log_start,
            log_end: row.log_end,
            first_epoch: row.first_epoch,
            last_epoch: row.last_epoch,
            newest: row.newest,
            size_bytes: row.size_bytes,
            has_backlog: row.is_dirty,
        }
    }
}

impl Store {
    /// What the store has of a partition that belongs in directory `place`. A log that falls asleep or
    /// wakes meanwhile is one of the two, never empty.
    pub fn presence(
        &self,
        id: PartitionId,
        topic: &TopicName,
        place: Option<DirectoryId>,
    ) -> Presence {
        let logs = self.0.logs.read();
        if let Some(log) = logs.get(&id) {
            return Presence::Awake(log.clone());
        }
        if let Some((OpenDirectory { directory, .. }, row)) = self.0.row_of(id) {
            let is_suspect = directory.table.lock().suspects(id).is_some();
            if row.state == RowState::Missing || is_suspect || directory.is_offline() {
                return Presence::Unavailable;
            }
            return Presence::Dormant(DormantLog::of(id, &row, directory));
        }
        // A start asks for every replica, and the names of a million are in no cache.
        let is_kept = |open: &OpenDirectory| {
            let kept = open.directory.kept.lock();
            !kept.is_empty() && kept.contains_key(&(topic.clone(), id.index))
        };
        if self.0.directories.iter().any(is_kept) || self.0.directory_for(place).is_err() {
            return Presence::Unavailable;
        }
        Presence::Empty
    }

    /// The dormant log of a partition, also in a directory that has failed.
    pub fn dormant(&self, id: PartitionId) -> Option<DormantLog> {
        let (open, row) = self.0.row_of(id).filter(|(_, row)| row.is_asleep())?;
        Some(DormantLog::of(id, &row, &open.directory))
    }

    /// The first `limit` dormant logs behind `after`, by rising id, also of directories that have
    /// failed. Logs neither sleep nor wake during the call, so a page should have some thousand.
    pub fn dormant_logs(&self, after: Option<PartitionId>, limit: usize) -> Vec<DormantLog> {
        let mut page = Vec::new();
        for OpenDirectory { directory, .. } in &self.0.directories {
            let table = directory.table.lock();
            let asleep = table.behind(after).filter(|(_, row)| row.is_asleep());
            page.extend(asleep.take(limit).map(|(id, row)| DormantLog::of(id, row, directory)));
        }
        page.sort_by_key(|log| log.id);
        page.truncate(limit);
        page
    }

    /// The time by which records expire: the wall clock without a recent jump ahead, as far as a second
    /// node confirms it.
    pub fn trusted_time(&self) -> Timestamp {
        self.0.context.trusted_now()
    }

    /// The number of dormant logs.
    pub fn dormant_count(&self) -> usize {
        self.0.directories.iter().map(|open| open.directory.table.lock().sums().logs).sum()
    }

    /// Computes from its topic's settings when a dormant log must wake. Settings can change while the
    /// broker is down, so the owner also calls this for every dormant log after a start.
    pub fn reconfigure_dormant(&self, id: PartitionId, settings: &LogSettings) {
        let mark = table::settings_mark(settings);
        for open in &self.0.directories {
            open.directory.table.lock().reconfigure(id, settings, mark);
        }
    }
}

impl StoreInner {
    /// The row of a log that is asleep or missing. A missing one comes first.
    pub(super) fn row_of(&self, id: PartitionId) -> Option<(&OpenDirectory, TableRow)> {
        let rows = self.directories.iter().filter_map(|open| {
            let table = open.directory.table.lock();
            let row = table.get(id).filter(|row| row.is_asleep() || row.state == RowState::Missing);
            row.map(|row| (open, row.clone()))
        });
        rows.min_by_key(|(_, row)| row.is_asleep())
    }

    /// Asks the owner to wake the due logs: those with compaction, or those without. The rows are
    /// visited only if one of them is due.
    pub(crate) fn ask_to_wake(&self, compacted: bool, now: Timestamp) {
        for directory in self.working_directories() {
            let mut has_more = directory.table.lock().begin_search(compacted, now);
            let mut after = None;
            while has_more {
                let mut due = Vec::new();
                after = directory.table.lock().search(after, compacted, now, &mut due);
                has_more = after.is_some();
                if !due.is_empty() {
                    self.context.options.events.wake_wanted(&due);
                }
            }
        }
    }
}
