//! Replaces segments by a compacted one (Kafka method `LocalLog.replaceSegments`).
//!
//! The files of the new segment are synced and end in `.cleaned`. The replacement counts when the edit that lists
//! the new segment is durable: a start then selects the `.cleaned` file by its digest. So readers get the new
//! segment at that moment, by its open handles, and do not see the renames that follow.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_model::{Offset, Planted};

use super::Writer;
use crate::checkpoints;
use crate::error::StorageError;
use crate::files::Folder;
use crate::index::ALL_IN_FILE;
use crate::log::{Announce, Log, LogMode, LogState};
use crate::manifest::change::ManifestChange;
use crate::manifest::{Growth, LogFacts, SegmentEntry};
use crate::names::{self, CLEANED_SUFFIX, FileKind};
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;
use crate::segment_view::CompleteSegment;

/// The files of a compacted segment.
const CLEANED_KINDS: [FileKind; 3] = [FileKind::Index, FileKind::TimeIndex, FileKind::Log];

/// Compaction's request to replace segments by a compacted one.
pub(crate) struct Replacement {
    pub(crate) log: Arc<Log>,
    pub(crate) segment: Segment,

    /// The segments to replace as they were read, by rising base. The first has the base of the new
    /// one.
    pub(crate) replaced: Vec<CompleteSegment>,
    /// The generation of the log that the compaction is based on. It has read later segments too.
    pub(crate) generation: u64,
    /// Whether a transaction marker was removed.
    pub(crate) dropped_marker: bool,
    /// The end of the last batch that has lost a tombstone or a marker; 0 if none has.
    pub(crate) dropped_end: Offset,
    /// Compaction has read the keys up to this offset. It is 0 for an erasure.
    pub(crate) mapped_end: Offset,
}

/// Removes the files of a compacted segment that will not be used.
pub(crate) fn remove_cleaned(segment: &SegmentFiles) -> Result<(), StorageError> {
    let name = |kind| names::suffixed(segment.base, kind, CLEANED_SUFFIX);
    CLEANED_KINDS.into_iter().try_for_each(|kind| segment.folder.remove(&name(kind)))
}

/// Gives the files of a compacted segment their final names.
fn rename_cleaned(segment: &SegmentFiles) -> Result<(), StorageError> {
    CLEANED_KINDS.into_iter().try_for_each(|kind| {
        let cleaned = names::suffixed(segment.base, kind, CLEANED_SUFFIX);
        segment.folder.rename(&cleaned, &names::file(segment.base, kind))
    })
}

/// Removes the producer snapshots before a marker that is removed. A replay from one of them would
/// leave the marker's transaction open for ever.
fn remove_snapshots_up_to(folder: &Folder, base: Offset) -> Result<(), StorageError> {
    let snapshots = names::bases(&folder.list()?, FileKind::Snapshot);
    for offset in snapshots.into_iter().filter(|offset| *offset <= base) {
        folder.remove(&names::file(offset, FileKind::Snapshot))?;
    }
    folder.sync()
}

impl Replacement {
    /// The places of the replaced segments in the log, if they are what compaction has read.
    fn places(&self, state: &LogState) -> Option<Range<usize>> {
        let first = state.place_of(&self.replaced.first()?.files)?;
        let places = first..first + self.replaced.len();
        let is_same = |(segment, read): (&Segment, &CompleteSegment)| {
            if Planted::CleansUnwritten.is_here() {
                return segment.files.number == read.files.number;
            }
            segment.files.number == read.files.number && segment.size == read.size
        };
        let segments = state.segments.get(places.clone())?;
        segments.iter().zip(&self.replaced).all(is_same).then_some(places)
    }

    /// The end of the replaced segments.
    fn end(&self) -> Offset {
        self.replaced.last().map_or(self.segment.base, |last| last.end)
    }

    fn entry(&self) -> SegmentEntry {
        let prefix = self.segment.prefix();
        let ends_early = prefix.batches.end < self.end();
        SegmentEntry { ends_early, ..SegmentEntry::synced(prefix, Growth::Closed) }
    }

    /// Allows the gaps of the new segment, and notes its dropped tombstones.
    ///
    /// The same edit notes how far the log is compacted, since compaction replaces the segments in their order. If a
    /// crash could separate the two, the next compaction would take the gaps for tombstones that another replica has
    /// dropped, and replicas that are behind would copy the whole log.
    fn update(&self, facts: &mut LogFacts) {
        facts.compacted_end = facts.compacted_end.max(self.end().min(self.mapped_end));
        facts.gaps_end = facts.gaps_end.max(self.end());
        facts.dropped_end = facts.dropped_end.max(self.dropped_end);
    }

