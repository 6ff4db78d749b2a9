//! Reads the snapshot files of a log, and keeps a copy of the one at a tiered log's local start.
//!
//! Other snapshots can be made anew from the batches before them. The batches before a local start are
//! only in the tier, so damage to that one file would cost the producers' sequences and open transactions.
//! The copy is the snapshot's offset (i64), followed by its content.

use bytes::{BufMut, Bytes, BytesMut};
use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::{MAX_SNAPSHOT_BYTES, ProducerStates, SnapshotTag, decode_for};
use crate::error::{IfExists, StorageError};
use crate::files::{self, Folder};
use crate::log_identity::LogIdentity;
use crate::names::{self, FileKind, PRODUCERS_COPY};
use crate::segment_files::SegmentFiles;

/// Replaces the copy by the snapshot at `offset`, which must be durable. The caller syncs the folder.
pub(crate) fn write_copy(
    folder: &Folder,
    offset: Offset,
    snapshot: &[u8],
) -> Result<(), StorageError> {
    let mut content = BytesMut::with_capacity(size_of::<i64>() + snapshot.len());
    content.put_i64(offset.get());
    content.put_slice(snapshot);
    folder.write(PRODUCERS_COPY, content.freeze())?.sync()
}

/// The copy of the snapshot at `offset`; `None` if it is missing, damaged, or of other records.
fn read_copy(
    folder: &Folder,
    offset: Offset,
    tag: SnapshotTag,
) -> Result<Option<(Bytes, ProducerStates)>, StorageError> {
    let Some(file) = folder.open(PRODUCERS_COPY, OpenMode::Read).if_exists()? else {
        return Ok(None);
    };
    let content = file.read(read_whole)?.unwrap_or_default();
    let snapshot = content.strip_prefix(&offset.get().to_be_bytes());
    let producers = snapshot.and_then(|snapshot| decode_for(snapshot, tag).ok());
    Ok(snapshot.map(Bytes::copy_from_slice).zip(producers))
}

/// Replaces the damaged or missing snapshot at `offset` by its copy, and returns the producers; `None` without a copy.
pub(crate) fn restore(
    folder: &Folder,
    offset: Offset,
    tag: SnapshotTag,
) -> Result<Option<ProducerStates>, StorageError> {
    let Some((copy, producers)) = read_copy(folder, offset, tag)? else { return Ok(None) };
    let name = names::file(offset, FileKind::Snapshot);
    match folder.write(&name, copy).and_then(|file| file.sync()).and_then(|()| folder.sync()) {
        // The copy serves until there is space.
        Ok(()) | Err(StorageError::NoSpace) => Ok(Some(producers)),
        Err(error) => Err(error),
    }
}

/// The content of a segment's snapshot file, whether it is intact or not; `None` if there is none.
pub(crate) fn read_snapshot(segment: &SegmentFiles) -> Result<Option<Vec<u8>>, StorageError> {
    Ok(segment.read_uncached(FileKind::Snapshot, read_whole).if_exists()?.flatten())
}

/// The producers before a segment; `None` if neither its snapshot nor the copy tells them.
pub(crate) fn before(
    log: &LogIdentity,
    segment: &SegmentFiles,
) -> Result<Option<ProducerStates>, StorageError> {
    let content = read_snapshot(segment)?.unwrap_or_default();
    let tag = SnapshotTag::of(log, segment.base);
    match decode_for(&content, tag) {
        Ok(producers) => Ok(Some(producers)),
        Err(_) => {
            Ok(read_copy(&segment.folder, segment.base, tag)?.map(|(_, producers)| producers))
        }
    }
}

fn read_whole(file: &dyn DiskFile) -> std::io::Result<Option<Vec<u8>>> {
    files::read_whole(file, MAX_SNAPSHOT_BYTES)
}
