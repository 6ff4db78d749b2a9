//! The HTTP listener: `/live`, `/ready` and `/metrics`, off the data path.
//!
//! Probes need no credential. With `millrace.http.token` everything else does. Without it a secured
//! node shows no names of groups and topics, which its Kafka listeners would not show either.

pub(crate) mod agent;
mod connections;
pub mod console;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::future::BoxFuture;
use millrace_host::BoxListener;
use millrace_model::Secret;
use tokio_util::sync::CancellationToken;

use crate::Config;
use connections::LimitedListener;

/// The node that the listener reports on.
pub trait Health: Send + Sync + 'static {
    /// `Ok` with warnings if clients are served, else the reason why they are not.
    fn ready(&self) -> Result<Vec<String>, String>;
    /// All metrics in Prometheus' text format; `with_names` adds those of single groups and clients.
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

    /// Whether `/metrics` may name groups, topics and clients.
    pub fn shows_names(&self) -> bool {
        self.shows_names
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
    LimitedListener::new(listener).serve(routes, stopping).await;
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
