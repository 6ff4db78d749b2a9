//! `GET /v1/topics/T/records`: a page of records, or the beginning of a tail.

use std::time::Duration;

use axum::response::Response;
use millrace_client::StartPosition;
use serde::Serialize;
use utoipa::ToSchema;

use super::reader::Reader;
use super::record::Record;
use super::tail;
use crate::http::call::{Call, EVENT_STREAM};
use crate::http::error::{Error, Problem, Result};
use crate::http::limits::{
    DEFAULT_PAGE_RECORDS, FETCH_WAIT, MAX_PAGE_BYTES, MAX_PAGE_RECORDS, PAGE_TIME,
};

/// Without a wait, the brokers that have no records would be asked in a tight loop.
const MIN_FETCH_WAIT: Duration = Duration::from_millis(10);

/// Records in the order of each partition.
#[derive(Serialize, ToSchema)]
struct Page {
    records: Vec<Record>,
    /// Where the next page begins.
    cursor: String,
    /// Whether further records may exist already.
    more: bool,
}

/// Read records.
///
/// With `Accept: text/event-stream` or a WebSocket upgrade the answer follows the tail: first a
/// message with only a cursor, then each record with the cursor behind it, which is also the event's
/// id. Only committed records are read.
#[utoipa::path(get, path = "/v1/topics/{topic}/records",
    params(
        ("topic" = String, Path),
        ("cursor" = Option<String>, Query, description = "Go on here; the header Last-Event-ID overrules it"),
        ("from" = Option<String>, Query, description = "Without a cursor: earliest (default of a page), latest (default of a tail) or an offset"),
        ("since" = Option<i64>, Query, description = "Without a cursor: milliseconds since 1970"),
        ("partition" = Option<i32>, Query, description = "Read only this partition"),
        ("limit" = Option<u32>, Query, description = "Records of a page; 100 by default"),
        ("wait" = Option<u32>, Query, description = "Milliseconds that an empty page waits for a record"),
        ("cursors" = Option<String>, Query, description = "In a tail: each (default) gives each record its cursor; id gives it only as the id of the event; periodic only in a message of its own every ten seconds"),
        ("encoding" = Option<String>, Query, description = "text or base64"),
        ("access_token" = Option<String>, Query, description = "The token, for callers that cannot send headers"),
    ),
    responses(
        (status = 200, description = "A page or a tail",
            content((Page = "application/json"), (String = "text/event-stream"))),
        (status = 101, description = "A tail by WebSocket"),
        (status = "default", description = "A failure; 410 if the cursor's records are gone", body = Problem, content_type = "application/problem+json"),
    ))]
pub async fn read(call: Call) -> Result<Response> {
    if call.header("upgrade").is_some_and(|protocol| protocol.eq_ignore_ascii_case("websocket")) {
        return Box::pin(tail::by_web_socket(call)).await;
    }
    if call.header("accept").is_some_and(|types| types.contains(EVENT_STREAM)) {
        return Box::pin(tail::by_events(call)).await;
    }
    let page = Box::pin(page(&call)).await?;
    Ok(call.answer_with_records("application/json", &page))
}

async fn page(call: &Call) -> Result<Page> {
    call.allow_only("cursor from since partition limit wait encoding")?;
    let limit = call.count("limit", DEFAULT_PAGE_RECORDS, MAX_PAGE_RECORDS)?;
    let wait = call.wait("wait", Duration::ZERO)?;
    let fetch_wait = wait.clamp(MIN_FETCH_WAIT, FETCH_WAIT);
    let place = call.state.admit_reader(&call.caller)?;
    let mut reader = Reader::open(call, place, StartPosition::Earliest, fetch_wait).await?;
    let ends = reader.ends().await;
    let began = call.state.now();
    let mut records = Vec::new();
    let mut bytes = 0;
    loop {
        let deadline = began + wait + PAGE_TIME;
        let Ok(fetched) = tokio::time::timeout_at(deadline, reader.fetch()).await else { break };
        // The records before one that cannot be read are still returned.
        if fetched.as_ref().is_err_and(|error| error.status == 422) && !records.is_empty() {
            break;
        }
        fetched?;
        while records.len() < limit
            && bytes < MAX_PAGE_BYTES
            && let Some(record) = reader.take()
        {
            bytes += record.size();
            records.push(record);
        }
        let now = call.state.now();
        let is_full = records.len() == limit || bytes >= MAX_PAGE_BYTES;
        let waits = records.is_empty() && now < began + wait;
        if is_full || now >= deadline || (reader.has_reached(&ends) && !waits) {
            break;
        }
    }
    let more = !reader.has_reached(&ends);
    if records.is_empty() && more && call.state.logins.reader_memory.is_short() {
        return Err(Error::busy("records in memory"));
    }
    Ok(Page { records, cursor: reader.cursor.to_string(), more })
}
