//! Finds the bytes that a serializer may have written for a key, which a person gives as text.
//!
//! The text is the JSON that `millrace consume --decode` prints, and a string may lack its quotes. Each version of the
//! subject `TOPIC-key` gives other bytes, because they begin with the id of their schema.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_decode::{Definition, JsonStyle, KeyFields, KeyValue, Misfit, Notation, SchemaType};
use millrace_host::Mutex;
use millrace_model::set_of;
use serde_json::Value;

use super::{LATEST_LIFETIME, RecordPart, RegisteredSchema, SchemaChoice, SchemaFailure, Schemas};
use crate::error::ClientError;
use crate::registry::path_segment;

/// The most versions of a subject with which a key is encoded.
const MAX_VERSIONS: usize = 1_000;

/// The work of one check whether two versions of a Protobuf schema store their fields alike.
const COMPATIBILITY_STEPS: u64 = 100_000;

/// How keys are printed to be compared. Messages of different types are different keys.
pub(super) const COMPARED: JsonStyle =
    JsonStyle { notation: Notation::Plain, has_json_names: false, names_every_message: true };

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
pub struct KeySchemas {
    /// The newest first.
    pub(super) versions: Vec<Arc<RegisteredSchema>>,
    pub(super) fields: KeyFields,
    /// Whether two Protobuf schemas, by their ids, store their fields alike.
    compatible: Mutex<BTreeMap<(u32, u32), bool>>,
}

/// A key in one version of its schema.
pub(super) struct VersionedKey<'a> {
    schema: &'a RegisteredSchema,
    message: Option<&'a str>,
    /// The bytes after the id of the schema and the indexes of the message.
    body: Vec<u8>,
    /// The JSON without the fields that other versions may lack.
    shortened: String,
    pub(super) value: KeyValue,
}

impl KeySchemas {
    pub(super) fn new(versions: Vec<Arc<RegisteredSchema>>) -> KeySchemas {
        let definitions = Vec::from_iter(versions.iter().map(|one| &one.definition));
        let fields = Definition::key_fields(&definitions);
        KeySchemas { versions, fields, compatible: Mutex::default() }
    }

    /// Whether the topic has no such subject.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    /// The key `text` in each version that can hold its value.
    pub fn encode(&self, text: &str) -> Vec<EncodedKey> {
        let mut keys = Vec::new();
        let mut newest = BTreeMap::new();
        for schema in &self.versions {
            for message in messages(schema) {
                let key = self.read(schema, message, text).or_else(|| {
                    let newest =
                        newest.entry(message).or_insert_with(|| self.newest(message, text));
                    self.convert(newest.as_ref()?, schema)
                });
                keys.extend(key.iter().flat_map(|key| self.serialized(key)));
            }
        }
        Vec::from_iter(set_of(keys))
    }

    /// Why the key `text` has several meanings, if it has them in any version.
    pub fn ambiguity(&self, text: &str) -> Option<Misfit> {
        self.versions.iter().find_map(|schema| {
            let prefix = schema.prefix(None).ok()?;
            encode_text(schema, &prefix, text).err().filter(Misfit::is_ambiguous)
        })
    }

