//! `GET /v1/topics/T/keys/K`: the newest record of a key.

use axum::response::Response;
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use millrace_client::{ConsumerRecord, KeyQuery};

use super::record::{Encoding, Record};
use crate::http::call::Call;
use crate::http::error::{Error, Problem, Result};
use crate::http::limits::{LOOK_UP_TIME, MAX_LOOK_UP_BYTES};

/// Look a key up.
///
/// The answer is the newest committed record: that with the highest offset within a partition, and
/// with the latest timestamp among partitions. The topic setting `millrace.key.index=true` makes it
/// quick.
#[utoipa::path(get, path = "/v1/topics/{topic}/keys/{key}",
    params(
        ("topic" = String, Path),
        ("key" = String, Path, description = "The key; write a slash as %2F"),
        ("key_encoding" = Option<String>, Query, description = "How the path has the key: text (default) or base64, of either alphabet"),
        ("partition" = Option<i32>, Query, description = "Ask only this partition"),
        ("encoding" = Option<String>, Query, description = "text or base64"),
        ("access_token" = Option<String>, Query, description = "The token, for callers that cannot send headers"),
    ),
    responses(
        (status = 200, description = "The newest record", body = Record),
        (status = "default", description = "A failure; 404 if the key has no record, 410 if its newest is a tombstone, 422 if a topic without an index is too large, 501 if the cluster is not Millrace", body = Problem, content_type = "application/problem+json"),
    ))]
pub async fn look_up(call: Call) -> Result<Response> {
    call.allow_only("key_encoding partition encoding")?;
    let encoding = Encoding::of(&call)?;
    let mut query = KeyQuery::new(call.name("topic")?, key_of(&call)?);
    query.partitions = call.number::<i32>("partition")?.map(|index| vec![index]);
    let _place = call.state.admit_reader(&call.caller)?;
    let found = tokio::time::timeout(LOOK_UP_TIME, Box::pin(newest(&call, &query))).await;
    let late = |_| Error::new(504, "The look-up takes too long; a broker or a quota slows it.");
    match found.map_err(late)?? {
        None => Err(Error::new(404, "There is no record with this key.")),
        Some(ConsumerRecord { value: None, partition, offset, .. }) => Err(Error::new(
            410,
            format!(
                "The key is deleted, by a tombstone at offset {offset} of partition {partition}."
            ),
        )),
        Some(record) => {
            Ok(call.answer_with_records("application/json", &Record::new(&record, encoding)))
        }
    }
}

async fn newest(call: &Call, query: &KeyQuery) -> Result<Option<ConsumerRecord>> {
    let mut search = call.session.client.search_newest(query).await?;
    while let Some(mut page) = search.next_page().await? {
        if search.is_complete() {
            return Ok(page.pop());
        }
        if search.progress().read_bytes >= MAX_LOOK_UP_BYTES {
            let message = format!(
                "The look-up is not complete after {} MiB; set millrace.key.index=true on the \
                 topic, or name a partition.",
                MAX_LOOK_UP_BYTES >> 20
            );
            return Err(Error::new(422, message));
        }
    }
    Ok(None)
}

fn key_of(call: &Call) -> Result<Bytes> {
    let key = call.part("key").unwrap_or_default();
    match call.parameter("key_encoding") {
        None | Some("text") => Ok(Bytes::copy_from_slice(key.as_bytes())),
        Some("base64") => {
            let key = key.trim_end_matches('=');
            let bytes =
                BASE64_URL_SAFE_NO_PAD.decode(key).or_else(|_| BASE64_STANDARD_NO_PAD.decode(key));
            bytes.map(Bytes::from).map_err(|_| Error::invalid("The key is not base64."))
        }
        Some(other) => {
            Err(Error::invalid(format!("key_encoding is '{other}'; write text or base64.")))
        }
    }
}
