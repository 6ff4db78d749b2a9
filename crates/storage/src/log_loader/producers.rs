//! Finds the producers of a log, from a snapshot and the batches behind it, and its aborted transactions.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use millrace_host::{DiskFile, disk};
use millrace_model::{Offset, Timestamp};

use super::LogLoader;
use crate::error::{IoContext, StorageError};
use crate::files::Folder;
use crate::log::LogState;
use crate::log_identity::LogIdentity;
use crate::names::{self, FileKind};
use crate::producers::{
    self, Checks, DamagedSegment, ProducerStates, SnapshotTag, TxnIndexBuilder, snapshot_files,
};
use crate::segment::{self, Extent, Segment};
use crate::txn_index::IndexOwner;

/// The producers at the end of a log.
pub(crate) struct LoadedProducers {
    pub(crate) producers: ProducerStates,
    /// The offset of the snapshot that they come from, -1 if there is none.
    pub(crate) snapshot: Offset,
    /// The bases of the segments in which a damaged batch was left out. They must be verified.
    pub(crate) suspects: Vec<Offset>,
}

/// The producers at the end of a log with these offsets. In a segment whose base `is_unverified`, each batch
/// of a producer must match its checksum.
pub(crate) fn load_producers(
    log: &LogIdentity,
    segments: &[Extent],
    offsets: Range<Offset>,
    high_watermark: Offset,
    now: Timestamp,
    is_unverified: &dyn Fn(Offset) -> bool,
) -> Result<LoadedProducers, StorageError> {
    let replay = |latest, is_unverified| {
        replay_producers(log, segments, &offsets, high_watermark, latest, is_unverified)
    };
    let mut loaded = replay(offsets.end, is_unverified)?;
    if loaded.snapshot > high_watermark && loaded.producers.has_markers() {
        // A snapshot does not have the transactions whose markers are not committed yet.
        let earlier = replay(high_watermark, &|_| false)?;
        loaded.producers.unstable.adopt_ended(earlier.producers.unstable);
        loaded.suspects.extend(earlier.suspects);
    }
    loaded.producers.loaded_at = now;
    Ok(loaded)
}

impl LogLoader<'_> {
    /// Gives a log its producers, and the `transactional` ones of its `scanned` segments their indexes of
    /// aborted transactions. Returns the bases of the segments in which that has met damage.
    pub(super) fn read_producers(
        &self,
        state: &mut LogState,
        scanned: &[Offset],
        transactional: &BTreeSet<Offset>,
    ) -> Result<Vec<Offset>, StorageError> {
        let log = state.identity(self.id);
        let segments = Vec::from_iter(state.segments.iter().map(Segment::extent));
        let mut suspects = rewrite_txn_indexes(&log, &segments, state.log_end, transactional)?;
        let offsets = state.log_start..state.log_end;
        // A scan has recorded its damage, except before the log start.
        let is_unverified = |base| !scanned.contains(&base) || base < state.log_start;
        let loaded = load_producers(
            &log,
            &segments,
            offsets,
            state.high_watermark,
            self.params.directory.context.host.clock.wall(),
            &is_unverified,
        )?;
        state.producers = loaded.producers;
        state.snapshot_end = loaded.snapshot;
        suspects.extend(loaded.suspects);
        state.has_doubtful_producers = !suspects.is_empty();
        state.unknown_producers_end = unknown_producers_end(&log, state)?;
        Ok(suspects)
    }
}

/// The base of the first live segment if no file tells the producers before it, and else 0.
fn unknown_producers_end(log: &LogIdentity, state: &LogState) -> Result<Offset, StorageError> {
    let first = state.floor(state.log_start);
    for segment in state.segments[..=first].iter().rev() {
        let is_known = [Offset::ZERO, state.snapshot_end].contains(&segment.base);
        if is_known || snapshot_files::before(log, &segment.files)?.is_some() {
            return Ok(Offset::ZERO);
        }
    }
    Ok(state.segments[first].base)
}

