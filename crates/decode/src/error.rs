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

/// Why a registry refuses a schema. The text says what is wrong, and where.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The text is no schema of its format.
    #[error("{0}")]
    Invalid(String),
    /// The schema exceeds a limit of size, depth or steps.
    #[error("{0}")]
    TooLarge(String),
}

impl SchemaError {
    pub(crate) fn invalid(why: impl Display) -> SchemaError {
        SchemaError::Invalid(shortened(&why.to_string()))
    }

    pub(crate) fn too_large(why: impl Display) -> SchemaError {
        SchemaError::TooLarge(shortened(&why.to_string()))
    }

    /// The same error, found in the reference `name`. The schema itself has the empty name.
    pub(crate) fn within(mut self, name: &str) -> SchemaError {
        let (SchemaError::Invalid(why) | SchemaError::TooLarge(why)) = &mut self;
        if !name.is_empty() {
            *why = format!("in the reference {}: {why}", shortened(name));
        }
        self
    }
}

impl From<SchemaError> for DecodeError {
    fn from(error: SchemaError) -> DecodeError {
        DecodeError::schema(error)
    }
}

/// Why a key or value does not fit its schema, with the path of the part that does not.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Misfit(pub String);

const AMBIGUOUS: &str = "the value is ambiguous: ";

impl Misfit {
    pub(crate) fn at(path: &str, why: &str) -> Misfit {
        let path = if path.is_empty() { "/" } else { path };
        Misfit(format!("at {}: {}", shortened(path), shortened(why)))
    }

    /// The JSON at `path` has several meanings.
    pub(crate) fn ambiguous(path: &str, why: &str) -> Misfit {
        Misfit::at(path, &format!("{AMBIGUOUS}{why}"))
    }

    /// Whether the JSON was refused because it fits the schema in several ways.
    pub fn is_ambiguous(&self) -> bool {
        self.0.contains(AMBIGUOUS)
    }

    /// The end of a walk over bytes. `fields` were open then, the innermost first.
    pub(crate) fn of_bytes(fields: &[&str], stop: Stop) -> Misfit {
        let path = fields.iter().rev().map(|name| format!("/{}", shortened(name)));
        let why = match stop {
            Stop::Full => "they are too many",
            Stop::Invalid(why) => why,
        };
        Misfit::at(&String::from_iter(path), &format!("the bytes are wrong: {why}"))
    }
}

/// The text without its middle, if it is too long for an error.
pub fn shortened(text: &str) -> String {
    if text.len() <= MAX_ERROR_BYTES {
        return text.to_owned();
    }
    let head = text.floor_char_boundary(MAX_ERROR_BYTES / 2);
    let tail = text.ceil_char_boundary(text.len() - MAX_ERROR_BYTES / 2);
    format!("{}...{}", &text[..head], &text[tail..])
}
