//! Keeps the manifest and the row of a log current.
//!
//! Each edit describes the log as it is in memory. Batches that are not synced yet are only announced, so any
//! thread may make an edit at any time, except while the writer changes the log's files.

use std::sync::Arc;

use bytes::Bytes;
use millrace_model::{Durability, LeaderEpoch, Matched, Offset, PartitionId};
use tokio::sync::oneshot;

use super::{Log, LogMode, LogState, invariants};
use crate::error::StorageError;
use crate::files::Folder;
use crate::manifest::change::ManifestChange;
use crate::manifest::file::ManifestFile;
use crate::manifest::{Growth, LogFacts, Manifest, SegmentEntry};
use crate::producers::SnapshotTag;
use crate::table::TableRow;

/// Most announcements of a segment under page-cache durability, where no sync settles them. A power cut may then
/// also cost the batches of the dropped ones.
const MAX_UNSYNCED_ANNOUNCEMENTS: usize = 32;

/// Whether an edit announces the present size of the active segment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Announce {
    /// The manifest must vouch for all batches so far.
    Always,
    /// Only if no earlier announcement waits for its sync. Each edit repeats those, so frequent edits would otherwise
    /// grow without bound while the batches are in the journal.
    IfNoneIsPending,
}

impl LogState {
    /// Brings the entries of the segments up to date.
    pub(crate) fn announce(&mut self, announce: Announce) {
        let confirmed_end = std::mem::replace(&mut self.confirmed_end, self.synced_end);
        if confirmed_end != self.synced_end {
            self.changed_from = self.changed_from.min(confirmed_end);
        }
        let is_relaxed = self.settings.durability == Durability::PageCache;
        let active = self.active().base;
        let first = self.floor(self.changed_from);
        for segment in &mut self.segments[first..] {
            let current = segment.prefix();
            let is_synced = self.unsynced_closed_segments.binary_search(&segment.base).is_err();
            let entry = &mut segment.entry;
            if segment.is_complete && is_synced {
                invariants::check_synced(&segment.files, current.batches.end);
                let ends_early = entry.ends_early;
                *entry =
                    SegmentEntry { ends_early, ..SegmentEntry::synced(current, Growth::Closed) };
                continue;
            }
            entry.confirm(self.synced_end);
            if announce == Announce::Always || segment.base < active || entry.announced.is_empty() {
                entry.announce(current, self.synced_end);
            }
            if is_relaxed && entry.announced.len() > MAX_UNSYNCED_ANNOUNCEMENTS {
                entry.announced.remove(0);
            }
        }
    }

    /// The whole manifest of the log as it is now.
    pub(crate) fn manifest(&mut self, id: PartitionId, run: u64) -> Manifest {
        self.changed_from = Offset::ZERO;
        let whole = self.manifest_change(id, run, Announce::Always).wanted;
        // The caller may store another state, or none.
        self.changed_from = Offset::ZERO;
        whole
    }

    /// What has changed since the last edit. The caller must store it.
    fn manifest_change(&mut self, id: PartitionId, run: u64, announce: Announce) -> ManifestChange {
        self.announce(announce);
        // A full disk removes segments before it has stored the new log start.
        let start = self.facts.start.max(self.segments[0].base);
        let first = self.floor(start);
        let changed = &self.segments[first.max(self.floor(self.changed_from))..];
        // An epoch without a batch may give way to an earlier one, and an edit would not follow that.
        let epochs = self.epochs.entries().iter().filter(|(_, first)| *first < self.log_end);
        let wanted = Manifest {
            id,
            run,
            facts: LogFacts { start, ..self.facts },
            epochs: epochs.copied().collect(),
            segments: changed.iter().map(|segment| (segment.base, segment.entry.clone())).collect(),
        };
        let unchanged = Vec::from_iter(std::iter::once(self.segments[first].base..changed[0].base));
        self.changed_from = self.active().base;
        ManifestChange { wanted, unchanged }
    }

