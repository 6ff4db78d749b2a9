//! Turns keys, values and headers into text, to compare them and to show them.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_decode::limits::MAX_OUTPUT_BYTES;
use millrace_decode::{self as decode, DecodeError, Decoded, Format, SchemaId};
use millrace_protocol::batch::Record;
use serde_json::{Value, json};

use crate::limits::{MAX_SCHEMA_LOOKUPS, MAX_SHOWN_HEADERS, MAX_WARNINGS};
use crate::registry::{Lookup, Registry};

/// What a shown key, value or header counts besides its text.
const PART_OVERHEAD_BYTES: usize = 128;

/// How bytes are to be read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum View {
    /// Bytes are read by their schema if they name one, else by their look.
    Auto,
    Text,
    Json,
    Hex,
    /// Without a schema.
    Protobuf,
}

/// Which records a search wants, and how it shows them.
pub struct Filter {
    /// The whole key, as it is or as it is shown.
    pub key: Option<String>,
    /// A part of the key, the value or a header, in lower case.
    pub text: Option<String>,
    pub key_view: View,
    pub value_view: View,
    /// The most text of a key, of a value, and of all headers.
    pub shown_bytes: usize,
    pub topic: String,
    pub registry: Option<Arc<Registry>>,
}

/// The key or the value of a record.
#[derive(Clone, Copy)]
struct Part<'a> {
    bytes: &'a [u8],
    view: View,
    /// The end of the field's subject in the registry.
    role: &'static str,
    /// The value of the header that names the field's schema.
    schema_header: Option<&'a [u8]>,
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
        if let Some(key) = &self.key
            && !self.any_text(self.key_of(record), notes, &|text| text == key)
        {
            return false;
        }
        let Some(part) = &self.text else { return true };
        let contains = |text: &str| text.to_lowercase().contains(part);
        let headers = record.headers().flat_map(|header| [Some(header.key), header.value]);
        self.any_text(self.key_of(record), notes, &contains)
            || self.any_text(self.value_of(record), notes, &contains)
            || headers.flatten().any(|bytes| contains(&String::from_utf8_lossy(bytes)))
    }

    fn key_of<'a>(&self, record: &Record<'a>) -> Option<Part<'a>> {
        let schema_header = last_header(record, b"__key_schema_id");
        Some(Part { bytes: record.key?, view: self.key_view, role: "key", schema_header })
    }

    fn value_of<'a>(&self, record: &Record<'a>) -> Option<Part<'a>> {
        let schema_header = last_header(record, b"__value_schema_id");
        Some(Part { bytes: record.value?, view: self.value_view, role: "value", schema_header })
    }

    /// Whether `test` holds for the bytes as they are, or as they are shown.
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
        let (decoded, problem) = self.decode(part, MAX_OUTPUT_BYTES, notes);
        if let Some(problem) = problem.filter(|_| view == View::Auto && notes.warnings.is_empty()) {
            notes.warn(format!("Some records were searched without their schema: {problem}."));
        }
        decoded.text.as_bytes() != bytes && test(&decoded.text)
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
                header.value.map(|bytes| show_part(bytes, decode::guess(bytes, share), notes));
            json!({"key": key, "value": value})
        }));
        let mut show = |part: Part<'_>| {
            let (decoded, problem) = self.decode(part, self.shown_bytes, notes);
            let mut shown = show_part(part.bytes, decoded, notes);
            shown["schema_id"] = match SchemaId::of(part.schema_header, part.bytes) {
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
        let lookup = |id| Lookup { id, subject: format!("{}-{role}", self.topic) };
        let lookup = SchemaId::of(schema_header, bytes).map(lookup);
        let decoded = match (view, self.registry.as_ref().zip(lookup)) {
            (View::Text, _) => Ok(decode::text(bytes, max_bytes)),
            (View::Hex, _) => Ok(decode::binary(bytes, max_bytes)),
            (View::Json, _) => decode::json(bytes, max_bytes).map_err(reason),
            (View::Protobuf, _) => decode::raw_protobuf(bytes, max_bytes).map_err(reason),
            (View::Auto, None) => Ok(decode::guess(bytes, max_bytes)),
            (View::Auto, Some((registry, lookup))) => match registry.cached(&lookup) {
                Some(schema) => schema.and_then(|schema| {
                    schema.decode_with_header(schema_header, bytes, max_bytes).map_err(reason)
                }),
                None => {
                    if notes.missing_schemas.len() < MAX_SCHEMA_LOOKUPS {
                        notes.missing_schemas.insert(lookup);
                    }
                    Err(format!("one request fetches at most {MAX_SCHEMA_LOOKUPS} schemas"))
                }
            },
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

fn show_part(bytes: &[u8], decoded: Decoded, notes: &mut Notes) -> Value {
    notes.shown_bytes += decoded.text.len() + PART_OVERHEAD_BYTES;
    json!({
        "format": if decoded.format == Format::Binary { "hex" } else { decoded.format.name() },
        "text": decoded.text,
        "size": bytes.len(),
        "truncated": decoded.truncated,
    })
}
