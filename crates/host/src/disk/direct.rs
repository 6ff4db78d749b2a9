//! Writes that pass by the page cache (`O_DIRECT`).
//!
//! The kernel takes only whole blocks from aligned memory that way. So the partial blocks at both ends go through
//! the page cache, and the file keeps its exact length.

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::DiskFile;

/// The alignment of positions, lengths and memory that the usual file systems and disks accept.
const BLOCK_BYTES: usize = 4096;

/// The most bytes of one call.
const PIECE_BYTES: usize = 2 << 20;

thread_local! {
    /// New memory would cost what a direct write saves: the kernel must find each page, and fill it with zeros.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Writes `bufs` at `offset`. `cached` and `direct` are descriptors of the same file.
pub(super) fn write(
    cached: &dyn DiskFile,
    direct: &File,
    bufs: &[Bytes],
    offset: u64,
) -> io::Result<()> {
    let total: usize = bufs.iter().map(Bytes::len).sum();
    let head = ((offset.next_multiple_of(BLOCK_BYTES as u64) - offset) as usize).min(total);
    let tail = total - (total - head) % BLOCK_BYTES;
    cached.write_at(&parts(bufs, 0..head), offset)?;
    for from in (head..tail).step_by(PIECE_BYTES) {
        let piece = parts(bufs, from..tail.min(from + PIECE_BYTES));
        let position = offset + from as u64;
        match write_aligned(direct, &piece, position) {
            // The file system has larger blocks, or a full disk has taken a part of a block.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                cached.write_at(&piece, position)?;
            }
            written => written?,
        }
    }
    cached.write_at(&parts(bufs, tail..total), offset + tail as u64)
}

fn write_aligned(direct: &File, piece: &[Bytes], position: u64) -> io::Result<()> {
    BUFFER.with_borrow_mut(|buffer| {
        buffer.clear();
        buffer.reserve(BLOCK_BYTES + PIECE_BYTES);
        let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
        buffer.resize(start, 0);
        piece.iter().for_each(|part| buffer.extend_from_slice(part));
        direct.write_all_at(&buffer[start..], position)
    })
}

/// The bytes in `range`, counted over all `bufs` together.
fn parts(bufs: &[Bytes], range: Range<usize>) -> Vec<Bytes> {
    let mut parts = Vec::new();
    let mut start = 0;
    for buf in bufs {
        let within = |position: usize| position.saturating_sub(start).min(buf.len());
        if within(range.start) < within(range.end) {
            parts.push(buf.slice(within(range.start)..within(range.end)));
        }
        start += buf.len();
    }
    parts
}