    /// The key `text` in the newest version that it fits.
    pub(super) fn newest<'a>(
        &'a self,
        message: Option<&'a str>,
        text: &str,
    ) -> Option<VersionedKey<'a>> {
        let has_messages =
            |schema: &RegisteredSchema| schema.definition.kind() == SchemaType::Protobuf;
        let mut versions =
            self.versions.iter().filter(|one| has_messages(one) == message.is_some());
        versions.find_map(|schema| self.read(schema, message, text))
    }

    /// The key `text` in one version; `None` if it does not fit.
    pub(super) fn read<'a>(
        &self,
        schema: &'a RegisteredSchema,
        message: Option<&'a str>,
        text: &str,
    ) -> Option<VersionedKey<'a>> {
        let prefix = schema.prefix(message).ok()?;
        let (whole, given) = encode_text(schema, &prefix, text).ok()?;
        // The text may name another Protobuf message.
        let body = whole.strip_prefix(prefix.as_slice())?.to_vec();
        let mut shortened = schema.definition.to_json(None, &whole, COMPARED).ok()?;
        if message.is_none() {
            shortened = self.fields.shortened(&shortened, &given).ok()?;
        }
        let value = self.fields.value(&shortened).ok()?;
        Some(VersionedKey { schema, message, body, shortened, value })
    }

    /// The same key in another version; `None` if that cannot hold it.
    pub(super) fn convert<'a>(
        &self,
        key: &VersionedKey<'a>,
        schema: &'a RegisteredSchema,
    ) -> Option<VersionedKey<'a>> {
        if key.message.is_none() {
            return self
                .read(schema, None, &key.shortened)
                .filter(|other| other.value == key.value);
        }
        // Protobuf identifies fields by their numbers, so the bytes stay when a field is renamed.
        let prefix =
            schema.prefix(key.message).ok().filter(|_| self.is_compatible(key.schema, schema))?;
        let whole = [prefix.as_slice(), key.body.as_slice()].concat();
        let shortened = schema.definition.to_json(None, &whole, COMPARED).ok()?;
        let value = self.fields.value(&shortened).ok()?;
        Some(VersionedKey {
            schema,
            message: key.message,
            body: key.body.clone(),
            shortened,
            value,
        })
    }

    fn is_compatible(&self, one: &RegisteredSchema, other: &RegisteredSchema) -> bool {
        let reads = |reader: &RegisteredSchema, writer: &RegisteredSchema| {
            let mut steps = COMPATIBILITY_STEPS;
            let reasons = reader.definition.cannot_read(&writer.definition, false, &mut steps);
            reasons.is_ok_and(|reasons| reasons.is_empty())
        };
        let mut known = self.compatible.lock();
        *known.entry((one.id, other.id)).or_insert_with(|| reads(one, other) || reads(other, one))
    }

    /// All ways in which the usual serializers write a key.
    fn serialized(&self, key: &VersionedKey) -> Vec<EncodedKey> {
        let definition = &key.schema.definition;
        let Ok(prefix) = key.schema.prefix(key.message) else { return Vec::new() };
        let with_prefix = |body: &[u8]| Bytes::from([prefix.as_slice(), body].concat());
        // The encoder may have filled in a default that a newer version has changed.
        let printed = definition.to_json(None, &with_prefix(&key.body), COMPARED);
        if printed.and_then(|json| self.fields.value(&json)).as_ref() != Ok(&key.value) {
            return Vec::new();
        }
        let mut bodies = vec![key.body.clone()];
        if definition.kind() == SchemaType::Json {
            bodies.push(key.shortened.clone().into_bytes());
            let spaced =
                |body: &Vec<u8>| as_python_writes(&String::from_utf8_lossy(body)).into_bytes();
            bodies.extend(Vec::from_iter(bodies.iter().map(spaced)));
        }
        let mut keys = Vec::new();
        for body in bodies {
            keys.push(EncodedKey { bytes: with_prefix(&body), needs_header: false });
            // An empty key is what many producers send in place of none.
            if !body.is_empty() {
                keys.push(EncodedKey { bytes: body.into(), needs_header: true });
            }
        }
        keys
    }
}

impl Schemas<'_> {
    /// Fetches the schemas of a topic's keys.
    ///
    /// # Errors
    /// If the brokers have a registry, and it refuses the caller or does not answer.
    pub async fn of_keys(&self, topic: &str) -> Result<KeySchemas, SchemaFailure> {
        self.all_versions(&RecordPart::Key.subject(topic)).await.map(KeySchemas::new)
    }

    /// All versions of a subject, the newest first.
    pub(super) async fn all_versions(
        &self,
        subject: &str,
    ) -> Result<Vec<Arc<RegisteredSchema>>, SchemaFailure> {
        let mut schemas = Vec::new();
        for version in self.versions(subject).await?.into_iter().rev() {
            match self.find(subject, SchemaChoice::AnyVersion(version)).await {
                Ok(schema) => schemas.push(schema),
                // It was removed for good since the list was made.
                Err(SchemaFailure::Refused { status: 404, .. }) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(schemas)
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
        let versions: Vec<u32> = match super::ask(self.asked(), "GET", &path, "").await {
            Ok(list) => serde_json::from_slice(&list).unwrap_or_default(),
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

/// The top-level messages of a Protobuf schema, or one `None` for another schema.
fn messages(schema: &RegisteredSchema) -> Vec<Option<&str>> {
    match schema.definition.message_names() {
        names if names.is_empty() => vec![None],
        names => names.into_iter().map(Some).collect(),
    }
}

/// Encodes a text that may be a string without its quotes. Also returns the JSON that was encoded.
fn encode_text(
    schema: &RegisteredSchema,
    prefix: &[u8],
    text: &str,
) -> Result<(Vec<u8>, String), Misfit> {
    let encode = |json: String| {
        Ok((schema.definition.encode(prefix, json.as_bytes(), Notation::Plain)?, json))
    };
    encode(text.to_owned()).or_else(|why: Misfit| {
        // The key 5 of a union of int, long and string is one of the numbers, and never the string "5".
        if why.is_ambiguous() { Err(why) } else { encode(Value::from(text).to_string()) }
    })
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
