//! Keys and values that the REST proxy's interface carries as JSON, and topics as the bytes of a schema.

use std::sync::Arc;

use bytes::Bytes;
use millrace_client::schemas::{RegisteredSchema, SchemaChoice, SchemaFailure, Schemas};
use millrace_decode::{Notation, SchemaType};

use super::call::Call;
use super::error::{Error, Result};

/// The interface's names of the formats with a schema.
pub const TYPES: [(&str, SchemaType); 3] = [
    ("AVRO", SchemaType::Avro),
    ("PROTOBUF", SchemaType::Protobuf),
    ("JSONSCHEMA", SchemaType::Json),
];

/// The interface's name of a format.
pub fn type_name(kind: SchemaType) -> &'static str {
    TYPES.iter().find(|(_, known)| *known == kind).map_or("", |(name, _)| name)
}

/// The registry with the rights of the caller.
pub fn registry(call: &Call) -> Schemas<'_> {
    let caller = call.caller.principal.as_str();
    Schemas { client: &call.session.client, cache: &call.state.schemas, caller }
}

/// The schema that a request names, which must be of `kind` if that is given.
pub async fn find(
    call: &Call,
    subject: &str,
    choice: SchemaChoice,
    kind: Option<SchemaType>,
) -> Result<Arc<RegisteredSchema>> {
    let schema = registry(call).find(subject, choice).await?;
    let found = schema.definition.kind();
    if kind.is_some_and(|kind| kind != found) {
        let message = format!("Schema {} is {}; use that format.", schema.id, type_name(found));
        return Err(Error::new(42205, message));
    }
    Ok(schema)
}

/// The bytes for `json`, which stands at `place` of the request. If `is_plain`, they lack the id of the schema.
pub async fn encode(
    schema: &RegisteredSchema,
    is_plain: bool,
    json: &[u8],
    place: &str,
) -> Result<Bytes> {
    // Defaults can make a short record much work, and other callers share this thread.
    tokio::task::consume_budget().await;
    let RegisteredSchema { id, definition, .. } = schema;
    let prefix = schema.prefix(None).map(|prefix| if is_plain { Vec::new() } else { prefix });
    let bytes = prefix.and_then(|prefix| definition.encode(&prefix, json, Notation::Standard));
    bytes
        .map(Bytes::from)
        .map_err(|why| Error::new(42203, format!("{place} does not fit schema {id}: {why}.")))
}

impl From<SchemaFailure> for Error {
    fn from(failure: SchemaFailure) -> Error {
        let message = format!("{failure}.");
        match failure {
            SchemaFailure::Client(error) => Error::from(*error),
            SchemaFailure::Refused { status: 403, .. } => Error::new(40301, message),
            SchemaFailure::Refused { status: status @ (409 | 413 | 429), .. } => {
                Error::new(status.into(), message)
            }
            SchemaFailure::Refused { status: 500.., .. } => {
                Error { proxy_code: 50003, ..Error::new(503, message) }
            }
            SchemaFailure::Refused { .. } | SchemaFailure::Unusable(_) => {
                Error::new(42205, message)
            }
            SchemaFailure::Misfit(_) => Error::new(42203, message),
        }
    }
}
