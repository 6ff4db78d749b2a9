//! Errors of encoding and decoding.

use millrace_model::limits::MAX_REQUEST_ELEMENTS;

/// Why bytes are not a valid message.
///
/// The errors carry no position, because the broker only closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A value is longer than the remaining bytes.
    #[error("the input ends before the value does")]
    UnexpectedEnd,
    /// The schema has no such version.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The schema's name.
        message: &'static str,
        /// The version asked for.
        version: i16,
    },
    /// Null, where this version does not allow it.
    #[error("null where a value must be")]
    UnexpectedNull,
    /// A text that is longer than Kafka's protocol allows.
    #[error("a text of {0} bytes, where {limit} are allowed", limit = i16::MAX)]
    TextTooLong(u32),
    /// More elements than the bytes that are left could hold.
    #[error("{0} elements in too few bytes")]
    CountTooLarge(u32),
    /// More elements or tagged fields than a message may have in one place.
    #[error("{count} elements, where {limit} are allowed")]
    CountAboveLimit {
        /// The number on the wire.
        count: u32,
        /// The largest number allowed.
        limit: u32,
    },
    /// More elements and tagged fields than a whole request may have.
    #[error("more than {MAX_REQUEST_ELEMENTS} elements in all arrays together")]
    TooManyElements,
    /// A text that is not UTF-8.
    #[error("a text that is not UTF-8")]
    InvalidUtf8,
    /// A variable-length number with too many bytes.
    #[error("a variable-length number that does not end")]
    InvalidVarint,
    /// A value that leaves bytes unread where it had to use all of them.
    #[error("{0} bytes behind the value")]
    TrailingBytes(usize),
}

/// Values that a version cannot carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The schema has no such version.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The schema's name.
        message: &'static str,
        /// The version asked for.
        version: i16,
    },
    /// A field that must not be dropped is set, and this version has no place for it.
    #[error("{field} of {structure} cannot be written in version {version}")]
    FieldNotInVersion {
        /// The Rust path of the struct.
        structure: &'static str,
        /// The schema's name of the field.
        field: &'static str,
        /// The version asked for.
        version: i16,
    },
    /// Null, where this version does not allow it.
    #[error("{field} of {structure} cannot be null in version {version}")]
    NullNotInVersion {
        /// The Rust path of the struct.
        structure: &'static str,
        /// The schema's name of the field.
        field: &'static str,
        /// The version asked for.
        version: i16,
    },
    /// A text, a byte string or an array is too long for the format.
    #[error("a length of {0} cannot be written")]
    TooLong(usize),
}

/// An error of a step that both decodes and encodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input could not be read.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The values could not be written.
    #[error(transparent)]
    Encode(#[from] EncodeError),
}
