//! A record of version 3, and the report of its delivery.

use bytes::Bytes;
use millrace_client::{ProducerRecord, RecordMetadata};
use millrace_model::Timestamp;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::http::call::parse;
use crate::http::compact::{REPEATED_MEMBER, Role, compact};
use crate::http::error::{Error, Result};
use crate::http::fields::{NoSchema, Whole, from_base64, up_to_limit};
use crate::http::limits::MAX_WRITTEN_RECORDS;
use crate::http::time::{Time, text_of};

/// A record that is checked and ready to be written.
pub struct Record {
    pub content: ProducerRecord,
    key_type: Option<String>,
    value_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Given<'a> {
    partition_id: Option<Whole<i32>>,
    #[serde(default, deserialize_with = "up_to_limit")]
    headers: Vec<Header>,
    #[serde(borrow)]
    key: Option<Part<'a>>,
    #[serde(borrow)]
    value: Option<Part<'a>>,
    timestamp: Option<Time>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    name: String,
    value: Option<String>,
}

/// A key or a value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Part<'a> {
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    #[serde(rename = "schema")]
    _schema: Option<NoSchema>,
    #[serde(rename = "schema_id")]
    _schema_id: Option<NoSchema>,
    #[serde(rename = "schema_version")]
    _schema_version: Option<NoSchema>,
    #[serde(rename = "subject")]
    _subject: Option<NoSchema>,
    #[serde(rename = "subject_name_strategy")]
    _subject_name_strategy: Option<NoSchema>,
}

impl Record {
    /// Reads one object. Without a timestamp of its own, the record gets `now`.
    pub fn read(text: &[u8], now: Timestamp) -> Result<Record> {
        let given: Given<'_> = parse(text).map_err(|error| Error::invalid(error.message))?;
        if given.headers.len() > MAX_WRITTEN_RECORDS {
            return Err(Error::new(413, format!("Send at most {MAX_WRITTEN_RECORDS} headers.")));
        }
        let header = |Header { name, value }| {
            let wrong = || Error::invalid("The value of a header is not base64.");
            Ok((name, value.map(|text| from_base64(&text).ok_or_else(wrong)).transpose()?))
        };
        let (key_type, key) = decode("key", given.key, Role::Key)?;
        let (value_type, value) = decode("value", given.value, Role::Value)?;
        let content = ProducerRecord {
            partition: given.partition_id.map(|Whole(index)| index),
            key,
            value,
            headers: given.headers.into_iter().map(header).collect::<Result<_>>()?,
            timestamp: Some(given.timestamp.map_or(now, |Time(time)| time)),
        };
        Ok(Record { content, key_type, value_type })
    }

    /// The report that the record is written at `place`.
    pub fn report(&self, cluster: &str, topic: &str, place: RecordMetadata) -> String {
        let ProducerRecord { key, value, timestamp, .. } = &self.content;
        let mut report = json!({
            "error_code": 200,
            "cluster_id": cluster,
            "topic_name": topic,
            "partition_id": place.partition,
            "offset": place.offset.get(),
            "timestamp": timestamp.map(text_of),
        });
        for (name, kind, bytes) in
            [("key", &self.key_type, key), ("value", &self.value_type, value)]
        {
            if let Some(kind) = kind {
                report[name] = json!({"type": kind, "size": bytes.as_ref().map_or(0, Bytes::len)});
            }
        }
        report.to_string()
    }
}

/// The type and the bytes of a key or value.
fn decode(
    name: &str,
    part: Option<Part<'_>>,
    role: Role,
) -> Result<(Option<String>, Option<Bytes>)> {
    let Some(Part { kind, data, .. }) = part else { return Ok((None, None)) };
    let kind = kind.map(|kind| kind.to_ascii_uppercase());
    let wrong = |what: &str| Error::invalid(format!("{name}.data is not {what}."));
    let text =
        |data: &RawValue| serde_json::from_str::<String>(data.get()).map_err(|_| wrong("a string"));
    let bytes = match (kind.as_deref(), data) {
        (None | Some("JSON" | "STRING" | "BINARY"), None) => None,
        (Some("JSON"), Some(data)) => {
            let repeated = || Error::invalid(format!("{name}.data {REPEATED_MEMBER}."));
            Some(compact(data, role).ok_or_else(repeated)?.into())
        }
        (Some("STRING"), Some(data)) => Some(text(data)?.into()),
        (Some("BINARY"), Some(data)) => {
            Some(from_base64(&text(data)?).ok_or_else(|| wrong("base64"))?)
        }
        _ => {
            let advice = "must be JSON, STRING or BINARY; the gateway takes no schemas";
            return Err(Error::invalid(format!("{name}.type {advice}.")));
        }
    };
    Ok((kind, bytes))
}
