//! The layer before all routes. It keeps other web sites from using a visitor's browser, limits the
//! time of a request, and gives errors the form of their interface.

use std::pin::pin;
use std::sync::Arc;

use axum::extract::{self, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use millrace_edge::guard::{header, unknown_host};
use millrace_host::Mutex;

use super::call::{AnswerDeadline, EVENT_STREAM, KnownCaller, PROXY_JSON};
use super::error::{Error, Result};
use super::limits::REQUEST_TIMEOUT;
use super::state::State;
use super::{registry_port, v3};

/// Runs a request, unless it comes from a site that is not allowed.
pub async fn respond(
    extract::State(state): extract::State<Arc<State>>,
    mut request: Request,
    next: Next,
) -> Response {
    let caller = KnownCaller::default();
    request.extensions_mut().insert(caller.clone());
    let method = request.method().clone();
    let uri = request.uri().clone();
    let headers = request.headers();
    let is_own_interface = request.uri().path().starts_with("/v1/");
    let is_read = request.method() == Method::GET && request.uri().path().ends_with("/records");
    let wants_events = is_own_interface
        && is_read
        && header(headers, "accept").is_some_and(|types| types.contains(EVENT_STREAM));
    let checked = check_host(&state, headers)
        .and_then(|()| check_origin(&state.settings.allowed_origins, headers));
    let origin = headers.get("origin").filter(|_| checked.is_ok()).cloned();
    let mut response = match checked {
        Err(error) => error.into_response(),
        Ok(()) if request.method() == Method::OPTIONS && origin.is_some() => {
            preflight(headers, state.settings.is_registry)
        }
        Ok(()) => run_in_time(&state, request, next).await,
    };
    if let Some(caller) = caller.get().filter(|_| response.status() == StatusCode::FORBIDDEN) {
        state.logins.audit_denial(caller, &format_args!("{method} {}", uri.path()));
    }
    // A handler may have answered a failure with a body of its own.
    if response.status().as_u16() >= 400 && !response.headers().contains_key(CONTENT_TYPE) {
        response = explain(response, uri.path(), wants_events, state.settings.is_registry);
    }
    let headers = response.headers_mut();
    headers.insert("cache-control", HeaderValue::from_static("no-store"));
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    if let Some(origin) = origin {
        headers.insert("access-control-allow-origin", origin);
        headers.insert("access-control-allow-credentials", HeaderValue::from_static("true"));
    }
    response
}

/// Limits the time of a handler. The time in which the body arrives does not count.
async fn run_in_time(state: &State, mut request: Request, next: Next) -> Response {
    let deadline = AnswerDeadline(Arc::new(Mutex::new(state.now() + REQUEST_TIMEOUT)));
    request.extensions_mut().insert(deadline.clone());
    let mut running = pin!(next.run(request));
    loop {
        let due = *deadline.0.lock();
        if state.now() >= due {
            let late = "The cluster did not respond in time; a write may still happen.";
            return Error::new(504, late).into_response();
        }
        if let Ok(response) = tokio::time::timeout_at(due, &mut running).await {
            return response;
        }
    }
}

/// With logins any name will do: a browser sends no credential to a name that another site has chosen.
fn check_host(state: &State, headers: &HeaderMap) -> Result<()> {
    if state.logins.are_required() || !headers.contains_key("host") {
        return Ok(());
    }
    let known = state.settings.allowed_hosts.iter().map(String::as_str);
    let Some(name) = unknown_host(headers, known) else { return Ok(()) };
    let brokers = state.logins.brokers.bootstrap().unwrap_or_default();
    let mut hosts = brokers.split(',').filter_map(|address| address.rsplit_once(':'));
    if hosts.any(|(host, _)| host.eq_ignore_ascii_case(&name)) {
        return Ok(());
    }
    let advice = "add it to millrace.gateway.http.allowed.hosts";
    Err(Error::new(403, format!("The gateway does not know the host name '{name}'; {advice}.")))
}

/// A browser names the origin of every request whose answer a page can read, and of every POST. For
/// an image or a link it says only that the request comes from another site.
fn check_origin(allowed: &[String], headers: &HeaderMap) -> Result<()> {
    let is_allowed = match header(headers, "origin") {
        Some(origin) => allowed.iter().any(|allowed| allowed == origin),
        None => matches!(header(headers, "sec-fetch-site"), None | Some("none" | "same-origin")),
    };
    // Libraries of WebSocket name the address that they call as their origin.
    let origin = header(headers, "origin").and_then(|origin| origin.split("://").nth(1));
    if is_allowed || (origin.is_some() && origin == header(headers, "host")) {
        return Ok(());
    }
    let advice = "add its origin to millrace.gateway.http.allowed.origins";
    Err(Error::new(403, format!("The gateway takes no requests from this site; {advice}.")))
}

fn preflight(request: &HeaderMap, is_registry: bool) -> Response {
    let methods = if is_registry { "GET, POST, PUT, DELETE" } else { "GET, POST, DELETE" };
    let allowed = [("access-control-allow-methods", methods), ("access-control-max-age", "600")];
    let mut response = (StatusCode::NO_CONTENT, allowed).into_response();
    if let Some(names) = request.get("access-control-request-headers") {
        response.headers_mut().insert("access-control-allow-headers", names.clone());
    }
    response
}

/// Gives a failure its body. Those of axum itself have no [`Error`].
fn explain(response: Response, path: &str, wants_events: bool, is_registry: bool) -> Response {
    let (mut head, _) = response.into_parts();
    let error = head.extensions.remove::<Error>().unwrap_or_else(|| {
        let message = "The gateway has no such route or method; /v1/openapi.json lists its own.";
        Error::new(head.status.as_u16().into(), message)
    });
    let (media_type, body) = if is_registry {
        (registry_port::MEDIA_TYPE, error.proxy_text())
    } else if wants_events && error.is_temporary() {
        // After any other status an EventSource gives up for good.
        head.status = StatusCode::OK;
        (EVENT_STREAM, format!("retry: 1000\nevent: problem\ndata: {}\n\n", error.problem()))
    } else if path.starts_with("/v1/") {
        ("application/problem+json", error.problem())
    } else {
        let is_version_3 = v3::PREFIXES.iter().any(|prefix| path.starts_with(prefix));
        (if is_version_3 { "application/json" } else { PROXY_JSON }, error.proxy_text())
    };
    head.headers.remove("content-length");
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    if head.status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"millrace\", charset=\"UTF-8\"");
        head.headers.insert("www-authenticate", challenge);
    }
    Response::from_parts(head, body.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_sites_and_programs_pass() {
        let allowed = ["https://app.example".to_owned()];
        for (name, value, passes) in [
            ("user-agent", "curl", true),
            ("origin", "https://app.example", true),
            ("origin", "http://localhost:8082", true),
            ("origin", "http://localhost:8083", false),
            ("origin", "https://app.example.evil.example", false),
            ("origin", "null", false),
            ("sec-fetch-site", "none", true),
            ("sec-fetch-site", "same-site", false),
            ("sec-fetch-site", "cross-site", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("host", HeaderValue::from_static("localhost:8082"));
            headers.insert(name, HeaderValue::from_static(value));
            assert_eq!(check_origin(&allowed, &headers).is_ok(), passes, "{name}: {value}");
        }
    }
}
