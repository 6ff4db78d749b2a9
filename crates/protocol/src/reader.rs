//! Reading Kafka's primitive types from a frame.

use std::borrow::Cow;

use bytes::Bytes;
use millrace_model::limits::{MAX_ARRAY_ELEMENTS, MAX_REQUEST_ELEMENTS, MAX_TAGGED_FIELDS};

use crate::DecodeError;

/// A cursor over bytes from a peer.
///
/// Every method either returns a value and moves on or returns an error; none panics, and none
/// allocates more than the bytes that are left.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    /// The frame the bytes lie in, so that records can share it instead of being copied.
    frame: Option<&'a Bytes>,
    /// In a request: how many more elements and tagged fields it may have.
    elements_left: Option<u32>,
}

/// Maximum length of a varint of 32 bits.
pub(crate) const VARINT_BYTES: u32 = 5;
/// Maximum length of a varint of 64 bits.
pub(crate) const VARLONG_BYTES: u32 = 10;

type Result<T> = std::result::Result<T, DecodeError>;

impl<'a> Reader<'a> {
    /// Reads `input` from its beginning.
    pub fn new(input: &'a [u8]) -> Reader<'a> {
        Reader { rest: input, frame: None, elements_left: None }
    }

    /// Reads `frame` from its beginning; [`crate::Records`] in it will share its memory.
    pub fn of_frame(frame: &'a Bytes) -> Reader<'a> {
        Reader { rest: frame, frame: Some(frame), elements_left: None }
    }

    /// Begins a message. All arrays and tagged fields of a request share one budget.
    pub(crate) fn begin_message(&mut self, is_request: bool) {
        self.elements_left = is_request.then_some(MAX_REQUEST_ELEMENTS);
    }

    /// How many elements and tagged fields the request that was read has; 0 for other messages.
    pub fn request_elements(&self) -> usize {
        self.elements_left.map_or(0, |left| (MAX_REQUEST_ELEMENTS - left) as usize)
    }

    /// How many bytes are left.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Takes all bytes that are left.
    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    /// Refuses bytes that are left.
    pub fn finish(&self) -> Result<()> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(DecodeError::TrailingBytes(left)),
        }
    }

