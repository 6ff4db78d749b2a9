//! LZ4 frames as Kafka reads them (class `Lz4BlockInputStream`): one frame of independent blocks.

use std::hash::Hasher;
use std::io::{self, Write};

use lz4_flex::block::{DecompressError, decompress_into};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::blocks::{Blocks, split_first};

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];

const VERSION: u8 = 0b0100_0000;
const INDEPENDENT_BLOCKS: u8 = 0b0010_0000;
const BLOCK_CHECKSUMS: u8 = 0b0001_0000;
const CONTENT_SIZE: u8 = 0b0000_1000;
const CONTENT_CHECKSUM: u8 = 0b0000_0100;

/// Marks a block that was stored as it is.
const STORED: u32 = 1 << 31;

/// The initial size of the output buffer: most producers write blocks
/// of 64 KiB, others announce 4 MiB and fill a fraction of it.
const FIRST_OUTPUT_BYTES: usize = 64 * 1024;

pub fn compress(input: &[u8]) -> io::Result<Vec<u8>> {
    // Kafka's reader takes independent blocks only.
    let info = FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(input)?;
    Ok(encoder.finish()?)
}

/// The blocks of one frame. Bytes behind the frame are ignored, as in Kafka.
pub struct Frame<'a> {
    rest: &'a [u8],
    max_block_bytes: usize,
    block_checksums: bool,
    content_checksum: Option<XxHash32>,
    ended: bool,
}

impl<'a> Frame<'a> {
    pub fn new(input: &'a [u8]) -> io::Result<Frame<'a>> {
        let mut rest = input;
        if split_first::<4>(&mut rest)? != MAGIC {
            return Err(io::Error::other("the frame's magic number is wrong"));
        }
        let descriptor = rest;
        let [flags, block_size] = split_first(&mut rest)?;
        if flags & CONTENT_SIZE != 0 {
            split_first::<8>(&mut rest)?;
        }
        let descriptor = &descriptor[..descriptor.len() - rest.len()];
        let [checksum] = split_first(&mut rest)?;
        if checksum != descriptor_checksum(descriptor) {
            return Err(io::Error::other("the checksum of the frame's header is wrong"));
        }
        let optional = BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM;
        if flags & !optional != VERSION | INDEPENDENT_BLOCKS {
            return Err(io::Error::other(
                "only independent blocks without a dictionary are allowed",
            ));
        }
        let max_block_bytes = match block_size {
            0x40 => 64 << 10,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return Err(io::Error::other("the frame has an unknown block size")),
        };
        Ok(Frame {
            rest,
            max_block_bytes,
            block_checksums: flags & BLOCK_CHECKSUMS != 0,
            content_checksum: (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0)),
            ended: false,
        })
    }

    fn end(&mut self) -> io::Result<()> {
        self.ended = true;
        if let Some(content) = &self.content_checksum
            && u32::from_le_bytes(split_first(&mut self.rest)?) != content.finish_32()
        {
            return Err(io::Error::other("the checksum of the content is wrong"));
        }
        Ok(())
    }

    /// Unpacks into as much memory as the block needs: its header may announce far more.
    fn unpack(&self, block: &[u8], output: &mut Vec<u8>) -> io::Result<usize> {
        output.resize(output.len().max(FIRST_OUTPUT_BYTES), 0);
        loop {
            let room = output.len().min(self.max_block_bytes);
            match decompress_into(block, &mut output[..room]) {
                Err(DecompressError::OutputTooSmall { .. }) if room < self.max_block_bytes => {
                    output.resize((room * 4).min(self.max_block_bytes), 0);
                }
                unpacked => return unpacked.map_err(io::Error::other),
            }
        }
    }
}

impl Blocks for Frame<'_> {
    fn next(&mut self, output: &mut Vec<u8>) -> io::Result<Option<usize>> {
        if self.ended {
            return Ok(None);
        }
        let size = u32::from_le_bytes(split_first(&mut self.rest)?);
        if size == 0 {
            return self.end().map(|()| None);
        }
        let length = (size & !STORED) as usize;
        if length > self.max_block_bytes {
            return Err(io::Error::other("a block is larger than the frame's header allows"));
        }
        let block = self.rest.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?;
        if self.block_checksums
            && u32::from_le_bytes(split_first(&mut self.rest)?) != XxHash32::oneshot(0, block)
        {
            return Err(io::Error::other("the checksum of a block is wrong"));
        }
        let unpacked = if size & STORED == 0 {
            self.unpack(block, output)?
        } else {
            output.clear();
            output.extend_from_slice(block);
            length
        };
        if let Some(content) = &mut self.content_checksum {
            content.write(&output[..unpacked]);
        }
        Ok(Some(unpacked))
    }
}

fn descriptor_checksum(descriptor: &[u8]) -> u8 {
    (XxHash32::oneshot(0, descriptor) >> 8) as u8
}

/// The same frame with the header checksum that the LZ4 format asks for.
///
/// Messages of magic 0 carry one that covers the frame's magic number too (KIP-57); Kafka does not
/// look at it there.
pub(crate) fn repaired(frame: &[u8]) -> Vec<u8> {
    let has_size = frame.get(MAGIC.len()).is_some_and(|flags| flags & CONTENT_SIZE != 0);
    let checksum_at = if has_size { 14 } else { 6 };
    let mut repaired = frame.to_vec();
    if let Some(checksum) = repaired.get_mut(checksum_at) {
        *checksum = descriptor_checksum(&frame[MAGIC.len()..checksum_at]);
    }
    repaired
}
