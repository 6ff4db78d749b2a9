//! Finds the producers of a log, from a snapshot and the batches behind it.

use std::io;
use std::ops::Range;

use millrace_host::{DiskFile, disk};
use millrace_model::{Offset, PartitionId, Timestamp};

use crate::batch;
use crate::epochs::Epochs;
use crate::error::{IoContext, StorageError};
use crate::files::Folder;
use crate::names::{self, FileKind};
use crate::producers::{self, ProducerStates, SnapshotTag, snapshot_files};
use crate::scan::{Scanner, Step};
use crate::segment::{self, Extent};

/// The producers at the end of a log with these offsets. Also returns the offset of the snapshot
/// that they come from, -1 if there is none.
pub(crate) fn load_producers(
    id: PartitionId,
    epochs: &Epochs,
    segments: &[Extent],
    offsets: Range<Offset>,
    high_watermark: Offset,
    now: Timestamp,
) -> Result<(ProducerStates, Offset), StorageError> {
    let (first, _) = &segments[0];
    let tag_at = |offset: Offset| SnapshotTag::new(id, offset, epochs.epoch_at(offset.plus(-1)));
    let replay = |latest| {
        let snapshot = newest_snapshot(&first.folder, first.base, latest, tag_at)?;
        replay_producers(segments, &offsets, high_watermark, snapshot)
    };
    let (mut producers, snapshot) = replay(offsets.end)?;
    if snapshot > high_watermark && producers.has_markers() {
        // A snapshot does not have the transactions whose markers are not committed yet.
        producers.unstable.adopt_ended(replay(high_watermark)?.0.unstable);
    }
    producers.loaded_at = now;
    Ok((producers, snapshot))
}

/// The producers of a snapshot, updated by the batches behind it.
fn replay_producers(
    segments: &[Extent],
    &Range { start: log_start, end }: &Range<Offset>,
    high_watermark: Offset,
    snapshot: Option<(Offset, ProducerStates)>,
) -> Result<(ProducerStates, Offset), StorageError> {
    let (snapshot, producers) = snapshot.unzip();
    let mut producers = producers.unwrap_or_default();
    producers.unstable.note_high_watermark(high_watermark);
    let from = snapshot.unwrap_or(log_start);
    for (place, (files, size)) in segments.iter().enumerate() {
        if segments.get(place + 1).map_or(end, |(next, _)| next.base) > from && *size > 0 {
            let start = segment::index_floor(files, from)?;
            let note =
                |file: &dyn DiskFile| note_producers(file, start, *size, from, &mut producers);
            files.read_uncached(FileKind::Log, note)?;
        }
    }
    Ok((producers, snapshot.unwrap_or(Offset(-1))))
}

/// The newest readable snapshot between `first` and `end`. Damaged ones are removed, also those of
/// other records, and those before `first`: the batches that followed them are gone.
fn newest_snapshot(
    folder: &Folder,
    first: Offset,
    end: Offset,
    tag_at: impl Fn(Offset) -> SnapshotTag,
) -> Result<Option<(Offset, ProducerStates)>, StorageError> {
    let snapshots = names::bases(&folder.list()?, FileKind::Snapshot);
    for offset in snapshots.into_iter().rev().filter(|offset| *offset <= end) {
        let name = names::file(offset, FileKind::Snapshot);
        if offset >= first {
            let path = folder.path.join(&name);
            let content = disk::read_file(&*folder.disk, &path, producers::MAX_SNAPSHOT_BYTES);
            let tag = tag_at(offset);
            let why = match producers::decode_for(&content.doing("reading", &path)?, tag) {
                Ok(producers) => return Ok(Some((offset, producers))),
                Err(why) => why,
            };
            if let Some(producers) = snapshot_files::restore(folder, offset, tag)? {
                tracing::warn!(path = %path.display(), why, "a producer snapshot is damaged; using its copy");
                return Ok(Some((offset, producers)));
            }
            tracing::warn!(path = %path.display(), why, "removing a damaged producer snapshot; reading the producers from the batches");
        }
        folder.remove(&name)?;
    }
    Ok(None)
}

/// Records the producers of a segment's batches from the one that holds `from` on. A log may begin
/// within a batch.
fn note_producers(
    file: &dyn DiskFile,
    start: u64,
    size: u64,
    from: Offset,
    producers: &mut ProducerStates,
) -> io::Result<()> {
    // A damaged index must not hide a batch.
    let Some((start, _)) = segment::seek_from_index(file, start, size, from)? else {
        return Ok(());
    };
    let mut scanner = Scanner::headers(file, start, size);
    while let Step::Batch(position, header) = scanner.next_header()? {
        if header.next_offset() > from && header.has_producer_id() {
            let control = header.is_control().then(|| scanner.batch(position, &header));
            producers.note(&header, control.transpose()?.and_then(batch::control_marker), None);
        }
    }
    Ok(())
}
