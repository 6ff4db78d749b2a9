//! The options with which this node takes part in the metadata quorum.

use std::sync::Arc;
use std::time::Duration;

use millrace_config::{Config, Endpoint, broker, millis_or_zero};
use millrace_metadata::{ControllerRegistration, FeatureRange, Listener, config_names};
use millrace_model::liveness::QuorumTimes;
use millrace_model::{NodeAddress, Voter};
use millrace_quorum::{Balance, Bootstrap, ForwardHandler, QuorumOptions, Timing};

use super::start::NodeResources;

/// Settings of replication that a new cluster takes from its first controller, for all brokers.
const BOOTSTRAP_SETTINGS: [&str; 4] = [
    config_names::MIN_INSYNC_REPLICAS,
    config_names::UNCLEAN_LEADER_ELECTION,
    config_names::DURABILITY,
    config_names::LOG_FLUSH_INTERVAL_MESSAGES,
];

pub(super) fn options(
    resources: &NodeResources,
    forward: Arc<dyn ForwardHandler>,
) -> QuorumOptions {
    let config = &resources.config;
    let settings = &resources.config.settings;
    let given = |name: &str| Some((name.to_owned(), settings.given_by_name(name)?.to_owned()));
    let entries_per_checkpoint = settings.get(broker::MILLRACE_METADATA_ENTRIES_BETWEEN_SNAPSHOTS);
    let start_wait = u64::try_from(settings.get::<i64>(broker::MILLRACE_QUORUM_START_WAIT_MS));
    let start_wait = start_wait.map_or(Duration::MAX, Duration::from_millis);
    let voters = voters(resources);
    let (place, listeners) = own_listeners(resources, &voters);
    QuorumOptions {
        place,
        voters,
        bootstrap_servers: config.quorum_bootstrap_servers.clone(),
        is_controller: config.is_controller,
        auto_join: settings.get(broker::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE),
        metadata_dir: config.metadata_log_dir.clone(),
        log_dirs: Vec::from_iter(
            resources.directories.log_directories.iter().map(|found| found.path.clone()),
        ),
        host: resources.host.clone(),
        channels: resources.channels.clone(),
        times: QuorumTimes::new(
            settings.get(broker::CONTROLLER_QUORUM_FETCH_TIMEOUT_MS),
            settings.get(broker::CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS),
            settings.get(broker::CONTROLLER_QUORUM_REQUEST_TIMEOUT_MS),
        ),
        timing: Timing { entries_per_checkpoint, start_wait, ..Timing::default() },
        session_timeout: config.session_timeout,
        heartbeat_interval: millis_or_zero(settings.get(broker::BROKER_HEARTBEAT_INTERVAL_MS)),
        balance: settings.get::<bool>(broker::AUTO_LEADER_REBALANCE_ENABLE).then(|| Balance {
            interval: Duration::from_secs(
                settings.get(broker::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS),
            ),
            percentage: settings
                .text(broker::LEADER_IMBALANCE_PER_BROKER_PERCENTAGE)
                .parse()
                .unwrap_or(10),
        }),
        bootstrap: Bootstrap {
            needs_secret: !config
                .settings
                .text(millrace_config::broker::AUTHORIZER_CLASS_NAME)
                .is_empty(),
            features: resources.directories.bootstrap.features.clone(),
            settings: BOOTSTRAP_SETTINGS.into_iter().filter_map(given).collect(),
            users: resources.directories.bootstrap.users.clone(),
        },
        registration: config.is_controller.then(|| ControllerRegistration {
            id: config.node_id,
            incarnation: resources.identity.incarnation,
            listeners,
            features: FeatureRange::supported(),
            unknown: Default::default(),
        }),
        forward,
    }
}

/// Where the other members call this node, and its listeners with that same address.
fn own_listeners(resources: &NodeResources, voters: &[Voter]) -> (NodeAddress, Vec<Listener>) {
    let config = &resources.config;
    let mut listeners = advertised(resources, |name| {
        if config.is_controller {
            config.is_controller_listener(name)
        } else {
            name == config.inter_broker_listener
        }
    });
    // Other nodes dial a controller with their settings for the first of its listener names.
    let dialled = listeners
        .iter_mut()
        .min_by_key(|listener| listener.name != config.controller_listener())
        .expect("the checks of the listeners require one for the node's role");
    let advertised = NodeAddress { host: dialled.host.clone(), port: dialled.port };
    let place = own_address(config, voters, advertised);
    dialled.host.clone_from(&place.host);
    dialled.port = place.port;
    (place, listeners)
}

/// The voters that the configuration names, else those the quorum was formatted with.
fn voters(resources: &NodeResources) -> Vec<Voter> {
    let configured = &resources.config.quorum_voters;
    let formatted = resources.directories.bootstrap.controllers.iter().map(|controller| Voter {
        id: controller.id,
        place: NodeAddress { host: controller.host.clone(), port: controller.port },
        directory: Some(controller.directory),
    });
    if configured.is_empty() { formatted.collect() } else { configured.clone() }
}

/// Where the other members call this node. Unless `advertised.listeners` has the controller listener,
/// a static voter is at its entry in `controller.quorum.voters`. A listener without a host has the host
/// of this node's entry among `voters`.
fn own_address(config: &Config, voters: &[Voter], advertised: NodeAddress) -> NodeAddress {
    let Some(own) = voters.iter().find(|voter| voter.id == config.node_id) else {
        return advertised;
    };
    let name = config.controller_listener();
    let mut given =
        config.settings.given(broker::ADVERTISED_LISTENERS).unwrap_or_default().split(',');
    let is_given = given.any(|entry| {
        entry
            .trim()
            .split_once("://")
            .is_some_and(|(listener, _)| listener.eq_ignore_ascii_case(name))
    });
    let mut endpoints = config.advertised_listeners.iter();
    if !is_given && own.directory.is_none() && own.place.port != 0 {
        own.place.clone()
    } else if endpoints.any(|at| at.name == name && at.host != at.connectable_host()) {
        NodeAddress { host: own.place.host.clone(), ..advertised }
    } else {
        advertised
    }
}

/// The advertised listeners whose name is `wanted`, with the actual port in place of 0.
pub(super) fn advertised(
    resources: &NodeResources,
    wanted: impl Fn(&str) -> bool,
) -> Vec<Listener> {
    let listener = |endpoint: &Endpoint| Listener {
        name: endpoint.name.clone(),
        host: resources.config.advertised_host(endpoint),
        port: match endpoint.port {
            0 => resources.ports.get(&endpoint.name).copied().unwrap_or(0),
            port => port,
        },
        security_protocol: resources.config.protocol(&endpoint.name).id(),
    };
    let endpoints = resources.config.advertised_listeners.iter();
    endpoints.filter(|endpoint| wanted(&endpoint.name)).map(listener).collect()
}
