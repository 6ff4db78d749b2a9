//! Turns keys and values of records into text: JSON, Avro, Protobuf, integers, UUIDs, and the
//! records of internal topics.
//!
//! [`guess`] needs only the bytes. If they name a schema ([`SchemaId`]), the caller fetches it from
//! the registry into [`Sources`], and decodes with the compiled [`Schema`].
//!
//! A [`Definition`] is a schema as the registry needs it: checked, in a normal form, and compared with
//! other versions. It also validates records, and writes them from JSON.
//!
//! This code runs in the broker, on bytes and schemas that clients chose. **No decoder builds a tree
//! of values**: each writes its text as it reads, and stops when the text is full. Depth and sizes
//! have [`limits`]. That is why Avro, and the linking and decoding of Protobuf, are our own code:
//! libraries trust their schemas, and a small schema can cost them exponential time or the stack.
//! The exception is [`coordinator`], which reads small records by Kafka's own schemas.

mod avro;
pub mod coordinator;
mod definition;
mod document;
mod error;
mod fixed;
mod input;
mod json_schema;
mod key_value;
pub mod limits;
mod notation;
mod output;
mod plain;
mod protobuf;
mod registry;
mod source;
mod steps;
#[cfg(test)]
mod tests;

pub use definition::{Definition, SchemaType};
pub use error::{DecodeError, Misfit, SchemaError};
pub use fixed::{integer, likely_fixed, possible_fixed, uuid};
pub use key_value::{KeyFields, KeyValue};
pub use output::{Decoded, Format};
pub use plain::{binary, json, text};
pub use protobuf::without_edition;
pub use registry::{Reference, Schema, SchemaId, Sources, encrypts, raw_protobuf, schema_id};
pub use source::{JsonStyle, Notation, Referenced};

/// Shows bytes as the first that fits: a JSON object or array, text, Protobuf without a schema,
/// binary. The text has at most `max_bytes`.
pub fn guess(bytes: &[u8], max_bytes: usize) -> Decoded {
    if matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..])
        && let Ok(decoded) = json(bytes, max_bytes)
    {
        return decoded;
    }
    if protobuf::may_be_message(bytes)
        && let Ok(decoded) = protobuf::decode_raw(bytes, max_bytes)
    {
        return decoded;
    }
    if plain::is_text(bytes) { text(bytes, max_bytes) } else { binary(bytes, max_bytes) }
}
