//! Starts the parts of a node in their order.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use millrace_config::{BudgetPlan, Config, ConfigError, Reasons, Settings, broker};
use millrace_host::Host;
use millrace_model::Incarnation;
use millrace_objects::Objects;
use millrace_quorum::Quorum;
use millrace_rpc::{NodeIdentity, PeerChannels, PeerServer, Routes};
use tokio::sync::watch;

use super::forward::ForwardedRequestHandler;
use super::health::{NodeHealth, follow_catch_up};
use super::{Broker, StartError, encryption, logs, quorum, tiers, watchers};
use crate::api::API_TABLE;
use crate::broker::format::Formatted;
use crate::http;
use crate::http::agent::Agent;
use crate::listener::BoundListener;
use crate::listener::login::Security;
use millrace_data_path::access::audit::Audit;
use millrace_data_path::access::authorize::Authorizer;
use millrace_data_path::access::quota::Quotas;
use millrace_data_path::node::budgets::{Budgets, Reclaimed};
use millrace_data_path::node::{Lifecycle, Node};
use millrace_data_path::telemetry::client_metrics::ClientMetrics;
use millrace_data_path::telemetry::metrics::Metrics;

/// The resources that the parts of a starting node share.
pub(super) struct NodeResources {
    pub(super) config: Config,
    pub(super) host: Host,
    pub(super) directories: Formatted,
    pub(super) identity: NodeIdentity,
    pub(super) channels: PeerChannels,
    pub(super) security: Arc<Security>,
    /// The actual port of each listener.
    pub(super) ports: BTreeMap<String, u16>,
}

impl Broker {
    /// Starts a node. It joins its cluster in the background.
    ///
    /// # Errors
    /// If the node cannot work as it is configured: a port is taken, or a directory is unusable or
    /// belongs to another cluster.
    // Boxed, since an `async fn` and all that it awaits are compiled again in each crate that calls it.
    #[inline(never)]
    pub fn start(config: Config, host: Host) -> BoxFuture<'static, Result<Broker, StartError>> {
        Box::pin(Broker::open(config, host, None))
    }

    /// Like [`Broker::start`], with `store` in place of the one that `millrace.remote.url` names.
    ///
    /// # Errors
    /// As [`Broker::start`].
    #[inline(never)]
    pub fn start_with_store(
        config: Config,
        host: Host,
        store: Arc<dyn Objects>,
    ) -> BoxFuture<'static, Result<Broker, StartError>> {
        Box::pin(Broker::open(config, host, Some(store)))
    }

    /// Checks what a start checks before it opens directories and ports: stores, logins, master keys and
    /// the authorizer. It writes nothing.
    ///
    /// # Errors
    /// With all reasons for which a start would be refused.
    #[inline(never)]
    pub fn check(config: Config, host: Host) -> BoxFuture<'static, Result<(), ConfigError>> {
        Box::pin(async move {
            load_security(&config, &host).await?;
            let of_node = config.clone();
            let machine = host.clone();
            host.control.blocking(move || encryption::master_keys(&of_node, &machine)).await?;
            check_authorizer(&config, &host).await
        })
    }

    async fn open(
        config: Config,
        host: Host,
        store: Option<Arc<dyn Objects>>,
    ) -> Result<Broker, StartError> {
        let mut security = load_security(&config, &host).await.map_err(|why| StartError(why.0))?;
        let opened = host.control.blocking({
            let config = config.clone();
            let mut host = host.clone();
            move || encryption::open_directories(&config, &mut host).map(|found| (found, host))
        });
        let (directories, host) = opened.await.map_err(|error| StartError(error.0))?;
        security.formatted_users.clone_from(&directories.bootstrap.users);
        let security = Arc::new(security);
        let (bound, http) = bind(&config, &host).await.map_err(StartError)?;
        let agent = Agent::bind(&config.settings, &host).await.map_err(StartError)?;
        let identity = NodeIdentity {
            cluster_id: Arc::from(directories.cluster_id.as_str()),
            node: config.node_id,
            directory: directories.metadata_directory,
            incarnation: Incarnation(host.random.uuid()),
        };
        let channels =
            PeerChannels::with_dial(identity.clone(), host.clone(), security.dialer.clone());
        let ports = bound.iter().map(|bound| (bound.name.to_string(), bound.port)).collect();
        let (of_controllers, of_brokers): (Vec<_>, Vec<_>) =
            bound.into_iter().partition(|bound| config.is_controller_listener(&bound.name));
        let resources =
            NodeResources { config, host, directories, identity, channels, security, ports };
        let node = join_quorum(&resources).await?;

        let quotas = Arc::default();
        let serve = |listeners: Vec<BoundListener>, routes| {
            let peers = PeerServer::new(resources.identity.clone(), routes);
            listeners
                .into_iter()
                .for_each(|listener| listener.start(&node, &resources.security, &peers, &quotas));
            peers
        };
        let mut peers = vec![serve(of_controllers, quorum_routes(&node))];
        resources.security.start(&node, &peers[0]);
        agent.start(&node);
        if resources.config.is_broker {
            let tiers = tiers::open(&node, store).await?;
            let report = logs::open(&resources, &node, tiers).await?;
            tiers::start(&node);
            peers.push(serve(of_brokers, broker_routes(&node)));
            watchers::register(&resources, &node, &report).await;
        } else {
            node.spawn("dynamic settings", watchers::follow_dynamic_settings(node.clone()));
            node.spawn("readiness", watchers::serve_when_quorum_formed(node.clone()));
        }

        node.spawn("catch-up", follow_catch_up(node.clone()));
        let http_port = http.as_ref().map(|http| http.port);
        if let Some(http) = http {
            let serving = node.lifecycle.serving.subscribe();
            let health = Arc::new(NodeHealth { node: node.clone(), serving });
            let access = http::Access::new(&resources.config, node.authorizer.is_enabled());
            let stopping = node.lifecycle.stopping.clone();
            let task =
                http::serve(http.socket, health, access, node.host.service.clone(), stopping);
            node.host.spawn_essential(&node.host.service, "HTTP listener", task);
        }
        Ok(Broker { node, peers, ports: resources.ports, http_port })
    }
}

