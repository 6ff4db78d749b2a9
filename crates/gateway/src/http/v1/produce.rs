//! `POST /v1/topics/T`: the body, or each of its lines, becomes a record.

use axum::response::Response;
use bytes::Bytes;
use millrace_client::ProducerRecord;
use millrace_model::Timestamp;
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::keys::key_in_query;
use crate::http::call::{Call, answer, check_text, parse, wide_text, without_mark};
use crate::http::error::{Error, Problem, Result};
use crate::http::limits::{
    MAX_LINE_BYTES, MAX_REPEATED_BODIES, MAX_WRITTEN_RECORDS, RECORD_OVERHEAD_BYTES,
};
use crate::http::write::{check_target, write};

/// An HTTP header with this prefix becomes a header of the records.
const HEADER_PREFIX: &str = "record-header-";

/// The media types of bodies with one JSON value on each line.
const JSON_LINES: [&str; 7] = [
    "application/x-ndjson",
    "application/ndjson",
    "application/jsonl",
    "application/x-jsonl",
    "application/jsonlines",
    "application/x-jsonlines",
    "application/json-lines",
];

/// Where the records are, in the order of the request.
#[derive(Serialize, ToSchema)]
struct Written {
    records: Vec<Place>,
}

/// The place of a record.
#[derive(Serialize, ToSchema)]
struct Place {
    partition: i32,
    offset: i64,
}

/// Write records.
///
/// The body is the value. With `lines`, or as `application/x-ndjson`, each line that is not empty is
/// one. A header `Record-Header-NAME` becomes the records' header `name`. Success means that all
/// in-sync replicas have all records. The body may have `Content-Encoding: gzip`.
#[utoipa::path(post, path = "/v1/topics/{topic}",
    params(
        ("topic" = String, Path),
        ("key" = Option<String>, Query, description = "The key of all records; %XX is any byte, and + is a space"),
        ("key_encoding" = Option<String>, Query, description = "How the query has the key: text (default) or base64, of either alphabet"),
        ("partition" = Option<i32>, Query, description = "By default the key chooses it"),
        ("timestamp" = Option<i64>, Query, description = "Milliseconds since 1970"),
        ("lines" = Option<bool>, Query, description = "Each line is a record"),
        ("tombstone" = Option<bool>, Query, description = "The record has a key and no value"),
    ),
    request_body(content((String = "text/plain"), (String = "application/x-ndjson"),
        (String = "application/json"), (String = "application/octet-stream"))),
    responses(
        (status = 200, description = "All records are written", body = Written),
        (status = "default", description = "A failure", body = Problem, content_type = "application/problem+json"),
    ))]
pub async fn produce(mut call: Call) -> Result<Response> {
    call.allow_only("key key_encoding partition timestamp lines tombstone")?;
    let topic = call.name("topic")?;
    let headers = call.head.headers.iter().filter_map(|(name, value)| {
        let name = name.as_str().strip_prefix(HEADER_PREFIX)?;
        Some((name.to_owned(), Some(Bytes::copy_from_slice(value.as_bytes()))))
    });
    let common = ProducerRecord {
        partition: call.number("partition")?,
        key: key_in_query(&call)?,
        value: None,
        headers: headers.collect(),
        timestamp: call.number("timestamp")?.map(Timestamp),
    };
    let values = values(&mut call).await?;
    let header_bytes = common
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.as_ref().map_or(0, Bytes::len));
    let shared_bytes = header_bytes.sum::<usize>() + common.key.as_ref().map_or(0, Bytes::len);
    let limit = MAX_REPEATED_BODIES * call.state.settings.max_body_bytes;
    if values.len().saturating_sub(1) * shared_bytes > limit {
        let message = format!("The key and headers of all lines have more than {limit} bytes.");
        return Err(Error::new(413, message));
    }
    call.charge(values.len() * RECORD_OVERHEAD_BYTES)?;
    check_target(&call.session.client, &topic, common.partition).await?;
    let record = |place: usize| ProducerRecord { value: values[place].clone(), ..common.clone() };
    let outcomes = write(&call.session, &topic, values.len(), &record).await;
    let places = outcomes.iter().flatten();
    let records = Vec::from_iter(
        places.map(|place| Place { partition: place.partition, offset: place.offset.get() }),
    );
    let Some(failure) = outcomes.iter().find_map(|outcome| outcome.as_ref().err()) else {
        return Ok(answer("application/json", &Written { records }));
    };
    let mut error = Error::from(&**failure);
    error.message += &format!(" {} of {} records are acknowledged.", records.len(), outcomes.len());
    if !records.is_empty() {
        let first = outcomes.iter().take_while(|outcome| outcome.is_ok()).count() + 1;
        error.message += &format!(" Record {first} is the first that is not.");
    }
    Err(error)
}

