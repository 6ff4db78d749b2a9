//! Replaces segments by a compacted one (Kafka method `LocalLog.replaceSegments`).
//!
//! The files of the new segment are synced and end in `.cleaned`. They get a [`SwapMark`], and are
//! renamed to `.swap`, durably. From then on the replacement counts: a start that finds a `.swap`
//! removes the old segments and gives the new one its name. So readers get the new segment at that
//! moment, by its open handles, and do not see the renames that follow.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_model::{Offset, Planted};

use super::Writer;
use crate::checkpoints::{self, epoch_files};
use crate::error::StorageError;
use crate::files::Folder;
use crate::index::ALL_IN_FILE;
use crate::log::{Log, LogMode, LogState};
use crate::names::{self, CLEANED_SUFFIX, FileKind, SWAP};
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;
use crate::segment_view::CompleteSegment;
use crate::swap_mark::SwapMark;

/// The files of a compacted segment.
const CLEANED_KINDS: [FileKind; 3] = [FileKind::Index, FileKind::TimeIndex, FileKind::Log];

/// Compaction's request to replace segments by a compacted one.
pub(crate) struct Replacement {
    pub(crate) log: Arc<Log>,
    pub(crate) segment: Segment,
    pub(crate) swap_mark: SwapMark,
    /// The segments to replace as they were read, by rising base. The first has the base of the new
    /// one.
    pub(crate) replaced: Vec<CompleteSegment>,
    /// The generation of the log that the compaction is based on. It has read later segments too.
    pub(crate) generation: u64,
    /// Whether a transaction marker was removed.
    pub(crate) dropped_marker: bool,
    /// The end of the last batch that has lost a tombstone or a marker; 0 if none has.
    pub(crate) dropped_end: Offset,
}

/// Removes the files of a compacted segment that will not be used.
pub(crate) fn remove_cleaned(segment: &SegmentFiles) -> Result<(), StorageError> {
    let name = |kind| names::suffixed(segment.base, kind, CLEANED_SUFFIX);
    CLEANED_KINDS.into_iter().try_for_each(|kind| segment.folder.remove(&name(kind)))
}

/// Gives the files of a compacted segment another suffix.
fn change_suffix(segment: &SegmentFiles, from: &str, to: &str) -> Result<(), StorageError> {
    let name = |kind, suffix| names::suffixed(segment.base, kind, suffix);
    let rename = |kind| segment.folder.rename(&name(kind, from), &name(kind, to));
    CLEANED_KINDS.into_iter().try_for_each(rename)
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

    /// Puts the new segment in the place of the old ones, and retires those. Returns the new
    /// generation of the log.
    fn install(self) -> u64 {
        let log = self.log.clone();
        let mut state = log.state();
        let places = self.places(&state).expect("only the writer changes complete segments");
        let Replacement { mut segment, replaced, .. } = self;
        let last = &state.segments[places.end - 1];
        segment.created = last.created;
        segment.ends_early = last.ends_early;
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
        let swap_mark = wanted.swap_mark.name(log.id());
        if let Err(error) = self.begin_swap(&wanted) {
            // The next compaction or start removes what remains.
            let _ = remove_cleaned(&new).and_then(|()| new.folder.remove(&swap_mark));
            return Err(error);
        }
        checkpoints::sync_dir_entries(&log).map_err(|error| Writer::fatal(error, &log))?;
        let generation = wanted.install();
        self.finish_swap(&log, &old, &new).map_err(|error| Writer::fatal(error, &log))?;
        new.folder.remove(&swap_mark).map_err(|error| Writer::fatal(error, &log))?;
        log.note_last_write(new.base);
        log.write_time_checksum(new.base)?;
        match log.write_txn_index(new.base, true) {
            // The index stays in memory, and is made anew after a start.
            Ok(()) | Err(StorageError::NoSpace) => Ok(generation),
            Err(error) => Err(error),
        }
    }

    /// Renames the new files to `.swap`, if the log is as compaction has read it. After an error the
    /// replacement does not count.
    fn begin_swap(&self, wanted: &Replacement) -> Result<(), StorageError> {
        self.directory.check_online()?;
        let state = wanted.log.state();
        let is_same = state.mode == LogMode::Open && state.generation == wanted.generation;
        let places = wanted.places(&state).filter(|_| is_same).ok_or(StorageError::Replaced)?;
        let unwritten_next = Some(&state.segments[places.end]).filter(|next| next.written == 0);
        let unwritten_next = unwritten_next.map(|next| names::file(next.base, FileKind::Log));
        drop(state);
        if let Some(name) = unwritten_next {
            // A start must not take a compacted segment for the last one: the checkpoints may lie in its gaps.
            wanted.log.folder().open(&name, OpenMode::Create)?;
        }
        // A start cannot find an epoch in the batches once they are gone.
        epoch_files::write(&self.directory, std::slice::from_ref(&wanted.log))?;
        let new = &wanted.segment.files;
        if wanted.dropped_marker {
            remove_snapshots_up_to(&new.folder, new.base)?;
        }
        wanted.log.allow_gaps(wanted.replaced.last().map_or(new.base, |last| last.end))?;
        wanted.log.allow_drops(wanted.dropped_end)?;
        new.folder.open(&wanted.swap_mark.name(wanted.log.id()), OpenMode::Create)?;
        checkpoints::sync_dir_entries(&wanted.log)
            .map_err(|error| Writer::fatal(error, &wanted.log))?;
        change_suffix(new, CLEANED_SUFFIX, SWAP)
    }

    /// Removes the old files, and gives the new ones their names.
    fn finish_swap(
        &mut self,
        log: &Log,
        old: &[CompleteSegment],
        new: &SegmentFiles,
    ) -> Result<(), StorageError> {
        if Planted::NamedBeforeRename.is_here() {
            new.note_named();
        }
        for segment in old {
            log.remove_segment_mark(segment)?;
            // The snapshot of the producers before the segment stays valid.
            let mut kinds = FileKind::ALL.to_vec();
            kinds.retain(|kind| *kind != FileKind::Snapshot || segment.base() > new.base);
            self.discard(log, &segment.files, &kinds)?;
        }
        // No crash may leave the new segment without its mark: it would pass for an older version.
        match log.write_segment_mark(new.base) {
            Ok(()) | Err(StorageError::NoSpace) => checkpoints::sync_dir_entries(log)?,
            Err(error) => return Err(error),
        }
        change_suffix(new, SWAP, "")?;
        new.note_named();
        checkpoints::sync_dir_entries(log)
    }
}
