//! Finds the bytes that a serializer may have written for a key, which a person gives as text.
//!
//! The text is the JSON that `millrace consume --decode` prints, and a string may lack its quotes. Each version of the
//! subject `TOPIC-key` gives other bytes, because they begin with the id of their schema.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_decode::{Misfit, Notation, SchemaType};
use millrace_model::set_of;
use serde_json::Value;

use super::{LATEST_LIFETIME, RecordPart, RegisteredSchema, SchemaChoice, SchemaFailure, Schemas};
use crate::error::ClientError;
use crate::registry::path_segment;

/// The most versions of a subject with which a key is encoded.
const MAX_VERSIONS: usize = 1_000;

/// How long a look-up waits for the registry. Keys without a schema must be found while it is down.
const LOOK_UP_PATIENCE: Duration = Duration::from_secs(5);

/// A key as a serializer writes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EncodedKey {
    /// The key of the record.
    pub bytes: Bytes,
    /// The bytes lack the id of their schema, so they stand for the key only in a record that has it in a header.
    pub needs_header: bool,
}

/// All versions of the subject of a topic's keys, also the deleted ones. A topic without that subject has none.
#[derive(Debug, Default)]
pub struct KeySchemas(Vec<Arc<RegisteredSchema>>);

impl KeySchemas {
    /// Whether the topic has no such subject.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The key `text` in each version that it fits.
    pub fn encode(&self, text: &str) -> Vec<EncodedKey> {
        Vec::from_iter(set_of(self.0.iter().flat_map(|schema| encode_text(schema, text))))
    }

    /// Why the key `text` has several meanings, if it has them in any version.
    pub fn ambiguity(&self, text: &str) -> Option<Misfit> {
        let quoted = Value::from(text).to_string();
        let mut misfits = self.0.iter().filter(|schema| encode_text(schema, text).is_empty());
        misfits.find_map(|schema| ambiguity(schema, text).or_else(|| ambiguity(schema, &quoted)))
    }

    /// The versions that the key `text` does not fit.
    pub fn misfit_versions(&self, text: &str) -> Vec<u32> {
        let misfits = self.0.iter().filter(|schema| encode_text(schema, text).is_empty());
        misfits.map(|schema| schema.version).collect()
    }
}

