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

/// How a record is written as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// For people, and for `consume` and `produce`. In Avro, a union names its branch only where that
    /// is in doubt, bytes are Base64, and times are text. Ambiguous JSON is refused.
    Plain,
    /// For the REST proxy. Avro has the JSON encoding of its specification: a union is an object
    /// that names its branch, bytes are characters, and logical types have no effect.
    Standard,
}

/// How a record is printed as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonStyle {
    /// The notation in which the JSON can be written back.
    pub notation: Notation,
    /// Protobuf follows its JSON mapping strictly: fields have their JSON names, and Confluent's
    /// `Decimal` is an ordinary message. The standard notation then also prints default values and
    /// omits unknown fields, as Confluent's REST proxy does.
    pub has_json_names: bool,
    /// In the plain notation, every Protobuf record names its message in `@type`.
    pub names_every_message: bool,
}

impl From<Notation> for JsonStyle {
    fn from(notation: Notation) -> JsonStyle {
        JsonStyle { notation, has_json_names: false, names_every_message: false }
    }
}
