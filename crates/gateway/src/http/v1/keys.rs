//! `GET /v1/topics/T/keys/K`: the newest record of a key.

use axum::response::Response;
use bytes::Bytes;
use millrace_client::{ConsumerRecord, KeyQuery};

use super::record::{Encoding, Record};
use crate::http::call::Call;
use crate::http::error::{Error, Problem, Result};
use crate::http::fields::from_base64;
use crate::http::limits::{LOOK_UP_TIME, MAX_LOOK_UP_BYTES};
use crate::http::query::unescape;
use crate::http::schemas::registry;

/// Look a key up.
///
/// The answer is the newest committed record: that with the highest offset within a partition, and
/// with the latest timestamp among partitions. The topic setting `millrace.key.index=true` makes it
/// quick.
#[utoipa::path(get, path = "/v1/topics/{topic}/keys/{*key}",
    params(
        ("topic" = String, Path),
        ("key" = String, Path, description = "The key, which may have slashes. If the topic's keys have a schema, its JSON"),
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
    // The key's own bytes can be found without the registry.
    let mut registry_failure = None;
    if !is_base64(&call)? {
        match registry(&call).of_keys_soon(&query.topic).await {
            Ok(schemas) => query.encodings = schemas.encode(call.part("key").unwrap_or_default()),
            Err(failure) => registry_failure = Some(Error::from(failure)),
        }
    }
    let found = tokio::time::timeout(LOOK_UP_TIME, Box::pin(newest(&call, &query))).await;
    let late = |_| Error::new(504, "The look-up takes too long; a broker or a quota slows it.");
    match found.map_err(late)?? {
        None => Err(registry_failure
            .unwrap_or_else(|| Error::new(404, "There is no record with this key."))),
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
    if is_base64(call)? { decoded(key) } else { Ok(Bytes::copy_from_slice(key.as_bytes())) }
}

/// The key that the query of a write names.
pub fn key_in_query(call: &Call) -> Result<Option<Bytes>> {
    let is_base64 = is_base64(call)?;
    let Some(escaped) = call.parameter("key") else { return Ok(None) };
    if is_base64 {
        return decoded(&String::from_utf8_lossy(&unescape(escaped))).map(Some);
    }
    // Libraries write a space as a plus sign, but at the beginning it is rather that of a phone number.
    if escaped.starts_with('+') {
        return Err(Error::invalid(
            "The key begins with +; write %2B for a plus sign, or %20 for a space.",
        ));
    }
    Ok(Some(unescape(&escaped.replace('+', " ")).into()))
}

fn decoded(key: &str) -> Result<Bytes> {
    from_base64(key).ok_or_else(|| Error::invalid("The key is not base64."))
}

fn is_base64(call: &Call) -> Result<bool> {
    match call.parameter("key_encoding") {
        None | Some("text") => Ok(false),
        Some("base64") => Ok(true),
        Some(other) => {
            Err(Error::invalid(format!("key_encoding is '{other}'; write text or base64.")))
        }
    }
}
