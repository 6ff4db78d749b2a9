//! Runs the gateways beside a broker, on threads of their own.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use millrace_command_support::failure::Failure;
use millrace_config::{Config, Settings};
use millrace_data_path::api::common::mqtt_topics;
use millrace_data_path::node::Node;
use millrace_data_path::telemetry::GatewayCounts;
use millrace_gateway::{
    Answerer, AuditVerdict, Brokers, Gateways, HTTP_LISTENER, MQTT_LISTENER, Room,
    SCHEMAS_LISTENER, Serving,
};
use millrace_model::mqtt_routes::ROUTES;
use millrace_model::{Principal, Secret};
use millrace_server::http::console::{ClientListener, GATEWAYS, GatewayVerdict};
use millrace_server::http::gateway_peers;
use millrace_server::{Broker, Host};

use crate::console::{self, Threads};

/// In a log, the URL of the HTTP gateway follows these words.
pub const HTTP_ANNOUNCEMENT: &str = "the HTTP gateway is at ";
/// In a log, the URL of the MQTT gateway follows these words.
pub const MQTT_ANNOUNCEMENT: &str = "the MQTT gateway is at ";
/// In a log, the URL of the schema registry follows these words.
pub const SCHEMAS_ANNOUNCEMENT: &str = "the schema registry is at ";

struct OwnBroker(Arc<ClientListener>, Arc<Node>);

/// Adds what speaks against the gateways, their ports included, to the obstacles of a start.
pub async fn check_before_start(config: &mut Config, host: &Host) {
    let mut reasons = obstacles(&config.settings, Some(config), host);
    if reasons.is_empty()
        && let Some(Ok(settings)) = read(&config.settings)
    {
        reasons.extend(settings.try_ports(host).await.err());
    }
    reasons.into_iter().for_each(|why| config.obstacles.add(why));
}

/// Why the gateways of a node would not start. Without a `config` only their own settings are
/// checked. Blocks.
pub fn obstacles(settings: &Settings, config: Option<&Config>, host: &Host) -> Vec<String> {
    let own = match read(settings) {
        None => return Vec::new(),
        Some(Err(why)) => return vec![why],
        Some(Ok(own)) => own,
    };
    let logins = config.map_or(Ok(false), |config| ClientListener::has_logins(config, &GATEWAYS));
    let mut ports = console::ports_of(config);
    ports.extend(console_port(settings));
    let mut reasons = own.obstacles(host, logins == Ok(true), &ports);
    reasons.extend(logins.err().map(|error| error.0));
    reasons
}

/// What may be a mistake in the settings of gateways that would start.
pub fn warnings(settings: &Settings) -> Vec<String> {
    read(settings).and_then(Result::ok).map(|own| own.warnings()).unwrap_or_default()
}

