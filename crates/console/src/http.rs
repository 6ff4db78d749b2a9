//! Answers one request. Every check that a handler relies on is made here, before the handler runs.

mod login;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request};
use axum::http::Method;
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::http::request::Parts;
use axum::response::Response;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::api::{self, Call};
use crate::error::{Kind, Result};
use crate::limits::{MAX_BODY_BYTES, MAX_LOGIN_BYTES, READ_TIMEOUT, REQUEST_TIMEOUT};
use crate::login::guard;
use crate::params::Params;
use crate::state::State;

/// The path, media type and content of each file of the pages.
static FILES: &[(&str, &str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// A request without its body.
struct Visit {
    state: Arc<State>,
    peer: IpAddr,
    head: Parts,
}

/// Everything that the console's port serves.
pub fn routes(state: Arc<State>) -> Router {
    Router::new().fallback(move |ConnectInfo(peer): ConnectInfo<SocketAddr>, request: Request| {
        Box::pin(answer(state, peer.ip().to_canonical(), request))
    })
}

async fn answer(state: Arc<State>, peer: IpAddr, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let visit = Visit { state, peer, head };
    let outcome = timeout(REQUEST_TIMEOUT, visit.route(body)).await.unwrap_or_else(|_| {
        Err(Kind::Timeout.because("The cluster did not answer in time; a change may still happen."))
    });
    let mut response = outcome.unwrap_or_else(|error| {
        let (status, name) = error.kind.status();
        let mut response = json_response(&json!({"error": name, "message": error.message}));
        *response.status_mut() = status;
        response
    });
    for (name, value) in guard::ANSWER_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

impl Visit {
    async fn route(&self, body: Body) -> Result<Response> {
        let Parts { method, uri, headers, .. } = &self.head;
        let advertised = self.state.broker.address().map(|(host, _)| host);
        let names = self.state.settings.allowed_hosts.iter().chain(&advertised);
        guard::check_host(headers, names.map(String::as_str))?;
        let unknown =
            || Kind::NotFound.because(format!("The console has no {method} {}.", uri.path()));
        let Some(path) = uri.path().strip_prefix("/api/") else {
            let reads = matches!(*method, Method::GET | Method::HEAD);
            return file(uri.path()).filter(|_| reads).ok_or_else(unknown);
        };
        guard::check_origin(headers)?;
        match (method.as_str(), path) {
            ("GET", "session") => Ok(self.describe_session(self.session().as_deref())),
            ("POST", "login") => {
                self.log_in(&read(body, MAX_LOGIN_BYTES, login::FIELDS).await?).await
            }
            ("POST", "logout") => Ok(self.log_out()),
            (method, _) => self.call(api::route(method, path).ok_or_else(unknown)?, body).await,
        }
    }

    async fn call(&self, (fields, handler): api::Route, body: Body) -> Result<Response> {
        let state = &self.state;
        let session = self.session().ok_or_else(|| Kind::Login.because("Log in first."))?;
        let is_change = self.head.method != Method::GET;
        if is_change && !state.settings.allow_changes {
            return Err(Kind::ReadOnly.because(
                "This console is read-only; millrace.console.allow.changes=true allows changes.",
            ));
        }
        let _turn = state.requests.take().await?;
        let params = if is_change {
            read(body, MAX_BODY_BYTES, fields).await?
        } else {
            Params::of_query(&self.head.uri, fields)?
        };
        let handled = async {
            let client = state.client(&session).await?;
            self.check_address(&session)?;
            handler(Call { state: state.clone(), client, params }).await
        };
        let answer = handled.await.inspect_err(|error| match error.kind {
            Kind::Login => state.sessions.lock().remove(&session),
            // The client would go on asking the broker that has failed.
            Kind::Timeout | Kind::Unavailable => session.drop_client(),
            _ => {}
        })?;
        Ok(json_response(&answer))
    }
}

async fn read(body: Body, max_bytes: usize, fields: &str) -> Result<Params> {
    match timeout(READ_TIMEOUT, to_bytes(body, max_bytes)).await {
        Ok(Ok(bytes)) => Params::of_body(&bytes, fields),
        Ok(Err(_)) => Err(Kind::TooLarge.because(format!("A body may have {max_bytes} bytes."))),
        Err(_) => Err(Kind::Invalid.because("The body did not arrive in time.")),
    }
}

fn file(path: &str) -> Option<Response> {
    let path = if path == "/" { "/index.html" } else { path };
    let (_, media_type, content) = FILES.iter().find(|(known, ..)| *known == path)?;
    Some(response(media_type, Body::from(*content)))
}

fn json_response(value: &Value) -> Response {
    response("application/json", value.to_string().into())
}

fn response(media_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
