//! The routes of Strimzi's Kafka agent: `/v1/broker-state` and `/v1/ready`.
//!
//! The operator asks at `millrace.http.agent.listener`, with TLS and its certificate. The pod's
//! probes ask at `millrace.http.agent.probe.listener`. Both answer while the logs are recovered, so
//! that neither restarts a node in the middle of it. A node without the broker role has no state,
//! and answers 404.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use millrace_config::valid::{invalid, split_address};
use millrace_config::{Key, Settings, broker};
use millrace_host::Host;
use millrace_host::http::HttpListener;
use millrace_host::tls::Tls;

use super::connections::{LIMITS, PortTls};
use crate::listener::BoundListener;
use millrace_data_path::node::Node;

const PREFIX: &str = "millrace.http.agent.";
const KEY: Key = broker::MILLRACE_HTTP_AGENT_SSL_KEYSTORE_KEY.untyped();
const CHAIN: Key = broker::MILLRACE_HTTP_AGENT_SSL_KEYSTORE_CERTIFICATE_CHAIN.untyped();
const TRUSTED: Key = broker::MILLRACE_HTTP_AGENT_SSL_TRUSTSTORE_CERTIFICATES.untyped();

/// The bound listeners of the agent; mostly none.
pub struct Agent(Vec<HttpListener>);

impl Agent {
    /// Binds the listeners that `settings` name.
    ///
    /// # Errors
    /// A message for the operator.
    pub async fn bind(settings: &Settings, host: &Host) -> Result<Agent, String> {
        let mut listeners = Vec::new();
        let main = (broker::MILLRACE_HTTP_AGENT_LISTENER, load_tls(settings, host)?);
        for (key, tls) in [main, (broker::MILLRACE_HTTP_AGENT_PROBE_LISTENER, None)] {
            let Some(text) = settings.given(key).filter(|text| !text.is_empty()) else {
                continue;
            };
            let (address, port) = split_address(text)
                .ok_or_else(|| invalid(key.name, text, "it must be of the form host:port"))?;
            let bound = BoundListener::bind(host, &host.service, key.name, &address, port).await?;
            let listener = HttpListener::new(bound.socket, LIMITS);
            listeners.push(match tls {
                Some(tls) => listener.with_tls(PortTls::new(tls, &host.service)),
                None => listener,
            });
        }
        Ok(Agent(listeners))
    }

    /// Serves until the node stops.
    pub fn start(self, node: &Arc<Node>) {
        for listener in self.0 {
            // The operator would keep a connection open for each of its rounds.
            let close = async |response: Response| ([(header::CONNECTION, "close")], response);
            let routes = Router::new()
                .route("/v1/broker-state", get(state))
                .route("/v1/broker-state/", get(state))
                .route("/v1/ready", get(ready))
                .route("/v1/ready/", get(ready))
                .layer(map_response(close))
                .with_state(node.clone());
            let stop = node.lifecycle.stopping.clone().cancelled_owned();
            let task = listener.serve(routes, node.host.service.clone(), stop);
            node.host.spawn_essential(&node.host.service, "agent listener", task);
        }
    }
}

/// TLS if any of its settings is given. With trusted certificates, a client needs a certificate.
fn load_tls(settings: &Settings, host: &Host) -> Result<Option<Tls>, String> {
    let values = [KEY, CHAIN, TRUSTED].map(|key| settings.given(key));
    if values == [None; 3] {
        return Ok(None);
    }
    // Without trusted certificates of its own, TLS would accept those of the public authorities.
    if values[..2].contains(&None) || values.contains(&Some("")) {
        return Err(format!(
            "TLS for {PREFIX}listener needs {KEY} and {CHAIN}, and none of its \
             settings may be empty."
        ));
    }
    let lookup = |name: &str| match name {
        "ssl.keystore.type" | "ssl.truststore.type" => Some("PEM"),
        "ssl.client.auth" => settings.given(TRUSTED).map(|_| "required"),
        _ => settings.given_by_name(&format!("{PREFIX}{name}")),
    };
    Tls::load(&lookup, &*host.disk).map(Some).map_err(|why| format!("{PREFIX}listener: {why}"))
}

/// The states of Kafka's `BrokerState` that the operator and the probes tell apart.
#[derive(Clone, Copy)]
enum BrokerState {
    Starting = 1,
    Recovery = 2,
    Running = 3,
    ShuttingDown = 7,
}

impl BrokerState {
    fn of(node: &Node) -> Result<BrokerState, StatusCode> {
        if !node.config().is_broker {
            Err(StatusCode::NOT_FOUND)
        } else if node.broker.get().is_none() {
            Ok(BrokerState::Recovery)
        } else if !*node.lifecycle.serving.borrow() {
            Ok(BrokerState::Starting)
        } else if node.lifecycle.closing.is_cancelled() {
            Ok(BrokerState::ShuttingDown)
        } else {
            Ok(BrokerState::Running)
        }
    }
}

async fn state(State(node): State<Arc<Node>>) -> Result<impl IntoResponse, StatusCode> {
    let body = format!(r#"{{"brokerState":{}}}"#, BrokerState::of(&node)? as u8);
    Ok(([(header::CONTENT_TYPE, "application/json; charset=UTF-8")], body))
}

/// Unlike `/ready`, this stays true without a controller: the operator restarts pods that are not
/// ready.
async fn ready(State(node): State<Arc<Node>>) -> StatusCode {
    match BrokerState::of(&node) {
        Ok(BrokerState::Running | BrokerState::ShuttingDown) => StatusCode::NO_CONTENT,
        Ok(BrokerState::Starting | BrokerState::Recovery) => StatusCode::SERVICE_UNAVAILABLE,
        Err(status) => status,
    }
}