/// The console's host and port, if it is on.
fn console_port(settings: &Settings) -> Option<(&str, u16)> {
    let (_, address) = settings.given_by_name(millrace_console::LISTENER)?.split_once("://")?;
    let (host, port) = address.trim_end_matches('/').rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

/// The gateways' settings, if one is on.
fn read(settings: &Settings) -> Option<Result<millrace_gateway::Settings, String>> {
    let lookup = |name: &str| settings.given_by_name(name);
    let is_on = millrace_gateway::Settings::is_any_on(&lookup) && console::is_broker(settings);
    is_on.then(|| millrace_gateway::Settings::read(&lookup))
}

/// Starts the gateways that the node's settings turn on.
pub async fn start(broker: &Broker) -> Result<Option<Threads>, Failure> {
    let node = broker.node();
    let config = node.config();
    // The file's settings were checked together. The gateway follows dynamic routes by itself.
    let of_file = config.settings.with_dynamic(&Default::default(), &Default::default());
    let Some(settings) = read(&of_file) else {
        if let Some(name) = console::first_given(&config.settings, "millrace.gateway.") {
            tracing::warn!(
                "The setting {name} has no effect: only a broker with {HTTP_LISTENER}, \
                 {MQTT_LISTENER} or {SCHEMAS_LISTENER} has a gateway."
            );
        }
        return Ok(None);
    };
    let settings = settings.map_err(Failure::new)?;
    let room = Room {
        files: node.budgets.services.limit(),
        readers: node.budgets.gateway_readers.clone(),
        writer_bytes: node.budgets.plan.gateway_writer_bytes,
    };
    let own = ClientListener::of(node, &GATEWAYS, &|name| broker.port(name));
    let own = Arc::new(own.map_err(|error| Failure::new(error.0))?);
    let listener = console::describe(&own);
    let (threads, tasks) = Threads::start("gateway")?;
    let host = Host { network: own.clone(), ..Host::real(tasks.clone(), tasks.clone()) };
    let starting =
        Gateways::start(host, settings, room, listener, Arc::new(OwnBroker(own, node.clone())));
    let started = tasks.spawn(Box::pin(starting)).await.expect("the start does not panic");
    let gateways = started.map_err(Failure::new)?;
    announce(&gateways);
    node.metrics.gateways.read_by(Box::new(move || {
        [("http", &gateways.http), ("mqtt", &gateways.mqtt), ("schemas", &gateways.schemas)]
            .into_iter()
            .filter_map(|(protocol, gateway)| Some(counts(protocol, gateway.as_ref()?)))
            .collect()
    }));
    if node.authorizer.is_remote() {
        tracing::warn!(
            "the policy service sees the gateway's address, not the caller's; a policy that decides \
             by address should refuse client ids that begin with millrace-gateway"
        );
    }
    Ok(Some(threads))
}

/// Logs where the gateways listen.
pub fn announce(gateways: &Gateways) {
    for (words, gateway) in [
        (HTTP_ANNOUNCEMENT, &gateways.http),
        (MQTT_ANNOUNCEMENT, &gateways.mqtt),
        (SCHEMAS_ANNOUNCEMENT, &gateways.schemas),
    ] {
        if let Some(Serving { url, .. }) = gateway {
            tracing::info!("{words}{url}");
        }
    }
}

fn counts(protocol: &'static str, gateway: &Serving) -> GatewayCounts {
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let counters = &gateway.counters;
    GatewayCounts {
        protocol,
        connections: read(&counters.connections),
        refused_connections: read(&counters.refused_connections),
        refused_logins: read(&counters.refused_logins),
        written_records: read(&counters.written_records),
        failed_records: read(&counters.failed_records),
        dropped_messages: read(&counters.dropped_messages),
        rejected_messages: read(&counters.rejected_messages),
        slow_subscribers: read(&counters.slow_subscribers),
    }
}

impl Brokers for OwnBroker {
    fn bootstrap(&self) -> Option<String> {
        self.0.advertised().map(|(host, port)| format!("{host}:{port}"))
    }

    fn audit(&self, verdict: AuditVerdict, fields: &[(&'static str, &dyn Display)]) {
        let verdict = match verdict {
            AuditVerdict::LoggedIn => GatewayVerdict::LoggedIn,
            AuditVerdict::LoginFailed => GatewayVerdict::LoginFailed,
            AuditVerdict::Denied => GatewayVerdict::Denied,
        };
        self.0.audit(verdict, fields);
    }

    fn ask_gateways(&self, question: Vec<u8>) -> BoxFuture<'static, Vec<Vec<u8>>> {
        gateway_peers::ask_all(self.1.clone(), question)
    }

    fn answer_gateways(&self, answerer: Answerer) {
        self.1.mqtt_claims.get_or_init(|| answerer);
    }

    fn store_rejected(&self, batch: Vec<u8>) -> Option<BoxFuture<'static, Result<(), String>>> {
        let storing = mqtt_topics::store_rejected(self.1.clone(), batch.into());
        let task = self.1.host.tasks.spawn(Box::pin(storing));
        Some(Box::pin(async {
            task.await.unwrap_or_else(|_| Err("the broker is stopping".to_owned()))
        }))
    }

    fn mqtt_routes(&self) -> BoxStream<'static, String> {
        let mut configs = self.1.config.subscribe();
        configs.mark_changed();
        Box::pin(futures::stream::unfold(configs, |mut configs| async {
            configs.changed().await.ok()?;
            let config = configs.borrow_and_update().clone();
            Some((config.settings.given_by_name(ROUTES).unwrap_or_default().to_owned(), configs))
        }))
    }

    fn route_proof(&self, principal: &Principal) -> Option<Secret<Vec<u8>>> {
        let image = self.1.image();
        let secret = image.cluster_secret().filter(|_| self.1.authorizer.is_enabled())?;
        Some(millrace_security::route_proof(secret.expose(), principal))
    }

    fn is_open_topic(&self, principal: &Principal, topic: &str) -> bool {
        self.1.authorizer.is_open_topic(&self.1.image(), principal, topic)
    }

    fn bypassed_acl(&self, principal: &Principal, address: Option<IpAddr>) -> Option<String> {
        self.0.bypassed_acl(principal, address)
    }
}
