//! The answers and the wire format of Confluent's schema registry.
//!
//! A record begins with a zero and the schema's id in four bytes. In Protobuf, the indexes of the
//! message within its file follow. Or a header of the record has all this, with a one and the
//! schema's GUID in place of zero and id.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;

use crate::error::DecodeError;
use crate::limits::{MAX_ANSWER_BYTES, MAX_REFERENCES};
use crate::output::{Decoded, Output};
use crate::source::{Notation, Referenced, total_bytes};
use crate::{avro, notation, plain, protobuf};

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// Unique within one context of the registry.
    Number(u32),
    /// Unique everywhere.
    Guid(u128),
}

impl SchemaId {
    /// The schema of a key or value. `header` is the value of the record's last `__key_schema_id` or
    /// `__value_schema_id`, which wins over the beginning of the bytes.
    pub fn of(header: Option<&[u8]>, bytes: &[u8]) -> Option<SchemaId> {
        let named = header.and_then(split_record_header).map(|(id, _)| id);
        named.or_else(|| schema_id(bytes).map(SchemaId::Number))
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(number) => write!(f, "{number}"),
            SchemaId::Guid(guid) => f.write_str(&notation::uuid(*guid)),
        }
    }
}

/// Another schema whose types a schema uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Reference {
    /// The name of the type or the imported file.
    pub name: String,
    /// The referenced schema's subject in the registry. It may have any character, so a URL must
    /// encode it.
    pub subject: String,
    /// The referenced schema's version under its subject.
    pub version: i32,
}

/// A schema and its references, while the caller fetches them.
#[derive(Debug)]
pub struct Sources {
    pub(crate) kind: String,
    pub(crate) text: String,
    /// `None` until a reference is fetched.
    references: BTreeMap<Reference, Option<String>>,
    answer_bytes: usize,
}

/// A schema that is ready to decode records.
pub struct Schema {
    types: Types,
    source_bytes: usize,
}

enum Types {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    schema: String,
    subject: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

/// Whether the `ruleSet` of a schema tells serializers to encrypt fields, or the whole value.
pub fn encrypts(rule_set: &serde_json::Value) -> bool {
    let lists = ["domainRules", "encodingRules"].map(|name| rule_set[name].as_array());
    lists.into_iter().flatten().flatten().any(|rule| {
        let kind = rule["type"].as_str().unwrap_or_default().to_ascii_uppercase();
        kind.starts_with("ENCRYPT") && rule["disabled"] != true
    })
}

/// The id of the schema, if the bytes begin like a record of the registry.
pub fn schema_id(bytes: &[u8]) -> Option<u32> {
    split_header(bytes).map(|(id, _)| id)
}

/// Shows Protobuf without a schema, with the numbers of fields as their names. Skips the registry's
/// header if there is one.
///
/// # Errors
/// If the bytes are no Protobuf message.
pub fn raw_protobuf(bytes: &[u8], max_bytes: usize) -> Result<Decoded, DecodeError> {
    let message = split_header(bytes).and_then(|(_, rest)| protobuf::skip_indexes(rest));
    protobuf::decode_raw(message.unwrap_or(bytes), max_bytes)
}

pub(crate) fn split_header(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = i32::from_be_bytes(*id);
    (id > 0).then_some((id.cast_unsigned(), rest))
}

pub(crate) fn split_record_header(header: &[u8]) -> Option<(SchemaId, &[u8])> {
    match header.strip_prefix(&[1]).and_then(<[u8]>::split_first_chunk) {
        Some((guid, rest)) => Some((SchemaId::Guid(u128::from_be_bytes(*guid)), rest)),
        None => split_header(header).map(|(id, rest)| (SchemaId::Number(id), rest)),
    }
}

impl Sources {
    /// Begins with the body of `GET /schemas/ids/{id}`.
    ///
    /// # Errors
    /// If that is no schema, or exceeds a limit.
    pub fn new(answer: &[u8]) -> Result<Sources, DecodeError> {
        let mut sources = Sources::with_all_references(answer)?;
        // JSON is shown without its schema.
        if sources.kind == "JSON" {
            sources.references.clear();
        }
        Ok(sources)
    }

    /// Like [`Sources::new`], but a JSON Schema needs its references too.
    ///
    /// # Errors
    /// As [`Sources::new`].
    pub fn with_all_references(answer: &[u8]) -> Result<Sources, DecodeError> {
        let Response { schema, subject, schema_type, references } = parse_response(answer, 0)?;
        let mut sources = Sources {
            kind: schema_type.unwrap_or_else(|| "AVRO".to_owned()),
            text: schema,
            references: BTreeMap::new(),
            answer_bytes: answer.len(),
        };
        sources.require(subject.as_deref(), references)?;
        Ok(sources)
    }

