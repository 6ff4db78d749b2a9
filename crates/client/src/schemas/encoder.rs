//! Turns the JSON that a person has written into the bytes that a serializer would write.

use std::sync::Arc;

use bytes::Bytes;
use millrace_decode::{Misfit, Notation};

use super::RegisteredSchema;

/// Writes keys or values with one schema of the registry.
pub struct JsonEncoder {
    schema: Arc<RegisteredSchema>,
    prefix: Vec<u8>,
}

impl JsonEncoder {
    /// For Protobuf, `message` names the message to write. The default is the first of the file.
    ///
    /// # Errors
    /// As [`RegisteredSchema::prefix`].
    pub fn new(
        schema: Arc<RegisteredSchema>,
        message: Option<&str>,
    ) -> Result<JsonEncoder, Misfit> {
        Ok(JsonEncoder { prefix: schema.prefix(message)?, schema })
    }

    /// The same encoder. If `is_plain`, it leaves out the id of the schema, which must be a JSON Schema.
    #[must_use]
    pub fn plain_if(self, is_plain: bool) -> JsonEncoder {
        if is_plain { JsonEncoder { prefix: Vec::new(), ..self } } else { self }
    }

    /// The bytes for a JSON text, beginning with the id of the schema.
    ///
    /// # Errors
    /// If the text does not fit. The caller puts a noun before the message, as in "the value does not fit ...".
    pub fn encode(&self, json: &[u8]) -> Result<Bytes, Misfit> {
        let RegisteredSchema { subject, version, definition, .. } = &*self.schema;
        let encoded = definition.encode(&self.prefix, json, Notation::Plain);
        encoded
            .map(Bytes::from)
            .map_err(|why| Misfit(format!("does not fit version {version} of {subject}: {why}")))
    }
}
