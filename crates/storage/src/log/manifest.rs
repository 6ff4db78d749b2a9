//! Keeps the manifest and the row of a log current.
//!
//! Each edit describes the log as it is in memory. Batches that are not synced yet are only announced, so any
//! thread may make an edit at any time, except while the writer changes the log's files.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use millrace_model::{Durability, LeaderEpoch, Matched, Offset, PartitionId};
use tokio::sync::oneshot;

use super::{Log, LogMode, LogState};
use crate::error::StorageError;
use crate::files::Folder;
use crate::manifest::file::ManifestFile;
use crate::manifest::{Growth, LogFacts, Manifest, SegmentEntry};
use crate::producers::SnapshotTag;
use crate::table::TableRow;

/// Most announcements of a segment under page-cache durability, where no sync settles them. A power cut may then
/// also cost the batches of the dropped ones.
const MAX_UNSYNCED_ANNOUNCEMENTS: usize = 32;

impl LogState {
    /// Announces the present size of each segment that is not closed and synced.
    pub(crate) fn announce(&mut self) {
        let is_relaxed = self.settings.durability == Durability::PageCache;
        for segment in &mut self.segments {
            let current = segment.prefix();
            let is_synced = self.unsynced_closed_segments.binary_search(&segment.base).is_err();
            let entry = &mut segment.entry;
            if segment.is_complete && is_synced {
                let ends_early = entry.ends_early;
                *entry =
                    SegmentEntry { ends_early, ..SegmentEntry::synced(current, Growth::Closed) };
                continue;
            }
            entry.announce(current, self.synced_end);
            if is_relaxed && entry.announced.len() > MAX_UNSYNCED_ANNOUNCEMENTS {
                entry.announced.remove(0);
            }
        }
    }

    /// The manifest of the log as it is now.
    pub(crate) fn manifest(&mut self, id: PartitionId, run: u64) -> Manifest {
        self.announce();
        // A full disk removes segments before it has stored the new log start.
        let start = self.facts.start.max(self.segments[0].base);
        let segments = self.segments[self.floor(start)..].iter();
        // An epoch without a batch may give way to an earlier one, and an edit would not follow that.
        let epochs = self.epochs.entries().iter().filter(|(_, first)| *first < self.log_end);
        Manifest {
            id,
            run,
            facts: LogFacts { start, ..self.facts },
            epochs: epochs.copied().collect(),
            segments: segments.map(|segment| (segment.base, segment.entry.clone())).collect(),
        }
    }

    /// Where compaction must begin to map keys.
    pub(crate) fn first_dirty(&self) -> Offset {
        self.facts.compacted_end.clamp(self.log_start, self.log_end)
    }

    /// Whether the writer leaves the log's files as they are, apart from appends.
    pub(crate) fn is_at_rest(&self) -> bool {
        matches!(self.mode, LogMode::Open | LogMode::Closed) && !self.is_swapping
    }
}

impl Log {
    /// Has `write` store the manifest that `describe` makes of the log's state. No other edit comes in between.
    /// Waits for the disk.
    pub(crate) fn with_manifest<T>(
        &self,
        describe: impl FnOnce(&mut LogState) -> Result<Manifest, StorageError>,
        write: impl FnOnce(&mut ManifestFile, &Folder, Manifest) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let place = self.place();
        let mut file = place.manifest.lock();
        let mut state = self.state();
        if !Arc::ptr_eq(&place, &self.place()) {
            return Err(StorageError::Replaced);
        }
        let wanted = describe(&mut state)?;
        state.is_being_edited = true;
        drop(state);
        let written = write(&mut file, &place.folder, wanted);
        let mut state = self.state();
        state.is_being_edited = false;
        state.keeps_evidence &= written.is_err();
        written
    }

    /// The manifest of this log in its present `state`.
    pub(crate) fn manifest_of(&self, state: &mut LogState) -> Manifest {
        state.manifest(self.id, self.context.options.runs.current)
    }

    /// Like [`Log::manifest_of`], for a thread other than the writer.
    ///
    /// # Errors
    /// [`StorageError::Replaced`] while the writer changes the log's files. It makes its own edit then.
    pub(crate) fn manifest_at_rest(&self, state: &mut LogState) -> Result<Manifest, StorageError> {
        if state.is_at_rest() { Ok(self.manifest_of(state)) } else { Err(StorageError::Replaced) }
    }

    /// Brings the manifest up to date, unless it is evidence of damage. The caller syncs it. Waits for the disk.
    pub(crate) fn update_manifest(&self) -> Result<(), StorageError> {
        if self.state().keeps_evidence {
            return Ok(());
        }
        self.with_manifest(
            |state| self.manifest_at_rest(state),
            |file, folder, wanted| match file.has_doubled() {
                true => file.rewrite(folder, wanted),
                false => file.edit(folder, wanted).map(drop),
            },
        )
    }

    /// Stores the manifest that `describe` makes, durably, before the writer changes the files accordingly.
    pub(crate) fn commit_change(
        &self,
        describe: impl FnOnce(&mut LogState) -> Manifest,
    ) -> Result<(), StorageError> {
        self.with_manifest(
            |state| Ok(describe(state)),
            |file, folder, wanted| file.edit(folder, wanted).and_then(|_| folder.sync_manifest()),
        )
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

    /// Notes that compaction has ended at `end`, unless the log has changed since `generation`. If a crash loses the
    /// edit, that compaction is repeated. Waits for the disk.
    pub(crate) fn note_compacted(&self, end: Offset, generation: u64) -> Result<(), StorageError> {
        let mut state = self.state();
        if state.mode != LogMode::Open || state.generation != generation {
            return Err(StorageError::Replaced);
        }
        state.facts.compacted_end = end;
        drop(state);
        self.update_manifest()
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
        if self.context.tags_snapshots.load(Ordering::Relaxed) {
            SnapshotTag::new(self.id(), offset, last_epoch).add_to(&snapshot)
        } else {
            snapshot
        }
    }
}
