//! One segment of a log: its state in memory, and how it is loaded from disk.

mod scan;

use std::io;
use std::sync::Arc;

use millrace_host::{DiskFile, Host};
use millrace_model::{Offset, Timestamp};

use crate::batch::{self, HEADER_BYTES, Header};

use crate::error::{IfExists, StorageError};
use crate::index::{self, IndexEntry, OffsetEntry, SegmentIndex, TimeEntry};
use crate::manifest::{BatchSummary, Growth, Prefix, SegmentEntry};
use crate::names::FileKind;
use crate::scan::{Scanned, Scanner};
use crate::segment_files::SegmentFiles;
use crate::settings::LogSettings;
use crate::txn_index::{MAX_ABORTED, TxnIndex};

/// Positions in an index are signed 32-bit numbers, so a segment cannot be larger.
const MAX_SEGMENT_BYTES: u64 = i32::MAX as u64;

/// The files of a segment, and the bytes of its `.log` file that count.
pub(crate) type Extent = (Arc<SegmentFiles>, u64);

/// A segment. The last one of a log is active; the others are closed.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) base: Offset,
    pub(crate) files: Arc<SegmentFiles>,
    /// The segment is closed, and all its batches and index entries are in its files.
    pub(crate) is_complete: bool,
    /// Bytes, including those that are not written yet.
    pub(crate) size: u64,
    /// Bytes in the file.
    pub(crate) written: u64,
    pub(crate) index: SegmentIndex,
    pub(crate) txn_index: TxnIndex,
    /// What the manifest says of the segment, or is about to.
    pub(crate) entry: SegmentEntry,
    /// All batches, including those that are not written yet.
    pub(crate) batches: BatchSummary,
    /// Timestamp of the first batch; `None` if the segment is empty. Only known for the active
    /// segment.
    pub(crate) first_timestamp: Option<Timestamp>,
    /// The largest timestamp and the last offset of its batch; `None` if not known yet, in a closed
    /// segment.
    pub(crate) max_timestamp: Option<(Timestamp, Offset)>,
    /// A header is damaged, so batches behind it may be newer than `max_timestamp`.
    pub(crate) hides_timestamps: bool,
    /// `max_timestamp` comes from headers whose checksums were not verified.
    pub(crate) has_unverified_time: bool,
    /// The largest timestamp rests on a time index from an earlier run, which may be that of another segment.
    pub(crate) has_time_by_index: bool,
    /// The file goes on behind its last batch.
    pub(crate) has_surplus: bool,
    /// When the segment became active in this run.
    pub(crate) created: Timestamp,
    /// Subtracted from `segment.ms`.
    pub(crate) jitter_ms: i64,
    /// The segment has gaps between its records, as compaction leaves them.
    pub(crate) sparse: bool,
    /// The position behind the known damage before the log start. That damage needs no repair, but a search
    /// must not pass through it.
    pub(crate) behind_deleted_damage: u64,
    /// The next batch needs a new segment, since this one would use its keystream twice or stay plain.
    pub(crate) refuses_appends: bool,
}

impl Segment {
    /// An empty segment.
    pub(crate) fn new(files: Arc<SegmentFiles>, now: Timestamp, jitter_ms: i64) -> Segment {
        let empty = Prefix::empty(files.base);
        Segment {
            base: files.base,
            entry: SegmentEntry::synced(empty, Growth::Announced),
            batches: empty.batches,
            max_timestamp: Some((Timestamp::NONE, files.base)),
            files,
            is_complete: false,
            size: 0,
            written: 0,
            index: SegmentIndex::default(),
            txn_index: TxnIndex::default(),
            first_timestamp: None,
            hides_timestamps: false,
            has_unverified_time: false,
            has_time_by_index: false,
            has_surplus: false,
            created: now,
            jitter_ms,
            sparse: false,
            behind_deleted_damage: 0,
            refuses_appends: false,
        }
    }

    /// An empty segment that becomes active now.
    pub(crate) fn active(files: Arc<SegmentFiles>, settings: &LogSettings, host: &Host) -> Segment {
        Segment::new(files, host.clock.wall(), settings.jitter_ms(&host.random))
    }

