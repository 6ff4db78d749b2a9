//! Runs the web console beside a broker, on threads of its own.

mod activity;

use std::net::IpAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use millrace_client::ClusterClient;
use millrace_command_support::failure::Failure;
use millrace_config::table::{Effect, Scope, Update, property};
use millrace_config::{Config, Settings};
use millrace_console::activity::{ActivityQuery, ClusterActivity};
use millrace_console::{ConfigKind, Console, DoctorLimits, KafkaListener, LISTENER, Restriction};
use millrace_data_path::node::Node;
use millrace_model::{BrokerId, Principal};
use millrace_server::http::console::{CONSOLE, ClientListener};
use millrace_server::{Broker, Host, Tasks};
use millrace_tools::commands::doctor;
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::memory;

/// In a broker's log, the console's URL follows these words.
pub const ANNOUNCEMENT: &str = "the console is at ";

/// Threads for searches, logins and name lookups. They end when idle.
const BLOCKING_THREADS: usize = 4;

/// The threads of the console or of the gateways, which serve until this value is dropped.
pub struct Threads(Option<Runtime>);

struct OwnBroker {
    listener: Arc<ClientListener>,
    node: Arc<Node>,
}

/// Adds what speaks against the console, its port included, to the obstacles of a start. The node
/// then ends before it registers.
pub async fn check_before_start(config: &mut Config, host: &Host) {
    let settings = &config.settings;
    let mut reasons = obstacles(settings, Some(config), host);
    if is_on(settings) {
        let tried = millrace_console::try_port(host, &|name| settings.given_by_name(name)).await;
        reasons.extend(tried.err());
    }
    reasons.into_iter().for_each(|why| config.obstacles.add(why));
}

/// Why the console of a node would not start. Without a `config` only the console's own settings
/// are checked. Blocks.
pub fn obstacles(settings: &Settings, config: Option<&Config>, host: &Host) -> Vec<String> {
    if !is_on(settings) {
        return Vec::new();
    }
    let logins = config.map_or(Ok(false), |config| ClientListener::has_logins(config, &CONSOLE));
    let ports = ports_of(config);
    let lookup = |name: &str| settings.given_by_name(name);
    let mut reasons = millrace_console::obstacles(host, &lookup, logins == Ok(true), &ports);
    reasons.extend(logins.err().map(|error| error.0));
    reasons
}

/// The ports of a node's own listeners, each with its host.
pub fn ports_of(config: Option<&Config>) -> Vec<(&str, u16)> {
    let mut ports = Vec::new();
    if let Some(config) = config {
        ports.extend(config.listeners.iter().map(|own| (own.host.as_str(), own.port)));
        ports.extend(config.http_listener.iter().map(|(host, port)| (host.as_str(), *port)));
    }
    ports
}

/// Whether the settings are those of a broker.
pub fn is_broker(settings: &Settings) -> bool {
    settings.get::<Vec<&str>>(millrace_config::broker::PROCESS_ROLES).contains(&"broker")
}

/// The first setting with this prefix that has a value.
pub fn first_given<'a>(settings: &'a Settings, prefix: &str) -> Option<&'a String> {
    let is_set = |name| settings.given_by_name(name).is_some_and(|value| !value.is_empty());
    settings.names().into_iter().find(|name| name.starts_with(prefix) && is_set(name.as_str()))
}

/// A listener as its clients see it.
pub fn describe(own: &ClientListener) -> KafkaListener {
    KafkaListener {
        mechanisms: own.mechanisms.clone(),
        subject_claim: own.subject_claim.clone(),
        trust: own.trust.clone(),
    }
}

fn is_on(settings: &Settings) -> bool {
    settings.given_by_name(LISTENER).is_some_and(|url| !url.is_empty()) && is_broker(settings)
}

/// Starts the console, if the node's settings turn it on.
pub async fn start(broker: &Broker) -> Result<Threads, Failure> {
    let node = broker.node();
    let config = broker.node().config();
    if !is_on(&config.settings) {
        if let Some(name) = first_given(&config.settings, "millrace.console.") {
            tracing::warn!(
                "The setting {name} has no effect: only a broker with {LISTENER} has a console."
            );
        }
        return Ok(Threads(None));
    }
    let own = ClientListener::of(node, &CONSOLE, &|name| broker.port(name));
    let own = Arc::new(own.map_err(|error| Failure::new(error.0))?);
    let listener = describe(&own);
    let (threads, tasks) = Threads::start("console")?;
    let host = Host { network: own.clone(), ..Host::real(tasks.clone(), tasks.clone()) };
    let broker = Box::new(OwnBroker { listener: own.clone(), node: node.clone() });
    let starting = tasks.spawn(async move {
        let console =
            Console::new(host, &|name| config.settings.given_by_name(name), listener, broker)?;
        console.start().await
    });
    let url = starting.await.expect("the start does not panic").map_err(Failure::new)?;
    tracing::info!(listener = own.name, login = !own.mechanisms.is_empty(), "{ANNOUNCEMENT}{url}");
    if node.authorizer.is_remote() {
        tracing::warn!(
            "the policy service sees the console's address, not the browser's; a policy that \
             decides by address should refuse the client id millrace-console"
        );
    }
    Ok(threads)
}

impl Threads {
    /// Starts one thread, and returns the way to it.
    pub fn start(name: &str) -> Result<(Threads, Tasks), Failure> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(BLOCKING_THREADS)
            .thread_name(name)
            .on_thread_park(memory::at_park)
            .enable_all()
            .build()?;
        let tasks = Tasks::on(runtime.handle().clone());
        Ok((Threads(Some(runtime)), tasks))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl millrace_console::Broker for OwnBroker {
    fn id(&self) -> BrokerId {
        self.node.id
    }

    fn address(&self) -> Option<(String, u16)> {
        self.listener.advertised()
    }

    fn bypassed_acl(&self, principal: &Principal, browser: Option<IpAddr>) -> Option<String> {
        self.listener.bypassed_acl(principal, browser)
    }

    fn partition_count(&self) -> usize {
        self.node.image().partition_count()
    }

    fn examine(
        &self,
        client: ClusterClient,
        limits: DoctorLimits,
    ) -> BoxFuture<'_, Result<Value, String>> {
        let ClientListener { mechanisms, trust, .. } = &*self.listener;
        let scope = doctor::Scope {
            skips_partitions: self.node.image().partition_count() > limits.partitions,
            max_groups: limits.groups,
            max_listed_topics: limits.listed_topics,
            needs_command_config: !mechanisms.is_empty() || trust.is_some(),
        };
        doctor::examine(client, scope)
    }

    fn activity(&self, query: ActivityQuery) -> BoxFuture<'_, ClusterActivity> {
        Box::pin(activity::ask(self.node.clone(), query))
    }

    fn restriction(&self, kind: ConfigKind, setting: &str) -> Option<Restriction> {
        let scope = match kind {
            ConfigKind::Topic => Scope::Topic,
            ConfigKind::Broker => Scope::Broker,
            ConfigKind::Group => Scope::Group,
            ConfigKind::ClientMetrics => Scope::ClientMetrics,
            ConfigKind::BrokerLogger => return None,
        };
        let row = property(scope, setting)?;
        match row.update {
            _ if row.effect != Effect::Enforced => Some(Restriction::NoEffect),
            Update::PerBroker if setting.starts_with("ssl.") => Some(Restriction::PerListener),
            Update::PerBroker => Some(Restriction::PerBroker),
            _ => None,
        }
    }
}
