//! Settings of nodes, topics and groups.
//!
//! [`table`] has a row for every property. [`Sources`] gathers a node's settings at its start,
//! [`Settings`] holds their values, and [`Config`] is what the node's parts read. [`topic`] adds the
//! settings of topics; [`describe`] answers DescribeConfigs. Code names a setting by a [`Key`], such as
//! [`broker::NUM_PARTITIONS`].

mod advertised;
mod budget_plan;
mod container;
mod deletion_defaults;
pub mod describe;
pub mod environment;
pub mod explain;
mod findings;
mod gather;
mod groups;
pub mod key;
mod keys;
mod listener_settings;
mod listeners;
mod machine_name;
mod names;
mod offset_reset;
mod production;
mod protocol;
mod providers;
mod reasons;
pub mod remote;
pub mod rules;
mod security;
pub mod settings;
mod share_groups;
mod sources;
mod streams_groups;
pub mod subscription;
mod suggestion;
pub mod table;
mod threads;
pub mod topic;
mod units;
mod unsupported;
pub mod valid;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::time::Duration;

use millrace_host::Capacity;
use millrace_metadata::Image;
use millrace_model::{BrokerId, NodeAddress, Voter};
use millrace_model::{liveness, set_of};

pub use budget_plan::BudgetPlan;
pub use findings::Findings;
pub use groups::{OffsetsTopic, assignors, check_group};
pub use key::{Key, millis_or_zero, or_zero, unless_negative};
pub use keys::{broker, client_metrics, one_group};
pub use listener_settings::ListenerSettings;
pub use names::fold_case;
pub use offset_reset::duration_of_offset_reset;
pub use protocol::SecurityProtocol;
pub use reasons::Reasons;
pub use security::{OPA_AUTHORIZER, STANDARD_AUTHORIZER, TLS_FIRST_BYTE};
pub use settings::{Settings, configs_of};
pub use sources::{FirstStart, Sources};
pub use unsupported::removed_setting;
use valid::{invalid, parse_place, parse_voter, split_address, split_list};

/// Why settings or directories are refused, in one line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// A listener's name and where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name, for instance `PLAINTEXT` or `CONTROLLER`.
    pub name: String,
    /// A name or an address; empty for all addresses of the machine.
    pub host: String,
    /// The port; 0 lets the system choose.
    pub port: u16,
}

impl Endpoint {
    /// The host to connect to: `localhost` for an endpoint on all interfaces.
    pub fn connectable_host(&self) -> String {
        match self.host.as_str() {
            "" | "0.0.0.0" | "::" => "localhost".to_owned(),
            host => host.to_owned(),
        }
    }
}

/// Fails with this message.
pub fn refuse<T>(why: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError(why.into()))
}