    /// The segment's files, and the bytes of its batches.
    pub(crate) fn extent(&self) -> Extent {
        (self.files.clone(), self.size)
    }

    /// All batches, including those that are not written yet.
    pub(crate) fn prefix(&self) -> Prefix {
        Prefix { size: self.size, batches: self.batches }
    }

    /// Whether a batch does not fit into this segment (Kafka method `LogSegment.shouldRoll`, without its
    /// check of the age).
    pub(crate) fn is_full_for(&self, batch: &Header, settings: &LogSettings) -> bool {
        if self.size == 0 {
            return index::relative(self.base, batch.last_offset()).is_none();
        }
        let limit = settings.segment_bytes.min(MAX_SEGMENT_BYTES);
        self.refuses_appends
            || self.size + batch.size as u64 > limit
            || self.index.is_full(settings.segment_index_bytes)
            || self.txn_index.aborted.len() >= MAX_ABORTED
            || index::relative(self.base, batch.last_offset()).is_none()
    }

    /// Whether a batch is more than `segment.ms` younger than the first one of this segment.
    pub(crate) fn is_too_old_for(
        &self,
        batch: &Header,
        settings: &LogSettings,
        now: Timestamp,
    ) -> bool {
        let waited = match self.first_timestamp {
            Some(first) if first >= Timestamp(0) => {
                batch.max_timestamp.get().saturating_sub(first.get())
            }
            _ => now.get().saturating_sub(self.created.get()),
        };
        self.size > 0 && waited > settings.max_segment_ms() - self.jitter_ms
    }

    /// Asks an encrypted disk whether the file of an active segment takes more batches. A start, a wake
    /// and a truncation must call this.
    pub(crate) fn check_appends(&mut self) -> Result<(), StorageError> {
        let folder = &self.files.folder;
        if self.size > 0 && folder.disk.keys_of(&folder.path).is_some() {
            let takes = self.files.read_uncached(FileKind::Log, |file| file.takes_appends())?;
            self.refuses_appends = !takes;
        }
        Ok(())
    }

    /// Adds a batch and returns its position (Kafka method `LogSegment.append`).
    pub(crate) fn add(&mut self, batch: &Header, interval_bytes: u64) -> u64 {
        let position = self.size;
        self.note_timestamp(batch);
        if self.size == 0 {
            self.first_timestamp = Some(batch.max_timestamp);
        }
        self.batches.add(position, batch);
        if let Some(first) = index::relative(self.base, batch.base_offset)
            && let Some(entry) = self.entry_of(batch, position)
        {
            let is_due = self.index.bytes_since_entry > interval_bytes;
            self.index.add_batch(first, entry, is_due);
            if is_due {
                self.add_time();
                self.index.bytes_since_entry = 0;
            }
        }
        self.index.bytes_since_entry += batch.size as u64;
        self.size += batch.size as u64;
        position
    }

    /// The entry of the offset index for a batch; `None` if its numbers are too large.
    fn entry_of(&self, batch: &Header, position: u64) -> Option<OffsetEntry> {
        let offset = index::relative(self.base, batch.last_offset())?;
        Some(OffsetEntry { offset, position: position.try_into().ok()? })
    }

    /// Writes the index entries that are in memory, to files whose names end in `suffix`.
    pub(crate) fn write_index(&mut self, suffix: &str) -> Result<(), StorageError> {
        self.index.write(&self.files.folder, self.base, suffix)?;
        self.index.mark_written(self.index.offsets.len(), self.index.times.len());
        Ok(())
    }

