//! Where the pieces of a remote segment lie in its objects, and how each is checked.

use std::ops::Range;

use bytes::Bytes;

use crate::codec;
use crate::error::TierError;
use crate::index::{Block, SegmentIndex};
use crate::limits::ATTACHED_PIECE_BYTES;
use crate::manifest::RemoteSegment;
use crate::names::{Object, ObjectKind, object_key};
use crate::seal::place;

const CHECKSUM_BYTES: usize = 4;

/// The index and the blocks of a segment, without a store. `object` gives a whole object by its key.
///
/// # Errors
/// If an object is missing or damaged, or the manifest was read without its master key.
pub fn read_segment(
    prefix: &str,
    segment: &RemoteSegment,
    object: &dyn Fn(&str) -> Option<Bytes>,
) -> Result<(SegmentIndex, Vec<Bytes>), TierError> {
    let whole = |(name, kind): Object| {
        let key = object_key(prefix, name, kind);
        object(&key).ok_or_else(|| TierError::missing(&key))
    };
    let index = segment.open_index(prefix, &whole((segment.index, ObjectKind::Index))?)?;
    let mut blocks = Vec::new();
    for (number, block) in index.blocks.iter().enumerate() {
        let part = whole(segment.part_of(block))?;
        let stored = within(&part, 0, segment.place_of(block));
        blocks.push(segment.open_block(prefix, &index, number, stored)?);
    }
    Ok((index, blocks))
}

/// The bytes at `range` of an object, of which `read` begins at `start`; none if it is too short.
pub(crate) fn within(read: &[u8], start: u64, range: Range<u64>) -> &[u8] {
    let relative = |position: u64| usize::try_from(position - start).unwrap_or(usize::MAX);
    read.get(relative(range.start)..relative(range.end)).unwrap_or_default()
}

/// The checksum that follows piece `number` of an attached object.
pub(crate) fn piece_checksum(object: Object, number: usize, content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&place(object, number)), content).to_be_bytes()
}

impl RemoteSegment {
    pub(crate) fn open_index(
        &self,
        prefix: &str,
        stored: &[u8],
    ) -> Result<SegmentIndex, TierError> {
        let kind = ObjectKind::Index;
        let damaged = |why: &str| TierError::damaged(&object_key(prefix, self.index, kind), why);
        let content = self.seal.open(prefix, (self.index, kind), 0, stored)?;
        let index = SegmentIndex::read(&content).map_err(damaged)?;
        let bytes: u64 = index.blocks.iter().map(|block| u64::from(block.bytes)).sum();
        let last = index.blocks.last().filter(|last| (last.part as usize) < self.parts.len());
        // Only this segment's key opens a sealed index.
        let fits = (self.is_sealed() || codec::checksum_of(&content) == Some(self.index_checksum))
            && last.is_some_and(|last| last.end == self.end)
            && bytes == self.bytes;
        if fits { Ok(index) } else { Err(damaged("the manifest names another index")) }
    }

    /// The part with a block of this segment's index.
    pub(crate) fn part_of(&self, block: &Block) -> Object {
        (self.parts[block.part as usize], ObjectKind::Part)
    }

    /// Where a block lies in its part.
    pub(crate) fn place_of(&self, block: &Block) -> Range<u64> {
        let start = u64::from(block.position);
        start..start + u64::from(block.bytes) + self.seal.overhead() as u64
    }

    pub(crate) fn open_block(
        &self,
        prefix: &str,
        index: &SegmentIndex,
        number: usize,
        stored: &[u8],
    ) -> Result<Bytes, TierError> {
        let block = &index.blocks[number];
        let part = self.part_of(block);
        let batches = self.seal.open(prefix, part, number, stored)?;
        if batches.len() != block.bytes as usize || crc32c::crc32c(&batches) != block.checksum {
            let why =
                format!("offsets {} to {} fail their checksum", block.base, block.end.plus(-1));
            return Err(TierError::damaged(&object_key(prefix, part.0, part.1), &why));
        }
        Ok(batches)
    }

    /// Where a piece of the attached object lies.
    pub(crate) fn place_of_piece(&self, number: usize) -> Range<u64> {
        let whole = ATTACHED_PIECE_BYTES as u64;
        let framing = (CHECKSUM_BYTES + self.seal.overhead()) as u64;
        let content = self.attached_bytes.saturating_sub(number as u64 * whole).min(whole);
        let start = number as u64 * (whole + framing);
        start..start + content + framing
    }

    pub(crate) fn open_piece(
        &self,
        prefix: &str,
        number: usize,
        stored: &[u8],
    ) -> Result<Bytes, TierError> {
        let object = (self.index, ObjectKind::Attached);
        let mut content = self.seal.open(prefix, object, number, stored)?;
        let checksum = content.split_off(content.len().saturating_sub(CHECKSUM_BYTES));
        if checksum[..] != piece_checksum(object, number, &content) {
            let key = object_key(prefix, object.0, object.1);
            return Err(TierError::damaged(&key, "a piece fails its checksum"));
        }
        Ok(content)
    }
}
