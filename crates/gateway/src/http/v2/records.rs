//! The two routes that answer with records: that of an instance, and that of a partition.

use std::time::Duration;

use axum::response::Response;
use millrace_client::{Consumer, ConsumerOptions, ConsumerRecord, StartPosition};
use millrace_decode::{JsonStyle, Notation};
use millrace_model::Offset;
use serde::Serialize;
use serde_json::value::RawValue;

use super::format::Format;
use super::instance::size;
use super::instances::Instances;
use super::metadata::{find, named_partition};
use crate::http::call::Call;
use crate::http::error::{Error, Result};
use crate::http::limits::{
    FETCH_BYTES, INSTANCE_FETCH_WAIT, MAX_PAGE_BYTES, MAX_PAGE_RECORDS, MAX_WAIT, PAGE_TIME,
};
use crate::http::schemas::registry;

/// Records with a schema are printed as Confluent's proxy prints them.
const JSON_STYLE: JsonStyle =
    JsonStyle { notation: Notation::Standard, has_json_names: true, names_every_message: false };

#[derive(Serialize)]
struct Record<'a> {
    topic: &'a str,
    key: Option<Box<RawValue>>,
    value: Option<Box<RawValue>>,
    partition: i32,
    offset: i64,
    /// Clients of Karapace read this field.
    timestamp: i64,
}

/// `GET /consumers/G/instances/C/records`.
pub async fn of_instance(call: Call) -> Result<Response> {
    let mut instance = Instances::lock(&call).await?;
    let (format, media_type) = form(&call, &[instance.options.format])?;
    let (wait, max_bytes) = bounds(&call, instance.options.wait)?;
    call.state.check_answer_memory(&call.caller)?;
    let polled = Box::pin(instance.poll(&registry(&call), JSON_STYLE, wait, max_bytes)).await;
    let polled = Instances::unless_outdated(&call, polled)?;
    Ok(answer(&call, format, media_type, &polled))
}

/// `GET /topics/T/partitions/P/records`, as Redpanda's proxy has it: one fetch of committed records.
pub async fn of_partition(call: Call) -> Result<Response> {
    let (format, media_type) = form(&call, &Format::ALL)?;
    let (wait, max_bytes) = bounds(&call, Duration::from_secs(1))?;
    let offset = call
        .number("offset")?
        .ok_or_else(|| Error::invalid("Name the first record with offset."))?;
    let _place = call.state.admit_reader(&call.caller)?;
    let topic = find(&call).await?;
    let index = named_partition(&call, &topic)?.index;
    let options = ConsumerOptions {
        max_wait: INSTANCE_FETCH_WAIT,
        max_bytes: FETCH_BYTES,
        read_committed: true,
        ..ConsumerOptions::default()
    };
    let mut consumer = Box::new(Consumer::new(&call.session.client, options));
    consumer.assign(&topic.name, index, StartPosition::At(Offset(offset))).await?;
    let deadline = call.state.now() + wait;
    let mut records = Vec::new();
    let mut bytes = 0;
    loop {
        let before = consumer.position(&topic.name, index);
        match Box::pin(consumer.next()).await {
            Ok(Some(record)) => {
                let record = format.trimmed(record);
                bytes += size(&record);
                records.push(record);
                if bytes >= max_bytes || records.len() == MAX_PAGE_RECORDS || consumer.is_drained()
                {
                    break;
                }
            }
            _ if !records.is_empty() => break,
            Err(error) => return Err(error.into()),
            Ok(None) => {
                // The caller has no cursor, so it could not get past aborted records by itself.
                let has_moved = consumer.position(&topic.name, index) != before;
                if call.state.now() >= deadline + if has_moved { PAGE_TIME } else { Duration::ZERO }
                {
                    break;
                }
            }
        }
    }
    let records = format.readable(&registry(&call), JSON_STYLE, &records).await?;
    Ok(answer(&call, format, media_type, &records))
}

/// The first of `formats` that the caller accepts, with its media type.
fn form(call: &Call, formats: &[Format]) -> Result<(Format, &'static str)> {
    let accepted = call.header("accept").unwrap_or_default();
    let found = formats.iter().find_map(|format| Some((*format, format.accepted_type(accepted)?)));
    found.ok_or_else(|| {
        let types = Vec::from_iter(formats.iter().map(|format| format.media_type())).join(" or ");
        Error::new(40601, format!("These records are {types}."))
    })
}

/// How long the request waits, and at how many bytes its answer ends.
fn bounds(call: &Call, default_wait: Duration) -> Result<(Duration, usize)> {
    let wait = call.number_or_default("timeout")?.map_or(default_wait, Duration::from_millis);
    let max_bytes = call.number_or_default("max_bytes")?.unwrap_or(MAX_PAGE_BYTES);
    Ok((wait.min(MAX_WAIT), max_bytes.min(MAX_PAGE_BYTES)))
}

fn answer(
    call: &Call,
    format: Format,
    media_type: &'static str,
    records: &[ConsumerRecord],
) -> Response {
    let records = records.iter().map(|record| Record {
        topic: &record.topic,
        key: record.key.as_ref().map(|key| format.encode(key)),
        value: record.value.as_ref().map(|value| format.encode(value)),
        partition: record.partition,
        offset: record.offset.get(),
        timestamp: record.timestamp.get(),
    });
    call.answer_with_records(media_type, &Vec::from_iter(records))
}
