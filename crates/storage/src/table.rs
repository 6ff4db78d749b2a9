//! The replica table of a log directory: a row for each log with records.
//!
//! The row of an awake log names a record that its folder must have. That of a dormant log says all that the broker
//! knows of it. A row changes in memory first, and its record waits in a queue for the next flush. Every state in
//! memory is safe to be durable at once. `FILES.md` says which records must be durable before what.

pub(crate) mod codec;
pub(crate) mod file;
mod row;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use millrace_model::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, Uuid};

use crate::agenda::NEVER;
use crate::names::LogName;
use crate::settings::LogSettings;

pub(crate) use row::{RowState, TableRow, settings_mark};

/// Rows that a walk over the table visits in one hold of its lock.
pub(crate) const PAGE_ROWS: usize = 4096;

/// The rows of one directory. No thread calls the disk while it holds them.
pub(crate) struct Table {
    rows: BTreeMap<PartitionId, TableRow>,
    /// Encoded changes that are not in the file yet.
    queue: Vec<u8>,
    /// The rows that are [`RowState::Missing`].
    missing: BTreeSet<(LogName, TopicId)>,
    /// Dormant logs in which the scrub found damage, with the bases of those segments.
    suspects: BTreeMap<PartitionId, Vec<Offset>>,
    sums: DormantSums,
    /// The bytes of all rows in a snapshot.
    encoded_bytes: u64,
    /// No dormant log is due earlier: one time for logs without compaction, one for those with it.
    earliest_due: [Timestamp; 2],
}

/// What the dormant logs hold together.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DormantSums {
    pub(crate) logs: usize,
    pub(crate) bytes: u64,
    pub(crate) segments: u64,
}

impl Table {
    pub(crate) fn of(rows: BTreeMap<PartitionId, TableRow>) -> Table {
        let mut table = Table {
            rows: BTreeMap::new(),
            queue: Vec::new(),
            missing: BTreeSet::new(),
            suspects: BTreeMap::new(),
            sums: DormantSums::default(),
            encoded_bytes: 0,
            earliest_due: [NEVER; 2],
        };
        rows.iter().for_each(|(id, row)| table.count(*id, row));
        Table { rows, ..table }
    }

    pub(crate) fn sums(&self) -> DormantSums {
        self.sums
    }

    pub(crate) fn get(&self, id: PartitionId) -> Option<&TableRow> {
        self.rows.get(&id)
    }

    /// The bytes of all rows in a snapshot.
    pub(crate) fn encoded_bytes(&self) -> u64 {
        self.encoded_bytes
    }