/// The values of the request's records, all checked.
async fn values(call: &mut Call) -> Result<Vec<Option<Bytes>>> {
    let media_type = call.media_type();
    let is_json_lines = JSON_LINES.contains(&media_type.as_str());
    let is_json = is_json_lines || media_type == "application/json";
    let has_lines =
        if call.parameter("lines").is_some() { call.flag("lines")? } else { is_json_lines };
    let is_tombstone = call.flag("tombstone")?;
    let body = call.body().await?;
    if is_tombstone {
        let is_whole = body.is_empty() && call.parameter("key").is_some();
        let wrong = || Error::invalid("A tombstone needs a key, and has no body.");
        return is_whole.then(|| vec![None]).ok_or_else(wrong);
    }
    if has_lines {
        let full_type = call.header("content-type").unwrap_or_default().to_ascii_lowercase();
        if full_type.contains("utf-16") || full_type.contains("utf-32") {
            return Err(wide_text());
        }
        check_text(&body)?;
        return lines(&body, is_json);
    }
    if is_json && !is_json_lines {
        parse::<&RawValue>(&body)?;
        return Ok(vec![Some(body.slice_ref(without_mark(&body)))]);
    }
    Ok(vec![Some(body)])
}

fn lines(body: &Bytes, is_json: bool) -> Result<Vec<Option<Bytes>>> {
    let mut values = Vec::new();
    for (line, number) in without_mark(body).split(|byte| *byte == b'\n').zip(1_usize..) {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.is_empty() {
            continue;
        }
        if line.len() > MAX_LINE_BYTES {
            let message = format!("Line {number} has more than {MAX_LINE_BYTES} bytes.");
            return Err(Error::new(413, message));
        }
        if values.len() == MAX_WRITTEN_RECORDS {
            let message = format!("The body has more than {MAX_WRITTEN_RECORDS} lines.");
            return Err(Error::new(413, message));
        }
        if is_json && let Err(why) = serde_json::from_slice::<&RawValue>(line) {
            let why = why.to_string().replace("line 1 ", &format!("line {number} "));
            return Err(Error::invalid(format!("The body is not JSON: {why}.")));
        }
        values.push(Some(body.slice_ref(line)));
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_lose_their_ends_and_the_byte_order_mark() {
        let found = lines(&"\u{feff}a b\r\n\r\n\nc\rd\ne".into(), false).unwrap();
        assert_eq!(found, ["a b", "c\rd", "e"].map(|line| Some(line.into())));
    }

    #[test]
    fn a_bad_line_is_named() {
        for (body, is_json, words) in [
            ("{}\n\n{\"a\" 1}\n".to_owned(), true, "line 3 column 6"),
            (format!("a\n{}", "b".repeat(MAX_LINE_BYTES + 1)), false, "Line 2 has more"),
            ("a\n".repeat(MAX_WRITTEN_RECORDS + 1), false, "lines"),
        ] {
            let message = lines(&body.into(), is_json).unwrap_err().message;
            assert!(message.contains(words), "{message}");
        }
    }
}
