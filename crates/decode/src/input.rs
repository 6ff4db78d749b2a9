//! Reads the numbers and lengths that Avro and Protobuf have in common.

use crate::error::{DecodeResult, Stop};

const ENDED: Stop = Stop::Invalid("they end inside a value");

/// The bytes that are not read yet.
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    #[inline]
    pub fn take(&mut self, length: u64) -> DecodeResult<&'a [u8]> {
        let length = usize::try_from(length).map_err(|_| ENDED)?;
        self.0.split_off(..length).ok_or(ENDED)
    }

    pub fn array<const N: usize>(&mut self) -> DecodeResult<[u8; N]> {
        self.take(N as u64)?.try_into().map_err(|_| ENDED)
    }

    #[inline]
    pub fn varint(&mut self) -> DecodeResult<u64> {
        if let [byte @ ..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok((*byte).into());
        }
        self.long_varint()
    }

    #[inline(never)]
    fn long_varint(&mut self) -> DecodeResult<u64> {
        let number = prost::encoding::decode_varint(&mut self.0);
        number.map_err(|_| Stop::Invalid("a number is incomplete or too long"))
    }

    #[inline]
    pub fn signed(&mut self) -> DecodeResult<i64> {
        self.varint().map(zigzag)
    }

    /// The one of `choices` whose index follows as a signed number.
    pub fn choice<'c, T>(&mut self, choices: &'c [T]) -> DecodeResult<&'c T> {
        let chosen = usize::try_from(self.signed()?).ok().and_then(|index| choices.get(index));
        chosen.ok_or(Stop::Invalid("an index is not in the schema"))
    }
}

/// The number whose sign is in the lowest bit of `bits`.
pub fn zigzag(bits: u64) -> i64 {
    (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()
}

/// Appends what [`Input::signed`] reads.
pub fn write_signed(number: i64, bytes: &mut Vec<u8>) {
    prost::encoding::encode_varint(to_zigzag(number), bytes);
}

/// The bits that [`zigzag`] reads as `number`.
pub fn to_zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

/// Fails with `why` unless the bytes are valid.
#[inline]
pub fn require(is_valid: bool, why: &'static str) -> DecodeResult {
    if is_valid { Ok(()) } else { Err(Stop::Invalid(why)) }
}

/// Checks the bytes of a string. Most are ASCII, which is the quicker test.
#[inline]
pub fn utf8(bytes: &[u8]) -> DecodeResult {
    require(bytes.is_ascii() || str::from_utf8(bytes).is_ok(), "a string is not UTF-8")
}
