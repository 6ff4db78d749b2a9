//! Swap marks: the name of an empty file says which `.swap` may replace segments at a start.
//!
//! A start that completes a swap removes the old segments and their marks, up to an end that it reads from
//! the swap's headers. Nothing is left then that could contradict a damaged, older or foreign swap. So the
//! mark is durable before the swap has its name, and is removed when the segment has its final one.
//!
//! The name ends in `.deleted`, so Kafka and older releases remove it when they open the log.

use millrace_model::{Offset, PartitionId};

use crate::batch::Header;
use crate::names::{MARK_PREFIX, MARK_SUFFIX};
use crate::segment_mark::checksum_of;

const KIND: &str = "swap.";

/// A checksum of the checksums and offsets of a segment's batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeaderDigest(u32);

impl HeaderDigest {
    /// Adds the next batch.
    pub(crate) fn add(&mut self, header: &Header) {
        self.0 = crc32c::crc32c_append(self.0, &header.crc.to_be_bytes());
        self.0 = crc32c::crc32c_append(self.0, &header.base_offset.get().to_be_bytes());
        self.0 = crc32c::crc32c_append(self.0, &header.next_offset().get().to_be_bytes());
    }
}

/// What the `.swap` at `base` must be like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SwapMark {
    pub(crate) base: Offset,
    pub(crate) headers: HeaderDigest,
    /// See [`crate::segment_mark::Rewrite::mapped_end`].
    pub(crate) mapped_end: Offset,
    /// See [`crate::segment_mark::Lineage::dropped_end`]. The name has it unless it is 0, as in formats before 10.
    pub(crate) dropped_end: Offset,
}

impl SwapMark {
    /// The mark that a name in the folder of `id` gives.
    pub(crate) fn parse(name: &str, id: PartitionId) -> Option<SwapMark> {
        let numbers = name.strip_prefix(MARK_PREFIX)?.strip_prefix(KIND)?;
        let mut numbers = numbers.strip_suffix(MARK_SUFFIX)?.split('.');
        let base = Offset(numbers.next()?.parse().ok()?);
        let checksum = u32::from_str_radix(numbers.next()?, 16).ok()?;
        let mapped_end = Offset(numbers.next()?.parse().ok()?);
        let dropped_end = Offset(numbers.next().unwrap_or("0").parse().ok()?);
        let headers = HeaderDigest(checksum ^ checksum_of(id));
        let mark = SwapMark { base, headers, mapped_end, dropped_end };
        (mark.name(id) == name).then_some(mark)
    }

    pub(crate) fn name(self, id: PartitionId) -> String {
        let SwapMark { base, headers, mapped_end, dropped_end } = self;
        let checksum = headers.0 ^ checksum_of(id);
        let dropped =
            if dropped_end == Offset::ZERO { String::new() } else { format!(".{dropped_end}") };
        format!("{MARK_PREFIX}{KIND}{base}.{checksum:08x}.{mapped_end}{dropped}{MARK_SUFFIX}")
    }
}
