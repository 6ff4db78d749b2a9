//! Why bytes cannot be shown.

use std::fmt::Display;

use crate::limits::{MAX_DEPTH, MAX_ERROR_BYTES};

/// Why a schema or a record cannot be read. The same input always fails alike.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The registry's answer is no valid schema, or exceeds a limit.
    #[error("cannot use the schema: {0}")]
    Schema(String),
    /// The bytes do not fit the format or the schema, or exceed a limit.
    #[error("cannot decode the bytes: {0}")]
    Bytes(&'static str),
}

impl DecodeError {
    pub(crate) fn schema(why: impl Display) -> DecodeError {
        let why = why.to_string();
        DecodeError::Schema(why[..why.floor_char_boundary(MAX_ERROR_BYTES)].to_owned())
    }
}

/// Why a decoder ends early.
#[derive(Clone, Copy, Debug)]
pub enum Stop {
    /// The text has reached its limit.
    Full,
    /// The reason of a [`DecodeError::Bytes`].
    Invalid(&'static str),
}

/// The result of one step of a decoder.
pub type DecodeResult<T = ()> = Result<T, Stop>;

/// The depth of the values inside a value at `depth`.
pub fn deeper(depth: usize) -> DecodeResult<usize> {
    if depth < MAX_DEPTH { Ok(depth + 1) } else { Err(Stop::Invalid("values nest too deeply")) }
}
