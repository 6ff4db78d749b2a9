//! The two sparse indexes of a segment.
//!
//! `.index` has relative offset and position, four bytes each (Kafka class `OffsetIndex`).
//! `.timeindex` has the largest timestamp so far, eight bytes, and the relative offset of its
//! batch, four bytes (`TimeIndex`). Entries rise in both. The newest entries stay in memory until
//! there are enough of them or the segment is closed. A crash loses nothing, since recovery makes
//! the indexes anew.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::{Offset, Timestamp};

use crate::error::{IfExists, StorageError};
use crate::files::Folder;
use crate::names::{self, FileKind};

/// Entries that stay in memory before they are written: 2 MiB of batches, 4 KiB of index.
pub(crate) const MAX_UNWRITTEN_ENTRIES: usize = 512;

/// Stands for all entries of the file, in closed segments.
pub(crate) const ALL_IN_FILE: u64 = u64::MAX / 2;

/// The batch whose last offset is `base + offset` begins at `position`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetEntry {
    /// Relative to the segment's base.
    pub offset: u32,
    /// A byte of the segment.
    pub position: u32,
}

/// No record up to `base + offset` has a later timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeEntry {
    /// The largest timestamp so far.
    pub timestamp: Timestamp,
    /// Relative to the segment's base.
    pub offset: u32,
}

/// An entry of an index file.
pub(crate) trait IndexEntry: Copy {
    const KIND: FileKind;
    const BYTES: u64;
    fn encode(self, out: &mut BytesMut);
    fn decode(bytes: &[u8]) -> Self;
}

impl IndexEntry for OffsetEntry {
    const KIND: FileKind = FileKind::Index;
    const BYTES: u64 = 8;

    fn encode(self, out: &mut BytesMut) {
        out.put_u32(self.offset);
        out.put_u32(self.position);
    }

    fn decode(mut bytes: &[u8]) -> Self {
        OffsetEntry { offset: bytes.get_u32(), position: bytes.get_u32() }
    }
}

impl IndexEntry for TimeEntry {
    const KIND: FileKind = FileKind::TimeIndex;
    const BYTES: u64 = 12;

    fn encode(self, out: &mut BytesMut) {
        out.put_i64(self.timestamp.get());
        out.put_u32(self.offset);
    }

    fn decode(mut bytes: &[u8]) -> Self {
        TimeEntry { timestamp: Timestamp(bytes.get_i64()), offset: bytes.get_u32() }
    }
}

/// The first entries of a time index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimeSummary {
    pub(crate) count: u64,
    /// The CRC32C of these entries.
    pub(crate) checksum: u32,
    pub(crate) last: Option<TimeEntry>,
}

impl TimeSummary {
    pub(crate) fn of(entries: &[TimeEntry]) -> TimeSummary {
        TimeSummary::default().followed_by(entries)
    }

    fn followed_by(self, entries: &[TimeEntry]) -> TimeSummary {
        TimeSummary {
            count: self.count + entries.len() as u64,
            checksum: crc32c::crc32c_append(self.checksum, &encode(entries)),
            last: entries.last().copied().or(self.last),
        }
    }
}

/// What vouches for the entries in a `.timeindex` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeProof {
    /// The log has written these entries, or has compared them with all batches.
    Own(TimeSummary),
    /// The checksum file is not read yet.
    Unread,
    /// There is no checksum.
    Absent,
    /// The batches contradict the index.
    Wrong,
}

impl Default for TimeProof {
    fn default() -> TimeProof {
        TimeProof::Own(TimeSummary::default())
    }
}

/// The state of a segment's indexes in memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentIndex {
    /// Entries in the `.index` file, or [`ALL_IN_FILE`].
    pub(crate) written_offsets: u64,
    /// Entries in the `.timeindex` file, or [`ALL_IN_FILE`].
    pub(crate) written_times: u64,
    pub(crate) proof: TimeProof,
    /// Whether the checksum file covers the written time entries.
    pub(crate) has_checksum: bool,
    /// Entries of `.index` that are not written yet.
    pub(crate) offsets: Vec<OffsetEntry>,
    /// Entries of `.timeindex` that are not written yet.
    pub(crate) times: Vec<TimeEntry>,
    /// The newest time entry, written or not.
    pub(crate) last_time: Option<TimeEntry>,
    /// Bytes appended since the newest offset entry.
    pub(crate) bytes_since_entry: u64,
    /// The entry that the last batch has or would have, and whether it has it.
    pub(crate) last_batch: Option<(OffsetEntry, bool)>,
}