    /// Takes `length` bytes.
    pub fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..length).ok_or(DecodeError::UnexpectedEnd)
    }

    /// Takes exactly `N` bytes.
    #[inline]
    pub fn array_of<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk::<N>().ok_or(DecodeError::UnexpectedEnd)?;
        self.rest = rest;
        Ok(*taken)
    }

    /// `int8`.
    #[inline]
    pub fn i8(&mut self) -> Result<i8> {
        self.array_of().map(i8::from_be_bytes)
    }

    /// `int16`.
    #[inline]
    pub fn i16(&mut self) -> Result<i16> {
        self.array_of().map(i16::from_be_bytes)
    }

    /// `int32`.
    #[inline]
    pub fn i32(&mut self) -> Result<i32> {
        self.array_of().map(i32::from_be_bytes)
    }

    /// `int64`.
    #[inline]
    pub fn i64(&mut self) -> Result<i64> {
        self.array_of().map(i64::from_be_bytes)
    }

    /// An unsigned varint of at most 32 bits.
    pub fn unsigned_varint(&mut self) -> Result<u32> {
        // Kafka drops the bits that do not fit, and refuses only a sixth byte.
        Ok(self.unsigned(VARINT_BYTES)? as u32)
    }

    /// A signed (zigzag) varint of at most 32 bits, as records use it.
    pub fn varint(&mut self) -> Result<i32> {
        Ok(unzigzag(self.unsigned_varint()?.into()) as i32)
    }

    /// A signed (zigzag) varint of at most 64 bits, as records use it.
    pub fn varlong(&mut self) -> Result<i64> {
        self.unsigned(VARLONG_BYTES).map(unzigzag)
    }

    #[inline]
    fn unsigned(&mut self, max_bytes: u32) -> Result<u64> {
        let mut value = 0;
        for place in 0..max_bytes {
            let [byte] = self.array_of()?;
            value |= u64::from(byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::InvalidVarint)
    }

    /// The length of a byte string or an array; `None` is null.
    fn length(&mut self, flex: bool) -> Result<Option<u32>> {
        Ok(if flex { self.unsigned_varint()?.checked_sub(1) } else { self.i32()?.try_into().ok() })
    }

    /// A text; `None` is null.
    pub fn text(&mut self, flex: bool) -> Result<Option<&'a str>> {
        let text = self.text_bytes(flex)?.map(std::str::from_utf8);
        text.transpose().map_err(|_| DecodeError::InvalidUtf8)
    }

    /// The client id of a request's header; `None` is null. Bytes that are not UTF-8 become U+FFFD,
    /// as in Java.
    pub fn client_id(&mut self) -> Result<Option<Cow<'a, str>>> {
        let mut id = self.text_bytes(false)?.map(String::from_utf8_lossy);
        // A replacement takes three bytes, and the id must still fit into the records of its group.
        if let Some(Cow::Owned(id)) = &mut id {
            id.truncate(id.floor_char_boundary(0x7fff));
        }
        Ok(id)
    }

    fn text_bytes(&mut self, flex: bool) -> Result<Option<&'a [u8]>> {
        // Kafka reads every negative length as null.
        let length = if flex { self.length(true)? } else { self.i16()?.try_into().ok() };
        match length {
            None => Ok(None),
            Some(length @ ..=0x7fff) => self.take(length as usize).map(Some),
            Some(length) => Err(DecodeError::TextTooLong(length)),
        }
    }

    /// A byte string, records among them; `None` is null.
    pub fn byte_string(&mut self, flex: bool) -> Result<Option<&'a [u8]>> {
        self.length(flex)?.map(|length| self.take(length as usize)).transpose()
    }

    /// The number of elements of an array; `None` is null. Each element takes at least
    /// `min_bytes`, so a number that cannot be true is refused before anything is reserved.
    pub fn count(&mut self, flex: bool, min_bytes: usize) -> Result<Option<usize>> {
        let count = self.length(flex)?;
        count.map(|count| self.check_count(count, min_bytes, MAX_ARRAY_ELEMENTS)).transpose()
    }

    fn check_count(&mut self, count: u32, min_bytes: usize, limit: u32) -> Result<usize> {
        if (count as usize).saturating_mul(min_bytes) > self.rest.len() {
            return Err(DecodeError::CountTooLarge(count));
        }
        if count > limit {
            return Err(DecodeError::CountAboveLimit { count, limit });
        }
        if let Some(left) = &mut self.elements_left {
            *left = left.checked_sub(count).ok_or(DecodeError::TooManyElements)?;
        }
        Ok(count as usize)
    }

    /// `part`, which was taken from this reader, as owned bytes: shared with the frame if
    /// there is one.
    pub fn share(&self, part: &'a [u8]) -> Bytes {
        match self.frame {
            Some(frame) if !part.is_empty() => frame.slice_ref(part),
            _ => Bytes::copy_from_slice(part),
        }
    }

    /// The number of tagged fields that follow (KIP-482).
    pub(crate) fn tagged_count(&mut self) -> Result<usize> {
        let count = self.unsigned_varint()?;
        // A tag and its size take a byte each.
        self.check_count(count, 2, MAX_TAGGED_FIELDS)
    }

    /// The next tag, and a reader of exactly that field. If the field is decoded,
    /// [`Reader::end_tagged_field`] must follow.
    pub(crate) fn tagged_field(&mut self) -> Result<(u32, Reader<'a>)> {
        let tag = self.unsigned_varint()?;
        let size = self.unsigned_varint()?;
        let rest = self.take(size as usize)?;
        Ok((tag, Reader { rest, ..*self }))
    }

    /// Refuses bytes that are left in `field`, and takes its elements from this reader's budget.
    pub(crate) fn end_tagged_field(&mut self, field: Reader<'a>) -> Result<()> {
        self.elements_left = field.elements_left;
        field.finish()
    }
}

/// The position of `part` in `frame`; `None` if it is not borrowed from `frame`.
///
/// Produce uses this to split its batches off the frame without copying them.
pub fn range_in(frame: &[u8], part: &[u8]) -> Option<std::ops::Range<usize>> {
    let start = part.as_ptr().addr().checked_sub(frame.as_ptr().addr())?;
    let end = start.checked_add(part.len())?;
    (end <= frame.len()).then_some(start..end)
}

/// Decodes a zigzag number: 0, 1, 2, 3 stand for 0, -1, 1, -2.
#[inline]
pub(crate) fn unzigzag(raw: u64) -> i64 {
    (raw >> 1).cast_signed() ^ -((raw & 1).cast_signed())
}