/// The settings of one node. [`Config::at_image`] rebuilds them when dynamic settings change.
///
/// A setting has a field if it needs a check or is read for requests. Those that a part reads once,
/// when it starts, come straight from [`Config::settings`].
#[derive(Clone, Debug)]
pub struct Config {
    /// `node.id`.
    pub node_id: BrokerId,
    /// Whether `process.roles` names `broker`.
    pub is_broker: bool,
    /// Whether `process.roles` names `controller`.
    pub is_controller: bool,
    /// `CLUSTER_ID` of the environment: directories must belong to this cluster, and new ones are
    /// formatted for it.
    pub cluster_id: Option<String>,
    /// How the start formats new directories.
    pub first_start: FirstStart,
    /// `listeners`, in their order.
    pub listeners: Vec<Endpoint>,
    /// `advertised.listeners`, else `listeners`, the controller's listeners included; a host
    /// may be empty, for the machine's own name.
    pub advertised_listeners: Vec<Endpoint>,
    /// What is advertised for a listener without a host; `None` for `localhost`.
    pub machine_name: Option<String>,
    /// `listener.security.protocol.map`.
    pub protocols: BTreeMap<String, SecurityProtocol>,
    /// `inter.broker.listener.name`.
    pub inter_broker_listener: String,
    /// `controller.listener.names`, in upper case like all names of listeners.
    pub controller_listeners: Vec<String>,
    /// The controller listener that the container image has added and secured by itself, if any.
    pub private_controller: Option<String>,
    /// `controller.quorum.voters`; empty where the quorum is found by its bootstrap servers.
    pub quorum_voters: Vec<Voter>,
    /// `controller.quorum.bootstrap.servers`.
    pub quorum_bootstrap_servers: Vec<NodeAddress>,
    /// `log.dirs`, or `log.dir`.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, or the first of the log directories.
    pub metadata_log_dir: PathBuf,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `millrace.http.listener`, as host and port.
    pub http_listener: Option<(String, u16)>,
    /// Whether the node starts without the HTTP listener if it cannot bind it. It does where only
    /// the container image asks for that listener, since containers may share a network.
    pub is_http_optional: bool,
    /// `broker.session.timeout.ms`, and at least four heartbeat intervals.
    pub session_timeout: Duration,
    /// `request.timeout.ms`: how long a request to the controller may take.
    pub request_timeout: Duration,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `delete.topic.enable`.
    pub delete_topics: bool,
    /// `num.partitions`.
    pub num_partitions: i32,
    /// `default.replication.factor`.
    pub default_replication_factor: i16,
    /// `offsets.*`.
    pub offsets: OffsetsTopic,
    /// `millrace.metrics.group.lags`: how many lags of groups this broker shows at most.
    pub shown_group_lags: usize,
    /// Whether `replica.selector.class` asks for a replica in the consumer's rack (KIP-392).
    pub rack_aware_reads: bool,
    /// Bounds on what clients may take.
    pub limits: Limits,
    /// What the system allows the process. It is ample unless the one who starts the node sets it.
    pub capacity: Capacity,
    /// `num.replica.alter.log.dirs.threads`.
    pub moves_at_a_time: Option<usize>,
    /// All values as they were given.
    pub settings: Settings,
    /// What [`Config::load_for_start`] has found against the start.
    pub obstacles: Reasons,
}

/// Bounds on what clients may take of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// `max.connections`.
    pub connections: usize,
    /// `max.connections.per.ip`.
    pub connections_per_ip: usize,
    /// `max.connections.per.ip.overrides`, by address.
    pub connections_per_ip_overrides: BTreeMap<IpAddr, usize>,
    /// `connections.max.idle.ms`; `None` for ever.
    pub idle: Option<Duration>,
    /// `socket.request.max.bytes`.
    pub request_bytes: usize,
    /// `fetch.max.bytes`.
    pub fetch_bytes: usize,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_sessions: usize,
    /// `max.request.partition.size.limit`: partitions in one DescribeTopicPartitions answer.
    pub request_partitions: usize,
}

impl Config {
    /// The value of `cordoned.log.dirs`.
    pub fn cordoned_log_dirs(&self) -> String {
        let entries: Vec<&str> = self.settings.get(broker::CORDONED_LOG_DIRS);
        entries.join(",")
    }

    /// Checks a value of `cordoned.log.dirs` for this node.
    ///
    /// # Errors
    /// If it names a path that is no log directory, which would cordon nothing.
    pub fn check_cordons(&self, list: &str) -> Result<(), ConfigError> {
        let is_known =
            |entry: &&str| self.log_dirs.iter().any(|path| path == std::path::Path::new(entry));
        let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let missing = Vec::from_iter(entries.filter(|entry| !is_known(entry))).join(", ");
        if missing.is_empty() || list.trim() == "*" || !self.is_broker {
            return Ok(());
        }
        Err(ConfigError(format!(
            "All entries in cordoned.log.dirs must be present in log.dirs or log.dir. Missing entries : {missing}"
        )))
    }

    /// Checks the settings of a start. Returns with them the warnings to log.
    ///
    /// # Errors
    /// Uses Kafka's words where Kafka refuses the same.
    pub fn load(sources: &Sources) -> Result<(Config, Vec<String>), ConfigError> {
        let (config, warnings) = Config::load_for_start(sources)?;
        config.obstacles.finish(Some(()))?;
        Ok((config, warnings))
    }