    /// Loads a file of `size` bytes with complete indexes into this empty segment. Only reads the
    /// batches behind the last entries of the indexes. Returns the offset that follows the last
    /// batch; `None` if indexes and batches do not fit together.
    pub(crate) fn load(&mut self, size: u64) -> Result<Option<Offset>, StorageError> {
        let files = self.files.clone();
        self.size = size;
        self.written = size;
        self.has_unverified_time = true;
        (self.index.written_times, self.index.last_time) = last_entry(&files)?;
        let (entries, last_offset_entry) = last_entry::<OffsetEntry>(&files)?;
        let indexed = last_offset_entry.map_or(0, |entry| u64::from(entry.position));
        self.index.written_offsets = entries;
        self.index.bytes_since_entry = size.saturating_sub(indexed);
        // The time index may have lost its end, so the batches behind its last entry are read too.
        let mut timed = 0;
        if let Some(last) = self.index.last_time {
            let offset = self.base.plus(last.offset.into());
            let from = index_floor(&files, offset)?;
            let confirm = |file: &dyn DiskFile| confirm(file, from, size, offset, last.timestamp);
            let Some(position) = files.read_uncached(FileKind::Log, confirm)? else {
                return Ok(None);
            };
            self.max_timestamp = Some((last.timestamp, offset));
            timed = position;
        }
        if indexed >= size {
            return Ok((size == 0).then_some(self.base));
        }
        files.read_uncached(FileKind::Log, |file| {
            self.first_timestamp = first_timestamp(file, size)?;
            if timed < indexed {
                let scanner = Scanner::headers(file, timed, indexed);
                if scanner.for_each(|header| self.note_timestamp(header))?.is_some() {
                    // Either a header or the index is damaged. Reads find out which.
                    self.hides_timestamps = true;
                }
            }
            let mut end = self.base;
            let torn = Scanner::headers(file, indexed, size).for_each(|header| {
                end = header.next_offset();
                // Right for the last batch, which comes last.
                let position = size - header.size as u64;
                let has_entry = entries > 0 && position == indexed;
                self.index.last_batch =
                    self.entry_of(header, position).map(|last| (last, has_entry));
                self.note_timestamp(header);
            })?;
            Ok(torn.is_none().then_some(end))
        })
    }

    fn note_timestamp(&mut self, batch: &Header) {
        note_timestamp(&mut self.max_timestamp, batch);
    }

    /// Adds the largest timestamp so far to the time index.
    pub(crate) fn add_time(&mut self) {
        if let Some((timestamp, last)) = self.max_timestamp
            && let Some(offset) = index::relative(self.base, last)
        {
            self.index.add_time(TimeEntry { timestamp, offset });
        }
    }
}

fn note_timestamp(largest: &mut Option<(Timestamp, Offset)>, batch: &Header) {
    let newest = largest.map_or(Timestamp::NONE, |(timestamp, _)| timestamp);
    // A batch that compaction emptied has no record of that time any more.
    if batch.record_count > 0 && batch.max_timestamp > newest {
        *largest = Some((batch.max_timestamp, batch.last_offset()));
    }
}

/// The number of entries in an index of a segment, and the last one.
pub(crate) fn last_entry<E: IndexEntry>(
    files: &SegmentFiles,
) -> Result<(u64, Option<E>), StorageError> {
    Ok(files.read_uncached(E::KIND, index::last).if_exists()?.unwrap_or((0, None)))
}

/// The largest timestamp of the first batch in a segment's file of `size` bytes.
pub(crate) fn first_timestamp(file: &dyn DiskFile, size: u64) -> io::Result<Option<Timestamp>> {
    Ok(first_header(file, size)?.map(|header| header.max_timestamp))
}

/// The header of the first batch in a segment's file of `size` bytes.
pub(crate) fn first_header(file: &dyn DiskFile, size: u64) -> io::Result<Option<Header>> {
    match Scanner::headers(file, 0, size).next_header()? {
        Scanned::Batch(_, header) => Ok(Some(header)),
        Scanned::End | Scanned::Torn(_) => Ok(None),
    }
}

/// The header at `position`, whether or not the rest of its batch follows.
pub(crate) fn header_at(file: &dyn DiskFile, position: u64) -> io::Result<Option<Header>> {
    let mut bytes = [0; HEADER_BYTES];
    let read = file.read_at(&mut bytes, position)?;
    Ok(batch::parse(&bytes[..read]).ok())
}

/// The offset that follows the last batch from position `from` to `to`; `None` if there is none, or
/// if the bytes are no whole batches.
pub(crate) fn end_of_batches(
    file: &dyn DiskFile,
    from: u64,
    to: u64,
) -> io::Result<Option<Offset>> {
    Ok(last_header(file, from, to)?.map(|last| last.next_offset()))
}

