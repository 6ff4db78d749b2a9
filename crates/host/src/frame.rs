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
        [&self.head(&[content])[..], content].concat().into()
    }

    /// The bytes that precede this content in its frame. The content stays in its `parts`, and is not copied.
    ///
    /// # Panics
    /// If the content has 4 GiB or more.
    pub fn head(self, parts: &[impl AsRef<[u8]>]) -> [u8; HEAD_BYTES] {
        let length: usize = parts.iter().map(|part| part.as_ref().len()).sum();
        let length = u32::try_from(length).expect("a frame has far less than 4 GiB");
        let mut head = [0; HEAD_BYTES];
        let mut rest = &mut head[..];
        rest.put_slice(&self.0);
        rest.put_u32(length);
        rest.put_u32(checksum(length, parts));
        head
    }

    /// The content of the frame at the beginning of `bytes`; `None` if it is cut off, damaged or of another format.
    pub fn content_of(self, bytes: &[u8]) -> Option<&[u8]> {
        let (mut head, rest) = bytes.strip_prefix(&self.0)?.split_at_checked(8)?;
        let length = head.get_u32();
        let content = rest.get(..length as usize)?;
        (head.get_u32() == checksum(length, &[content])).then_some(content)
    }

    /// Whether an intact frame begins anywhere in `bytes`. Behind a frame that is not intact, that tells damage
    /// from a torn end.
    pub fn is_in(self, bytes: &[u8]) -> bool {
        (0..bytes.len()).any(|at| self.content_of(&bytes[at..]).is_some())
    }
}

fn checksum(length: u32, parts: &[impl AsRef<[u8]>]) -> u32 {
    let of_length = crc32c::crc32c(&length.to_be_bytes());
    parts.iter().fold(of_length, |sum, part| crc32c::crc32c_append(sum, part.as_ref()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT: Format = Format(*b"TEST");

    #[test]
    fn a_frame_has_these_bytes() {
        let checksum = crc32c::crc32c(b"\0\0\0\x02ab").to_be_bytes();
        assert_eq!(FORMAT.encode(b"ab"), [&b"TEST\0\0\0\x02"[..], &checksum, b"ab"].concat());
        assert_eq!(FORMAT.head(&["a", "", "b"]), FORMAT.encode(b"ab")[..HEAD_BYTES]);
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
