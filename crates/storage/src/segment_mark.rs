//! Segment marks: each segment is bound to its partition by the name of an empty file.
//!
//! Nothing in a batch says which topic it belongs to. So a segment of another partition, of a deleted topic
//! with the same name, or from before a compaction would pass for the right one. The mark has the checksum
//! of the segment's first batch, mixed with the partition's id.
//!
//! A segment that compaction or an erasure has written may keep its first batch. So its mark also has its size
//! and a [`Rewrite`]. That shows an older version of the segment, also if it comes with its own mark.
//!
//! An older mark would vouch for an older segment. So the marks of a log also vouch for each other, by a [`Lineage`].
//!
//! No other mark knows that an erasure has rewritten a segment. So such a segment has its mark twice, and the
//! second one contradicts an older version that is put back together with its own mark.
//!
//! A mark is synced with the first batch, and outlasts a truncation of the batches. Its name ends in `.deleted`,
//! so Kafka and older releases remove it when they open the log. Then each segment gets one again. If they have
//! not opened it, a log that lacks a mark is copied anew.

use std::io;

use millrace_host::DiskFile;
use millrace_model::{Offset, PartitionId};

use crate::batch::{self, HEADER_BYTES, Header};
use crate::names::{MARK_PREFIX, MARK_SUFFIX};
use crate::scan::{Scanned, Scanner};

const KIND: &str = "segment.";

/// Stands in the place of [`KIND`] in the second mark of an erased segment.
const SECOND_KIND: &str = "erased.";

/// Stands before the numbers of a [`Lineage`].
const LINEAGE: &str = ".after.";

/// Why a segment that contradicts its mark is damaged.
pub(crate) const FOREIGN: &str = "the segment is not the one that this log has written";

/// What the file of a segment must be like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentMark {
    /// The checksum of the first batch.
    first_checksum: u32,
    /// The bytes of a segment that takes no more batches; 0 if they are not known.
    size: u32,
    rewrite: Option<Rewrite>,
    /// `None` if a start has made the mark from the segment, and in formats before 10.
    lineage: Option<Lineage>,
}

/// What the log was like when a segment got its first batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// Tombstones before this offset may be gone from the log, and this segment has no record that they deleted.
    /// A follower that copies a log takes it from the leader, compaction raises it, and each segment passes it on.
    pub(crate) dropped_end: Offset,
    /// The segment before this one, as it was closed.
    pub(crate) previous: ClosedSegment,
}

/// The contents of a segment that takes no more batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClosedSegment {
    /// Bytes; 0 if there is no such segment.
    pub(crate) size: u32,
    /// [`BatchDigest::UNKNOWN`] if a start has not read all its batches.
    pub(crate) batches: BatchDigest,
}

impl ClosedSegment {
    /// Whether a file of `size` bytes cannot be this segment.
    pub(crate) fn has_other_size(self, size: u64) -> bool {
        self.size > 0 && size != u64::from(self.size)
    }

    /// Whether batches of `size` bytes with this digest cannot be this segment.
    pub(crate) fn has_other_batches(self, size: u64, batches: BatchDigest) -> bool {
        match self.batches {
            BatchDigest::UNKNOWN => self.has_other_size(size),
            known => known != batches,
        }
    }
}

impl Lineage {
    fn parse(numbers: &str) -> Option<Lineage> {
        let mut numbers = numbers.split('.');
        let dropped_end = Offset(numbers.next()?.parse().ok()?);
        let size = numbers.next()?.parse().ok()?;
        let batches = BatchDigest(u32::from_str_radix(numbers.next()?, 16).ok()?);
        Some(Lineage { dropped_end, previous: ClosedSegment { size, batches } })
    }

    fn name(self) -> String {
        let ClosedSegment { size, batches } = self.previous;
        format!("{LINEAGE}{}.{size}.{:08x}", self.dropped_end, batches.0)
    }
}

/// What compaction or an erasure has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rewrite {
    pub(crate) batches: BatchDigest,
    /// The segment has no record that one before this offset replaces. Compaction works from the log start
    /// on, so this never rises from one segment to the next.
    pub(crate) mapped_end: Offset,
}

/// A checksum of the checksums of a segment's batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchDigest(pub(crate) u32);

impl BatchDigest {
    /// That of no batch. A real digest has this value so rarely that it can stand for none.
    pub(crate) const UNKNOWN: BatchDigest = BatchDigest(0);

