//! The HTTP listener: the probes and `/metrics`, off the data path.
//!
//! `/ready` says whether clients may connect, `/in-sync` whether the replicas are in sync now, and
//! `/may-stop` whether the cluster can spare the node.
//!
//! Probes need no credential. With `millrace.http.token` everything else does. Without it a secured
//! node shows no names of groups and topics, which its Kafka listeners would not show either.

pub mod activity;
pub(crate) mod agent;
mod connections;
pub mod console;
pub mod gateway_peers;
pub(crate) mod scrape;

use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::future::BoxFuture;
use millrace_host::http::HttpListener;
use millrace_host::{BoxListener, Tasks};
use millrace_model::Secret;
use tokio_util::sync::CancellationToken;

use millrace_config::{Config, broker};

/// The node that the listener reports on.
pub trait Health: Send + Sync + 'static {
    /// `Ok` with warnings if clients are served, else the reason why they are not.
    fn ready(&self) -> Result<Vec<String>, String>;
    /// `Ok` once each replica has been in sync since the start, else what the node waits for.
    fn caught_up(&self) -> Result<(), String>;
    /// `Ok` if each replica is in its ISR now.
    fn in_sync(&self) -> Result<(), String>;
    /// `Ok` with warnings if waiting would not make a stop safer, else what the stop would cost.
    fn may_stop(&self) -> BoxFuture<'_, Result<Vec<String>, String>>;
    /// All metrics; `with_names` adds those of single groups and clients.
    fn metrics(&self, format: MetricsFormat, with_names: bool) -> BoxFuture<'_, String>;
}

/// The formats of `/metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsFormat {
    /// Prometheus' text format 0.0.4, which every collector reads.
    Text,
    /// OpenMetrics 1.0.0.
    OpenMetrics,
}

impl MetricsFormat {
    /// OpenMetrics if `Accept` names it, and gives no higher weight to the text format.
    fn accepted(accept: &str) -> MetricsFormat {
        let accept = accept.to_ascii_lowercase();
        let weight = |wanted: &str| {
            let weights = accept.split(',').filter_map(|range| {
                let mut parts = range.split(';').map(str::trim);
                parts.next().filter(|name| *name == wanted)?;
                parts.find_map(|part| part.strip_prefix("q=")).map_or(Some(1.0), |q| q.parse().ok())
            });
            weights.fold(0.0, f32::max)
        };
        let open = weight("application/openmetrics-text");
        if open > 0.0 && open >= weight("text/plain") {
            MetricsFormat::OpenMetrics
        } else {
            MetricsFormat::Text
        }
    }

    fn content_type(self) -> &'static str {
        match self {
            MetricsFormat::Text => "text/plain; version=0.0.4; charset=utf-8",
            MetricsFormat::OpenMetrics => {
                "application/openmetrics-text; version=1.0.0; charset=utf-8"
            }
        }
    }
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
        let token = config.settings.given(broker::MILLRACE_HTTP_TOKEN).map(Secret::from);
        let is_secured =
            has_authorizer || config.configured_listeners().any(|name| config.is_secured(name));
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

/// Serves on `tasks` until `stopping` is cancelled.
pub async fn serve(
    listener: BoxListener,
    health: Arc<dyn Health>,
    access: Access,
    tasks: Tasks,
    stopping: CancellationToken,
) {
    let with_names = access.shows_names;
    let routes = Router::new()
        .route("/live", get(async || "live\n"))
        .route("/ready", get(ready))
        .route("/in-sync", get(in_sync))
        .route("/may-stop", get(may_stop))
        .route("/metrics", get(move |health, headers| metrics(health, headers, with_names)))
        .layer(middleware::from_fn_with_state(access, guard))
        .with_state(health);
    let listener = HttpListener::new(listener, connections::LIMITS);
    listener.serve(routes, tasks, stopping.cancelled_owned()).await;
}

/// Stands before every route, so that a new route is closed unless it is named here.
async fn guard(State(access): State<Access>, request: Request, next: Next) -> Response {
    if access.admits(&request) {
        next.run(request).await
    } else if matches!(request.uri().path(), "/live" | "/ready" | "/in-sync" | "/may-stop") {
        next.run(request).await.status().into_response()
    } else {
        (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")]).into_response()
    }
}

/// With `?in-sync` the replicas must have caught up too, so that a rolling restart can wait for it.
async fn ready(
    State(health): State<Arc<dyn Health>>,
    RawQuery(query): RawQuery,
) -> (StatusCode, String) {
    let query = query.unwrap_or_default();
    let wants_in_sync = query.split('&').any(|pair| pair.split('=').next() == Some("in-sync"));
    let caught_up = if wants_in_sync { health.caught_up() } else { Ok(()) };
    answer("ready", "not ready", health.ready().and_then(|warnings| caught_up.map(|()| warnings)))
}

async fn in_sync(State(health): State<Arc<dyn Health>>) -> (StatusCode, String) {
    let verdict = health.ready().and_then(|warnings| health.in_sync().map(|()| warnings));
    answer("in sync", "not in sync", verdict)
}

async fn may_stop(State(health): State<Arc<dyn Health>>) -> (StatusCode, String) {
    answer("may stop", "may not stop", health.may_stop().await)
}

fn answer(yes: &str, no: &str, verdict: Result<Vec<String>, String>) -> (StatusCode, String) {
    match verdict {
        Ok(warnings) => {
            let lines = warnings.iter().map(|what| format!("but {what}\n"));
            (StatusCode::OK, format!("{yes}\n{}", lines.collect::<String>()))
        }
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{no}: {why}\n")),
    }
}

async fn metrics(
    State(health): State<Arc<dyn Health>>,
    headers: HeaderMap,
    with_names: bool,
) -> impl IntoResponse {
    let accept = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let format = MetricsFormat::accepted(&Vec::from_iter(accept).join(","));
    let headers = [(header::CONTENT_TYPE, format.content_type()), (header::VARY, "accept")];
    (headers, health.metrics(format, with_names).await)
}

#[cfg(test)]
mod tests {
    use super::MetricsFormat::{self, OpenMetrics, Text};

    #[test]
    fn the_format_with_the_higher_weight_is_served() {
        for (accept, expected) in [
            ("", Text),
            ("*/*", Text),
            ("Application/OpenMetrics-Text", OpenMetrics),
            ("application/openmetrics-text;q=0", Text),
            ("application/openmetrics-text; q=0.5, text/plain", Text),
            ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;q=0.3,*/*", OpenMetrics),
        ] {
            assert_eq!(MetricsFormat::accepted(accept), expected, "{accept}");
        }
    }
}