/// Writes the indexes of aborted transactions of the segments with these `bases`, in a log that ends at `end`.
/// Returns the bases of the damaged segments that prevent one.
fn rewrite_txn_indexes(
    log: &LogIdentity,
    segments: &[Extent],
    end: Offset,
    bases: &BTreeSet<Offset>,
) -> Result<Vec<Offset>, StorageError> {
    let mut suspects = Vec::new();
    let places = segments.iter().enumerate().filter(|(_, (files, _))| bases.contains(&files.base));
    for (place, (files, size)) in places {
        let index = match TxnIndexBuilder::rebuild(log, &segments[..=place])? {
            Ok(index) => index,
            Err(DamagedSegment(base)) => {
                suspects.push(base);
                continue;
            }
        };
        let end = segments.get(place + 1).map_or(end, |(next, _)| next.base);
        let owner = IndexOwner::of(log.id, files.base).ending(end, log.epoch_before(end));
        if let Some(write) = index.unwritten(Some(*size), owner) {
            write.write(&files.folder, files.base)?;
        }
    }
    Ok(suspects)
}

/// The producers of the newest usable snapshot up to `latest`, updated by the batches behind it.
fn replay_producers(
    log: &LogIdentity,
    segments: &[Extent],
    &Range { start: log_start, end }: &Range<Offset>,
    high_watermark: Offset,
    latest: Offset,
    is_unverified: &dyn Fn(Offset) -> bool,
) -> Result<LoadedProducers, StorageError> {
    let (first, _) = &segments[0];
    let (snapshot, producers) = newest_snapshot(log, &first.folder, first.base, latest)?.unzip();
    let mut producers = producers.unwrap_or_default();
    producers.unstable.note_high_watermark(high_watermark);
    let from = snapshot.unwrap_or(log_start);
    let mut suspects = Vec::new();
    for (place, (files, size)) in segments.iter().enumerate() {
        if segments.get(place + 1).map_or(end, |(next, _)| next.base) > from && *size > 0 {
            let checks = if is_unverified(files.base) { Checks::All } else { Checks::Surprises };
            let start = segment::index_floor(files, from)?;
            let note = |file: &dyn DiskFile| {
                note_producers(file, start, *size, from, checks, &mut producers)
            };
            let is_intact = match files.read_uncached(FileKind::Log, note) {
                Err(error) if error.is_wrong_file() => false,
                read => read?,
            };
            suspects.extend((!is_intact).then_some(files.base));
        }
    }
    Ok(LoadedProducers { producers, snapshot: snapshot.unwrap_or(Offset(-1)), suspects })
}

/// The newest readable snapshot between `first` and `end`. Damaged ones are removed, also those of
/// other records, and those before `first`: the batches that followed them are gone.
fn newest_snapshot(
    log: &LogIdentity,
    folder: &Folder,
    first: Offset,
    end: Offset,
) -> Result<Option<(Offset, ProducerStates)>, StorageError> {
    let snapshots = names::bases(&folder.list()?, FileKind::Snapshot);
    for offset in snapshots.into_iter().rev().filter(|offset| *offset <= end) {
        let name = names::file(offset, FileKind::Snapshot);
        if offset >= first {
            let path = folder.path.join(&name);
            let content = disk::read_file(&*folder.disk, &path, producers::MAX_SNAPSHOT_BYTES);
            let tag = SnapshotTag::of(log, offset);
            let why = match producers::decode_for(&content.doing("reading", &path)?, tag) {
                Ok(producers) => return Ok(Some((offset, producers))),
                Err(why) => why,
            };
            if let Some(producers) = snapshot_files::restore(folder, offset, tag)? {
                tracing::warn!(path = %path.display(), why, "a producer snapshot is damaged; using its copy");
                return Ok(Some((offset, producers)));
            }
            tracing::warn!(path = %path.display(), why, "removing a damaged producer snapshot; rebuilding the producer state from the batches");
        }
        folder.remove(&name)?;
    }
    if first == Offset::ZERO || first > end {
        return Ok(None);
    }
    // The snapshot at a tiered log's local start may be missing.
    let copied = snapshot_files::restore(folder, first, SnapshotTag::of(log, first))?;
    Ok(copied.map(|producers| (first, producers)))
}

/// Records the producers of a segment's batches from the one that holds `from` on. A log may begin
/// within a batch. False if a batch is damaged.
fn note_producers(
    file: &dyn DiskFile,
    start: u64,
    size: u64,
    from: Offset,
    checks: Checks,
    producers: &mut ProducerStates,
) -> io::Result<bool> {
    // A damaged index must not hide a batch.
    let Some((start, _)) = segment::seek_from_index(file, start, size, from)? else {
        return Ok(true);
    };
    producers.replay(file, start..size, from..Offset(i64::MAX), checks)
}