    /// That of one batch.
    pub(crate) fn of(header: &Header) -> BatchDigest {
        let mut digest = BatchDigest::default();
        digest.add(header);
        digest
    }

    /// Undoes the [`BatchDigest::add`] of a batch with this checksum, by running the CRC backwards.
    pub(crate) fn before(self, checksum: u32) -> BatchDigest {
        const POLYNOMIAL: u32 = 0x82f6_3b78;
        let step_back = |state: u32, _| match state >> 31 {
            0 => state << 1,
            _ => (state ^ POLYNOMIAL) << 1 | 1,
        };
        BatchDigest(!((0..u32::BITS).fold(!self.0, step_back) ^ checksum.swap_bytes()))
    }

    /// Adds the next batch.
    pub(crate) fn add(&mut self, header: &Header) {
        self.0 = crc32c::crc32c_append(self.0, &header.crc.to_be_bytes());
    }
}

impl SegmentMark {
    /// The mark of a segment that begins with this batch.
    pub(crate) fn of(first: &Header) -> SegmentMark {
        SegmentMark { first_checksum: first.crc, size: 0, rewrite: None, lineage: None }
    }

    /// The digest of a segment that compaction or an erasure has written.
    pub(crate) fn rewritten_batches(self) -> Option<BatchDigest> {
        self.rewrite.map(|rewrite| rewrite.batches)
    }

    /// The same mark with this lineage.
    pub(crate) fn following(self, lineage: Lineage) -> SegmentMark {
        SegmentMark { lineage: Some(lineage), ..self }
    }

    /// See [`Lineage::dropped_end`]; 0 if it is not known.
    pub(crate) fn dropped_end(self) -> Offset {
        self.lineage.unwrap_or_default().dropped_end
    }

    /// Whether the segment has the batches that this format has appended, and has not been rewritten.
    pub(crate) fn is_as_appended(self) -> bool {
        self.lineage.is_some() && !self.is_rewritten()
    }

    /// What the `next` mark says of the segment with this one; `None` if that segment may have changed since.
    pub(crate) fn closed_by(self, next: SegmentMark) -> Option<ClosedSegment> {
        next.lineage.filter(|_| self.is_as_appended()).map(|lineage| lineage.previous)
    }

    /// The mark of a rewritten segment that replaces those with the marks `replaced`. It has lost no
    /// tombstone behind `dropped_end`.
    pub(crate) fn replacing(self, replaced: &[SegmentMark], dropped_end: Offset) -> SegmentMark {
        let first = replaced.first().and_then(|first| first.lineage).unwrap_or_default();
        // Compaction has removed only the records that the tombstones which it has mapped had deleted.
        let own = dropped_end.min(self.mapped_end().unwrap_or_default());
        let dropped_end = replaced.iter().map(|old| old.dropped_end()).fold(own, Offset::max);
        self.following(Lineage { dropped_end, ..first })
    }

    /// The same mark for a segment that compaction or an erasure has written, and that keeps this size.
    pub(crate) fn rewritten(self, size: u64, rewrite: Rewrite) -> SegmentMark {
        SegmentMark { size: size.try_into().unwrap_or(0), rewrite: Some(rewrite), ..self }
    }

    /// The same mark for a segment that may grow.
    pub(crate) fn without_size(self) -> SegmentMark {
        SegmentMark { size: 0, rewrite: None, ..self }
    }

    /// Whether compaction or an erasure has written the segment.
    pub(crate) fn is_rewritten(self) -> bool {
        self != self.without_size()
    }

    /// See [`Rewrite::mapped_end`]. It is 0 for a segment as it was appended, and `None` in a sized mark of format 7.
    pub(crate) fn mapped_end(self) -> Option<Offset> {
        let as_appended = (self.size == 0).then_some(Offset::ZERO);
        self.rewrite.map(|rewrite| rewrite.mapped_end).or(as_appended)
    }

    /// Whether the segment was rewritten to another size than this.
    pub(crate) fn has_other_size(self, size: u64) -> bool {
        self.size > 0 && size != u64::from(self.size)
    }

    /// Whether the segment was rewritten to other batches than these.
    pub(crate) fn has_other_batches(self, batches: BatchDigest) -> bool {
        self.rewrite.is_some_and(|rewrite| rewrite.batches != batches)
    }

