//! Reading codecs whose data are blocks that unpack one by one.

use std::io::{self, BufRead, Read};
use std::ops::Range;

/// The blocks of one stream.
pub trait Blocks {
    /// Unpacks the next block to the beginning of `output`, which grows if need be. Returns the
    /// block's size, or `None` after the last block.
    fn next(&mut self, output: &mut Vec<u8>) -> io::Result<Option<usize>>;
}

/// Reads block by block; its memory holds one block.
pub struct BlockReader<B> {
    blocks: B,
    output: Vec<u8>,
    unread: Range<usize>,
}

impl<B: Blocks> BlockReader<B> {
    pub fn new(blocks: B) -> BlockReader<B> {
        BlockReader { blocks, output: Vec::new(), unread: 0..0 }
    }
}

impl<B: Blocks> BufRead for BlockReader<B> {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty() {
            match self.blocks.next(&mut self.output)? {
                Some(size) => self.unread = 0..size,
                None => break,
            }
        }
        Ok(&self.output[self.unread.clone()])
    }

    #[inline]
    fn consume(&mut self, bytes: usize) {
        self.unread.start += bytes;
    }
}

impl<B: Blocks> Read for BlockReader<B> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(output)?;
        self.consume(read);
        Ok(read)
    }
}

/// Takes `N` bytes off the beginning of `input`.
pub fn split_first<const N: usize>(input: &mut &[u8]) -> io::Result<[u8; N]> {
    let (first, rest) = input.split_first_chunk::<N>().ok_or(io::ErrorKind::UnexpectedEof)?;
    *input = rest;
    Ok(*first)
}
