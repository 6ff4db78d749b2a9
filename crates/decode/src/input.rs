//! Reads the numbers and lengths that Avro and Protobuf have in common.

use crate::error::{DecodeResult, Stop};

const ENDED: Stop = Stop::Invalid("they end inside a value");

/// The bytes that are not read yet.
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn take(&mut self, length: u64) -> DecodeResult<&'a [u8]> {
        let length = usize::try_from(length).map_err(|_| ENDED)?;
        self.0.split_off(..length).ok_or(ENDED)
    }

    pub fn array<const N: usize>(&mut self) -> DecodeResult<[u8; N]> {
        self.take(N as u64)?.try_into().map_err(|_| ENDED)
    }

    pub fn varint(&mut self) -> DecodeResult<u64> {
        let number = prost::encoding::decode_varint(&mut self.0);
        number.map_err(|_| Stop::Invalid("a number is incomplete or too long"))
    }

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
