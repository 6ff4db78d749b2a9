//! `POST /topics/T` and `POST /topics/T/partitions/P`.

use axum::http::StatusCode;
use axum::response::Response;
use millrace_client::schemas::{RecordPart, SchemaChoice};
use millrace_client::{ProducerRecord, SendResult};
use millrace_decode::SchemaId;
use millrace_model::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::format::Format;
use super::metadata::partition_in_path;
use crate::http::call::{Call, PROXY_JSON, answer, parse};
use crate::http::compact::Role;
use crate::http::error::{Error, Result};
use crate::http::fields::{Whole, up_to_limit};
use crate::http::limits::{MAX_WRITTEN_RECORDS, RECORD_OVERHEAD_BYTES};
use crate::http::schemas;
use crate::http::write::{check_target, no_partition, write};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request<'a> {
    #[serde(borrow, deserialize_with = "up_to_limit")]
    records: Vec<Given<'a>>,
    key_schema: Option<String>,
    key_schema_id: Option<Whole<u32>>,
    value_schema: Option<String>,
    value_schema_id: Option<Whole<u32>>,
}

/// A misspelt field would write an empty record.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Given<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    partition: Option<Whole<i32>>,
    /// Only Strimzi's bridge has this field and the next.
    timestamp: Option<Whole<i64>>,
    #[serde(borrow, default, deserialize_with = "up_to_limit")]
    headers: Vec<Header<'a>>,
}

/// A header, whose value is in base64 in all formats.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header<'a> {
    key: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

#[derive(Serialize)]
struct Written {
    offsets: Vec<Outcome>,
    key_schema_id: Option<u32>,
    value_schema_id: Option<u32>,
}

#[derive(Default, Serialize)]
struct Outcome {
    partition: Option<i32>,
    offset: Option<i64>,
    error_code: Option<u32>,
    error: Option<String>,
}

/// Writes the records. If one has failed, the answer has the status of that failure and still lists
/// each record, so that a client which looks only at the status loses nothing.
pub async fn produce(mut call: Call) -> Result<Response> {
    let topic = call.name("topic")?;
    let format = Format::of_media_type(&call.media_type()).ok_or_else(|| {
        let types = Format::ALL.map(Format::media_type).join(" or ");
        Error::new(415, format!("Send records as {types}."))
    })?;
    let partition = partition_in_path(&call)?;
    let body = call.body().await?;
    // Keys and values are copies.
    call.charge(body.len())?;
    let request: Request<'_> = parse(&body)?;
    let key_schema = choice(format, request.key_schema, request.key_schema_id)?;
    let value_schema = choice(format, request.value_schema, request.value_schema_id)?;
    let mut records = read(request.records, format, partition)?;
    let parts = records.iter().map(|record| 1 + record.headers.len()).sum::<usize>();
    call.charge(parts * RECORD_OVERHEAD_BYTES)?;
    let named = || records.iter().filter_map(|record| record.partition);
    if let Some(index) = named().find(|index| *index < 0) {
        return Err(no_partition(&topic, index));
    }
    check_target(&call.session.client, &topic, named().max()).await?;
    let key_schema_id =
        encode(&mut call, format, RecordPart::Key, key_schema, &mut records).await?;
    let value_schema_id =
        encode(&mut call, format, RecordPart::Value, value_schema, &mut records).await?;
    let outcomes =
        write(&call.session, &topic, records.len(), &|place| records[place].clone()).await;
    let failure = outcomes.iter().find_map(|outcome| outcome.as_ref().err());
    let status = match failure.map(|failure| Error::from(&**failure)) {
        Some(error) if outcomes.iter().all(SendResult::is_err) => return Err(error),
        Some(error) => error.status,
        None => StatusCode::OK,
    };
    let offsets = outcomes.iter().map(describe).collect();
    let mut response = answer(PROXY_JSON, &Written { offsets, key_schema_id, value_schema_id });
    *response.status_mut() = status;
    Ok(response)
}