impl Schemas<'_> {
    /// Fetches the schemas of a topic's keys.
    ///
    /// # Errors
    /// If the brokers have a registry, and it refuses the caller or does not answer.
    pub async fn of_keys(&self, topic: &str) -> Result<KeySchemas, SchemaFailure> {
        let subject = RecordPart::Key.subject(topic);
        let mut schemas = Vec::new();
        for version in self.versions(&subject).await? {
            match self.find(&subject, SchemaChoice::AnyVersion(version)).await {
                Ok(schema) => schemas.push(schema),
                // It was removed for good since the list was made.
                Err(SchemaFailure::Refused { status: 404, .. }) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(KeySchemas(schemas))
    }

    /// Like [`Schemas::of_keys`], for a look-up. After an error, the caller searches for the text's own bytes, and
    /// reports the error only if that finds nothing.
    ///
    /// # Errors
    /// Also if the registry is slow.
    pub async fn of_keys_soon(&self, topic: &str) -> Result<KeySchemas, SchemaFailure> {
        let fetched = tokio::time::timeout(LOOK_UP_PATIENCE, Box::pin(self.of_keys(topic))).await;
        fetched.unwrap_or_else(|_| {
            let message = "the schema registry does not answer".to_owned();
            Err(SchemaFailure::Refused { status: 500, message })
        })
    }

    async fn versions(&self, subject: &str) -> Result<Vec<u32>, SchemaFailure> {
        let clock = &self.client.host().clock;
        let question = (self.caller.to_owned(), subject.to_owned());
        let cached = self.cache.versions.lock().get(&question).cloned();
        if let Some((_, versions)) = cached.filter(|(expiry, _)| clock.now() < *expiry) {
            return Ok(versions);
        }
        let path = format!("/subjects/{}/versions?deleted=true", path_segment(subject));
        let versions: Vec<u32> = match self.client.read_registry(&path).await {
            Ok(list) => serde_json::from_value(list).unwrap_or_default(),
            // With 503, the topic `_schemas` belongs to another registry.
            Err(SchemaFailure::Refused { status: 404 | 503, .. }) => Vec::new(),
            Err(SchemaFailure::Client(error))
                if matches!(*error, ClientError::NeedsMillrace { .. }) =>
            {
                Vec::new()
            }
            Err(failure) => return Err(failure),
        };
        if versions.len() > MAX_VERSIONS {
            let message = format!("the subject {subject} has more than {MAX_VERSIONS} versions");
            return Err(SchemaFailure::Refused { status: 422, message });
        }
        // The cache holds two copies of a key.
        let bytes = 2 * (question.0.len() + question.1.len()) + size_of_val(versions.as_slice());
        let entry = (clock.now() + LATEST_LIFETIME, versions.clone());
        self.cache.versions.lock().insert(question, entry, bytes);
        Ok(versions)
    }
}

/// Like [`encode`], for a text that may be a string without its quotes.
fn encode_text(schema: &RegisteredSchema, text: &str) -> Vec<EncodedKey> {
    let keys = encode(schema, text);
    // The key 5 of a union of int, long and string is one of the numbers, and never the string "5".
    if keys.is_empty() && ambiguity(schema, text).is_none() {
        encode(schema, &Value::from(text).to_string())
    } else {
        keys
    }
}

/// The error for `json` if it fits several branches of a union.
fn ambiguity(schema: &RegisteredSchema, json: &str) -> Option<Misfit> {
    let encoded =
        schema.definition.encode(&schema.prefix(None).ok()?, json.as_bytes(), Notation::Plain);
    encoded.err().filter(Misfit::is_ambiguous)
}

/// All ways in which serializers write `json` with this schema; none if it does not fit.
fn encode(schema: &RegisteredSchema, json: &str) -> Vec<EncodedKey> {
    let definition = &schema.definition;
    let mut messages = Vec::from_iter(definition.message_names().into_iter().map(Some));
    if messages.is_empty() {
        messages.push(None);
    }
    let mut keys = Vec::new();
    for prefix in messages.into_iter().filter_map(|message| schema.prefix(message).ok()) {
        let Ok(whole) = definition.encode(&prefix, json.as_bytes(), Notation::Plain) else {
            continue;
        };
        // The text may name another Protobuf message.
        let Some(body) = whole.strip_prefix(prefix.as_slice()) else { continue };
        let mut bodies = vec![body.to_vec()];
        if definition.kind() == SchemaType::Json {
            bodies.push(as_python_writes(&String::from_utf8_lossy(&bodies[0])).into_bytes());
        }
        for body in bodies {
            let bytes = Bytes::from([prefix.as_slice(), body.as_slice()].concat());
            keys.push(EncodedKey { bytes, needs_header: false });
            // An empty key is what many producers send in place of none.
            if !body.is_empty() {
                keys.push(EncodedKey { bytes: body.into(), needs_header: true });
            }
        }
    }
    keys
}

/// Compact JSON as `json.dumps` writes it: with a space after each comma and colon, and in ASCII.
fn as_python_writes(compact: &str) -> String {
    let mut text = String::new();
    let mut is_in_string = false;
    let mut is_escaped = false;
    for char in compact.chars() {
        if char.is_ascii() {
            text.push(char);
        } else {
            for unit in char.encode_utf16(&mut [0; 2]) {
                write!(text, "\\u{unit:04x}").expect("a string takes any text");
            }
        }
        is_in_string ^= char == '"' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
        if !is_in_string && matches!(char, ',' | ':') {
            text.push(' ');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::as_python_writes;

    #[test]
    fn python_puts_spaces_only_outside_of_strings() {
        let written = as_python_writes(r#"{"a:\"b,":[1,2],"c\\":"é😀"}"#);
        assert_eq!(written, r#"{"a:\"b,": [1, 2], "c\\": "\u00e9\ud83d\ude00"}"#);
    }
}
