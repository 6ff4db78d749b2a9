//! The formats that have no schema: text, JSON and binary. Each text has at most `max_bytes`.

use serde::de::IgnoredAny;

use crate::error::DecodeError;
use crate::output::{Decoded, Format, Output};

/// Shows bytes as text. U+FFFD stands for invalid UTF-8.
pub fn text(bytes: &[u8], max_bytes: usize) -> Decoded {
    let mut output = Output::new(max_bytes);
    let outcome = output.push(&String::from_utf8_lossy(output.visible(bytes)));
    output.into_decoded(Format::Text, outcome.is_err())
}

/// Shows bytes as pairs of hexadecimal digits between spaces.
pub fn binary(bytes: &[u8], max_bytes: usize) -> Decoded {
    let mut output = Output::new(max_bytes);
    let outcome = bytes.iter().enumerate().try_for_each(|(index, byte)| {
        output.display(&format_args!("{}{byte:02x}", if index == 0 { "" } else { " " }))
    });
    output.into_decoded(Format::Binary, outcome.is_err())
}

/// Shows JSON as it is written, so that numbers keep their digits and members their order.
///
/// # Errors
/// If the bytes are not one JSON value.
pub fn json(bytes: &[u8], max_bytes: usize) -> Result<Decoded, DecodeError> {
    // serde_json skips a value without recursion.
    match str::from_utf8(bytes).map(serde_json::from_str) {
        Ok(Ok(IgnoredAny)) => Ok(Decoded { format: Format::Json, ..text(bytes, max_bytes) }),
        _ => Err(DecodeError::Bytes("they are not JSON")),
    }
}

/// Whether bytes are UTF-8 whose only control characters are those of lines, tabs and colours.
pub(crate) fn is_text(bytes: &[u8]) -> bool {
    let is_allowed = |byte: &u8| !byte.is_ascii_control() || b"\t\n\r\x1b".contains(byte);
    bytes.iter().all(is_allowed) && str::from_utf8(bytes).is_ok()
}
