//! Integers and UUIDs. Their bytes do not say what they are; only their length gives a hint.

use crate::error::DecodeError;
use crate::notation;
use crate::output::{Decoded, Format};
use crate::plain::{is_text, text};

/// Shows a signed big-endian integer, as Java's Short, Integer and Long serializers write it.
///
/// # Errors
/// If there are not 2, 4 or 8 bytes.
pub fn integer(bytes: &[u8], max_bytes: usize) -> Result<Decoded, DecodeError> {
    let digits = matches!(bytes.len(), 2 | 4 | 8).then(|| notation::decimal(bytes, 0)).flatten();
    let digits = digits.ok_or(DecodeError::Bytes("an integer has 2, 4 or 8 bytes"))?;
    Ok(Decoded { format: Format::Integer, ..text(digits.as_bytes(), max_bytes) })
}

/// Shows a UUID of 16 bytes, or one that is text already, as Java's `UUIDSerializer` writes it.
///
/// # Errors
/// If the bytes are neither.
pub fn uuid(bytes: &[u8], max_bytes: usize) -> Result<Decoded, DecodeError> {
    let number = bytes.try_into().ok().map(u128::from_be_bytes).or_else(|| written_uuid(bytes));
    let number = number.ok_or(DecodeError::Bytes("a UUID has 16 bytes or 36 characters"))?;
    Ok(Decoded { format: Format::Uuid, ..text(notation::uuid(number).as_bytes(), max_bytes) })
}

/// The integer or UUID that bytes of this length could be, unless they are text.
pub fn possible_fixed(bytes: &[u8], max_bytes: usize) -> Option<Decoded> {
    let decoded = integer(bytes, max_bytes).or_else(|_| uuid(bytes, max_bytes));
    decoded.ok().filter(|_| !is_text(bytes))
}

/// Like [`possible_fixed`], for bytes that look the part: an integer whose first byte holds only its
/// sign, or a UUID with the variant and a usual version of RFC 9562. Floats and most hashes do not.
pub fn likely_fixed(bytes: &[u8], max_bytes: usize) -> Option<Decoded> {
    let is_likely = match bytes.len() {
        16 => matches!(bytes[6] >> 4, 1 | 3 | 4 | 5 | 7) && bytes[8] >> 6 == 0b10,
        2 | 4 | 8 => matches!(bytes[0], 0 | 0xff),
        _ => false,
    };
    is_likely.then(|| possible_fixed(bytes, max_bytes))?
}

fn written_uuid(bytes: &[u8]) -> Option<u128> {
    notation::read::uuid(str::from_utf8(<&[u8; 36]>::try_from(bytes).ok()?).ok()?)
}
