//! A request whose sender has logged in. It is a handler's only way to the cluster.

use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{BodyDataStream, HttpBody};
use axum::extract::{ConnectInfo, FromRequest, FromRequestParts, Query, RawPathParams, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures::StreamExt;
use millrace_client::charged_bytes;
use millrace_edge::guard::{caller_address, header};
use millrace_host::{Mutex, Reservation, Tasks};
use serde::{Deserialize, Serialize};

use super::error::{Error, Result};
use super::limits::{BODY_TIMEOUT, DRAIN_TIME, MAX_NAME_BYTES, MAX_WAIT};
use super::state::State;
use crate::logins::{Caller, Credential, LoginError};
use crate::session::Session;

/// The media type of server-sent events.
pub const EVENT_STREAM: &str = "text/event-stream";
/// The media type of the REST proxy's messages that hold no records.
pub const PROXY_JSON: &str = "application/vnd.kafka.v2+json";

/// A request after its login.
pub struct Call {
    pub state: Arc<State>,
    pub caller: Arc<Caller>,
    pub session: Arc<Session>,
    pub head: Parts,
    path: RawPathParams,
    query: Vec<(String, String)>,
    body: Mutex<Unread>,
    /// The body's share of the memory for all bodies.
    memory: Option<Reservation>,
}

/// What is left of a body. Many clients read an answer only when they have sent everything, so the
/// rest is read and dropped for a moment.
struct Unread {
    chunks: Option<BodyDataStream>,
    /// `None` if the client waits for permission to send.
    tasks: Option<Tasks>,
}

impl Drop for Unread {
    fn drop(&mut self) {
        if let (Some(chunks), Some(tasks)) = (self.chunks.take(), &self.tasks) {
            let rest = chunks.take_while(|chunk| std::future::ready(chunk.is_ok())).count();
            tasks.spawn(tokio::time::timeout(DRAIN_TIME, rest));
        }
    }
}

impl FromRequest<()> for Call {
    type Rejection = Error;

    async fn from_request(request: Request, (): &()) -> Result<Call> {
        let (mut head, body) = request.into_parts();
        let state: Arc<State> = head.extensions.remove().expect("a layer adds the state");
        let body = Unread {
            chunks: (!body.is_end_stream()).then(|| body.into_data_stream()),
            tasks: (!head.headers.contains_key("expect")).then(|| state.logins.host.tasks.clone()),
        };
        let ConnectInfo::<SocketAddr>(peer) =
            head.extensions.remove().expect("the listener adds the peer");
        let Query::<Vec<(String, String)>>(mut query) = Query::try_from_uri(&head.uri)
            .map_err(|_| Error::invalid("The query of the URL cannot be read."))?;
        // EventSource and WebSocket cannot send headers (RFC 6750, 2.3).
        let token = query.extract_if(.., |(name, _)| name == "access_token").last();
        let credential = match (header(&head.headers, "authorization"), token) {
            (Some(value), _) => credential(value).ok_or(LoginError::Refused)?,
            (None, Some((_, token))) => Credential::Token(token.as_str().into()),
            (None, None) => Credential::None,
        };
        let is_proxied = caller_address(&head.headers, peer.ip()).is_none();
        let caller = Arc::new(state.logins.caller(credential, peer.ip(), is_proxied)?);
        let session = state.logins.session(&caller).await?;
        let path = RawPathParams::from_request_parts(&mut head, &())
            .await
            .map_err(|_| Error::invalid("The path of the URL is not UTF-8."))?;
        Ok(Call { state, caller, session, head, path, query, body: Mutex::new(body), memory: None })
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
        match self.query.iter().find(|(name, _)| is_unknown(name)) {
            Some((name, _)) => Err(Error::invalid(format!(
                "This route has no parameter '{name}'; it takes: {known}."
            ))),
            None => Ok(()),
        }
    }

    /// A parameter of the query.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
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

    /// An answer of success that holds records. It counts in a budget until the caller has taken it.
    pub fn answer_with_records(&self, media_type: &'static str, body: &impl Serialize) -> Response {
        let body = serde_json::to_vec(body).expect("all keys of answers are texts");
        let mut memory = Reservation::empty(&self.state.answer_memory(&self.caller));
        memory.grow_to(body.capacity());
        ([(CONTENT_TYPE, media_type)], charged_bytes(body, memory)).into_response()
    }

    /// Reads the body. One that is too large is refused as soon as that is known.
    pub async fn body(&mut self) -> Result<Bytes> {
        let limit = self.state.settings.max_body_bytes;
        let too_large = || {
            let setting = "millrace.gateway.http.max.body.bytes";
            Error::new(413, format!("The body has more than {limit} bytes ({setting})."))
        };
        let length = self.header("content-length").and_then(|length| length.parse::<u64>().ok());
        if length.is_some_and(|length| length > limit as u64) {
            return Err(too_large());
        }
        if self.header("content-encoding").is_some_and(|coding| coding != "identity") {
            return Err(Error::new(
                415,
                "The gateway takes no Content-Encoding; send plain bytes.",
            ));
        }
        let deadline = self.state.now() + BODY_TIMEOUT;
        let Some(mut chunks) = self.body.lock().chunks.take() else { return Ok(Bytes::new()) };
        let mut body = Vec::new();
        let late = |_| Error::new(408, "The body did not arrive in time.");
        while let Some(chunk) =
            tokio::time::timeout_at(deadline, chunks.next()).await.map_err(late)?
        {
            let chunk =
                chunk.map_err(|why| Error::invalid(format!("The body is broken: {why}.")))?;
            if body.len() + chunk.len() > limit {
                self.body.lock().chunks = Some(chunks);
                return Err(too_large());
            }
            self.charge(chunk.len())?;
            body.extend_from_slice(&chunk);
        }
        Ok(body.into())
    }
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