    /// Where compaction must begin to map keys.
    pub(crate) fn first_dirty(&self) -> Offset {
        self.facts.compacted_end.clamp(self.log_start, self.log_end)
    }

    /// Whether the writer leaves the log's files as they are, apart from appends.
    pub(crate) fn is_at_rest(&self) -> bool {
        matches!(self.mode, LogMode::Open | LogMode::Closed) && !self.is_swapping
    }

    /// Checks that a thread other than the writer may make an edit.
    ///
    /// # Errors
    /// [`StorageError::Replaced`] while the writer changes the log's files. It makes its own edit then.
    pub(crate) fn check_at_rest(&self) -> Result<(), StorageError> {
        if self.is_at_rest() { Ok(()) } else { Err(StorageError::Replaced) }
    }
}

impl Log {
    /// Has `write` store what `describe` makes of the log's state. No other edit comes in between. Waits for the disk.
    fn with_manifest<W>(
        &self,
        describe: impl FnOnce(&mut LogState, &ManifestFile) -> Result<W, StorageError>,
        write: impl FnOnce(&mut ManifestFile, &Folder, W) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let place = self.place();
        let mut file = place.manifest.lock();
        let mut state = self.state();
        if !Arc::ptr_eq(&place, &self.place()) {
            return Err(StorageError::Replaced);
        }
        let wanted = describe(&mut state, &file)?;
        state.is_being_edited = true;
        drop(state);
        let written = write(&mut file, &place.folder, wanted);
        let mut state = self.state();
        state.is_being_edited = false;
        match written {
            Ok(()) => state.keeps_evidence = false,
            Err(_) => state.changed_from = Offset::ZERO,
        }
        written
    }

    /// Stores the change that `describe` makes of the log's state. The caller syncs it. Waits for the disk.
    pub(crate) fn edit_manifest<C: Into<ManifestChange>>(
        &self,
        describe: impl FnOnce(&mut LogState) -> Result<C, StorageError>,
    ) -> Result<(), StorageError> {
        let describe = |state: &mut LogState, file: &ManifestFile| {
            let change = describe(state)?.into();
            invariants::check_unchanged(state, file.stored(), &change);
            Ok(change)
        };
        self.with_manifest(describe, ManifestFile::edit)
    }

    /// Durably replaces the manifest, after `change` has changed the log's state. Waits for the disk.
    ///
    /// # Errors
    /// As [`LogState::check_at_rest`].
    pub(crate) fn rewrite_manifest(
        &self,
        change: impl FnOnce(&mut LogState),
    ) -> Result<(), StorageError> {
        let describe = |state: &mut LogState, _: &ManifestFile| {
            change(state);
            state.check_at_rest().map(|()| self.manifest_of(state))
        };
        self.with_manifest(describe, ManifestFile::rewrite)
    }

    /// The whole manifest of this log in its present `state`.
    pub(crate) fn manifest_of(&self, state: &mut LogState) -> Manifest {
        state.manifest(self.id, self.context.options.runs.current)
    }

    /// What has changed in this log since its last edit. Only [`Log::edit_manifest`] may get the result.
    pub(crate) fn change_of(&self, state: &mut LogState, announce: Announce) -> ManifestChange {
        state.manifest_change(self.id, self.context.options.runs.current, announce)
    }

    /// Brings the manifest up to date, unless it is evidence of damage. The caller syncs it. Waits for the disk.
    ///
    /// # Errors
    /// As [`LogState::check_at_rest`].
    pub(crate) fn update_manifest(&self) -> Result<(), StorageError> {
        if self.state().keeps_evidence {
            return Ok(());
        }
        self.edit_manifest(|state| {
            state.check_at_rest().map(|()| self.change_of(state, Announce::IfNoneIsPending))
        })
    }