    /// The base of the segment and its mark, as a name in the folder of `id` gives them.
    pub(crate) fn parse(name: &str, id: PartitionId) -> Option<(Offset, SegmentMark)> {
        let numbers = name.strip_prefix(MARK_PREFIX)?.strip_prefix(KIND)?;
        let mut parts = numbers.strip_suffix(MARK_SUFFIX)?.split(LINEAGE);
        let mut numbers = parts.next()?.split('.');
        let lineage = parts.next().and_then(Lineage::parse);
        let base = Offset(numbers.next()?.parse().ok()?);
        let first_checksum = u32::from_str_radix(numbers.next()?, 16).ok()? ^ checksum_of(id);
        let size = numbers.next()?.parse().ok()?;
        let rewrite = numbers.next().zip(numbers.next()).and_then(|(batches, mapped_end)| {
            let batches = BatchDigest(u32::from_str_radix(batches, 16).ok()?);
            Some(Rewrite { batches, mapped_end: Offset(mapped_end.parse().ok()?) })
        });
        let mark = SegmentMark { first_checksum, size, rewrite, lineage };
        (mark.name(base, id) == name).then_some((base, mark))
    }

    pub(crate) fn name(self, base: Offset, id: PartitionId) -> String {
        let checksum = self.first_checksum ^ checksum_of(id);
        let describe =
            |rewrite: Rewrite| format!(".{:08x}.{}", rewrite.batches.0, rewrite.mapped_end);
        let rewrite = self.rewrite.map(describe).unwrap_or_default();
        let lineage = self.lineage.map(Lineage::name).unwrap_or_default();
        let size = self.size;
        format!("{MARK_PREFIX}{KIND}{base}.{checksum:08x}.{size}{rewrite}{lineage}{MARK_SUFFIX}")
    }

    /// Like [`SegmentMark::parse`], for the second mark of an erased segment.
    pub(crate) fn parse_second(name: &str, id: PartitionId) -> Option<(Offset, SegmentMark)> {
        let numbers = name.strip_prefix(MARK_PREFIX)?.strip_prefix(SECOND_KIND)?;
        SegmentMark::parse(&format!("{MARK_PREFIX}{KIND}{numbers}"), id)
    }

    /// The names of the mark's files.
    pub(crate) fn names(self, base: Offset, id: PartitionId, has_second: bool) -> Vec<String> {
        let first = self.name(base, id);
        let second = has_second.then(|| first.replacen(KIND, SECOND_KIND, 1));
        [first].into_iter().chain(second).collect()
    }

    /// Whether a file of `size` bytes with the first batch of `found` can be this segment.
    pub(crate) fn allows(self, found: SegmentMark, size: u64) -> bool {
        self.first_checksum == found.first_checksum && (self.size == 0 || size <= self.size.into())
    }

    /// Whether the page cache shows that `file` is this segment. Waits for no disk.
    pub(crate) fn is_confirmed_by_cache(self, file: &dyn DiskFile) -> bool {
        let mut bytes = [0; HEADER_BYTES];
        let bytes_at = |position: u32| file.read_at_nowait(&mut [0], position.into()).ok();
        let has_size = || bytes_at(self.size - 1) == Some(1) && bytes_at(self.size) == Some(0);
        matches!(file.read_at_nowait(&mut bytes, 0), Ok(HEADER_BYTES))
            && self.begins(&bytes)
            && (self.size == 0 || has_size())
    }

    /// Whether `file` is another segment; may wait for the disk. A damaged first batch does not prove that.
    pub(crate) fn is_contradicted_by(self, file: &dyn DiskFile) -> io::Result<bool> {
        if self.size > 0 && file.len()? > self.size.into() {
            return Ok(true);
        }
        let mut bytes = [0; HEADER_BYTES];
        if file.read_at(&mut bytes, 0)? < HEADER_BYTES || self.begins(&bytes) {
            return Ok(false);
        }
        Ok(matches!(Scanner::whole(file, 0, file.len()?).next_verified()?, Scanned::Batch(..)))
    }

    fn begins(self, bytes: &[u8]) -> bool {
        batch::parse(bytes).is_ok_and(|first| first.crc == self.first_checksum)
    }
}

/// What binds the name of a mark to its partition.
pub(crate) fn checksum_of(id: PartitionId) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&id.topic.0.0), &id.index.to_be_bytes())
}
