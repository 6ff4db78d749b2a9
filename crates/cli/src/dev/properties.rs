//! The ports and the properties of the brokers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use millrace_host::properties::escape_value;

use super::folder::BrokerFolder;
use super::running::Cluster;

/// The distance from a broker's client port to its controller port. With 10,000, the default cluster would
/// take the ports of `docker-compose.yml`.
const CONTROLLER_PORTS_FROM: u16 = 10_100;
/// The distance from a broker's client port to its port for health and metrics.
const HTTP_PORTS_FROM: u16 = 20_000;

/// The settings that tell the brokers apart.
pub const OWN_SETTINGS: [&str; 9] = [
    "node.id",
    "broker.id",
    "process.roles",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "listeners",
    "advertised.listeners",
    "controller.quorum.voters",
];

/// The end of the names of the addresses of the console, the gateways and the health checks.
const ADDRESS_END: &str = ".listener";

/// Reads a value of `--config`.
pub fn given_setting(text: &str) -> Result<(String, String), String> {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    let pair = text.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
    let (name, value) = pair.filter(|(name, _)| is_name(name)).ok_or("write NAME=VALUE")?;
    if OWN_SETTINGS.contains(&name) || name.ends_with(ADDRESS_END) {
        return Err(format!(
            "each broker needs its own {name}, which `millrace dev` chooses; use its other options, or run a \
             broker from your own file with `millrace start`"
        ));
    }
    Ok((name.to_owned(), value.to_owned()))
}

/// The properties in `text`, with the `given` settings in place of those of the same name. Of two given ones, the later counts.
pub fn with_settings(text: &str, given: &[(String, String)]) -> String {
    let given = BTreeMap::from_iter(given.iter().map(|(name, value)| (name.as_str(), value)));
    let stays =
        |line: &&str| line.split_once('=').is_none_or(|(name, _)| !given.contains_key(name));
    let added = given.iter().map(|(name, value)| format!("{name}={}", escape_value(value)));
    text.lines().filter(stays).map(str::to_owned).chain(added).map(|line| line + "\n").collect()
}

/// All ports of broker `id`, but that of the console.
pub fn ports(cluster: &Cluster, id: u16) -> [u16; 3] {
    [cluster.client_port(id), controller_port(cluster, id), http_port(cluster, id)]
}

/// The port at which broker `id` serves health and metrics.
pub fn http_port(cluster: &Cluster, id: u16) -> u16 {
    cluster.client_port(id) + HTTP_PORTS_FROM
}

fn controller_port(cluster: &Cluster, id: u16) -> u16 {
    cluster.client_port(id) + CONTROLLER_PORTS_FROM
}

/// The text of `server.properties` for broker `id`. The controller balances leaders every second, so
/// that a broker which a person starts by hand leads again without Kafka's wait of five minutes.
pub fn of_broker(cluster: &Cluster, id: u16, console_port: Option<u16>) -> String {
    let voter = |id| format!("{id}@localhost:{}", controller_port(cluster, id));
    let voters = Vec::from_iter(cluster.ids().map(voter)).join(",");
    let [client, controller, http] = ports(cluster, id);
    let replicas = cluster.nodes.min(3);
    let in_sync = cluster.nodes.min(2);
    let console = console_port.map(|port| {
        format!(
            "millrace.console.listener=http://127.0.0.1:{port}\nmillrace.console.allow.changes=true\n"
        )
    });
    format!(
        "process.roles=broker,controller\nnode.id={id}\n\
         controller.quorum.voters={voters}\n\
         listeners=PLAINTEXT://localhost:{client},CONTROLLER://localhost:{controller}\n\
         advertised.listeners=PLAINTEXT://localhost:{client}\n\
         inter.broker.listener.name=PLAINTEXT\ncontroller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         log.dirs={}\n\
         default.replication.factor={replicas}\nmin.insync.replicas={in_sync}\n\
         offsets.topic.replication.factor={replicas}\n\
         transaction.state.log.replication.factor={replicas}\n\
         transaction.state.log.min.isr={in_sync}\n\
         share.coordinator.state.topic.replication.factor={replicas}\n\
         share.coordinator.state.topic.min.isr={in_sync}\n\
         group.initial.rebalance.delay.ms=0\n\
         leader.imbalance.check.interval.seconds=1\n\
         millrace.http.listener=127.0.0.1:{http}\n{}",
        BrokerFolder::new(&cluster.directory, id).data().display(),
        console.unwrap_or_default(),
    )
}

/// The properties that turn the gateways on. Every MQTT message goes to the topic `mqtt`.
pub fn of_gateways(
    http: SocketAddr,
    mqtt: SocketAddr,
    schemas: SocketAddr,
    origins: &[String],
) -> String {
    let origins = origins.join(",");
    format!(
        "millrace.gateway.http.listener=http://{http}\n\
         millrace.gateway.http.allowed.origins={origins}\n\
         millrace.gateway.schemas.listener=http://{schemas}\n\
         millrace.gateway.mqtt.listener=mqtt://{mqtt}\n\
         millrace.gateway.mqtt.allowed.origins={origins}\n\
         millrace.gateway.mqtt.retained.topics=mqtt\n\
         millrace.gateway.mqtt.routes=#:mqtt\n"
    )
}