    /// Stores the change that `describe` makes, durably, before the writer changes the files accordingly.
    pub(crate) fn commit_change<C: Into<ManifestChange>>(
        &self,
        describe: impl FnOnce(&mut LogState) -> C,
    ) -> Result<(), StorageError> {
        self.edit_manifest(|state| Ok(describe(state)))?;
        self.folder().sync_manifest()
    }

    /// Queues the row of a log that is at rest. A row that shows a loss stays until the loss is accepted.
    pub(crate) fn update_row(&self, state: &LogState) {
        if state.missing_records_end.is_some() || state.keeps_evidence {
            return;
        }
        // A follower's high watermark may be ahead of its files.
        let high_watermark = state.bounded_high_watermark().min(state.durable_end);
        let last = if state.mode == LogMode::Closed { state.log_end } else { high_watermark };
        let log_end = last.min(state.synced_end);
        let row = TableRow {
            log_start: state.durable_log_start,
            log_end,
            last_epoch: state.epoch_before(log_end),
            high_watermark,
            ..TableRow::awake(self.topic.clone())
        };
        self.directory().table.lock().put_awake(self.id, row);
    }

    /// Durably lowers the row, before the log is truncated to `end` or begins anew there.
    pub(crate) fn lower_row(&self, end: Offset) -> Result<(), StorageError> {
        let directory = self.directory();
        let state = self.state();
        directory.table.lock().lower(self.id, end, state.epoch_before(end));
        drop(state);
        directory.flush_table()
    }

    /// How far the log is compacted. Records before this offset may have replaced older ones with their keys.
    pub fn compacted_end(&self) -> Offset {
        self.state().facts.compacted_end
    }

    /// Compaction may have dropped tombstones and transaction markers before this offset, and none behind it.
    /// All before it is committed. A replica that ends earlier may still have the records that they deleted or aborted.
    pub fn dropped_end(&self) -> Offset {
        self.state().facts.dropped_end
    }

    /// Takes the leader's [`Log::dropped_end`] over, as far as the next batches reach. A follower calls this
    /// before it appends them.
    pub fn inherit_dropped_end(&self, end: Offset) {
        self.state().inherited_dropped_end = end;
    }

    /// The latest value that [`Log::note_match`] has stored. The log may have been cut since.
    pub fn matched(&self) -> Option<Matched> {
        self.state().durable_match
    }

    /// Stores durably how far this log has matched that of a leader. On a disk without any room,
    /// the value is kept in memory only, so that the log can still be read. One call runs at a time.
    ///
    /// # Errors
    /// As [`Log::make_durable`].
    pub async fn note_match(&self, matched: Matched) -> Result<(), StorageError> {
        let (waiter, done) = oneshot::channel();
        {
            let mut state = self.state();
            self.check_changeable(&state)?;
            state.facts.matched = Some(matched);
            state.pending.needs_edit = true;
            state.pending.waiters.push(waiter);
            self.queue(&mut state);
        }
        match done.await.unwrap_or_else(|_| self.directory().writer_gone()) {
            Ok(()) | Err(StorageError::NoSpace) => {}
            Err(error) => return Err(error),
        }
        self.state().durable_match = Some(matched);
        Ok(())
    }

    /// Whether a part of the log may be older, or that of another log. No read would notice that.
    pub fn is_unproven(&self) -> bool {
        self.state().facts.unproven_from.is_some()
    }

    /// Takes an unproven log as it is, since the partition has no other replica.
    pub fn accept_unproven(&self) {
        let mut state = self.state();
        if state.facts.unproven_from.take().is_some() {
            state.facts.erasure = state.facts.erasure.max(self.context.erasures.required(self.id));
            state.pending.needs_edit = true;
            self.queue(&mut state);
        }
    }

    /// What this log's file for `snapshot` holds, if the record before `offset` is of `last_epoch`.
    pub(crate) fn tag_snapshot(
        &self,
        snapshot: Bytes,
        offset: Offset,
        last_epoch: LeaderEpoch,
    ) -> Bytes {
        SnapshotTag::new(self.id(), offset, last_epoch).add_to(&snapshot)
    }
}