impl SegmentIndex {
    /// Writes the unwritten entries behind those in the files, whose names end in `suffix`.
    pub(crate) fn write(
        &self,
        folder: &Folder,
        base: Offset,
        suffix: &str,
    ) -> Result<(), StorageError> {
        let name = |kind| names::suffixed(base, kind, suffix);
        let at = self.written_offsets * OffsetEntry::BYTES;
        folder.replace_from(&name(FileKind::Index), at, encode(&self.offsets))?;
        let at = self.written_times * TimeEntry::BYTES;
        folder.replace_from(&name(FileKind::TimeIndex), at, encode(&self.times))
    }

    /// Moves the oldest unwritten entries to the written ones.
    pub(crate) fn mark_written(&mut self, offsets: usize, times: usize) {
        if let TimeProof::Own(own) = &mut self.proof {
            *own = own.followed_by(&self.times[..times]);
        }
        self.has_checksum &= times == 0;
        self.offsets.drain(..offsets);
        self.times.drain(..times);
        self.offsets.shrink_to_fit();
        self.times.shrink_to_fit();
        self.written_offsets += offsets as u64;
        self.written_times += times as u64;
    }

    /// What the checksum file must say, unless it does. The caller writes it.
    pub(crate) fn take_unwritten_summary(&mut self) -> Option<TimeSummary> {
        let TimeProof::Own(own) = self.proof else { return None };
        (!std::mem::replace(&mut self.has_checksum, true)).then_some(own)
    }

    /// Whether an index of at most `max_bytes` is full. As in Kafka, the time index keeps one place
    /// for the entry at the end of the segment.
    pub(crate) fn is_full(&self, max_bytes: u64) -> bool {
        self.written_offsets + self.offsets.len() as u64 >= max_bytes / OffsetEntry::BYTES
            || self.written_times + self.times.len() as u64 + 1 >= max_bytes / TimeEntry::BYTES
    }

    /// Notes the next batch, which begins at relative offset `first`. It gets its entry if that
    /// `is_due`. The batches on both sides of a gap always get theirs; see [`crate::log::offset_check`].
    pub(crate) fn add_batch(&mut self, first: u32, entry: OffsetEntry, is_due: bool) {
        let follows_gap = first > self.last_batch.map_or(0, |(last, _)| last.offset + 1);
        if let Some((last, false)) = self.last_batch.filter(|_| follows_gap) {
            self.offsets.push(last);
        }
        if is_due || follows_gap {
            self.offsets.push(entry);
        }
        self.last_batch = Some((entry, is_due || follows_gap));
    }

    /// Adds the largest timestamp so far, unless the newest entry has it.
    pub(crate) fn add_time(&mut self, entry: TimeEntry) {
        let newest = self.last_time.map_or(Timestamp::NONE, |last| last.timestamp);
        if entry.timestamp > newest {
            self.times.push(entry);
            self.last_time = Some(entry);
        }
    }

    /// The last unwritten entry at or below a relative offset.
    pub(crate) fn unwritten_offset_floor(&self, offset: u32) -> Option<OffsetEntry> {
        let after = self.offsets.partition_point(|entry| entry.offset <= offset);
        Some(self.offsets[after.checked_sub(1)?])
    }

    /// The first unwritten entry at or above a relative offset.
    pub(crate) fn unwritten_offset_ceiling(&self, offset: u32) -> Option<OffsetEntry> {
        self.offsets.get(self.offsets.partition_point(|entry| entry.offset < offset)).copied()
    }

    /// The last unwritten time entry at or below a timestamp.
    pub(crate) fn unwritten_time_floor(&self, timestamp: Timestamp) -> Option<TimeEntry> {
        let after = self.times.partition_point(|entry| entry.timestamp <= timestamp);
        Some(self.times[after.checked_sub(1)?])
    }
}

/// The entries as they stand in a file.
pub(crate) fn encode<E: IndexEntry>(entries: &[E]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(entries.len() * E::BYTES as usize);
    entries.iter().for_each(|entry| entry.encode(&mut bytes));
    bytes.freeze()
}

pub(crate) fn entry<E: IndexEntry>(file: &dyn DiskFile, place: u64) -> io::Result<E> {
    // Time entries are the larger ones.
    let bytes = &mut [0; TimeEntry::BYTES as usize][..E::BYTES as usize];
    if file.read_at(bytes, place * E::BYTES)? < bytes.len() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(E::decode(bytes))
}