    /// Checks the settings of a start, but where it can, leaves the refusal to `Broker::start`,
    /// which also opens stores and JAAS files and then names all reasons at once. Also returns the
    /// warnings to log.
    ///
    /// # Errors
    /// If the settings do not describe a node.
    pub fn load_for_start(sources: &Sources) -> Result<(Config, Vec<String>), ConfigError> {
        let mut obstacles = Reasons::default();
        let (settings, mut warnings) =
            Settings::gather(sources, &mut obstacles)?.whole(&obstacles)?;
        let config = obstacles.keep(Config::from_settings(settings));
        let mut config = config.ok_or_else(|| obstacles.refusal())?.on_machine(sources);
        config.private_controller.clone_from(&sources.private_controller);
        warnings.extend(security::check(&config, sources, &mut obstacles));
        warnings.extend(remote::check(&config, &mut obstacles));
        let config = Config {
            cluster_id: sources.environment.cluster_id.clone(),
            is_http_optional: sources.is_left_to_image(broker::MILLRACE_HTTP_LISTENER.name),
            first_start: sources.first_start.clone(),
            obstacles,
            ..config
        };
        Ok((config, warnings))
    }

    /// Reads the text of a server.properties alone; for tests and for `dev`.
    ///
    /// # Errors
    /// If the text is malformed, or [`Config::load`] refuses the settings.
    pub fn parse(text: &str) -> Result<Config, ConfigError> {
        Ok(Config::load(&Sources::of_file(text)?)?.0)
    }

    /// The settings with those that `image` has for all brokers and for this one.
    ///
    /// # Errors
    /// If the values contradict each other.
    pub fn at_image(&self, image: &Image) -> Result<Config, ConfigError> {
        let settings = self.settings.at_image(image, Some(self.node_id));
        let cluster_id = self.cluster_id.clone();
        let machine_name = self.machine_name.clone();
        Ok(Config {
            cluster_id,
            machine_name,
            private_controller: self.private_controller.clone(),
            capacity: self.capacity,
            ..Config::from_settings(settings)?
        })
    }

    /// The node that `settings` describe.
    ///
    /// # Errors
    /// With the first contradiction between the values, as Kafka does.
    pub fn from_settings(settings: Settings) -> Result<Config, ConfigError> {
        let mut reasons = Reasons::default();
        let checked = Checked::of(&settings, &mut reasons).ok_or_else(|| reasons.first())?;
        let Checked { node_id, is_broker, is_controller, .. } = checked;
        let listeners = checked.listeners;
        let log_dirs: Option<Vec<&str>> = settings.get(broker::LOG_DIRS);
        let log_dirs = log_dirs.unwrap_or_else(|| settings.get(broker::LOG_DIR));
        let log_dirs = Vec::from_iter(log_dirs.into_iter().map(PathBuf::from));
        let first_log_dir = log_dirs.first().cloned().unwrap_or_default();
        let servers = settings.get::<Vec<&str>>(broker::CONTROLLER_QUORUM_BOOTSTRAP_SERVERS);
        Ok(Config {
            node_id,
            is_broker,
            is_controller,
            cluster_id: None,
            first_start: FirstStart::default(),
            listeners: listeners.bound,
            advertised_listeners: listeners.advertised,
            machine_name: None,
            protocols: listeners.protocols,
            inter_broker_listener: listeners.inter_broker,
            controller_listeners: listeners.controller,
            private_controller: None,
            quorum_voters: checked.quorum_voters,
            quorum_bootstrap_servers: servers.into_iter().filter_map(parse_place).collect(),
            metadata_log_dir: settings
                .given(broker::METADATA_LOG_DIR)
                .map_or(first_log_dir, PathBuf::from),
            log_dirs,
            rack: settings.given(broker::BROKER_RACK).map(str::to_owned),
            http_listener: checked.http_listener,
            is_http_optional: false,
            session_timeout: liveness::session_timeout(
                millis_or_zero(settings.get(broker::BROKER_SESSION_TIMEOUT_MS)),
                millis_or_zero(settings.get(broker::BROKER_HEARTBEAT_INTERVAL_MS)),
            ),
            request_timeout: millis_or_zero(settings.get(broker::REQUEST_TIMEOUT_MS)),
            auto_create_topics: settings.get(broker::AUTO_CREATE_TOPICS_ENABLE),
            delete_topics: settings.get(broker::DELETE_TOPIC_ENABLE),
            num_partitions: settings.get(broker::NUM_PARTITIONS),
            default_replication_factor: or_zero(settings.get(broker::DEFAULT_REPLICATION_FACTOR)),
            offsets: OffsetsTopic {
                partitions: settings.get(broker::OFFSETS_TOPIC_NUM_PARTITIONS),
                replication_factor: settings.get(broker::OFFSETS_TOPIC_REPLICATION_FACTOR),
                segment_bytes: settings.get(broker::OFFSETS_TOPIC_SEGMENT_BYTES),
            },
            shown_group_lags: settings.get(broker::MILLRACE_METRICS_GROUP_LAGS),
            rack_aware_reads: checked.rack_aware_reads,
            limits: checked.limits,
            capacity: Capacity::AMPLE,
            moves_at_a_time: checked.moves_at_a_time,
            settings,
            obstacles: Reasons::default(),
        })
    }

