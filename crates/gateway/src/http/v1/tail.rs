//! Follows a topic by server-sent events or a WebSocket. The next records are fetched only when the
//! connection has taken the last ones. A tail ends at the first error; its cursor resumes it.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures::{SinkExt, StreamExt, stream};
use millrace_client::StartPosition;
use serde_json::json;
use tokio::time::Instant;

use super::reader::Reader;
use crate::http::call::{Call, EVENT_STREAM};
use crate::http::error::{Error, Result};
use crate::http::limits::{FETCH_WAIT, MAX_SOCKET_MESSAGE_BYTES, TAIL_CHUNK_BYTES, TAIL_PULSE};
use crate::http::state::State;
use crate::logins::Caller;

/// A close code for a failure is this plus its HTTP status.
const OWN_CLOSE_CODES: u16 = 4000;

struct Tail {
    state: Arc<State>,
    caller: Arc<Caller>,
    reader: Reader,
    cursors: Cursors,
    /// The request, for the audit log.
    summary: String,
    next_pulse_at: Option<Instant>,
}

/// Where the cursor behind a record is sent. With many partitions it is far larger than a small record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cursors {
    /// In the record, and as the id of its event.
    Each,
    /// Only as the id of the record's event.
    Id,
    /// Only pulses have a cursor.
    Periodic,
}

/// A message of a tail.
struct Event {
    /// Whether it has only a cursor.
    is_pulse: bool,
    cursor: Option<String>,
    json: String,
}

impl Tail {
    /// The first fetch comes before the answer, so that a missing right gets its status.
    async fn open(call: &Call, has_ids: bool) -> Result<Tail> {
        call.allow_only("cursor from since partition encoding cursors")?;
        let cursors = match call.parameter("cursors") {
            None | Some("each") => Cursors::Each,
            Some("id") if has_ids => Cursors::Id,
            Some("periodic") => Cursors::Periodic,
            Some(_) => {
                return Err(Error::invalid(
                    "cursors is each, periodic, or for server-sent events id.",
                ));
            }
        };
        let place = call.state.admit_tail(&call.caller)?;
        let mut reader = Reader::open(call, place, StartPosition::Latest, FETCH_WAIT).await?;
        reader.fetch().await?;
        let Call { state, caller, .. } = call;
        Ok(Tail {
            state: state.clone(),
            caller: caller.clone(),
            reader,
            cursors,
            summary: call.summary(),
            next_pulse_at: None,
        })
    }

    /// At least one event.
    async fn next(&mut self) -> Result<Vec<Event>> {
        self.read_events().await.inspect_err(|error| {
            if error.status == 403 {
                self.state.logins.audit_denial(&self.caller, &self.summary);
            }
        })
    }

    async fn read_events(&mut self) -> Result<Vec<Event>> {
        loop {
            let now = self.state.now();
            if self.next_pulse_at.is_none_or(|due| now >= due) {
                if self.next_pulse_at.replace(now + TAIL_PULSE).is_some() {
                    self.reader.follow_growth().await?;
                }
                let cursor = self.reader.cursor.to_string();
                let json = json!({"cursor": cursor}).to_string();
                return Ok(vec![Event { is_pulse: true, cursor: Some(cursor), json }]);
            }
            // This ends the tail of a withdrawn credential.
            self.state.logins.session(&self.caller).await?;
            self.reader.fetch().await?;
            let mut events = Vec::new();
            let mut bytes = 0;
            while bytes < TAIL_CHUNK_BYTES
                && let Some(mut record) = self.reader.take()
            {
                let cursor =
                    (self.cursors != Cursors::Periodic).then(|| self.reader.cursor.to_string());
                record.cursor = cursor.clone().filter(|_| self.cursors == Cursors::Each);
                let json = serde_json::to_string(&record).expect("a record's keys are texts");
                bytes += json.len() + cursor.as_ref().map_or(0, String::len);
                events.push(Event { is_pulse: false, cursor, json });
            }
            if !events.is_empty() {
                return Ok(events);
            }
        }
    }
}

/// Answers with server-sent events. Records are of the default type; `cursor` and `problem` are others.
pub async fn by_events(call: Call) -> Result<Response> {
    let tail = Box::new(Tail::open(&call, true).await?);
    let chunks = stream::unfold(Some(tail), |tail| async move {
        let mut tail = tail?;
        let (text, tail) = match Box::pin(tail.next()).await {
            Ok(events) => (events.iter().map(event_text).collect(), Some(tail)),
            Err(error) => (format!("event: problem\ndata: {}\n\n", error.problem()), None),
        };
        Some((Ok::<String, Infallible>(text), tail))
    });
    // The second header keeps nginx from holding events back.
    let headers = [(CONTENT_TYPE.as_str(), EVENT_STREAM), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

fn event_text(Event { is_pulse, cursor, json }: &Event) -> String {
    let kind = if *is_pulse { "retry: 1000\nevent: cursor\n" } else { "" };
    let id = cursor.as_ref().map(|cursor| format!("id: {cursor}\n")).unwrap_or_default();
    format!("{kind}{id}data: {json}\n\n")
}

/// Turns the connection into a WebSocket, with a text message for each event.
pub async fn by_web_socket(mut call: Call) -> Result<Response> {
    let upgrade = WebSocketUpgrade::from_request_parts(&mut call.head, &())
        .await
        .map_err(|why| Error::invalid(format!("This is no WebSocket request: {why}.")))?;
    let tail = Box::new(Tail::open(&call, false).await?);
    let upgrade = upgrade
        .read_buffer_size(MAX_SOCKET_MESSAGE_BYTES)
        .max_frame_size(MAX_SOCKET_MESSAGE_BYTES)
        .max_message_size(MAX_SOCKET_MESSAGE_BYTES);
    Ok(upgrade.on_upgrade(|socket| Box::pin(feed(socket, tail))))
}

async fn feed(socket: WebSocket, mut tail: Box<Tail>) {
    let (mut sender, mut receiver) = socket.split();
    // Reading answers pings, and notices the end.
    let listening = async { while let Some(Ok(_)) = receiver.next().await {} };
    let sending = async {
        let error = loop {
            match Box::pin(tail.next()).await {
                Ok(events) => {
                    for event in events {
                        sender.feed(Message::text(event.json)).await?;
                    }
                    sender.flush().await?;
                }
                Err(error) => break error,
            }
        };
        sender.feed(Message::text(error.problem())).await?;
        let own_code = OWN_CLOSE_CODES + error.status.as_u16();
        let code = if error.is_temporary() { close_code::AGAIN } else { own_code };
        sender.send(Message::Close(Some(CloseFrame { code, reason: "".into() }))).await
    };
    tokio::select! {
        biased;
        () = listening => {}
        _ = sending => {}
    }
}
