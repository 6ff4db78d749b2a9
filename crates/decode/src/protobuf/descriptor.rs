//! Converts between syntax trees and file descriptors, which the clients for Python and Go send.

mod confluent;
mod option;
mod read;
mod write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::WireType;

use self::read::View;
pub use self::write::{Layout, write};
use super::built_in;
use super::schema::Schema;
use super::tree::File;
use super::wire::FieldOccurrence;
use crate::error::SchemaError;
use crate::limits::MAX_PROTO_FILE_BYTES;
use crate::notation::read::base64;

/// The field of a descriptor with lines and comments.
const LOCATIONS: u32 = 9;
/// The field of a descriptor that is empty, `proto2`, `proto3` or [`EDITIONS`].
const SYNTAX: u32 = 12;
/// The field of a descriptor with the number of its edition.
const EDITION: u32 = 14;
const EDITIONS: &str = "editions";

/// The bytes of a text that is Base64, which no `.proto` file with a statement is.
pub fn in_base64(text: &str) -> Option<Vec<u8>> {
    base64(&text.trim().replace(['\r', '\n'], ""))
}

/// If `text` is the descriptor of a Protobuf edition in Base64, the same descriptor as proto2.
/// Releases before 0.6.0 stored it so, and their ids must still be found.
pub fn without_edition(text: &str) -> Option<String> {
    let mut bytes = in_base64(text)?;
    if View::of(&bytes).ok()?.text(SYNTAX) != EDITIONS {
        return None;
    }
    // The last value of a field holds.
    let wire_type = WireType::LengthDelimited;
    FieldOccurrence { number: SYNTAX, wire_type, ..FieldOccurrence::DEFAULT }.write(&mut bytes);
    Some(STANDARD.encode(bytes))
}

/// Reads a client's descriptor with the options that Confluent's registry keeps.
pub fn read_as_confluent(bytes: &[u8]) -> Result<File, SchemaError> {
    let mut file = read(bytes, &built_in::SCHEMA)?;
    confluent::keep_known_options(&mut file);
    Ok(file)
}

/// Reads a client's descriptor with the options that `schema` declares.
pub fn read(bytes: &[u8], schema: &Schema) -> Result<File, SchemaError> {
    let fields = View::of(bytes)?.0;
    // No version of descriptors has other fields, but a word may be Base64 by chance.
    if fields.iter().any(|field| field.number > 15 && field.wire_type != WireType::LengthDelimited)
    {
        return Err(no_descriptor());
    }
    let locations = fields.iter().filter(|field| field.number == LOCATIONS);
    if bytes.len() - locations.map(|field| field.bytes.len()).sum::<usize>()
        > 2 * MAX_PROTO_FILE_BYTES
    {
        let why = format!("the descriptor has over {} bytes", 2 * MAX_PROTO_FILE_BYTES);
        return Err(SchemaError::too_large(why));
    }
    read_unlimited(bytes, schema)
}

/// Reads a descriptor that [`write`] has made.
pub fn read_unlimited(bytes: &[u8], schema: &Schema) -> Result<File, SchemaError> {
    read::file(&View::of(bytes)?, schema)
}

fn no_descriptor() -> SchemaError {
    SchemaError::invalid("the text is neither a .proto file nor a file's descriptor in Base64")
}
