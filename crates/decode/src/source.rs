//! What the parsers of all three formats are given.

use crate::error::SchemaError;
use crate::limits::MAX_SCHEMA_BYTES;

/// The text of a schema that another schema refers to, directly or through others.
#[derive(Clone, Copy, Debug)]
pub struct Referenced<'a> {
    /// The name of the type, the imported file, or the URL after `$ref`.
    pub name: &'a str,
    /// The text as the registry stores it.
    pub text: &'a str,
}

/// The size of a schema with its references, if it is within the limit.
pub fn total_bytes(text: &str, references: &[Referenced]) -> Result<usize, SchemaError> {
    match references.iter().fold(text.len(), |sum, other| sum + other.text.len()) {
        bytes @ ..=MAX_SCHEMA_BYTES => Ok(bytes),
        bytes => Err(SchemaError::too_large(format!(
            "the schema and its references have {bytes} bytes; {MAX_SCHEMA_BYTES} are allowed"
        ))),
    }
}

/// How closely a schema is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Checks {
    /// By all rules of its format, because it is new.
    Strict,
    /// As far as its use needs, because a registry has accepted it before.
    Forgiving,
}

/// How a record is written as JSON. Only Avro has two ways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// For people: a union is the value of its branch, bytes are Base64, and times are text.
    Plain,
    /// The JSON encoding of Avro's specification, which the REST proxy uses: a union is an object
    /// that names its branch, bytes are characters, and logical types have no effect.
    Standard,
}
