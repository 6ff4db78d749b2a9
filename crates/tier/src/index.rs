//! `.index`: the blocks of a remote segment, and the aborted transactions that overlap it.

use std::ops::Range;

use bytes::BufMut;
use millrace_model::{Offset, ProducerId, Timestamp};
use millrace_storage::AbortedTransaction;

use crate::codec::{self, Fields, Malformed};
use crate::error::TierError;

const MARK: &[u8; 4] = b"MRTI";

/// The index of a remote segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentIndex {
    /// By rising offset.
    pub blocks: Vec<Block>,
    /// By rising offset of their marker, which may lie behind the segment.
    pub aborted: Vec<AbortedTransaction>,
}

/// Whole batches that are checked and sealed together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    /// The base offset of the first batch.
    pub base: Offset,
    /// The offset behind the last batch.
    pub end: Offset,
    /// The largest timestamp of the records.
    pub max_timestamp: Timestamp,
    /// Which of the segment's parts has the block.
    pub part: u32,
    /// Where the block begins in that part.
    pub position: u32,
    /// The bytes of the batches. A sealed block is longer.
    pub bytes: u32,
    /// The CRC-32C of the batches.
    pub checksum: u32,
}

impl SegmentIndex {
    /// The first block that ends behind `offset`.
    pub fn block_at(&self, offset: Offset) -> Option<usize> {
        let place = self.blocks.partition_point(|block| block.end <= offset);
        (place < self.blocks.len()).then_some(place)
    }

    /// The aborted transactions that overlap these offsets.
    pub fn aborted_in(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let later = &self.aborted[self.aborted.partition_point(|one| one.last < offsets.start)..];
        later.iter().filter(|one| one.first < offsets.end).copied().collect()
    }

    /// Reads a whole index that is not sealed.
    ///
    /// # Errors
    /// [`TierError::NoKey`] if it lacks the mark of an index, as a sealed one does.
    pub fn decode(content: &[u8]) -> Result<SegmentIndex, TierError> {
        if !content.starts_with(MARK) {
            return Err(TierError::NoKey("the index is sealed, or is no index".to_owned()));
        }
        SegmentIndex::read(content)
            .map_err(|why| TierError::Damaged(format!("the index is damaged ({why})")))
    }

    pub(crate) fn read(content: &[u8]) -> Result<SegmentIndex, Malformed> {
        let mut fields = Fields::open(content, MARK)?;
        let blocks = fields.list(|fields| {
            Ok(Block {
                base: fields.offset()?,
                end: fields.offset()?,
                max_timestamp: fields.timestamp()?,
                part: fields.u32()?,
                position: fields.u32()?,
                bytes: fields.u32()?,
                checksum: fields.u32()?,
            })
        })?;
        let aborted = fields.list(|fields| {
            Ok(AbortedTransaction {
                producer: ProducerId(fields.i64()?),
                first: fields.offset()?,
                last: fields.offset()?,
                stable: fields.offset()?,
            })
        })?;
        fields.end()?;
        let follows = |one: &Block, next: &Block| {
            one.end <= next.base && (one.part, one.position) < (next.part, next.position)
        };
        let is_ordered = blocks.iter().all(|block| block.base < block.end && block.bytes > 0)
            && blocks.is_sorted_by(follows)
            && aborted.is_sorted_by_key(|one| one.last);
        if is_ordered { Ok(SegmentIndex { blocks, aborted }) } else { Err("it is out of order") }
    }

    /// The content and its checksum.
    pub(crate) fn encode(&self) -> (Vec<u8>, u32) {
        let mut out = codec::begin(MARK);
        codec::put_count(&mut out, self.blocks.len());
        for block in &self.blocks {
            out.put_i64(block.base.get());
            out.put_i64(block.end.get());
            out.put_i64(block.max_timestamp.get());
            for field in [block.part, block.position, block.bytes, block.checksum] {
                out.put_u32(field);
            }
        }
        codec::put_count(&mut out, self.aborted.len());
        for one in &self.aborted {
            for field in [one.producer.get(), one.first.get(), one.last.get(), one.stable.get()] {
                out.put_i64(field);
            }
        }
        let checksum = codec::finish(&mut out);
        (out, checksum)
    }
}
