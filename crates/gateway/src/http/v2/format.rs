//! How keys and values stand in the interface's JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde_json::value::{RawValue, to_raw_value};

use crate::http::compact::{Numbers, compact};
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

    /// The bytes of a key or value; `None` if it is not of this format.
    pub fn decode(self, part: &RawValue, numbers: Numbers) -> Option<Bytes> {
        match self {
            Format::Json => Some(compact(part, numbers).into()),
            Format::Binary => {
                let text: String = serde_json::from_str(part.get()).ok()?;
                from_base64(&text)
            }
        }
    }

    /// A key or value for an answer. In the format `json`, bytes that are no JSON become a string,
    /// since an error would stop the consumer at that record for ever.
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
                format.decode(serde_json::from_slice(&body).unwrap(), Numbers::AsWritten).unwrap(),
                bytes
            );
            assert_eq!(format.encode(bytes).get(), text);
        }
        assert_eq!(Format::Json.encode(b"no json").get(), "\"no json\"");
    }
}
