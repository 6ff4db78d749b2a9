//! A record as JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_client::ConsumerRecord;
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::call::Call;
use crate::http::error::{Error, Result};

/// How the key, the value and the values of headers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Encoding {
    Text,
    Base64,
}

/// A record. If one of its parts is not UTF-8, all are in base64.
#[derive(Debug, Serialize, ToSchema)]
pub struct Record {
    partition: i32,
    offset: i64,
    /// Milliseconds since 1970.
    timestamp: i64,
    encoding: Encoding,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<Header>,
    /// In a queue: the number of this delivery, from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    delivery: Option<i16>,
    /// In a tail: where to go on after this record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// A header of a record.
#[derive(Debug, Serialize, ToSchema)]
struct Header {
    name: String,
    value: Option<String>,
}

impl Encoding {
    /// The encoding that a request asks for.
    pub fn of(call: &Call) -> Result<Encoding> {
        match call.parameter("encoding") {
            None | Some("text") => Ok(Encoding::Text),
            Some("base64") => Ok(Encoding::Base64),
            Some(other) => {
                Err(Error::invalid(format!("encoding is '{other}'; write text or base64.")))
            }
        }
    }
}

impl Record {
    /// The record in the `wanted` encoding, or in base64 if text would lose bytes.
    pub fn new(record: &ConsumerRecord, wanted: Encoding) -> Record {
        let headers = record.headers.iter().map(|(_, value)| value);
        let mut parts = [&record.key, &record.value].into_iter().chain(headers).flatten();
        let is_text = parts.all(|part| str::from_utf8(part).is_ok());
        let encoding = if is_text { wanted } else { Encoding::Base64 };
        let written = |part: &Option<Bytes>| {
            part.as_ref().map(|bytes| match encoding {
                Encoding::Text => String::from_utf8_lossy(bytes).into_owned(),
                Encoding::Base64 => BASE64_STANDARD.encode(bytes),
            })
        };
        let header =
            |(name, value): &(String, _)| Header { name: name.clone(), value: written(value) };
        Record {
            partition: record.partition,
            offset: record.offset.get(),
            timestamp: record.timestamp.get(),
            encoding,
            key: written(&record.key),
            value: written(&record.value),
            headers: record.headers.iter().map(header).collect(),
            delivery: record.delivery_count,
            cursor: None,
        }
    }

    /// About how many bytes the record takes.
    pub fn size(&self) -> usize {
        let length = |part: &Option<String>| part.as_ref().map_or(0, String::len);
        let header =
            |header: &Header| size_of::<Header>() + header.name.len() + length(&header.value);
        length(&self.key) + length(&self.value) + self.headers.iter().map(header).sum::<usize>()
    }
}
