//! A record of version 3, and the report of its delivery.

use bytes::Bytes;
use millrace_client::schemas::{RecordPart, SchemaChoice};
use millrace_client::{ProducerRecord, RecordMetadata};
use millrace_decode::SchemaId;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::http::call::{Call, parse};
use crate::http::compact::{REPEATED_MEMBER, Role, compact};
use crate::http::error::{Error, Result};
use crate::http::fields::{Whole, from_base64, up_to_limit};
use crate::http::limits::MAX_WRITTEN_RECORDS;
use crate::http::schemas;
use crate::http::time::{Time, text_of};

/// A record that is checked and ready to be written.
pub struct Record {
    pub content: ProducerRecord,
    key_type: Option<Value>,
    value_type: Option<Value>,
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
    schema: Option<String>,
    schema_id: Option<Whole<u32>>,
    schema_version: Option<Whole<u32>>,
    subject: Option<String>,
    subject_name_strategy: Option<String>,
}

impl Record {
    /// Reads one object. Without a timestamp of its own, the record gets the present time.
    pub async fn read(call: &Call, text: &[u8]) -> Result<Record> {
        let now = call.state.logins.host.clock.wall();
        let given: Given<'_> = parse(text).map_err(|error| Error::invalid(error.message))?;
        if given.headers.len() > MAX_WRITTEN_RECORDS {
            return Err(Error::new(413, format!("Send at most {MAX_WRITTEN_RECORDS} headers.")));
        }
        let header = |Header { name, value }| {
            let wrong = || Error::invalid("The value of a header is not base64.");
            Ok((name, value.map(|text| from_base64(&text).ok_or_else(wrong)).transpose()?))
        };
        let (key_type, key) = convert(call, RecordPart::Key, given.key).await?;
        let (value_type, value) = convert(call, RecordPart::Value, given.value).await?;
        let content = ProducerRecord {
            partition: given.partition_id.map(|Whole(index)| index),
            key,
            value,
            headers: given.headers.into_iter().map(header).collect::<Result<_>>()?,
            timestamp: Some(given.timestamp.map_or(now, |Time(time)| time)),
        };
        Ok(Record { content, key_type, value_type })
    }

    /// The bytes of the key and the value.
    pub fn size(&self) -> usize {
        [&self.content.key, &self.content.value].into_iter().flatten().map(Bytes::len).sum()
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
                report[name] = kind.clone();
                report[name]["size"] = bytes.as_ref().map_or(0, Bytes::len).into();
            }
        }
        report.to_string()
    }
}

/// What the report says about a key or value, and its bytes.
async fn convert(
    call: &Call,
    side: RecordPart,
    part: Option<Part<'_>>,
) -> Result<(Option<Value>, Option<Bytes>)> {
    let Some(part) = part else { return Ok((None, None)) };
    let name = side.name();
    let word = part.kind.map(|kind| kind.to_ascii_uppercase());
    let kind = schemas::TYPES.iter().find(|(known, _)| word.as_deref() == Some(known));
    let kind = kind.map(|(_, kind)| *kind);
    let wrong = |why: &str| Err(Error::invalid(format!("{name} {why}.")));
    let choice = match (part.schema, kind, part.schema_id, part.schema_version) {
        (None, _, None, None) => SchemaChoice::Latest,
        (None, _, Some(Whole(id)), None) => SchemaChoice::Id(SchemaId::Number(id)),
        (None, _, None, Some(Whole(version))) => SchemaChoice::Version(version),
        (Some(text), Some(kind), None, None) => SchemaChoice::Text(kind, text),
        (Some(_), None, ..) => {
            return wrong("has a schema, so its type must be AVRO, PROTOBUF or JSONSCHEMA");
        }
        _ => return wrong("may have only one of schema, schema_id and schema_version"),
    };
    if part.subject_name_strategy.is_some_and(|given| !given.eq_ignore_ascii_case("TOPIC_NAME")) {
        return wrong("takes only the strategy TOPIC_NAME; name its subject instead");
    }
    if let Some(word) = word.filter(|_| kind.is_none()) {
        if choice != SchemaChoice::Latest || part.subject.is_some() {
            return wrong("has a type without schemas; use AVRO, PROTOBUF or JSONSCHEMA");
        }
        return Ok((Some(json!({"type": word})), decode(side, &word, part.data)?));
    }
    let Some(data) = part.data else { return Ok((None, None)) };
    let topic = call.name("topic")?;
    let subject = part.subject.unwrap_or_else(|| side.subject(&topic));
    let schema = schemas::find(call, &subject, choice, kind).await?;
    let is_plain = schemas::registry(call).writes_plain(&topic, side, &schema).await?;
    let bytes =
        schemas::encode(&schema, is_plain, data.get().as_bytes(), &format!("{name}.data")).await?;
    let report = json!({
        "type": schemas::type_name(schema.definition.kind()),
        "subject": schema.subject,
        "schema_id": schema.id,
        "schema_version": schema.version,
    });
    Ok((Some(report), Some(bytes)))
}

/// The bytes of a key or value whose type has no schema.
fn decode(side: RecordPart, kind: &str, data: Option<&RawValue>) -> Result<Option<Bytes>> {
    let name = side.name();
    let role = if side == RecordPart::Key { Role::Key } else { Role::Value };
    let wrong = |what: &str| Error::invalid(format!("{name}.data is not {what}."));
    let text =
        |data: &RawValue| serde_json::from_str::<String>(data.get()).map_err(|_| wrong("a string"));
    let bytes = match (kind, data) {
        ("JSON" | "STRING" | "BINARY", None) => None,
        ("JSON", Some(data)) => {
            let repeated = || Error::invalid(format!("{name}.data {REPEATED_MEMBER}."));
            Some(compact(data, role).ok_or_else(repeated)?.into())
        }
        ("STRING", Some(data)) => Some(text(data)?.into()),
        ("BINARY", Some(data)) => Some(from_base64(&text(data)?).ok_or_else(|| wrong("base64"))?),
        _ => {
            let advice = "must be JSON, STRING, BINARY, AVRO, PROTOBUF or JSONSCHEMA";
            return Err(Error::invalid(format!("{name}.type {advice}.")));
        }
    };
    Ok(bytes)
}