    /// The budgets of a node that starts with these settings.
    pub fn budget_plan(&self) -> BudgetPlan {
        BudgetPlan::new(&self.settings, self.capacity)
    }

    /// Whether a listener of this name serves controllers.
    pub fn is_controller_listener(&self, name: &str) -> bool {
        self.controller_listeners.iter().any(|other| other == name)
    }
}

/// The parts of a [`Config`] whose settings may be refused.
struct Checked {
    node_id: BrokerId,
    is_broker: bool,
    is_controller: bool,
    quorum_voters: Vec<Voter>,
    listeners: listeners::Listeners,
    http_listener: Option<(String, u16)>,
    rack_aware_reads: bool,
    limits: Limits,
    moves_at_a_time: Option<usize>,
}

impl Checked {
    /// Reads all parts, and adds the refusal of each to `reasons`. `None` if there is a reason.
    fn of(settings: &Settings, reasons: &mut Reasons) -> Option<Checked> {
        let has_role = |role| settings.get::<Vec<&str>>(broker::PROCESS_ROLES).contains(&role);
        let is_broker = has_role("broker");
        let is_controller = has_role("controller");
        let node_id = BrokerId(settings.get(broker::NODE_ID));
        reasons.keep(check_old_id(settings));
        let quorum_voters = reasons.keep(voters(settings, is_controller, node_id));
        let listeners = reasons.keep(listeners::read(settings));
        if let Some(listeners) = &listeners {
            reasons.keep(listeners.check_roles(is_broker, is_controller));
        }
        reasons.keep(groups::check_broker(settings));
        reasons.keep(streams_groups::check_broker(settings));
        let http_listener = reasons.keep(http_listener(settings));
        let rack_aware_reads = reasons.keep(rack_aware_reads(settings));
        let limits = reasons.keep(limits(settings));
        let moves_at_a_time = reasons.keep(moves_at_a_time(settings));
        reasons.is_empty().then_some(Checked {
            node_id,
            is_broker,
            is_controller,
            quorum_voters: quorum_voters?,
            listeners: listeners?,
            http_listener: http_listener?,
            rack_aware_reads: rack_aware_reads?,
            limits: limits?,
            moves_at_a_time: moves_at_a_time?,
        })
    }
}

fn check_old_id(settings: &Settings) -> Result<(), ConfigError> {
    let old_name = settings.text(broker::BROKER_ID);
    if old_name != "-1" && old_name != settings.text(broker::NODE_ID) {
        return refuse("You must set `node.id` to the same value as `broker.id`.");
    }
    Ok(())
}

/// `controller.quorum.voters`, checked against this node's role.
fn voters(
    settings: &Settings,
    is_controller: bool,
    node_id: BrokerId,
) -> Result<Vec<Voter>, ConfigError> {
    let entries = settings.get::<Vec<&str>>(broker::CONTROLLER_QUORUM_VOTERS).into_iter();
    let voters: Vec<Voter> = entries.filter_map(|entry| parse_voter(entry).ok()).collect();
    if voters.is_empty()
        && settings.get::<Vec<&str>>(broker::CONTROLLER_QUORUM_BOOTSTRAP_SERVERS).is_empty()
    {
        return refuse(
            "If using process.roles, either controller.quorum.bootstrap.servers must contain \
             the set of bootstrap controllers or controller.quorum.voters must contain a \
             parseable set of controllers.",
        );
    }
    let ids: BTreeSet<String> = set_of(voters.iter().map(|voter| voter.id.to_string()));
    if ids.len() != voters.len() {
        return refuse("controller.quorum.voters names a node twice.");
    }
    if voters.is_empty() || is_controller == voters.iter().any(|voter| voter.id == node_id) {
        return Ok(voters);
    }
    let (role, must) = if is_controller {
        ("the 'controller'", "must")
    } else {
        ("just the 'broker'", "must not")
    };
    refuse(format!(
        "If process.roles contains {role} role, the node id {node_id} {must} be included in the \
         set of voters controller.quorum.voters=Set({})",
        Vec::from_iter(ids).join(",")
    ))
}

