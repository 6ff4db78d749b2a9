//! How keys and values stand in the interface's JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde_json::value::{RawValue, to_raw_value};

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

    /// The format of a request's records. Types that name no format mean `binary`.
    pub fn of_media_type(media_type: &str) -> Option<Format> {
        match media_type {
            "application/vnd.kafka.json.v2+json" => Some(Format::Json),
            "application/vnd.kafka.binary.v2+json"
            | "application/vnd.kafka.v2+json"
            | "application/vnd.kafka+json"
            | "application/json"
            | "application/octet-stream" => Some(Format::Binary),
            _ => None,
        }
    }

    /// The bytes of a key or value that lies in `body`; `None` if it is not of this format.
    pub fn decode(self, body: &Bytes, part: &RawValue) -> Option<Bytes> {
        match self {
            Format::Json => Some(body.slice_ref(part.get().as_bytes())),
            Format::Binary => {
                let text: String = serde_json::from_str(part.get()).ok()?;
                BASE64_STANDARD.decode(text).ok().map(Bytes::from)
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
                format.decode(&body, serde_json::from_slice(&body).unwrap()).unwrap(),
                bytes
            );
            assert_eq!(format.encode(bytes).get(), text);
        }
        assert_eq!(Format::Json.encode(b"no json").get(), "\"no json\"");
    }
}
