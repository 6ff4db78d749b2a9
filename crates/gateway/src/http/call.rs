//! A request whose sender has logged in. It is a handler's only way to the cluster.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{BodyDataStream, HttpBody};
use axum::extract::{ConnectInfo, FromRequest, FromRequestParts, RawPathParams, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use futures::StreamExt;
use millrace_client::charged_bytes;
use millrace_edge::guard::{caller_address, header};
use millrace_host::pace::postponed;
use millrace_host::{Mutex, Reservation};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::error::{Error, Result};
use super::limits::{
    BODY_TIMEOUT, DRAIN_TIME, MAX_NAME_BYTES, MAX_WAIT, REQUEST_TIMEOUT, UNPACK_STEP_BYTES,
};
use super::query;
use super::state::State;
use crate::logins::{Caller, Credential, LoginError};
use crate::session::Session;

/// The media type of server-sent events.
pub const EVENT_STREAM: &str = "text/event-stream";
/// The media type of the REST proxy's messages that hold no records.
pub const PROXY_JSON: &str = "application/vnd.kafka.v2+json";

/// In the extensions of a request: all parameters of its route, separated by spaces.
#[derive(Clone, Copy)]
pub struct Parameters(pub &'static str);

/// In the extensions of a request: its caller, once that has logged in.
pub type KnownCaller = Arc<OnceLock<Arc<Caller>>>;

/// In the extensions of a request: when its answer must begin. Each part of the body postpones it.
#[derive(Clone)]
pub struct AnswerDeadline(pub Arc<Mutex<Instant>>);

/// A request after its login.
pub struct Call {
    pub state: Arc<State>,
    pub caller: Arc<Caller>,
    pub session: Arc<Session>,
    pub head: Parts,
    path: RawPathParams,
    query: BTreeMap<String, String>,
    body: Mutex<Unread>,
    /// The body's share of the memory for all bodies.
    memory: Option<Reservation>,
}

/// What is left of a body. Many clients read an answer only when they have sent everything, so the
/// rest is read and dropped.
struct Unread {
    chunks: Option<BodyDataStream>,
    /// `None` if the client waits for permission to send.
    state: Option<Arc<State>>,
}

impl Drop for Unread {
    fn drop(&mut self) {
        if let (Some(chunks), Some(state)) = (self.chunks.take(), &self.state) {
            state.logins.host.tasks.spawn(drain(chunks, state.clone()));
        }
    }
}

/// Drops a body, for as long as it would have been read if its request had been accepted.
async fn drain(mut chunks: BodyDataStream, state: Arc<State>) {
    let began = state.now();
    let mut deadline = began + BODY_TIMEOUT;
    let mut bytes = 0;
    while (bytes <= state.settings.max_body_bytes || state.now() < began + DRAIN_TIME)
        && let Ok(Some(Ok(chunk))) = tokio::time::timeout_at(deadline, chunks.next()).await
    {
        bytes += chunk.len();
        deadline = postponed(deadline, chunk.len(), state.now() + BODY_TIMEOUT);
    }
}

impl FromRequest<()> for Call {
    type Rejection = Error;

    async fn from_request(request: Request, (): &()) -> Result<Call> {
        let (mut head, body) = request.into_parts();
        let state: Arc<State> = head.extensions.remove().expect("a layer adds the state");
        let body = Unread {
            chunks: (!body.is_end_stream()).then(|| body.into_data_stream()),
            state: (!head.headers.contains_key("expect")).then(|| state.clone()),
        };
        let ConnectInfo::<SocketAddr>(peer) =
            head.extensions.remove().expect("the listener adds the peer");
        let mut query = query::parse(head.uri.query().unwrap_or_default())?;
        // Libraries such as jQuery add this parameter to get past caches.
        query.remove("_");
        // EventSource and WebSocket cannot send headers (RFC 6750, 2.3).
        let token = query.remove("access_token");
        let credential = match (header(&head.headers, "authorization"), token) {
            (Some(value), _) => credential(value).ok_or(LoginError::Refused)?,
            (None, Some(token)) => Credential::Token(token.as_str().into()),
            (None, None) => Credential::None,
        };
        let is_proxied = caller_address(&head.headers, peer.ip()).is_none();
        let caller = Arc::new(state.logins.caller(credential, peer.ip(), is_proxied)?);
        let session = state.logins.session(&caller).await?;
        if let Some(known) = head.extensions.get::<KnownCaller>() {
            known.get_or_init(|| caller.clone());
        }
        let not_text = "The path of the URL is not UTF-8; for such a key, use key_encoding=base64.";
        let path = RawPathParams::from_request_parts(&mut head, &())
            .await
            .map_err(|_| Error::invalid(not_text))?;
        let call = Call {
            state,
            caller,
            session,
            head,
            path,
            query,
            body: Mutex::new(body),
            memory: None,
        };
        if let Some(Parameters(known)) = call.head.extensions.get() {
            call.allow_only(known)?;
        }
        Ok(call)
    }
}

impl Call {
    /// A part of the path that the route names.
    pub fn part(&self, name: &str) -> Option<&str> {
        self.path.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// A part of the path that names a topic, a group or a consumer.
    pub fn name(&self, what: &str) -> Result<String> {
        check_name(what, self.part(what).unwrap_or_default()).map(str::to_owned)
    }

    /// Refuses parameters other than `known`, which are separated by spaces.
    pub fn allow_only(&self, known: &str) -> Result<()> {
        let is_unknown = |name: &str| !known.split(' ').any(|known| known == name);
        let known = if known.is_empty() { "none" } else { known };
        match self.query.iter().find(|(name, _)| is_unknown(name)) {
            Some((name, _)) => Err(Error::invalid(format!(
                "This route has no parameter '{name}'; it takes: {known}."
            ))),
            None => Ok(()),
        }
    }

    /// A parameter of the query.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    /// A parameter that is a number from 0 on.
    pub fn number<N: FromStr + PartialOrd + Default>(&self, name: &str) -> Result<Option<N>> {
        let parse = |text: &str| {
            text.parse().ok().filter(|number| *number >= N::default()).ok_or_else(|| {
                Error::invalid(format!("{name} is '{text}'; write a whole number from 0 on."))
            })
        };
        self.parameter(name).map(parse).transpose()
    }

    /// A parameter that is a number from 0 on. The REST proxy's clients write -1 for the default.
    pub fn number_or_default<N: FromStr + PartialOrd + Default>(
        &self,
        name: &str,
    ) -> Result<Option<N>> {
        if self.parameter(name) == Some("-1") { Ok(None) } else { self.number(name) }
    }

    /// Whether a parameter is given without a value, or as `true`.
    pub fn flag(&self, name: &str) -> Result<bool> {
        match self.parameter(name) {
            None | Some("false") => Ok(false),
            Some("" | "true") => Ok(true),
            Some(other) => {
                Err(Error::invalid(format!("{name} is '{other}'; write true or false.")))
            }
        }
    }

    /// A parameter that counts records.
    pub fn count(&self, name: &str, default: usize, most: usize) -> Result<usize> {
        let count = self.number(name)?.unwrap_or(default);
        let wrong = || Error::invalid(format!("{name} is {count}; write 1 to {most}."));
        (1..=most).contains(&count).then_some(count).ok_or_else(wrong)
    }

    /// A parameter that is a wait in milliseconds. A longer wait than [`MAX_WAIT`] is cut.
    pub fn wait(&self, name: &str, default: Duration) -> Result<Duration> {
        Ok(self.number(name)?.map_or(default, Duration::from_millis).min(MAX_WAIT))
    }

    /// The value of a header; empty if it is not ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.head.headers, name)
    }

    /// The body's media type in lower case, without its parameters.
    pub fn media_type(&self) -> String {
        let value = self.header("content-type").unwrap_or_default();
        value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
    }

    /// Takes bytes from the memory for all requests, until the call ends. A call that is alone gets them.
    pub fn charge(&mut self, bytes: usize) -> Result<()> {
        let all = &self.state.body_memory;
        let new = || Reservation::empty(&self.state.share(all, &self.caller));
        let memory = self.memory.get_or_insert_with(new);
        let wanted = memory.amount().saturating_add(bytes);
        if all.used() == memory.amount() {
            memory.grow_to(wanted);
        }
        memory.try_grow_to(wanted).then_some(()).ok_or_else(|| Error::busy("bytes of requests"))
    }

    /// Gives back all that was charged, except `bytes`.
    pub fn discharge_to(&mut self, bytes: usize) {
        if let Some(memory) = &mut self.memory {
            memory.shrink_to(bytes);
        }
    }

    /// The scheme and host by which the caller has reached the gateway.
    pub fn base_url(&self) -> String {
        let has_tls = self.state.has_tls || self.header("x-forwarded-proto") == Some("https");
        let scheme = if has_tls { "https" } else { "http" };
        format!("{scheme}://{}", self.header("host").unwrap_or("localhost"))
    }

    /// The method and the path. The query is left out, since it may hold a token.
    pub fn summary(&self) -> String {
        format!("{} {}", self.head.method, self.head.uri.path())
    }

    /// An answer of success that holds records. It counts in a budget until the caller has taken it.
    pub fn answer_with_records(&self, media_type: &'static str, body: &impl Serialize) -> Response {
        let body = serde_json::to_vec(body).expect("all keys of answers are texts");
        ([(CONTENT_TYPE, media_type)], self.charged_answer(body)).into_response()
    }

    /// Bytes of an answer, which count in a budget until the caller has taken them.
    pub fn charged_answer(&self, bytes: Vec<u8>) -> Bytes {
        let mut memory = Reservation::empty(&self.state.answer_memory(&self.caller));
        memory.grow_to(bytes.capacity());
        charged_bytes(bytes, memory)
    }

    /// Reads and unpacks the body. One that is too large is refused as soon as that is known.
    pub async fn body(&mut self) -> Result<Bytes> {
        let length = self.header("content-length").and_then(|length| length.parse().ok());
        self.check_size("body", length.unwrap_or(0))?;
        let is_packed = self.is_packed()?;
        let mut deadline = self.state.now() + BODY_TIMEOUT;
        let mut body = Vec::new();
        while let Some(chunk) = self.next_chunk(deadline).await? {
            self.check_size("body", body.len() + chunk.len())?;
            body.extend_from_slice(&chunk);
            deadline = postponed(deadline, chunk.len(), self.state.now() + BODY_TIMEOUT);
        }
        if is_packed && !body.is_empty() {
            Box::pin(self.unpack(&body)).await
        } else {
            Ok(body.into())
        }
    }

    /// Whether the body is compressed with gzip.
    pub fn is_packed(&self) -> Result<bool> {
        match self.header("content-encoding").map(str::to_ascii_lowercase).as_deref() {
            None | Some("identity") => Ok(false),
            Some("gzip" | "x-gzip") => Ok(true),
            Some(_) => Err(Error::new(415, "The gateway takes no Content-Encoding but gzip.")),
        }
    }

    /// The next bytes of the body, which are charged. After status 408 it can be called again.
    pub async fn next_chunk(&mut self, deadline: Instant) -> Result<Option<Bytes>> {
        let Some(mut chunks) = self.body.lock().chunks.take() else { return Ok(None) };
        let next = tokio::time::timeout_at(deadline, chunks.next()).await;
        let Some(next) = next.transpose() else { return Ok(None) };
        self.body.lock().chunks = Some(chunks);
        let chunk =
            next.map_err(|_| Error::new(408, "The body has stalled, or arrives too slowly."))?;
        let chunk = chunk.map_err(|why| Error::invalid(format!("The body is broken: {why}.")))?;
        self.charge(chunk.len())?;
        if let Some(AnswerDeadline(due)) = self.head.extensions.get() {
            *due.lock() = self.state.now() + REQUEST_TIMEOUT;
        }
        Ok(Some(chunk))
    }

    /// Refuses more bytes than a body may have.
    pub fn check_size(&self, what: &str, bytes: usize) -> Result<()> {
        let limit = self.state.settings.max_body_bytes;
        if bytes <= limit {
            return Ok(());
        }
        let setting = "millrace.gateway.http.max.body.bytes";
        Err(Error::new(413, format!("The {what} has more than {limit} bytes ({setting}).")))
    }

    async fn unpack(&mut self, packed: &[u8]) -> Result<Bytes> {
        let mut decoder = MultiGzDecoder::new(packed);
        let mut body = Vec::new();
        loop {
            self.charge(UNPACK_STEP_BYTES)?;
            let step = decoder.by_ref().take(UNPACK_STEP_BYTES as u64).read_to_end(&mut body);
            let step =
                step.map_err(|why| Error::invalid(format!("The body is not gzip: {why}.")))?;
            self.check_size("unpacked body", body.len())?;
            if step < UNPACK_STEP_BYTES {
                return Ok(body.into());
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Refuses a body that should be text, and begins as UTF-16, UTF-32 or gzip does.
pub fn check_text(body: &[u8]) -> Result<()> {
    match body {
        [0xff, 0xfe, ..]
        | [0xfe, 0xff, ..]
        | [0, 0, 0xfe, 0xff, ..]
        | [1..=255, 0, 1..=255, 0, ..]
        | [0, 1..=255, 0, 1..=255, ..] => Err(wide_text()),
        [0x1f, 0x8b, ..] => {
            Err(Error::new(415, "The body is compressed; add Content-Encoding: gzip."))
        }
        _ => Ok(()),
    }
}

/// The error for text in UTF-16 or UTF-32.
pub fn wide_text() -> Error {
    Error::new(415, "The body is UTF-16 or UTF-32; send it as UTF-8.")
}

/// Refuses a name that no broker would take, or that a request cannot carry.
pub fn check_name<'a>(what: &str, name: &'a str) -> Result<&'a str> {
    let wrong = || Error::invalid(format!("The name of a {what} has 1 to {MAX_NAME_BYTES} bytes."));
    (1..=MAX_NAME_BYTES).contains(&name.len()).then_some(name).ok_or_else(wrong)
}

/// The text without the byte-order mark of UTF-8.
pub fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

/// Reads a body of JSON. The error names line and column.
pub fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T> {
    check_text(body)?;
    serde_json::from_slice(without_mark(body)).map_err(|why| unreadable(&why))
}

fn unreadable(why: &serde_json::Error) -> Error {
    if why.is_data() {
        return Error::new(422, format!("The body does not fit this route: {why}."));
    }
    Error::invalid(format!("The body is not JSON: {why}."))
}

/// An answer of success.
pub fn answer(media_type: &'static str, body: &impl Serialize) -> Response {
    let body = serde_json::to_vec(body).expect("all keys of answers are texts");
    ([(CONTENT_TYPE, media_type)], body).into_response()
}

/// Reads the header `Authorization`.
fn credential(value: &str) -> Option<Credential> {
    let (scheme, rest) = value.trim().split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credential::Token(rest.trim().into()));
    }
    let pair = BASE64_STANDARD.decode(rest.trim()).ok();
    let pair = String::from_utf8(pair.filter(|_| scheme.eq_ignore_ascii_case("basic"))?).ok()?;
    let (user, password) = pair.split_once(':')?;
    Some(Credential::Password { user: user.to_owned(), password: password.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_have_colons_and_other_schemes_are_refused() {
        let pair = BASE64_STANDARD.encode("ann:a:b");
        let expected = Credential::Password { user: "ann".to_owned(), password: "a:b".into() };
        assert_eq!(credential(&format!("basic {pair}")), Some(expected));
        assert_eq!(credential("Bearer a.b.c"), Some(Credential::Token("a.b.c".into())));
        for wrong in ["", "Basic", "Basic !", "Basic YW5u", &format!("Digest {pair}")] {
            assert_eq!(credential(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn malformed_json_names_its_place() {
        let error = parse::<Vec<u8>>("\u{feff}[1,\r\n 2 3]".as_bytes()).unwrap_err();
        assert_eq!(error.status, 400);
        assert!(error.message.contains("line 2 column 4"), "{}", error.message);
    }
}
