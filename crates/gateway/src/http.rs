//! The HTTP gateway: the REST proxy's interface (`v2`, `v3`), and our own routes (`v1`).
//!
//! A request passes `guard` (other sites, time limit, the form of errors) and reaches its handler as
//! a `call::Call`, which exists only after a login. No body is read before that.

mod call;
mod compact;
mod error;
mod fields;
mod guard;
mod leases;
mod limits;
mod query;
mod registry_port;
mod schemas;
mod settings;
mod state;
mod time;
mod v1;
mod v2;
mod v3;
mod write;

use std::future::pending;
use std::sync::Arc;

use axum::middleware::from_fn_with_state;
use axum::{Extension, Router};
use millrace_host::http::{HttpLimits, HttpListener};

use crate::frame::Frame;
use limits::{HEAD_TIMEOUT, MAX_HEAD_BYTES};
pub use settings::Settings;
use state::State;

/// The answer to a connection above the limit.
pub const REFUSAL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\
    retry-after: 1\r\ncontent-type: application/problem+json\r\ncontent-length: 91\r\n\r\n\
    {\"title\":\"Service Unavailable\",\"status\":503,\"detail\":\"The gateway has no free connection.\"}";

/// The same at the port of the schema registry.
pub const REGISTRY_REFUSAL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\
    retry-after: 1\r\ncontent-type: application/json\r\ncontent-length: 67\r\n\r\n\
    {\"error_code\":503,\"message\":\"The registry has no free connection.\"}";

/// Serves the port for ever.
pub async fn serve(frame: Frame, settings: Settings) {
    serve_routes(frame, settings, v1::routes().merge(v2::routes()).merge(v3::routes())).await;
}

/// Serves the port of the schema registry for ever.
pub async fn serve_registry(frame: Frame, settings: Settings) {
    serve_routes(frame, Settings { is_registry: true, ..settings }, registry_port::routes()).await;
}

async fn serve_routes(frame: Frame, settings: Settings, routes: Router) {
    let Frame { socket, tls, logins } = frame;
    let tasks = logins.host.tasks.clone();
    let state = Arc::new(State::new(logins, settings, tls.is_some()));
    let routes = routes.layer(from_fn_with_state(state.clone(), guard::respond));
    // The socket counts the connections, also those that have become WebSockets.
    let limits = HttpLimits {
        connections: i32::MAX as usize,
        head_bytes: Some(MAX_HEAD_BYTES),
        head_timeout: Some(HEAD_TIMEOUT),
        connection_age: None,
        closing_timeout: None,
    };
    let mut listener = HttpListener::new(Box::new(socket), limits);
    if let Some(tls) = tls {
        listener = listener.with_tls(tls);
    }
    listener.serve(routes.layer(Extension(state)), tasks, pending()).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_states_its_length() {
        for refusal in [REFUSAL, REGISTRY_REFUSAL] {
            let (head, body) = str::from_utf8(refusal).unwrap().split_once("\r\n\r\n").unwrap();
            assert!(head.ends_with(&format!("content-length: {}", body.len())), "{}", body.len());
        }
    }
}
