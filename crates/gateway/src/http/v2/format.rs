//! How keys and values stand in the interface's JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_client::ConsumerRecord;
use millrace_client::schemas::{RecordPart, Schemas};
use millrace_decode::{JsonStyle, SchemaType};
use serde_json::value::{RawValue, to_raw_value};

use crate::http::compact::{REPEATED_MEMBER, Role, compact};
use crate::http::error::Error;
use crate::http::fields::from_base64;
use crate::http::limits::MAX_PAGE_BYTES;

/// An embedded format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A record's bytes are the text of any JSON value.
    Json,
    /// A record's bytes are a string in base64.
    Binary,
    /// A record's bytes follow a schema of the registry, and stand as JSON.
    Schema(SchemaType),
}

impl Format {
    /// The default is first.
    pub const ALL: [Format; 5] = [
        Format::Binary,
        Format::Json,
        Format::Schema(SchemaType::Avro),
        Format::Schema(SchemaType::Protobuf),
        Format::Schema(SchemaType::Json),
    ];
    /// The names of [`Format::ALL`].
    pub const NAMES: [&str; 5] = ["binary", "json", "avro", "protobuf", "jsonschema"];

    /// The media type of messages with records in this format.
    pub fn media_type(self) -> &'static str {
        match self {
            Format::Json => "application/vnd.kafka.json.v2+json",
            Format::Binary => "application/vnd.kafka.binary.v2+json",
            Format::Schema(SchemaType::Avro) => "application/vnd.kafka.avro.v2+json",
            Format::Schema(SchemaType::Protobuf) => "application/vnd.kafka.protobuf.v2+json",
            Format::Schema(SchemaType::Json) => "application/vnd.kafka.jsonschema.v2+json",
        }
    }

    /// The media type of an answer in this format; `None` if the header `Accept` names only other formats.
    pub fn accepted_type(self, accepted: &str) -> Option<&'static str> {
        let older = match self {
            Format::Json => "application/vnd.kafka.json.v1+json",
            Format::Binary => "application/vnd.kafka.binary.v1+json",
            Format::Schema(SchemaType::Avro) => "application/vnd.kafka.avro.v1+json",
            Format::Schema(_) => self.media_type(),
        };
        let names_format =
            Format::NAMES.iter().any(|name| accepted.contains(&format!("kafka.{name}.")));
        [self.media_type(), older].into_iter().find(|own| !names_format || accepted.contains(own))
    }

    /// The format of a request's records. Types that name no format mean `binary`.
    pub fn of_media_type(media_type: &str) -> Option<Format> {
        match media_type {
            "application/vnd.kafka.json.v2+json" | "application/vnd.kafka.json.v1+json" => {
                Some(Format::Json)
            }
            "application/vnd.kafka.binary.v2+json"
            | "application/vnd.kafka.v2+json"
            | "application/vnd.kafka.binary.v1+json"
            | "application/vnd.kafka.v1+json"
            | "application/vnd.kafka+json"
            | "application/json"
            | "application/octet-stream" => Some(Format::Binary),
            "application/vnd.kafka.avro.v1+json" => Some(Format::Schema(SchemaType::Avro)),
            _ => Format::ALL.into_iter().find(|format| format.media_type() == media_type),
        }
    }

    /// The bytes of a key or value, or what is wrong with it. With a schema they are still JSON.
    pub fn decode(self, part: &RawValue, role: Role) -> Result<Bytes, &'static str> {
        match self {
            Format::Schema(_) => Ok(Bytes::copy_from_slice(part.get().as_bytes())),
            Format::Json => compact(part, role).map(Bytes::from).ok_or(REPEATED_MEMBER),
            Format::Binary => {
                let text = serde_json::from_str::<String>(part.get()).ok();
                text.and_then(|text| from_base64(&text)).ok_or("is no base64 string")
            }
        }
    }

    /// A fetched record without the headers that its answer does not need.
    pub fn trimmed(self, record: ConsumerRecord) -> ConsumerRecord {
        let mut headers = Vec::new();
        if let Format::Schema(_) = self {
            headers.extend(
                RecordPart::BOTH.iter().filter_map(|part| part.schema_header(&record)).cloned(),
            );
        }
        ConsumerRecord { headers, ..record }
    }

    /// The records before the first that this format cannot carry (GATE-17). In a format with
    /// schemas their keys and values become JSON, and they end when that fills a page.
    ///
    /// # Errors
    /// If it cannot carry the very first.
    pub async fn readable(
        self,
        schemas: &Schemas<'_>,
        style: JsonStyle,
        records: &[ConsumerRecord],
    ) -> Result<Vec<ConsumerRecord>, Error> {
        let mut readable = Vec::new();
        let mut json_bytes = 0;
        for record in records {
            match self.carried(schemas, style, record, &mut json_bytes).await {
                Ok(record) => readable.push(record),
                Err(error) if readable.is_empty() => return Err(error),
                Err(_) => break,
            }
            if json_bytes >= MAX_PAGE_BYTES {
                break;
            }
        }
        Ok(readable)
    }

    async fn carried(
        self,
        schemas: &Schemas<'_>,
        style: JsonStyle,
        record: &ConsumerRecord,
        json_bytes: &mut usize,
    ) -> Result<ConsumerRecord, Error> {
        let unreadable = |why: &str| {
            let ConsumerRecord { topic, partition, offset, .. } = record;
            let message = format!(
                "The key or value at offset {offset} of {topic}-{partition} {why}; read it in the \
                 format binary, or seek past it."
            );
            Error::new(40601, message)
        };
        let mut carried = record.clone();
        for (part, bytes) in
            RecordPart::BOTH.into_iter().zip([&mut carried.key, &mut carried.value])
        {
            let json = match self {
                Format::Binary => continue,
                Format::Json => Ok(None),
                Format::Schema(_) => schemas.to_json(record, part, style).await,
            };
            match json {
                Ok(Some(json)) => *json_bytes += bytes.insert(json.into()).len(),
                Ok(None) if bytes.as_ref().is_none_or(|text| str::from_utf8(text).is_ok()) => {}
                Ok(None) => return Err(unreadable("is not UTF-8")),
                Err(why) if why.is_of_record() => {
                    return Err(unreadable(&format!("cannot be decoded ({why})")));
                }
                Err(failure) => return Err(failure.into()),
            }
        }
        Ok(carried)
    }

    /// A key or value of a readable record. In the format `json`, text that is no JSON becomes a string.
    pub fn encode(self, bytes: &[u8]) -> Box<RawValue> {
        let text = match self {
            Format::Json | Format::Schema(_) => match serde_json::from_slice(bytes) {
                Ok(json) => return json,
                Err(_) => String::from_utf8_lossy(bytes).into_owned(),
            },
            Format::Binary => BASE64_STANDARD.encode(bytes),
        };
        to_raw_value(&text).expect("every text can be written")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_survive_both_formats() {
        let number = "{\"b\":12345678901234567890.10,\"a\":1}";
        for (format, text, bytes) in
            [(Format::Json, number, number.as_bytes()), (Format::Binary, "\"/wA=\"", &[255, 0])]
        {
            let body = Bytes::from(text);
            assert_eq!(
                format.decode(serde_json::from_slice(&body).unwrap(), Role::Value).unwrap(),
                bytes
            );
            assert_eq!(format.encode(bytes).get(), text);
        }
        assert_eq!(Format::Json.encode(b"no json").get(), "\"no json\"");
    }
}
