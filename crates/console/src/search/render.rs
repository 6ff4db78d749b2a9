//! Turns keys, values and headers into text, to compare them and to show them.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_client::schemas::EncodedKey;
use millrace_decode::coordinator::Coordinator;
use millrace_decode::limits::MAX_OUTPUT_BYTES;
use millrace_decode::{self as decode, DecodeError, Decoded, Format, SchemaId};
use millrace_model::Principal;
use millrace_protocol::batch::Record;
use serde_json::{Value, json};

use super::query::{Content, Message, Path, Query};
use crate::limits::{MAX_READ_HEADERS, MAX_SCHEMA_LOOKUPS, MAX_SHOWN_HEADERS, MAX_WARNINGS};
use crate::registry::{Fetched, Lookup, Registry};

/// What a shown key, value or header counts besides its text.
const PART_OVERHEAD_BYTES: usize = 128;

/// How bytes are to be read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum View {
    /// Bytes are read as records of an internal topic, by their schema if they name one, or else
    /// by their look.
    Auto,
    Text,
    Json,
    Hex,
    /// Without a schema.
    Protobuf,
    Integer,
    Uuid,
}

/// Which records a search wants, and how it shows them.
pub struct Filter {
    /// The whole key, as it is or as it is shown.
    pub key: Option<String>,
    /// What serializers make of `key` with the schemas of the topic's keys.
    pub encoded_keys: Vec<EncodedKey>,
    /// A part of the key, the value or a header, in lower case.
    pub text: Option<String>,
    pub query: Option<Query>,
    /// The fields that each record is shown with.
    pub columns: Vec<Path>,
    pub key_view: View,
    pub value_view: View,
    /// The most text of a key, of a value, of all headers, and of all columns.
    pub shown_bytes: usize,
    pub topic: String,
    pub registry: Arc<Registry>,
    /// See [`Lookup::viewer`].
    pub viewer: Option<Principal>,
}

/// The key or the value of a record.
#[derive(Clone, Copy)]
struct Part<'a> {
    bytes: &'a [u8],
    view: View,
    role: Role<'a>,
    /// The value of the header that names the field's schema.
    schema_header: Option<&'a [u8]>,
}

#[derive(Clone, Copy)]
enum Role<'a> {
    Key,
    /// In an internal topic, the key names the type of the value.
    Value {
        key: &'a [u8],
    },
}

/// What came up while records were read.
#[derive(Default)]
pub struct Notes {
    /// Schemas that the registry's cache lacks.
    pub missing_schemas: BTreeSet<Lookup>,
    pub warnings: BTreeSet<String>,
    pub shown_bytes: usize,
}

impl Notes {
    /// Tells the person why something may be missing.
    pub fn warn(&mut self, warning: String) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.insert(warning);
        }
    }
}

impl Filter {
    /// Whether the search wants a record.
    pub(super) fn passes(&self, record: &Record<'_>, notes: &mut Notes) -> bool {
        self.key.as_ref().is_none_or(|key| self.has_key(record, key, notes))
            && self.text.as_ref().is_none_or(|text| self.has_text(record, text, notes))
            && self.query.as_ref().is_none_or(|query| query.matches(&self.message(record, notes)))
    }

    fn has_key(&self, record: &Record<'_>, key: &str, notes: &mut Notes) -> bool {
        let bytes = record.key.filter(|_| self.key_view == View::Auto);
        let fixed = bytes.and_then(|bytes| decode::possible_fixed(bytes, MAX_OUTPUT_BYTES));
        let is_encoding = |encoded: &EncodedKey| {
            bytes == Some(encoded.bytes.as_ref())
                && (!encoded.needs_header || last_header(record, b"__key_schema_id").is_some())
        };
        fixed.is_some_and(|fixed| fixed.text.eq_ignore_ascii_case(key))
            || self.encoded_keys.iter().any(is_encoding)
            || self.any_text(self.key_of(record), notes, &|text| text == key)
    }

    fn has_text(&self, record: &Record<'_>, part: &str, notes: &mut Notes) -> bool {
        let contains = |text: &str| text.to_lowercase().contains(part);
        let headers = record.headers().flat_map(|header| [Some(header.key), header.value]);
        self.any_text(self.key_of(record), notes, &contains)
            || self.any_text(self.value_of(record), notes, &contains)
            || headers.flatten().any(|bytes| contains(&String::from_utf8_lossy(bytes)))
    }

