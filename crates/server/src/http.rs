//! The HTTP listener: `/live`, `/ready` and `/metrics`, off the data path.
//!
//! Probes need no credential. With `millrace.http.token` everything else does. Without it a secured
//! node shows no names of groups and topics, which its Kafka listeners would not show either.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::future::BoxFuture;
use millrace_host::{BoxListener, BoxStream};
use millrace_model::Secret;
use millrace_model::limits::MAX_HTTP_CONNECTIONS;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::Config;

/// The node that the listener reports on.
pub trait Health: Send + Sync + 'static {
    /// `Ok` with warnings if clients are served, else the reason why they are not.
    fn ready(&self) -> Result<Vec<String>, String>;
    /// All metrics in Prometheus' text format; `with_names` adds those of single groups.
    fn metrics(&self, with_names: bool) -> BoxFuture<'_, String>;
}

/// What the listener shows to which request.
#[derive(Clone)]
pub struct Access {
    token: Option<Secret>,
    shows_names: bool,
}

impl Access {
    /// The rules for a node with these settings.
    pub fn new(config: &Config, has_authorizer: bool) -> Access {
        let token = config.settings.given("millrace.http.token").map(Secret::from);
        let is_secured =
            has_authorizer || config.listeners_in_use().any(|name| config.is_secured(name));
        Access { shows_names: token.is_some() || !is_secured, token }
    }

    fn admits(&self, request: &Request) -> bool {
        let Some(token) = &self.token else { return true };
        let sent = request.headers().get(header::AUTHORIZATION);
        let sent = sent.and_then(|value| value.to_str().ok()?.split_once(' '));
        sent.is_some_and(|(scheme, sent)| {
            scheme.eq_ignore_ascii_case("Bearer") && Secret::from(sent) == *token
        })
    }
}

/// Serves until `stopping` is cancelled.
pub async fn serve(
    listener: BoxListener,
    health: Arc<dyn Health>,
    access: Access,
    stopping: CancellationToken,
) {
    let with_names = access.shows_names;
    let routes = Router::new()
        .route("/live", get(async || "live\n"))
        .route("/ready", get(ready))
        .route("/metrics", get(move |health| metrics(health, with_names)))
        .layer(middleware::from_fn_with_state(access, guard))
        .with_state(health);
    let listener =
        LimitedListener { listener, permits: Arc::new(Semaphore::new(MAX_HTTP_CONNECTIONS)) };
    let serving = axum::serve(listener, routes).with_graceful_shutdown(stopping.cancelled_owned());
    if let Err(error) = serving.await {
        tracing::warn!(%error, "the HTTP listener failed; restart the node to restore it");
    }
}

/// Stands before every route, so that a new route is closed unless it is named here.
async fn guard(State(access): State<Access>, request: Request, next: Next) -> Response {
    if access.admits(&request) {
        next.run(request).await
    } else if matches!(request.uri().path(), "/live" | "/ready") {
        next.run(request).await.status().into_response()
    } else {
        (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")]).into_response()
    }
}

async fn ready(State(health): State<Arc<dyn Health>>) -> (StatusCode, String) {
    match health.ready() {
        Ok(warnings) => {
            let lines = warnings.iter().map(|what| format!("but {what}\n"));
            (StatusCode::OK, format!("ready\n{}", lines.collect::<String>()))
        }
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n")),
    }
}

async fn metrics(State(health): State<Arc<dyn Health>>, with_names: bool) -> impl IntoResponse {
    const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, OPEN_METRICS)], health.metrics(with_names).await)
}

/// Accepts a connection only while there is a permit for it.
struct LimitedListener {
    listener: BoxListener,
    permits: Arc<Semaphore>,
}

impl axum::serve::Listener for LimitedListener {
    type Io = LimitedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (LimitedStream, SocketAddr) {
        loop {
            let permit = self.permits.clone().acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            match self.listener.accept().await {
                Ok(stream) => {
                    if let Ok(address) = stream.peer_address() {
                        return (LimitedStream { stream, _permit: permit }, address);
                    }
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_address()
    }
}

struct LimitedStream {
    stream: BoxStream,
    _permit: OwnedSemaphorePermit,
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