/// The schema that a request names for its keys or its values. An id wins over a text.
fn choice(
    format: Format,
    text: Option<String>,
    id: Option<Whole<u32>>,
) -> Result<Option<SchemaChoice>> {
    match (format, id, text) {
        (_, None, None) => Ok(None),
        (Format::Schema(_), Some(Whole(id)), _) => Ok(Some(SchemaChoice::Id(SchemaId::Number(id)))),
        (Format::Schema(kind), None, Some(text)) => Ok(Some(SchemaChoice::Text(kind, text))),
        _ => {
            let advice = "name avro, protobuf or jsonschema in the Content-Type";
            Err(Error::new(422, format!("The formats json and binary take no schemas; {advice}.")))
        }
    }
}

/// Replaces the JSON of all keys or all values by the bytes of their schema, and returns its id.
async fn encode(
    call: &mut Call,
    format: Format,
    part: RecordPart,
    choice: Option<SchemaChoice>,
    records: &mut [ProducerRecord],
) -> Result<Option<u32>> {
    let Format::Schema(kind) = format else { return Ok(None) };
    let topic = call.name("topic")?;
    let subject = part.subject(&topic);
    let schema = match choice {
        Some(choice) => Some(schemas::find(call, &subject, choice, Some(kind)).await?),
        None => None,
    };
    let is_plain = match &schema {
        Some(schema) => schemas::registry(call).writes_plain(&topic, part, schema).await?,
        None => false,
    };
    let name = part.name();
    let mut total = 0;
    for (place, record) in records.iter_mut().enumerate() {
        let (given, code) = match part {
            RecordPart::Key => (&mut record.key, 42201),
            RecordPart::Value => (&mut record.value, 42202),
        };
        let Some(bytes) = given else { continue };
        let place = format!("records[{place}].{name}");
        let lacks =
            || Error::new(code, format!("{place} needs {name}_schema or {name}_schema_id."));
        *bytes =
            schemas::encode(schema.as_ref().ok_or_else(lacks)?, is_plain, bytes, &place).await?;
        total += bytes.len();
        call.check_size("body with its defaults", total)?;
        call.charge(bytes.len())?;
    }
    Ok(schema.map(|schema| schema.id))
}

/// The records of a body, all checked.
fn read(
    records: Vec<Given<'_>>,
    format: Format,
    partition: Option<i32>,
) -> Result<Vec<ProducerRecord>> {
    if !(1..=MAX_WRITTEN_RECORDS).contains(&records.len()) {
        let status = if records.is_empty() { 422 } else { 413 };
        return Err(Error::new(status, format!("Send 1 to {MAX_WRITTEN_RECORDS} records.")));
    }
    if records.iter().map(|given| given.headers.len()).sum::<usize>() > MAX_WRITTEN_RECORDS {
        return Err(Error::new(413, format!("Send at most {MAX_WRITTEN_RECORDS} headers.")));
    }
    let record = |(place, given): (usize, Given<'_>)| {
        let decode = |name: &str, format: Format, part: Option<&RawValue>| {
            let wrong = |why: &str| Error::new(422, format!("records[{place}].{name} {why}."));
            let role = if name == "key" { Role::Key } else { Role::Value };
            part.map(|part| format.decode(part, role).map_err(wrong)).transpose()
        };
        let header = |Header { key, value }| Ok((key, decode("headers", Format::Binary, value)?));
        let own = given.partition.map(|Whole(index)| index);
        if own.zip(partition).is_some_and(|(own, in_path)| own != in_path) {
            return Err(Error::new(
                422,
                format!("records[{place}].partition differs from the path."),
            ));
        }
        if given.timestamp.is_some_and(|Whole(time)| time < 0) {
            return Err(Error::new(422, format!("records[{place}].timestamp is negative.")));
        }
        Ok(ProducerRecord {
            partition: partition.or(own),
            key: decode("key", format, given.key)?,
            value: decode("value", format, given.value)?,
            headers: given.headers.into_iter().map(header).collect::<Result<_>>()?,
            timestamp: given.timestamp.map(|Whole(time)| Timestamp(time)),
        })
    };
    records.into_iter().enumerate().map(record).collect()
}

fn describe(outcome: &SendResult) -> Outcome {
    match outcome {
        Ok(place) => Outcome {
            partition: Some(place.partition),
            offset: Some(place.offset.get()),
            ..Outcome::default()
        },
        Err(error) => Outcome {
            error_code: Some(if error.is_temporary() { 50003 } else { 50002 }),
            error: Some(error.to_string()),
            ..Outcome::default()
        },
    }
}
