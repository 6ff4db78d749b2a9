//! The port of `run --metrics`.

use std::future::{pending, ready};
use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use millrace_command_support::failure::Failure;
use millrace_host::http::HttpListener;
use millrace_model::Secret;

use crate::limits::HTTP;
use crate::mirror::Mirror;
use crate::process::Process;

/// The variable with the bearer token that `/metrics` demands.
const TOKEN: &str = "MILLRACE_HTTP_TOKEN";

/// Begins to serve `/metrics` and `/health`.
pub async fn serve(mirror: &Mirror, process: Arc<Process>, address: &str) -> Result<(), Failure> {
    let host = mirror.host();
    let parts =
        address.trim().rsplit_once(':').and_then(|(name, port)| Some((name, port.parse().ok()?)));
    let (name, port) = parts.ok_or_else(|| {
        Failure::new(format!("--metrics is '{address}'; write HOST:PORT, such as 127.0.0.1:9405"))
    })?;
    let socket = host.network.listen(name.trim_matches(['[', ']']), port).await;
    let socket = socket.map_err(|error| {
        Failure::new(format!("cannot listen at {address}: {error}; give --metrics another address"))
    })?;
    let token = std::env::var_os(TOKEN).filter(|text| !text.is_empty());
    let token = token.map(|text| Secret::from(text.to_string_lossy().trim()));
    let metrics = move |headers: HeaderMap| {
        ready(if token.is_none() || bearer(&headers) == token {
            process.metrics().into_response()
        } else {
            (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")]).into_response()
        })
    };
    let routes =
        Router::new().route("/metrics", get(metrics)).route("/health", get(|| ready("ok\n")));
    host.tasks.spawn(HttpListener::new(socket, HTTP).serve(routes, host.tasks.clone(), pending()));
    Ok(())
}

fn bearer(headers: &HeaderMap) -> Option<Secret> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then(|| Secret::from(token))
}
