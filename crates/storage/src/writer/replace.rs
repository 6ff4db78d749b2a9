//! Replaces segments by a compacted one (Kafka method `LocalLog.replaceSegments`).
//!
//! The files of the new segment are synced and end in `.cleaned`. They are renamed to `.swap`,
//! durably. From then on the replacement counts: a start that finds a `.swap` removes the old
//! segments and gives the new one its name.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_model::Offset;

use super::Writer;
use crate::checkpoints;
use crate::error::StorageError;
use crate::files::Folder;
use crate::log::{Log, LogMode};
use crate::names::{self, CLEANED_SUFFIX, FileKind, SWAP};
use crate::segment::Segment;

/// The files of a compacted segment.
const CLEANED_KINDS: [FileKind; 3] = [FileKind::Index, FileKind::TimeIndex, FileKind::Log];

/// The request of compaction.
pub(crate) struct Replacement {
    pub(crate) log: Arc<Log>,
    pub(crate) segment: Segment,
    /// The segments to replace, by rising base. The first has the base of the new one.
    pub(crate) replaced: Vec<Offset>,
    /// The generation of the log when they were read.
    pub(crate) generation: u64,
    /// Whether a transaction marker was removed.
    pub(crate) dropped_marker: bool,
}

/// Removes the files of an earlier attempt.
pub(crate) fn remove_cleaned(folder: &Folder, base: Offset) -> Result<(), StorageError> {
    let name = |kind| names::suffixed(base, kind, CLEANED_SUFFIX);
    CLEANED_KINDS.into_iter().try_for_each(|kind| folder.remove(&name(kind)))
}

/// Gives the files of a compacted segment another suffix.
fn change_suffix(folder: &Folder, base: Offset, from: &str, to: &str) -> Result<(), StorageError> {
    CLEANED_KINDS.into_iter().try_for_each(|kind| {
        folder.rename(&names::suffixed(base, kind, from), &names::suffixed(base, kind, to))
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

impl Writer {
    /// Replaces the segments. Returns the new generation of the log.
    pub(super) fn replace(&mut self, wanted: Replacement) -> Result<u64, StorageError> {
        let (log, base) = (&wanted.log.clone(), wanted.segment.base);
        let folder = log.folder();
        if !self.may_replace(&wanted) {
            remove_cleaned(&folder, base)?;
            return Err(StorageError::Busy);
        }
        if wanted.dropped_marker {
            remove_snapshots_up_to(&folder, base)?;
        }
        change_suffix(&folder, base, CLEANED_SUFFIX, SWAP)?;
        self.swap(log, &wanted.replaced, base).map_err(|error| Writer::fatal(error, log))?;
        let generation = note_replaced(wanted);
        match log.write_txn_index(base, true) {
            // The index stays in memory, and is made anew after a start.
            Ok(()) | Err(StorageError::NoSpace) => Ok(generation),
            Err(error) => Err(error),
        }
    }

    fn may_replace(&self, wanted: &Replacement) -> bool {
        if self.directory.is_offline() {
            return false;
        }
        let state = wanted.log.state();
        let same = state.mode == LogMode::Open && state.generation == wanted.generation;
        let first = state.floor(wanted.segment.base);
        let there = state.segments[first..].iter().map(|segment| segment.base);
        let last = wanted.replaced.last().copied();
        same && there.take(wanted.replaced.len()).eq(wanted.replaced.iter().copied())
            && last.is_some_and(|last| last < state.active().base)
    }

    /// Makes the replacement durable and carries it out.
    fn swap(&mut self, log: &Log, replaced: &[Offset], base: Offset) -> Result<(), StorageError> {
        checkpoints::sync_dir_entries(log)?;
        for old in replaced {
            // The snapshot of the producers before the segment stays valid.
            let kinds = if *old == base { &FileKind::ALL[..5] } else { &FileKind::ALL };
            self.discard(log, *old, kinds)?;
        }
        change_suffix(&log.folder(), base, SWAP, "")?;
        checkpoints::sync_dir_entries(log)
    }
}

fn note_replaced(wanted: Replacement) -> u64 {
    let Replacement { log, mut segment, replaced, .. } = wanted;
    let mut state = log.state();
    log.note_change();
    let first = state.floor(segment.base);
    let last = first + replaced.len();
    segment.created = state.segments[last - 1].created;
    segment.index.written_offsets = crate::index::ALL_IN_FILE;
    segment.index.written_times = crate::index::ALL_IN_FILE;
    // The tail may hold aborted batches that the new index no longer names.
    let end = state.segments[last].base.min(state.written_end);
    log.context.tail_bytes.fetch_sub(state.tail.evict_to(end), Ordering::Relaxed);
    state.segments.splice(first..last, [segment]);
    for base in &replaced {
        state.damages.forget_segment(*base);
    }
    state.unsynced_closed_segments.retain(|base| !replaced.contains(base));
    state.pending.closing.retain(|base| !replaced.contains(base));
    state.invalidate();
    state.validate();
    state.generation
}