/// What a node serves to the quorum and its active controller.
fn quorum_routes(node: &Arc<Node>) -> Routes {
    let disks = crate::moves::disks::routes(node).into_axum_router().reset_fallback();
    disks.merge(node.quorum.routes().into_axum_router()).into()
}

/// What a broker serves to other nodes.
fn broker_routes(node: &Arc<Node>) -> Routes {
    // Only one of two merged routers may have a fallback.
    let replication = node.broker().replicas.routes().into_axum_router().reset_fallback();
    let coordinators = node.broker().coordinators.routes().into_axum_router();
    let routes = replication.merge(coordinators.reset_fallback());
    let activity = http::activity::routes(node).into_axum_router();
    let routes = routes.merge(activity.reset_fallback());
    let gateways = http::gateway_peers::routes(node).into_axum_router();
    let routes = routes.merge(gateways.reset_fallback());
    let commits = crate::api::offset_commit::relay::routes(node).into_axum_router();
    let routes = routes.merge(commits.reset_fallback());
    let routes = routes.merge(quorum_routes(node).into_axum_router());
    routes.into()
}

/// Opens the stores and logins. A refusal also has the reasons that the authorizer would give later.
async fn load_security(config: &Config, host: &Host) -> Result<Security, ConfigError> {
    let mut reasons = Reasons::default();
    let security = reasons.keep(Security::load(config, host).await);
    reasons.keep(millrace_partition::tier_tasks::check(config, host).await);
    reasons.keep(config.check_cordons(&config.cordoned_log_dirs()));
    if !reasons.is_empty() {
        reasons.keep(check_authorizer(config, host).await);
    }
    reasons.finish(security)
}

async fn check_authorizer(config: &Config, host: &Host) -> Result<(), ConfigError> {
    let silent = Audit::start(&Settings::default(), host).await?;
    Authorizer::new(&config.settings, host, silent).await.map(drop)
}

