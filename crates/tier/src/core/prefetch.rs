//! Which blocks are downloaded together, and how far a reader is read ahead (TIER-15).

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use millrace_model::{Offset, PartitionId};

use crate::index::Block;
use crate::limits::{MAX_PREFETCH_BYTES, MAX_REMEMBERED_READS, MAX_REQUEST_BYTES};

/// The recent reads. Readers have no identity: a read that begins in an earlier one, or where that
/// ended, goes on with it.
#[derive(Default)]
pub(crate) struct Readers {
    /// By the offset behind each read: its first offset, and the bytes read in order up to its end.
    reads: BTreeMap<(PartitionId, Offset), (Offset, usize)>,
    oldest_first: VecDeque<(PartitionId, Offset)>,
}

impl Readers {
    /// Notes a read of so many bytes, and returns how many bytes to read ahead of it.
    pub(crate) fn note(&mut self, id: PartitionId, offsets: Range<Offset>, bytes: usize) -> usize {
        let earlier = self.reads.range((id, offsets.start)..=(id, Offset(i64::MAX))).next();
        let earlier = earlier.filter(|(_, (first, _))| *first < offsets.start);
        let before = earlier.map_or(0, |(_, (_, in_order))| *in_order);
        let in_order = (before + bytes).min(MAX_PREFETCH_BYTES);
        if self.reads.insert((id, offsets.end), (offsets.start, in_order)).is_none() {
            self.oldest_first.push_back((id, offsets.end));
        }
        if self.oldest_first.len() > MAX_REMEMBERED_READS
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.reads.remove(&oldest);
        }
        if before == 0 { 0 } else { (2 * in_order).min(MAX_PREFETCH_BYTES) }
    }
}

/// The blocks of one request that begins with block `first`: those of one part that `is_absent`,
/// until there are `wanted` bytes.
pub(crate) fn request(
    blocks: &[Block],
    first: usize,
    wanted: usize,
    is_absent: &dyn Fn(usize) -> bool,
) -> Range<usize> {
    let mut bytes = blocks[first].bytes as usize;
    let mut end = first + 1;
    while let Some(next) = blocks.get(end)
        && next.part == blocks[first].part
        && bytes < wanted
        && bytes + next.bytes as usize <= MAX_REQUEST_BYTES
        && is_absent(end)
    {
        bytes += next.bytes as usize;
        end += 1;
    }
    first..end
}

#[cfg(test)]
mod tests {
    use millrace_model::{Timestamp, TopicId, Uuid};

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn only_a_reader_that_goes_on_is_read_ahead_and_ever_further() {
        let id = PartitionId { topic: TopicId(Uuid::ZERO), index: 0 };
        let mut readers = Readers::default();
        let mut read = |from: i64| readers.note(id, Offset(from)..Offset(from + 10), MIB) / MIB;
        assert_eq!([100, 100, 110, 120, 500, 125, 50].map(&mut read), [0, 0, 4, 6, 0, 8, 0]);
        let windows = Vec::from_iter((0..10_000).map(|at| read(1_000 + at * 10)));
        assert_eq!(windows.last(), Some(&32));
        assert_eq!(readers.reads.len(), MAX_REMEMBERED_READS);
    }

    #[test]
    fn a_request_ends_at_its_size_at_a_cached_block_and_at_the_end_of_its_part() {
        let block = |at: u32| Block {
            base: Offset::ZERO,
            end: Offset::ZERO,
            max_timestamp: Timestamp::NONE,
            part: at / 8,
            position: 0,
            bytes: MIB as u32,
            checksum: 0,
        };
        let blocks = Vec::from_iter((0..12).map(block));
        assert_eq!(request(&blocks, 0, 0, &|_| true), 0..1);
        assert_eq!(request(&blocks, 0, 2 * MIB, &|_| true), 0..2);
        assert_eq!(request(&blocks, 0, 99 * MIB, &|_| true), 0..4);
        assert_eq!(request(&blocks, 0, 99 * MIB, &|at| at != 3), 0..3);
        assert_eq!(request(&blocks, 6, 99 * MIB, &|_| true), 6..8);
    }
}