    /// The change that lists the new segment.
    fn change(&self, state: &mut LogState) -> ManifestChange {
        let mut change = self.log.change_of(state, Announce::IfNoneIsPending);
        change.replace(self.segment.base..self.end(), self.entry());
        self.update(&mut change.wanted.facts);
        change
    }

    /// Puts the new segment in the place of the old ones, and retires those. Returns the new
    /// generation of the log.
    fn install(self) -> u64 {
        let log = self.log.clone();
        let mut state = log.state();
        let places = self.places(&state).expect("only the writer changes complete segments");
        self.update(&mut state.facts);
        let entry = self.entry();
        let Replacement { mut segment, replaced, .. } = self;
        let last = &state.segments[places.end - 1];
        segment.created = last.created;
        segment.entry = entry;
        segment.is_complete = true;
        segment.index.written_offsets = ALL_IN_FILE;
        segment.index.written_times = ALL_IN_FILE;
        let bases = segment.base..state.segments[places.end].base;
        // The tail may hold aborted batches that the new index no longer names.
        let evicted_end = bases.end.min(state.written_end);
        log.context.tail_bytes.fetch_sub(state.tail.evict_to(evicted_end), Ordering::Relaxed);
        state.segments.splice(places, [segment]);
        for old in &replaced {
            old.files.retire();
            state.damages.forget_segment(old.base());
        }
        state.unsynced_closed_segments.retain(|base| !bases.contains(base));
        state.generation += 1;
        state.is_swapping = false;
        state.validate();
        log.note_change();
        log.update_key_index(&state);
        state.generation
    }
}

impl Writer {
    /// Replaces the segments. Returns the new generation of the log.
    pub(super) fn replace(&mut self, wanted: Replacement) -> Result<u64, StorageError> {
        let log = wanted.log.clone();
        let new = wanted.segment.files.clone();
        let old = wanted.replaced.clone();
        if let Err(error) = self.list_new_segment(&wanted) {
            log.state().is_swapping = false;
            if !matches!(error, StorageError::Io { .. }) {
                // After a failed sync, the manifest may list these files. Otherwise the next compaction removes what remains.
                let _ = remove_cleaned(&new);
            }
            return Err(error);
        }
        let generation = wanted.install();
        self.finish_swap(&log, &old, &new).map_err(|error| Writer::fatal(error, &log))?;
        log.write_time_checksum(new.base)?;
        match log.write_txn_index(new.base, true) {
            // The index stays in memory, and is made anew after a start.
            Ok(()) | Err(StorageError::NoSpace) => Ok(generation),
            Err(error) => Err(error),
        }
    }

    /// Durably lists the new segment in the manifest, if the log is as compaction has read it.
    fn list_new_segment(&self, wanted: &Replacement) -> Result<(), StorageError> {
        self.directory.check_online()?;
        let log = &wanted.log;
        let mut state = log.state();
        let is_same = state.mode == LogMode::Open && state.generation == wanted.generation;
        wanted.places(&state).filter(|_| is_same).ok_or(StorageError::Replaced)?;
        state.is_swapping = true;
        drop(state);
        let new = &wanted.segment.files;
        if wanted.dropped_marker {
            remove_snapshots_up_to(&new.folder, new.base)?;
        }
        checkpoints::sync_dir_entries(log).map_err(|error| Writer::fatal(error, log))?;
        log.commit_change(|state| wanted.change(state))
    }

    /// Removes the old files, and gives the new ones their names.
    fn finish_swap(
        &self,
        log: &Log,
        old: &[CompleteSegment],
        new: &SegmentFiles,
    ) -> Result<(), StorageError> {
        if Planted::NamedBeforeRename.is_here() {
            new.note_named();
        }
        for segment in old {
            // The snapshot of the producers before the segment stays valid.
            let mut kinds = FileKind::ALL.to_vec();
            kinds.retain(|kind| *kind != FileKind::Snapshot || segment.base() > new.base);
            self.discard(log, &segment.files, &kinds)?;
        }
        // The indexes of the old segment must not come back beside the new one.
        checkpoints::sync_dir_entries(log)?;
        rename_cleaned(new)?;
        new.note_named();
        checkpoints::sync_dir_entries(log)
    }
}
