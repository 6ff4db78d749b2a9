//! Binds a time index to its segment.
//!
//! A search by time skips the records before an entry. A batch confirms that the entry's timestamp exists, but
//! not that no earlier one is larger. So an index counts only with the `.timecrc` file beside it, or after it was
//! compared with all batches. That file needs no sync, and a small segment has none.
//!
//! The file has the number of entries that it covers (u64), their CRC32C, the last of them (12 bytes), and a
//! CRC32C of the partition's id, the segment's base and these fields.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_host::DiskFile;
use millrace_model::{Offset, PartitionId, Timestamp};

use crate::batch::{HEADER_BYTES, Header};
use crate::error::{IfExists, StorageError};
use crate::files::{self, Folder};
use crate::index::{IndexEntry, TimeEntry, TimeProof, TimeSummary};
use crate::log_identity::checksum_of;
use crate::names::{self, FileKind};
use crate::scan::Scanner;
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;

/// One read gets all batches of a segment up to this size, so it needs no checksum file.
pub(crate) const SMALL_SEGMENT_BYTES: u64 = 16 << 10;

const FILE_BYTES: u64 = 8 + 4 + TimeEntry::BYTES + 4;

fn encode(summary: TimeSummary, id: PartitionId, base: Offset) -> Bytes {
    let mut out = BytesMut::with_capacity(FILE_BYTES as usize);
    out.put_u64(summary.count);
    out.put_u32(summary.checksum);
    summary.last.unwrap_or(TimeEntry { timestamp: Timestamp::NONE, offset: 0 }).encode(&mut out);
    let owner = crc32c::crc32c_append(checksum_of(id), &base.get().to_be_bytes());
    out.put_u32(crc32c::crc32c_append(owner, &out));
    out.freeze()
}

fn decode(content: &[u8], id: PartitionId, base: Offset) -> Option<TimeSummary> {
    let mut fields = (content.len() as u64 == FILE_BYTES).then_some(content)?;
    let count = fields.get_u64();
    let checksum = fields.get_u32();
    let last = (count > 0).then(|| TimeEntry::decode(fields));
    Some(TimeSummary { count, checksum, last }).filter(|found| encode(*found, id, base) == content)
}

/// What the checksum file of a segment says; `None` if it is missing, damaged or that of another segment.
pub(crate) fn read(
    files: &SegmentFiles,
    id: PartitionId,
) -> Result<Option<TimeSummary>, StorageError> {
    let read = |file: &dyn DiskFile| files::read_whole(file, FILE_BYTES);
    let content = files.read_uncached(FileKind::TimeChecksum, read).if_exists()?;
    Ok(content.flatten().and_then(|content| decode(&content, id, files.base)))
}

/// Writes the checksum file of the segment at `base`. On a full disk it stays without one.
pub(crate) fn write(
    folder: &Folder,
    id: PartitionId,
    base: Offset,
    summary: TimeSummary,
) -> Result<(), StorageError> {
    let name = names::file(base, FileKind::TimeChecksum);
    match folder.replace_from(&name, 0, encode(summary, id, base)) {
        Err(StorageError::NoSpace) => Ok(()),
        written => written,
    }
}

/// At most the first `count` entries of the time index of a segment that has `size` bytes.
pub(crate) fn read_entries(
    files: &SegmentFiles,
    count: u64,
    size: u64,
) -> Result<Vec<TimeEntry>, StorageError> {
    // Each entry is that of another batch.
    let count = count.min(size / HEADER_BYTES as u64);
    if count == 0 {
        return Ok(Vec::new());
    }
    let read = |file: &dyn DiskFile| {
        let mut bytes = vec![0; file.len()?.min(count * TimeEntry::BYTES) as usize];
        let read = file.read_at(&mut bytes, 0)?;
        Ok(crate::inspect::time_entries(&bytes[..read]))
    };
    Ok(files.read_uncached(FileKind::TimeIndex, read).if_exists()?.unwrap_or_default())
}

/// Compares the entries of a time index with all batches of its segment.
pub(crate) struct EntryCheck<'a> {
    base: Offset,
    /// The entries that lie behind the batches so far.
    ahead: &'a [TimeEntry],
    is_right: bool,
}

impl EntryCheck<'_> {
    pub(crate) fn new(base: Offset, entries: &[TimeEntry]) -> EntryCheck<'_> {
        let is_right =
            entries.is_sorted_by(|a, b| a.offset <= b.offset && a.timestamp <= b.timestamp);
        EntryCheck { base, ahead: entries, is_right }
    }

    /// Adds the next batch.
    pub(crate) fn add(&mut self, batch: &Header) {
        while let [entry, rest @ ..] = self.ahead
            && self.base.plus(entry.offset.into()) < batch.base_offset
        {
            self.ahead = rest;
        }
        let is_later = |entry: &TimeEntry| batch.max_timestamp > entry.timestamp;
        self.is_right &= batch.record_count == 0 || !self.ahead.first().is_some_and(is_later);
    }

    /// Whether no entry hides a later timestamp.
    pub(crate) fn is_right(&self) -> bool {
        self.is_right
    }
}

/// Gives a segment that [`Segment::load`] has loaded its proof, so that it can get a checksum when it has grown.
/// `known` is what the log has written, if that is known. Returns false if the index contradicts the batches.
pub(crate) fn prove_loaded(
    segment: &mut Segment,
    known: Option<TimeSummary>,
) -> Result<bool, StorageError> {
    let Segment { files, index, size, .. } = segment;
    if *size > SMALL_SEGMENT_BYTES {
        let fits =
            |own: &TimeSummary| own.count == index.written_times && own.last == index.last_time;
        index.proof = known.filter(fits).map_or(TimeProof::Absent, TimeProof::Own);
        return Ok(true);
    }
    let entries = read_entries(files, index.written_times, *size)?;
    let mut check = EntryCheck::new(files.base, &entries);
    if !entries.is_empty() {
        let scan = |file: &dyn DiskFile| -> io::Result<_> {
            Scanner::headers(file, 0, *size).for_each(|batch| check.add(batch))
        };
        // Reads find out whether a header is damaged.
        files.read_uncached(FileKind::Log, scan)?;
    }
    index.proof = TimeProof::Own(TimeSummary::of(&entries));
    Ok(check.is_right() && entries.len() as u64 == index.written_times)
}
