//! The frame for records on a disk or in a store. A new format puts a Protobuf message into it.
//!
//! A frame is the format's mark (4 bytes), the length of the content (u32), the CRC32C of length and content (u32),
//! and the content. Numbers are big-endian. A file is one frame or a series of them.

use bytes::{Buf, BufMut, Bytes};

/// Bytes of a frame before its content.
pub const HEAD_BYTES: usize = 4 + 4 + 4;

/// The four bytes with which each frame of one format begins.
#[derive(Clone, Copy, Debug)]
pub struct Format(pub [u8; 4]);

impl Format {
    /// The frame with this content.
    ///
    /// # Panics
    /// If the content has 4 GiB or more.
    pub fn encode(self, content: &[u8]) -> Bytes {
        self.encode_with(content.len(), |out| out.put_slice(content)).into()
    }

    /// Like [`Format::encode`], for content that `write` adds to the frame. `capacity` bytes are reserved for it.
    ///
    /// # Panics
    /// If the content has 4 GiB or more.
    pub fn encode_with(self, capacity: usize, write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEAD_BYTES + capacity);
        out.resize(HEAD_BYTES, 0);
        write(&mut out);
        let (mut head, content) = out.split_at_mut(HEAD_BYTES);
        let length = u32::try_from(content.len()).expect("a frame has far less than 4 GiB");
        head.put_slice(&self.0);
        head.put_u32(length);
        head.put_u32(checksum(length, content));
        out
    }

    /// The content of the frame at the beginning of `bytes`; `None` if it is cut off, damaged or of another format.
    pub fn content_of(self, bytes: &[u8]) -> Option<&[u8]> {
        let (mut head, rest) = bytes.strip_prefix(&self.0)?.split_at_checked(8)?;
        let length = head.get_u32();
        let content = rest.get(..length as usize)?;
        (head.get_u32() == checksum(length, content)).then_some(content)
    }

    /// Whether an intact frame begins anywhere in `bytes`. Behind a frame that is not intact, that tells damage
    /// from a torn end.
    pub fn is_in(self, bytes: &[u8]) -> bool {
        (0..bytes.len()).any(|at| self.content_of(&bytes[at..]).is_some())
    }
}

fn checksum(length: u32, content: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&length.to_be_bytes()), content)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT: Format = Format(*b"TEST");

    #[test]
    fn a_frame_has_these_bytes() {
        let checksum = crc32c::crc32c(b"\0\0\0\x02ab").to_be_bytes();
        assert_eq!(FORMAT.encode(b"ab"), [&b"TEST\0\0\0\x02"[..], &checksum, b"ab"].concat());
    }

    #[test]
    fn no_flip_and_no_cut_passes() {
        let frame = FORMAT.encode(b"content").to_vec();
        assert_eq!(FORMAT.content_of(&[&frame, &b"more"[..]].concat()), Some(&b"content"[..]));
        for bit in 0..8 * frame.len() {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!FORMAT.is_in(&flipped) && !FORMAT.is_in(&frame[..bit / 8]), "{bit}");
            assert!(FORMAT.is_in(&[flipped, frame.clone()].concat()), "{bit}");
        }
    }
}
