//! Messages in pieces, so that long values are not copied between sockets, disks and memory.
//!
//! On the wire these are ordinary gRPC messages. A message is sent as several `Bytes`, of which
//! long values are pieces of their own. Long values of a received message share the memory into
//! which it was read.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

/// The bytes before each message: whether it is compressed, and its length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// From this length on, a value is a piece of its own. Copying a shorter one costs less than
/// another system call.
const MIN_OWN_PIECE_BYTES: usize = 16 * 1024;

/// From this length on, a value shares the memory into which it was read. A shorter one is copied,
/// so that it does not keep a large buffer in memory.
const MIN_SHARED_BYTES: usize = 4 * 1024;

/// Writes a message from front to back.
pub struct PieceWriter {
    done: Vec<Bytes>,
    open: BytesMut,
}

impl PieceWriter {
    /// Begins a message of `len` bytes.
    pub fn new(len: usize) -> PieceWriter {
        let mut open = BytesMut::with_capacity(PREFIX_BYTES + len.min(MIN_OWN_PIECE_BYTES));
        open.put_u8(0);
        open.put_u32(u32::try_from(len).expect("messages are bounded far below 4 GiB"));
        PieceWriter { done: Vec::new(), open }
    }

    /// The buffer for short parts.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.open
    }

    /// Writes a value, without a copy if it is long.
    pub fn put_bytes(&mut self, value: Bytes) {
        if value.len() < MIN_OWN_PIECE_BYTES {
            return self.open.put_slice(&value);
        }
        if !self.open.is_empty() {
            self.done.push(self.open.split().freeze());
        }
        self.done.push(value);
    }

    /// Ends the message and returns its pieces.
    pub fn finish(mut self) -> Vec<Bytes> {
        if !self.open.is_empty() {
            self.done.push(self.open.freeze());
        }
        self.done
    }
}

/// Encodes a short message in one piece.
pub fn encode_message(message: &impl Message) -> Vec<Bytes> {
    let len = message.encoded_len();
    let mut writer = PieceWriter::new(len);
    writer.buffer().reserve(len);
    message.encode_raw(writer.buffer());
    writer.finish()
}

/// Received bytes that are not decoded yet.
#[derive(Default)]
pub(crate) struct ReceiveBuffer {
    /// The received pieces in their order. No piece is empty.
    pieces: VecDeque<Bytes>,
    len: usize,
}

impl ReceiveBuffer {
    pub(crate) fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.len += piece.len();
            self.pieces.push_back(piece);
        }
    }

    /// The prefix of the next message, if it has arrived: the compression flag and the length.
    pub(crate) fn prefix(&self) -> Option<(u8, usize)> {
        if self.len < PREFIX_BYTES {
            return None;
        }
        let mut bytes = self.pieces.iter().flatten().copied();
        let compressed = bytes.next()?;
        let len = bytes.take(4).fold(0, |len, byte| len << 8 | usize::from(byte));
        Some((compressed, len))
    }
}

impl Buf for ReceiveBuffer {
    fn remaining(&self) -> usize {
        self.len
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |piece| piece)
    }

    fn advance(&mut self, count: usize) {
        assert!(count <= self.len, "cannot advance beyond the received bytes");
        self.len -= count;
        let mut left = count;
        while left > 0
            && let Some(piece) = self.pieces.front_mut()
        {
            if left < piece.len() {
                return piece.advance(left);
            }
            left -= piece.len();
            self.pieces.pop_front();
        }
    }

    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        if len >= MIN_SHARED_BYTES
            && let Some(piece) = self.pieces.front_mut()
            && piece.len() >= len
        {
            let value = piece.split_to(len);
            if piece.is_empty() {
                self.pieces.pop_front();
            }
            self.len -= len;
            return value;
        }
        let mut value = BytesMut::with_capacity(len);
        value.put(self.take(len));
        value.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(pieces: &[&[u8]]) -> ReceiveBuffer {
        let mut received = ReceiveBuffer::default();
        for piece in pieces {
            received.push(Bytes::copy_from_slice(piece));
        }
        received
    }

    #[test]
    fn a_long_value_is_not_copied() {
        let long = Bytes::from(vec![7; MIN_OWN_PIECE_BYTES]);
        let mut writer = PieceWriter::new(3 + long.len() + 2);
        writer.buffer().put_slice(b"abc");
        writer.put_bytes(long.clone());
        writer.put_bytes(Bytes::from_static(b"de"));
        let pieces = writer.finish();
        assert_eq!(pieces.len(), 3);
        assert_eq!(pieces[1].as_ptr(), long.as_ptr());
        let mut received = ReceiveBuffer::default();
        pieces.into_iter().for_each(|piece| received.push(piece));
        assert_eq!(received.prefix(), Some((0, 3 + long.len() + 2)));
        received.advance(PREFIX_BYTES);
        assert_eq!(received.copy_to_bytes(3), b"abc"[..]);
        let value = received.copy_to_bytes(long.len());
        assert_eq!(value.as_ptr(), long.as_ptr());
        assert_eq!(received.copy_to_bytes(2), b"de"[..]);
        assert_eq!(received.remaining(), 0);
    }

    #[test]
    fn bytes_do_not_depend_on_how_they_were_cut() {
        let all: Vec<u8> = (0..=255).cycle().take(3 * MIN_SHARED_BYTES).collect();
        for cut in [1, 2, 3, 100, MIN_SHARED_BYTES - 1, MIN_SHARED_BYTES + 1] {
            let pieces: Vec<&[u8]> = all.chunks(cut).collect();
            let mut received = received(&pieces);
            received.advance(5);
            let value = received.copy_to_bytes(2 * MIN_SHARED_BYTES);
            assert_eq!(value, all[5..][..2 * MIN_SHARED_BYTES]);
            let rest = received.remaining();
            assert_eq!(received.copy_to_bytes(rest), all[all.len() - rest..]);
        }
    }

    #[test]
    fn a_prefix_is_read_across_pieces() {
        assert_eq!(received(&[&[0, 0], &[0, 1]]).prefix(), None);
        assert_eq!(received(&[&[1, 0], &[0, 1], &[2]]).prefix(), Some((1, 258)));
    }
}