    /// Takes the changes that are not in the file yet.
    pub(crate) fn take_changes(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.queue)
    }

    /// Returns changes that found no space, before those that were queued meanwhile.
    pub(crate) fn put_back(&mut self, changes: Vec<u8>) {
        self.queue.splice(..0, changes);
    }

    /// The rows behind `after`, by rising id.
    pub(crate) fn behind(
        &self,
        after: Option<PartitionId>,
    ) -> impl Iterator<Item = (PartitionId, &TableRow)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.rows.range((from, Bound::Unbounded)).map(|(id, row)| (*id, row))
    }

    /// Adds the row of a log whose files are complete and synced, or a row from another table.
    pub(crate) fn insert(&mut self, id: PartitionId, row: TableRow) {
        self.take(id);
        codec::put_row(&mut self.queue, id, &row);
        self.put(id, row);
    }

    /// Sets the row of an awake log. A log without records gets none. An operator's copy of a folder under another
    /// name has the same id, and leaves the row of the original alone.
    pub(crate) fn put_awake(&mut self, id: PartitionId, row: TableRow) {
        match self.get(id) {
            Some(known) if *known == row || known.topic != row.topic => return,
            None if row.known_end() == Offset::ZERO => return,
            _ => {}
        }
        self.take(id);
        codec::put_row(&mut self.queue, id, &row);
        self.put(id, row);
    }

    /// Makes a row name no record from `end` on. The record before `end` has `epoch`.
    pub(crate) fn lower(&mut self, id: PartitionId, end: Offset, epoch: LeaderEpoch) {
        let Some(row) = self.get(id).filter(|row| row.known_end() >= end) else { return };
        let lowered = TableRow {
            log_start: row.log_start.min(end),
            log_end: row.log_end.min(end),
            last_epoch: if row.log_end < end { row.last_epoch } else { epoch },
            high_watermark: row.high_watermark.min(end),
            was_compacted: row.was_compacted,
            ..TableRow::awake(row.topic.clone())
        };
        self.put_awake(id, lowered);
    }

    /// Moves a row to another state, which is not [`RowState::Dormant`].
    pub(crate) fn set_state(&mut self, id: PartitionId, state: RowState) {
        let Some(row) = self.take(id) else { return };
        if row.state == RowState::Dormant {
            codec::put_wake(&mut self.queue, id);
        }

        self.suspects.remove(&id);
        self.put(id, TableRow { state, ..row });
    }

    pub(crate) fn remove(&mut self, id: PartitionId) {
        if self.take(id).is_some() {
            self.suspects.remove(&id);
            codec::put_removal(&mut self.queue, id);
        }
    }

    /// The logs that have records by their rows, and no folder.
    pub(crate) fn missing(&self) -> impl Iterator<Item = (&LogName, PartitionId)> {
        self.missing
            .iter()
            .map(|(name, topic)| (name, PartitionId { topic: *topic, index: name.1 }))
    }

    /// Those of [`Table::missing`] that have this name.
    pub(crate) fn missing_named(&self, name: &LogName) -> Vec<PartitionId> {
        let key = |byte| (name.clone(), TopicId(Uuid([byte; 16])));
        let named = self.missing.range(key(0)..=key(u8::MAX));
        named.map(|(_, topic)| PartitionId { topic: *topic, index: name.1 }).collect()
    }

    /// The segments of a dormant log in which the scrub found damage; `None` if it found none.
    pub(crate) fn suspects(&self, id: PartitionId) -> Option<&Vec<Offset>> {
        self.suspects.get(&id)
    }

    /// Remembers damage in a dormant log, which is then due to wake.
    pub(crate) fn note_suspect(&mut self, id: PartitionId, segment: Option<Offset>) {
        if self.get(id).is_some_and(|row| row.state == RowState::Dormant) {
            self.suspects.entry(id).or_default().extend(segment);
            self.change(id, |row| row.due = Timestamp::NONE);
        }
    }

    /// Computes the due time of a row for other settings. The file keeps the old time together with
    /// the mark of the old settings, so no record is needed.
    pub(crate) fn reconfigure(&mut self, id: PartitionId, settings: &LogSettings, mark: u32) {
        let is_outdated = self.get(id).is_some_and(|row| row.settings_mark != mark);
        if is_outdated && !self.suspects.contains_key(&id) {
            self.change(id, |row| row.reconfigure(settings, mark));
        }
    }

    /// Begins a search for due logs, if there can be any. The search finds the earliest time anew.
    pub(crate) fn begin_search(&mut self, compacted: bool, now: Timestamp) -> bool {
        let earliest = &mut self.earliest_due[usize::from(compacted)];
        let is_due = *earliest <= now;
        if is_due {
            *earliest = NEVER;
        }
        is_due
    }

    /// Adds the due logs of one page to `due`. Returns the last row of the page.
    pub(crate) fn search(
        &mut self,
        after: Option<PartitionId>,
        compacted: bool,
        now: Timestamp,
        due: &mut Vec<PartitionId>,
    ) -> Option<PartitionId> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let earliest = &mut self.earliest_due[usize::from(compacted)];
        let mut last = None;
        for (id, row) in self.rows.range_mut((from, Bound::Unbounded)).take(PAGE_ROWS) {
            last = Some(*id);
            if row.state == RowState::Dormant && row.compacts == compacted {
                *earliest = row.due.min(*earliest);
                if row.due <= now {
                    row.is_wanted = true;
                    due.push(*id);
                }
            }
        }
        last
    }

    fn change(&mut self, id: PartitionId, change: impl FnOnce(&mut TableRow)) {
        if let Some(row) = self.rows.get_mut(&id) {
            change(row);
            let earliest = &mut self.earliest_due[usize::from(row.compacts)];
            *earliest = row.due.min(*earliest);
        }
    }

    fn put(&mut self, id: PartitionId, row: TableRow) {
        self.count(id, &row);
        self.rows.insert(id, row);
    }

    fn count(&mut self, id: PartitionId, row: &TableRow) {
        self.encoded_bytes += codec::row_bytes(row);
        if row.is_asleep() {
            self.sums.logs += 1;
            self.sums.bytes += row.size_bytes;
            self.sums.segments += u64::from(row.segments);
            let earliest = &mut self.earliest_due[usize::from(row.compacts)];
            *earliest = row.due.min(*earliest);
        } else if row.state == RowState::Missing {
            self.missing.insert((row.name(id), id.topic));
        }
    }

    fn take(&mut self, id: PartitionId) -> Option<TableRow> {
        let row = self.rows.remove(&id)?;
        self.encoded_bytes -= codec::row_bytes(&row);
        if row.is_asleep() {
            self.sums.logs -= 1;
            self.sums.bytes -= row.size_bytes;
            self.sums.segments -= u64::from(row.segments);
        } else if row.state == RowState::Missing {
            self.missing.remove(&(row.name(id), id.topic));
        }
        Some(row)
    }
}