fn moves_at_a_time(settings: &Settings) -> Result<Option<usize>, ConfigError> {
    let key = broker::NUM_REPLICA_ALTER_LOG_DIRS_THREADS;
    match settings.get::<Option<i64>>(key) {
        // Kafka would start, and fail at each move.
        Some(..1) => refuse(invalid(key.name, settings.text(key), "Value must be at least 1")),
        threads => Ok(threads.and_then(unless_negative)),
    }
}

fn http_listener(settings: &Settings) -> Result<Option<(String, u16)>, ConfigError> {
    let key = broker::MILLRACE_HTTP_LISTENER;
    let text = settings.text(key);
    match split_address(text) {
        None if !text.is_empty() => {
            refuse(invalid(key.name, text, "it must be of the form host:port"))
        }
        address => Ok(address),
    }
}

fn rack_aware_reads(settings: &Settings) -> Result<bool, ConfigError> {
    let key = broker::REPLICA_SELECTOR_CLASS;
    let class = settings.text(key);
    match class.rsplit('.').next().unwrap_or_default() {
        "" | "LeaderSelector" => Ok(false),
        "RackAwareReplicaSelector" => Ok(true),
        _ => refuse(invalid(key.name, class, &format!("Class {class} could not be found."))),
    }
}

fn limits(settings: &Settings) -> Result<Limits, ConfigError> {
    let overrides = connection_overrides(settings)?;
    let connections_per_ip = settings.get(broker::MAX_CONNECTIONS_PER_IP);
    if connections_per_ip == 0 && overrides.is_empty() {
        return refuse(
            "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides \
             property is set.",
        );
    }
    Ok(Limits {
        connections: settings.get(broker::MAX_CONNECTIONS),
        connections_per_ip,
        connections_per_ip_overrides: overrides,
        idle: unless_negative(settings.get(broker::CONNECTIONS_MAX_IDLE_MS))
            .map(Duration::from_millis),
        request_bytes: settings.get(broker::SOCKET_REQUEST_MAX_BYTES),
        fetch_bytes: settings.get(broker::FETCH_MAX_BYTES),
        fetch_sessions: settings.get(broker::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS),
        request_partitions: settings.get(broker::MAX_REQUEST_PARTITION_SIZE_LIMIT),
    })
}

/// `max.connections.per.ip.overrides`. Kafka also resolves host names here. Only `localhost` is
/// accepted, so that no start depends on a name server.
fn connection_overrides(settings: &Settings) -> Result<BTreeMap<IpAddr, usize>, ConfigError> {
    let key = broker::MAX_CONNECTIONS_PER_IP_OVERRIDES;
    let mut overrides = BTreeMap::new();
    for entry in split_list(settings.text(key)) {
        let parsed = entry.rsplit_once(':').and_then(|(host, max)| {
            let host = host.trim().trim_start_matches('[').trim_end_matches(']');
            Some((addresses(host)?, max.trim().parse::<usize>().ok()?))
        });
        let Some((addresses, max)) = parsed else {
            return refuse(format!(
                "Error parsing configuration property '{key}': '{entry}' is not of the form \
                 address:connections"
            ));
        };
        overrides.extend(addresses.into_iter().map(|address| (address, max)));
    }
    Ok(overrides)
}

fn addresses(host: &str) -> Option<Vec<IpAddr>> {
    match host {
        "localhost" => Some(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]),
        host => Some(vec![host.parse().ok()?]),
    }
}
