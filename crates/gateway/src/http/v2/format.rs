//! How keys and values stand in the interface's JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_client::ConsumerRecord;
use serde_json::value::{RawValue, to_raw_value};

use crate::http::compact::{REPEATED_MEMBER, Role, compact};
use crate::http::error::Error;
use crate::http::fields::from_base64;

/// An embedded format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A record's bytes are the text of any JSON value.
    Json,
    /// A record's bytes are a string in base64.
    Binary,
}

impl Format {
    /// The media type of messages with records in this format.
    pub fn media_type(self) -> &'static str {
        match self {
            Format::Json => "application/vnd.kafka.json.v2+json",
            Format::Binary => "application/vnd.kafka.binary.v2+json",
        }
    }

    /// The media type of an answer in this format; `None` if the header `Accept` names only other formats.
    pub fn accepted_type(self, accepted: &str) -> Option<&'static str> {
        let older = match self {
            Format::Json => "application/vnd.kafka.json.v1+json",
            Format::Binary => "application/vnd.kafka.binary.v1+json",
        };
        let formats = ["json", "binary", "avro", "jsonschema", "protobuf"];
        let names_format = formats.iter().any(|name| accepted.contains(&format!("kafka.{name}.")));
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
            _ => None,
        }
    }

    /// The bytes of a key or value, or what is wrong with it.
    pub fn decode(self, part: &RawValue, role: Role) -> Result<Bytes, &'static str> {
        match self {
            Format::Json => compact(part, role).map(Bytes::from).ok_or(REPEATED_MEMBER),
            Format::Binary => {
                let text = serde_json::from_str::<String>(part.get()).ok();
                text.and_then(|text| from_base64(&text)).ok_or("is no base64 string")
            }
        }
    }

    /// How many records come before the first that this format cannot carry (GATE-17).
    ///
    /// # Errors
    /// If it cannot carry the very first.
    pub fn count_readable(self, records: &[ConsumerRecord]) -> Result<usize, Error> {
        let is_unreadable = |record: &ConsumerRecord| {
            let mut parts = [&record.key, &record.value].into_iter().flatten();
            self == Format::Json && parts.any(|part| std::str::from_utf8(part).is_err())
        };
        let place = records.iter().position(is_unreadable);
        if place != Some(0) {
            return Ok(place.unwrap_or(records.len()));
        }
        let ConsumerRecord { topic, partition, offset, .. } = &records[0];
        let message = format!(
            "The key or value at offset {} of {topic}-{partition} is not UTF-8; read it in the \
             format binary, or seek past it.",
            offset.get()
        );
        Err(Error::new(40601, message))
    }

    /// A key or value of a readable record. In the format `json`, text that is no JSON becomes a string.
    pub fn encode(self, bytes: &[u8]) -> Box<RawValue> {
        let text = match self {
            Format::Json => match serde_json::from_slice(bytes) {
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