    /// A record as a query sees it.
    fn message<'a>(&self, record: &Record<'a>, notes: &mut Notes) -> Message<'a> {
        let count = record.headers().count();
        if count > MAX_READ_HEADERS {
            notes.warn(format!(
                "Only the first {MAX_READ_HEADERS} headers of a record are searched."
            ));
        }
        let share = MAX_OUTPUT_BYTES / count.clamp(1, MAX_READ_HEADERS);
        let headers = record.headers().take(MAX_READ_HEADERS).map(|header| {
            let value = header.value.map(|bytes| Content::new(bytes, guess(bytes, share)));
            (String::from_utf8_lossy(header.key), value)
        });
        let mut content = |part: Part<'a>| Content::new(part.bytes, self.decode_whole(part, notes));
        let message = Message {
            key: self.key_of(record).map(&mut content),
            value: self.value_of(record).map(&mut content),
            headers: headers.collect(),
        };
        if message.lacks_fields() {
            notes.warn(format!(
                "Fields after the first {} MiB of a record are left out.",
                MAX_OUTPUT_BYTES >> 20
            ));
        }
        message
    }

    fn key_of<'a>(&self, record: &Record<'a>) -> Option<Part<'a>> {
        let schema_header = last_header(record, b"__key_schema_id");
        Some(Part { bytes: record.key?, view: self.key_view, role: Role::Key, schema_header })
    }

    fn value_of<'a>(&self, record: &Record<'a>) -> Option<Part<'a>> {
        let schema_header = last_header(record, b"__value_schema_id");
        let role = Role::Value { key: record.key.unwrap_or_default() };
        Some(Part { bytes: record.value?, view: self.value_view, role, schema_header })
    }

    /// Whether `test` holds for the bytes as they are, or as they are shown. Bytes that are only
    /// guessed to be an integer or a UUID count as hex too.
    fn any_text(
        &self,
        part: Option<Part<'_>>,
        notes: &mut Notes,
        test: &dyn Fn(&str) -> bool,
    ) -> bool {
        let Some(part @ Part { bytes, view, .. }) = part else { return false };
        if test(&String::from_utf8_lossy(bytes)) {
            return true;
        }
        let decoded = self.decode_whole(part, notes);
        (decoded.text.as_bytes() != bytes && test(&decoded.text))
            || (is_guessed(view, &decoded) && test(&decode::binary(bytes, MAX_OUTPUT_BYTES).text))
    }

    /// The text in which a search looks.
    fn decode_whole(&self, part: Part<'_>, notes: &mut Notes) -> Decoded {
        let (decoded, problem) = self.decode(part, MAX_OUTPUT_BYTES, notes);
        if let Some(problem) =
            problem.filter(|_| part.view == View::Auto && notes.warnings.is_empty())
        {
            notes.warn(format!("Some records were searched without their schema: {problem}."));
        }
        decoded
    }

    /// The JSON of each column, or null if the record lacks the field.
    fn cells(&self, record: &Record<'_>, notes: &mut Notes) -> Vec<Option<String>> {
        if self.columns.is_empty() {
            return Vec::new();
        }
        let message = self.message(record, notes);
        let share = self.shown_bytes / self.columns.len();
        let cells = Vec::from_iter(self.columns.iter().map(|path| path.cell(&message, share)));
        notes.shown_bytes += cells.iter().flatten().map(String::len).sum::<usize>();
        cells
    }

    /// A record as the API shows it.
    pub(super) fn show(&self, partition: i32, record: &Record<'_>, notes: &mut Notes) -> Value {
        let count = record.headers().count();
        let offset = record.offset;
        if count > MAX_SHOWN_HEADERS {
            notes.warn(format!(
                "Offset {offset} of partition {partition} shows {MAX_SHOWN_HEADERS} of {count} headers."
            ));
        }
        let share = self.shown_bytes / count.clamp(1, MAX_SHOWN_HEADERS);
        let headers = Value::from_iter(record.headers().take(MAX_SHOWN_HEADERS).map(|header| {
            let key = decode::text(header.key, share).text;
            notes.shown_bytes += key.len() + PART_OVERHEAD_BYTES;
            let value =
                header.value.map(|bytes| show_part(bytes, View::Auto, guess(bytes, share), notes));
            json!({"key": key, "value": value})
        }));
        let cells = self.cells(record, notes);
        let mut show = |part: Part<'_>| {
            let (decoded, problem) = self.decode(part, self.shown_bytes, notes);
            // These formats have no schema, but may begin with the same bytes as a schema's id.
            let has_schema =
                !matches!(decoded.format, Format::Integer | Format::Uuid | Format::Internal);
            let mut shown = show_part(part.bytes, part.view, decoded, notes);
            shown["schema_id"] =
                match SchemaId::of(part.schema_header, part.bytes).filter(|_| has_schema) {
                    Some(SchemaId::Number(number)) => number.into(),
                    guid => guid.map(|guid| guid.to_string()).into(),
                };
            shown["problem"] = problem.into();
            shown
        };
        json!({
            "partition": partition,
            "offset": offset.to_string(),
            "timestamp": record.timestamp.get().to_string(),
            "key": self.key_of(record).map(&mut show),
            "value": self.value_of(record).map(&mut show),
            "headers": headers,
            "fields": cells,
        })
    }

    /// A cached schema. One that is not cached is noted, so that the search fetches it.
    fn schema(&self, lookup: Lookup, notes: &mut Notes) -> Fetched {
        self.registry.cached(&lookup).unwrap_or_else(|| {
            if notes.missing_schemas.len() < MAX_SCHEMA_LOOKUPS {
                notes.missing_schemas.insert(lookup);
            }
            Err(format!("one request fetches at most {MAX_SCHEMA_LOOKUPS} schemas"))
        })
    }

    /// The text of some bytes. If the view does not fit them, a guess and the reason.
    fn decode(
        &self,
        Part { bytes, view, role, schema_header }: Part<'_>,
        max_bytes: usize,
        notes: &mut Notes,
    ) -> (Decoded, Option<String>) {
        let reason = |error: DecodeError| error.to_string();
        let ending = if matches!(role, Role::Key) { "key" } else { "value" };
        let lookup = |id| Lookup {
            id,
            subject: format!("{}-{ending}", self.topic),
            viewer: self.viewer.clone(),
        };
        let lookup = SchemaId::of(schema_header, bytes).map(lookup);
        let decoded = match (view, lookup) {
            (View::Text, _) => Ok(decode::text(bytes, max_bytes)),
            (View::Hex, _) => Ok(decode::binary(bytes, max_bytes)),
            (View::Json, _) => decode::json(bytes, max_bytes).map_err(reason),
            (View::Protobuf, _) => decode::raw_protobuf(bytes, max_bytes).map_err(reason),
            (View::Integer, _) => decode::integer(bytes, max_bytes).map_err(reason),
            (View::Uuid, _) => decode::uuid(bytes, max_bytes).map_err(reason),
            (View::Auto, _) if let Some(owner) = Coordinator::of_topic(&self.topic) => match role {
                Role::Key => owner.show_key(bytes, max_bytes).map_err(reason),
                Role::Value { key } => owner.show_value(key, bytes, max_bytes).map_err(reason),
            },
            (View::Auto, None) => Ok(guess(bytes, max_bytes)),
            (View::Auto, Some(lookup)) => {
                let decoded = self.schema(lookup, notes).and_then(|schema| match schema {
                    Some(schema) => {
                        schema.decode_with_header(schema_header, bytes, max_bytes).map_err(reason)
                    }
                    None => Ok(guess(bytes, max_bytes)),
                });
                // A long integer begins like the id of a schema.
                let is_integer = !self.registry.is_external() && bytes.len() == size_of::<i64>();
                decoded
                    .or_else(|why| if is_integer { Ok(guess(bytes, max_bytes)) } else { Err(why) })
            }
        };
        match decoded {
            Ok(decoded) => (decoded, None),
            Err(problem) => (decode::guess(bytes, max_bytes), Some(problem)),
        }
    }
}