    /// The next reference to fetch. Each is named once, also if references form a circle.
    pub fn missing(&self) -> Option<Reference> {
        let missing = self.references.iter().find(|(_, text)| text.is_none());
        missing.map(|(reference, _)| reference.clone())
    }

    /// Adds the body of `GET /subjects/{subject}/versions/{version}`.
    ///
    /// # Errors
    /// If that is no schema, or the references become too many or too large.
    pub fn add(&mut self, reference: Reference, answer: &[u8]) -> Result<(), DecodeError> {
        let Response { schema, references, .. } = parse_response(answer, self.answer_bytes)?;
        self.answer_bytes += answer.len();
        let subject = reference.subject.clone();
        self.references.insert(reference, Some(schema));
        self.require(Some(&subject), references)
    }

    /// Parses the schema and its references.
    ///
    /// # Errors
    /// If one of them is invalid, or exceeds a limit.
    pub fn compile(&self) -> Result<Schema, DecodeError> {
        let references = self.referenced();
        total_bytes(&self.text, &references)?;
        let types = match self.kind.as_str() {
            "AVRO" => Types::Avro(avro::Schema::parse(&self.text, &references)?),
            "PROTOBUF" => Types::Protobuf(protobuf::Schema::parse(&self.text, &references)?),
            "JSON" => Types::Json,
            _ => return Err(self.unknown_kind()),
        };
        Ok(Schema { types, source_bytes: self.answer_bytes })
    }

    pub(crate) fn unknown_kind(&self) -> DecodeError {
        DecodeError::schema(format!("its type {} is unknown", self.kind))
    }

    pub(crate) fn referenced(&self) -> Vec<Referenced<'_>> {
        let all = self.references.iter();
        all.filter_map(|(key, text)| Some(Referenced { name: &key.name, text: text.as_ref()? }))
            .collect()
    }

    /// A subject in a context is `:.CONTEXT:NAME`. A reference that names none is in its parent's.
    fn require(
        &mut self,
        parent: Option<&str>,
        references: Option<Vec<Reference>>,
    ) -> Result<(), DecodeError> {
        let context = parent.and_then(|parent| parent.strip_prefix(":.")?.split_once(':'));
        for mut reference in references.into_iter().flatten() {
            if let Some((context, _)) = context.filter(|_| !reference.subject.starts_with(":.")) {
                reference.subject = format!(":.{context}:{}", reference.subject);
            }
            self.references.entry(reference).or_default();
            if self.references.len() > MAX_REFERENCES {
                return Err(DecodeError::schema(format!(
                    "it has over {MAX_REFERENCES} references"
                )));
            }
        }
        Ok(())
    }
}

fn parse_response(answer: &[u8], earlier_bytes: usize) -> Result<Response, DecodeError> {
    if earlier_bytes + answer.len() > MAX_ANSWER_BYTES {
        return Err(DecodeError::schema(format!("it has over {MAX_ANSWER_BYTES} bytes")));
    }
    serde_json::from_slice(answer)
        .map_err(|why| DecodeError::schema(format!("the registry's answer is invalid: {why}")))
}

impl Schema {
    /// Shows a key or value, which begins with the registry's header, as JSON of at most
    /// `max_bytes`. Bytes beyond a truncated text are not checked.
    ///
    /// # Errors
    /// If the bytes do not fit the schema, or exceed a limit.
    pub fn decode(&self, bytes: &[u8], max_bytes: usize) -> Result<Decoded, DecodeError> {
        let (_, body) = split_header(bytes).ok_or(DecodeError::Bytes("they name no schema"))?;
        match &self.types {
            Types::Avro(schema) => {
                avro::decode(schema, body, Notation::Plain, Output::new(max_bytes))
            }
            Types::Protobuf(schema) => protobuf::decode(schema, body, max_bytes),
            Types::Json => plain::json(body, max_bytes),
        }
    }

    /// Like [`Schema::decode`], for a record that may name its schema in `header`, see
    /// [`SchemaId::of`].
    ///
    /// # Errors
    /// As [`Schema::decode`].
    pub fn decode_with_header(
        &self,
        header: Option<&[u8]>,
        bytes: &[u8],
        max_bytes: usize,
    ) -> Result<Decoded, DecodeError> {
        let Some((_, indexes)) = header.and_then(split_record_header) else {
            return self.decode(bytes, max_bytes);
        };
        match &self.types {
            Types::Avro(schema) => {
                avro::decode(schema, bytes, Notation::Plain, Output::new(max_bytes))
            }
            Types::Protobuf(schema) => protobuf::decode_apart(schema, indexes, bytes, max_bytes),
            Types::Json => plain::json(bytes, max_bytes),
        }
    }

    /// The size of the answers that the schema was made from, as its weight in a cache.
    pub fn source_bytes(&self) -> usize {
        self.source_bytes
    }
}
