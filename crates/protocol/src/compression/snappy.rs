//! Snappy in the framing that xerial's Java library gave to Kafka.
//!
//! A header of 16 bytes (magic, version, lowest compatible version), then blocks: four bytes of
//! length and a raw snappy block of at most 32 KiB. Bytes without the header are one raw block,
//! as the Java library takes them.

use std::io;

use super::blocks::{Blocks, split_first};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const HEADER_BYTES: usize = 16;
const BLOCK_BYTES: usize = 32 * 1024;

/// A copy of 64 bytes takes three, so no block unpacks to more than this times its size.
const MAX_RATIO: usize = 32;

pub fn compress(input: &[u8]) -> io::Result<Vec<u8>> {
    let mut output = MAGIC.to_vec();
    output.extend(1u32.to_be_bytes());
    output.extend(1u32.to_be_bytes());
    let mut encoder = snap::raw::Encoder::new();
    for block in input.chunks(BLOCK_BYTES) {
        let packed = encoder.compress_vec(block)?;
        let length = u32::try_from(packed.len()).expect("a block is small");
        output.extend(length.to_be_bytes());
        output.extend(packed);
    }
    Ok(output)
}

/// The blocks of a stream, framed or not.
pub struct Stream<'a> {
    rest: &'a [u8],
    framed: bool,
}

impl<'a> Stream<'a> {
    pub fn new(input: &'a [u8]) -> Stream<'a> {
        Stream { rest: input, framed: input.starts_with(&MAGIC) }
    }

    fn next_block(&mut self) -> io::Result<&'a [u8]> {
        if !self.framed {
            return Ok(std::mem::take(&mut self.rest));
        }
        let length = u32::from_be_bytes(split_first(&mut self.rest)?) as usize;
        Ok(self.rest.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?)
    }
}

impl Blocks for Stream<'_> {
    fn next(&mut self, output: &mut Vec<u8>) -> io::Result<Option<usize>> {
        // The Java library lets another header stand between blocks: streams may be concatenated.
        while self.framed && self.rest.starts_with(&MAGIC) {
            split_first::<HEADER_BYTES>(&mut self.rest)?;
        }
        if self.rest.is_empty() {
            return Ok(None);
        }
        let block = self.next_block()?;
        let length = snap::raw::decompress_len(block).map_err(io::Error::other)?;
        if length > block.len().saturating_mul(MAX_RATIO) {
            return Err(io::Error::other("a block claims more than it can hold"));
        }
        output.resize(output.len().max(length), 0);
        let unpacked = snap::raw::Decoder::new().decompress(block, &mut output[..length]);
        unpacked.map(Some).map_err(io::Error::other)
    }
}