fn last_header<'a>(record: &Record<'a>, name: &[u8]) -> Option<&'a [u8]> {
    record.headers().filter(|header| header.key == name).last()?.value
}

/// Shows bytes by their look. Only bytes that would else be hex become an integer or a UUID.
fn guess(bytes: &[u8], max_bytes: usize) -> Decoded {
    let decoded = decode::guess(bytes, max_bytes);
    let fixed = decode::likely_fixed(bytes, max_bytes).filter(|_| decoded.format == Format::Binary);
    fixed.unwrap_or(decoded)
}

/// Whether bytes are shown as an integer or a UUID although the person has not chosen that.
fn is_guessed(view: View, decoded: &Decoded) -> bool {
    view == View::Auto && matches!(decoded.format, Format::Integer | Format::Uuid)
}

fn show_part(bytes: &[u8], view: View, decoded: Decoded, notes: &mut Notes) -> Value {
    let hex = is_guessed(view, &decoded).then(|| decode::binary(bytes, MAX_OUTPUT_BYTES).text);
    notes.shown_bytes += decoded.text.len() + PART_OVERHEAD_BYTES;
    json!({
        "format": if decoded.format == Format::Binary { "hex" } else { decoded.format.name() },
        "text": decoded.text,
        "size": bytes.len(),
        "truncated": decoded.truncated,
        "guessed_from": hex,
    })
}