/// The last batch from position `from` to `to`; `None` if there is none, or if the bytes are no whole
/// batches.
pub(crate) fn last_header(file: &dyn DiskFile, from: u64, to: u64) -> io::Result<Option<Header>> {
    let mut last = None;
    let torn = Scanner::headers(file, from, to).for_each(|header| last = Some(*header))?;
    Ok(last.filter(|_| torn.is_none()))
}

/// The position in a segment's file where the search for `from` begins, by the index file.
pub(crate) fn index_floor(files: &SegmentFiles, from: Offset) -> Result<u64, StorageError> {
    let Some(offset) = index::relative(files.base, from) else { return Ok(0) };
    let search = |file: &dyn DiskFile| index::position_for(file, index::ALL_IN_FILE, offset);
    Ok(files.read_uncached(FileKind::Index, search).if_exists()?.unwrap_or(0))
}

/// Checks an entry of the time index: returns the position of the batch that holds `target`, if its
/// largest timestamp is `timestamp`. Searches like [`seek_from_index`].
pub(crate) fn confirm(
    file: &dyn DiskFile,
    position: u64,
    end: u64,
    target: Offset,
    timestamp: Timestamp,
) -> io::Result<Option<u64>> {
    let found = match seek_from_index(file, position, end, target) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
        found => found?,
    };
    let fits = |header: &Header| header.base_offset <= target && header.max_timestamp == timestamp;
    Ok(found.filter(|(_, header)| fits(header)).map(|(position, _)| position))
}

/// The position and the header of a batch.
pub(crate) type BatchAt = (u64, Header);

/// Like [`seek`], from a position that an index gave. If the batches there contradict the index,
/// the search begins at the start of the file.
pub(crate) fn seek_from_index(
    file: &dyn DiskFile,
    position: u64,
    end: u64,
    target: Offset,
) -> io::Result<Option<BatchAt>> {
    let found = if position < end {
        seek(file, position, end, target, |_| {})
    } else {
        Err(io::ErrorKind::InvalidData.into())
    };
    let index_is_wrong = match &found {
        Ok(Some((at, header))) => *at == position && header.base_offset > target,
        Ok(None) => false,
        Err(error) => error.kind() == io::ErrorKind::InvalidData,
    };
    if position == 0 || !index_is_wrong {
        return found;
    }
    seek(file, 0, end, target, |_| {})
}

/// The result of [`largest_time`].
pub(crate) struct LargestTime {
    /// The timestamp and the last offset of its batch; `None` if no record has a timestamp.
    pub(crate) found: Option<(Timestamp, Offset)>,
    /// Whether all batches were intact.
    pub(crate) is_certain: bool,
}

/// The largest timestamp of the batches from position `from` to `end`. Their checksums are verified,
/// since all replicas delete the segment by this time. Calls `visit` for each.
pub(crate) fn largest_time(
    file: &dyn DiskFile,
    from: u64,
    end: u64,
    mut visit: impl FnMut(&Header),
) -> io::Result<LargestTime> {
    let mut largest = LargestTime { found: None, is_certain: true };
    let mut scanner = Scanner::whole(file, from, end);
    loop {
        let (step, is_intact) = scanner.next_checked()?;
        largest.is_certain &= is_intact && !matches!(step, Scanned::Torn(_));
        let Scanned::Batch(_, header) = step else { return Ok(largest) };
        note_timestamp(&mut largest.found, &header);
        visit(&header);
    }
}

/// The first batch that ends after `target`. The search reads headers from `at` to `end`, and shows
/// each to `visit`.
pub(crate) fn seek(
    file: &dyn DiskFile,
    at: u64,
    end: u64,
    target: Offset,
    mut visit: impl FnMut(&Header),
) -> io::Result<Option<BatchAt>> {
    let mut scanner = Scanner::headers(file, at, end);
    loop {
        match scanner.next_header()? {
            Scanned::Batch(at, header) => {
                visit(&header);
                if header.last_offset() >= target {
                    return Ok(Some((at, header)));
                }
            }
            Scanned::End => return Ok(None),
            Scanned::Torn(why) => {
                let what = format!("at position {}: {why}", scanner.position());
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
        }
    }
}