/// Binds the Kafka listeners, and the HTTP listener if there is one.
async fn bind(
    config: &Config,
    host: &Host,
) -> Result<(Vec<BoundListener>, Option<BoundListener>), String> {
    let mut bound = Vec::new();
    for endpoint in &config.listeners {
        let name = &endpoint.name;
        let tasks = if config.is_controller_listener(name) { &host.control } else { &host.tasks };
        bound.push(BoundListener::bind(host, tasks, name, &endpoint.host, endpoint.port).await?);
    }
    let Some((address, port)) = &config.http_listener else { return Ok((bound, None)) };
    let http = BoundListener::bind(host, &host.service, "millrace.http.listener", address, *port);
    match http.await {
        Err(why) if config.is_http_optional => {
            tracing::warn!(
                "{why}; this node serves no HTTP. For `millrace health` and metrics, give it a port \
                 of its own in KAFKA_MILLRACE_HTTP_LISTENER."
            );
            Ok((bound, None))
        }
        http => Ok((bound, Some(http?))),
    }
}

/// Derives the node's budgets, and logs them.
fn budget_plan(config: &Config) -> BudgetPlan {
    let plan = config.budget_plan();
    tracing::info!(
        memory_mib = plan.capacity.memory_bytes >> 20,
        open_files = plan.capacity.open_files,
        connections = plan.client_connections,
        log_files = plan.log_files,
        requests_mib = plan.request_bytes >> 20,
        spare_mib = plan.spare_bytes >> 20,
        "derived the budgets from the memory and the limit of open files"
    );
    plan.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    plan
}

/// Starts the metadata quorum and builds the node around it.
async fn join_quorum(resources: &NodeResources) -> Result<Arc<Node>, StartError> {
    let settings = &resources.config.settings;
    let host = &resources.host;
    let audit = Audit::start(settings, host).await.map_err(|error| StartError(error.0))?;
    let authorizer = Authorizer::new(settings, host, audit.clone()).await;
    let authorizer = authorizer.map_err(|error| StartError(error.0))?;
    let forwarding = Arc::new(ForwardedRequestHandler::default());
    let quorum = Quorum::start(quorum::options(resources, forwarding.clone())).await;
    let metrics = Arc::new(Metrics::new(API_TABLE.iter().map(|api| api.key)));
    let config = watch::Sender::new(Arc::new(resources.config.clone()));
    let quotas = Quotas::new(config.subscribe(), resources.host.clock.clone(), metrics.clone());
    let access = http::Access::new(&resources.config, authorizer.is_enabled());
    let shows_clients = resources.config.http_listener.is_some() && access.shows_names();
    let max_push_bytes = settings.get(broker::TELEMETRY_MAX_BYTES);
    let node = Arc::new(Node {
        started_at: host.clock.wall(),
        id: resources.config.node_id,
        cluster_id: resources.identity.cluster_id.clone(),
        incarnation: resources.identity.incarnation,
        host: resources.host.clone(),
        quorum: quorum.map_err(|error| StartError(error.to_string()))?,
        broker: OnceLock::new(),
        authorizer,
        audit,
        quotas: Arc::new(quotas),
        metrics,
        client_metrics: ClientMetrics::new(host.clone(), shows_clients, max_push_bytes),
        mqtt_claims: OnceLock::new(),
        budgets: Budgets::new(budget_plan(&resources.config)),
        deferred_batches: Default::default(),
        moves: Default::default(),
        long_answers: tokio::sync::Semaphore::new(crate::api::metadata::MAX_ENCODING_THREADS),
        tls: resources.security.tls.clone(),
        config,
        lifecycle: Lifecycle::default(),
    });
    // Only this line sets `forwarding.node`, so setting it cannot fail.
    let _ = forwarding.node.set(Arc::downgrade(&node));
    let loading = node.authorizer.clone().load(node.quorum.images(), node.id, node.incarnation);
    node.spawn("ACL loading", loading);
    node.spawn("quotas", node.quotas.clone().follow(node.quorum.images()));
    node.spawn("token expiry", crate::broker::token_expiry::run(node.clone()));
    if resources.config.is_controller {
        node.spawn_on(&host.service, "moves", crate::moves::runner::run(node.clone()));
    }
    if let Some(master) = host.keys.clone() {
        node.spawn_on(&host.service, "master keys", encryption::follow_keys(node.clone(), master));
    }
    for which in [Reclaimed::Requests, Reclaimed::Waiting] {
        let own = node.clone();
        node.spawn_on(&host.service, "budgets", async move { own.budgets.reclaim(which).await });
    }
    node.spawn_on(&host.service, "quorum watch", watchers::watch_quorum(node.clone()));
    Ok(node)
}