/// The number of whole entries in an index, and the last entry. A time index that ends within an
/// entry has no last one.
pub(crate) fn last<E: IndexEntry>(file: &dyn DiskFile) -> io::Result<(u64, Option<E>)> {
    let len = file.len()?;
    let is_torn = E::KIND == FileKind::TimeIndex && len % E::BYTES != 0;
    let last = (len / E::BYTES).checked_sub(1).filter(|_| !is_torn);
    Ok((len / E::BYTES, last.map(|last| entry(file, last)).transpose()?))
}

/// Truncates an index of a segment to the entries for which `keep` holds.
pub(crate) fn truncate<E: IndexEntry>(
    folder: &Folder,
    base: Offset,
    keep: impl Fn(E) -> bool,
) -> Result<(), StorageError> {
    let file = folder.open(&names::file(base, E::KIND), OpenMode::ReadWrite);
    let Some(file) = file.if_exists()? else { return Ok(()) };
    let (kept, _) = file.read(|file| floor(file, ALL_IN_FILE, keep))?;
    file.set_len(kept * E::BYTES)
}

/// The position in a segment where the search for a relative offset begins, by the first `entries`
/// of its `.index`.
pub(crate) fn position_for(file: &dyn DiskFile, entries: u64, offset: u32) -> io::Result<u64> {
    let (_, found) = floor(file, entries, |entry: OffsetEntry| entry.offset <= offset)?;
    Ok(found.map_or(0, |entry| entry.position.into()))
}

/// Binary search in the first `entries` of a file. Returns the number of entries for which `before`
/// holds, and the last of them.
pub(crate) fn floor<E: IndexEntry>(
    file: &dyn DiskFile,
    entries: u64,
    before: impl Fn(E) -> bool,
) -> io::Result<(u64, Option<E>)> {
    let mut low = 0;
    let mut high = entries.min(file.len()? / E::BYTES);
    let mut found = None;
    while low < high {
        let middle = low + (high - low) / 2;
        let entry = entry(file, middle)?;
        if before(entry) {
            found = Some(entry);
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok((low, found))
}

/// The offset relative to `base`; `None` if it does not fit in an index.
pub(crate) fn relative(base: Offset, offset: Offset) -> Option<u32> {
    let relative = offset.get().checked_sub(base.get())?;
    i32::try_from(relative).ok().and_then(|n| u32::try_from(n).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_host::disk::{Disk, RealDisk};

    #[test]
    fn files_are_searched_like_memory() {
        let dir = tempfile::tempdir().unwrap();
        let offsets: Vec<OffsetEntry> =
            (1..50).map(|n| OffsetEntry { offset: n * 10 + 9, position: n * 1000 }).collect();
        let file = RealDisk.open(&dir.path().join("i"), OpenMode::Create).unwrap();
        file.write_at(&[encode(&offsets)], 0).unwrap();
        let waiting = SegmentIndex { offsets: offsets.clone(), ..SegmentIndex::default() };
        for offset in 0..600 {
            let found = floor(file.as_ref(), 49, |e: OffsetEntry| e.offset <= offset).unwrap();
            assert_eq!(found.1, waiting.unwritten_offset_floor(offset), "{offset}");
        }
        let (count, entry) = floor(file.as_ref(), 49, |e: OffsetEntry| e.position < 2001).unwrap();
        assert_eq!((count, entry.unwrap().position), (2, 2000));

        let times: Vec<TimeEntry> = (1..50)
            .map(|n| TimeEntry { timestamp: Timestamp(n << 35), offset: n as u32 })
            .collect();
        let file = RealDisk.open(&dir.path().join("t"), OpenMode::Create).unwrap();
        file.write_at(&[encode(&times)], 0).unwrap();
        let waiting = SegmentIndex { times: times.clone(), ..SegmentIndex::default() };
        for n in 0..60 {
            let time = Timestamp((n << 35) + 1);
            let found = floor(file.as_ref(), 49, |e: TimeEntry| e.timestamp <= time).unwrap();
            assert_eq!(found.1, waiting.unwritten_time_floor(time));
        }
        let (_, entry) = floor(file.as_ref(), 49, |e: TimeEntry| e.offset < 7).unwrap();
        assert_eq!(entry.unwrap().offset, 6);
    }
}
