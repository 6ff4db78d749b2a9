//! `millrace dev`: a cluster on this machine, with a process for each broker.
//!
//! The processes meet in the data folder. `dev` locks a file there ([`claim`]), and each broker locks
//! one in its own [`folder`]. A lock ends with its process, so it tells who runs even after `kill -9`:
//! a broker stops when the lock of `dev` is gone ([`member`]), and commands find the cluster by it
//! ([`running`]). `dev kill` and `dev revive` ([`control`]) leave a request for the [`supervisor`].

mod claim;
mod control;
mod folder;
mod leaders;
mod limits;
pub(crate) mod member;
mod properties;
pub(crate) mod running;
mod supervisor;
mod welcome;

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;

use clap::{Args, value_parser};
use millrace_command_support::failure::Failure;
use millrace_config::{Config, Sources};
use tokio::net::TcpSocket;
use tokio::signal::unix::{SignalKind, signal};

use self::claim::Claim;
use self::folder::{BrokerFolder, at};
use self::running::{Cluster, FIRST_PORTS, NODES};
use self::supervisor::Supervisor;

const DEFAULT_PORT: u16 = 9092;
const DEFAULT_CONSOLE_PORT: u16 = 8092;
const DEFAULT_HTTP_GATEWAY_PORT: u16 = 8082;
const DEFAULT_MQTT_GATEWAY_PORT: u16 = 1883;
const DEFAULT_SCHEMAS_PORT: u16 = 8081;
/// The distance between the gateways' ports of two brokers. Kafka Connect has the port after 8082.
const GATEWAY_PORT_STEP: u16 = 100;

/// Start a cluster on this machine, for development.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct DevArgs {
    #[command(subcommand)]
    verb: Option<control::Verb>,
    /// The number of brokers
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(NODES))]
    nodes: u16,
    /// The first broker's port; the others follow
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT, value_parser = value_parser!(u16).range(FIRST_PORTS))]
    port: u16,
    /// The data directory [default: ~/.local/share/millrace-dev]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Delete the data of an earlier run first
    #[arg(long)]
    fresh: bool,
    /// The web console's port [default: 8092; a free one if that is taken, or with another --port]
    #[arg(long, value_name = "PORT")]
    console_port: Option<u16>,
    /// Run without the web console
    #[arg(long, conflicts_with = "console_port")]
    no_console: bool,
    /// Run without the gateways for HTTP and MQTT, and without the port of the schema registry. Otherwise broker 1 uses
    /// the ports 8082, 1883 and 8081, and each further broker adds 100
    #[arg(long)]
    no_gateways: bool,
    /// The schema registry's port at the first broker [default: 8081; a free one if that is taken, or with another --port]
    #[arg(long, value_name = "PORT", conflicts_with = "no_gateways")]
    schemas_port: Option<u16>,
    /// Where the gateways listen; with 0.0.0.0 every machine of the network can read and write, without a login
    #[arg(long, value_name = "IP", default_value = "127.0.0.1", conflicts_with = "no_gateways")]
    gateway_address: IpAddr,
    /// A web site whose pages may call the gateways, as http://localhost:5173; may be repeated
    #[arg(long, value_name = "URL", conflicts_with = "no_gateways")]
    gateway_origin: Vec<String>,
    /// A setting for all brokers in this run, as auto.create.topics.enable=false; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = properties::given_setting)]
    config: Vec<(String, String)>,
}

/// Runs the command: until it is interrupted, or every broker has ended.
pub async fn run(args: DevArgs) -> Result<(), Failure> {
    if let Some(verb) = args.verb {
        return control::run(verb).await;
    }
    let mut claim = Claim::take(&args.directory()?)?;
    let cluster =
        Cluster { directory: claim.directory.clone(), port: args.port, nodes: args.nodes };
    let mut supervisor = Supervisor::new(&cluster)?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let outcome = tokio::select! {
        biased;
        _ = interrupted.recv() => Ok(()),
        _ = terminated.recv() => Ok(()),
        outcome = Box::pin(serve(&args, &cluster, &mut claim, &mut supervisor)) => outcome,
    };
    if outcome.is_ok() {
        println!("Stopping ...");
    }
    tokio::select! {
        biased;
        _ = interrupted.recv() => {}
        () = supervisor.stop() => {}
    }
    supervisor.kill_remaining().await;
    outcome
}

/// Where the brokers of the cluster that runs for this user serve HTTP, with their ids.
pub fn http_addresses() -> Option<Vec<(u16, String)>> {
    let cluster = running::choose()?;
    let address = |id| (id, format!("127.0.0.1:{}", properties::http_port(&cluster, id)));
    Some(cluster.ids().map(address).collect())
}

async fn serve(
    args: &DevArgs,
    cluster: &Cluster,
    claim: &mut Claim,
    supervisor: &mut Supervisor,
) -> Result<(), Failure> {
    supervisor::stop_leftovers(&cluster.directory).await;
    let ports = cluster.ids().flat_map(|id| properties::ports(cluster, id));
    let _reserved: Vec<Option<TcpSocket>> = ports.map(reserve_port).collect::<Result<_, _>>()?;
    if args.fresh {
        claim.remove_data()?;
    }
    let cluster_id = cluster_id(cluster)?;
    claim.publish(cluster)?;
    println!("Starting {} broker(s); data in {}", cluster.nodes, cluster.directory.display());
    for id in cluster.ids() {
        let console_port = if id == 1 { args.console_port() } else { None };
        let mut text = properties::of_broker(cluster, id, console_port);
        if !args.no_gateways {
            let http = args.gateway_socket(DEFAULT_HTTP_GATEWAY_PORT, id);
            let mqtt = args.gateway_socket(DEFAULT_MQTT_GATEWAY_PORT, id);
            let mut schemas = args.gateway_socket(DEFAULT_SCHEMAS_PORT, id);
            if let Some(port) = args.schemas_port.filter(|_| id == 1) {
                schemas.set_port(port);
            }
            text += &properties::of_gateways(http, mqtt, schemas, &args.gateway_origin);
        }
        let text = properties::with_settings(&text, &args.config);
        BrokerFolder::new(&cluster.directory, id).prepare(&text, &cluster_id).await?;
    }
    if !args.config.is_empty() {
        args.warn_of_settings(cluster)?;
    }
    supervisor.start().await?;
    leaders::balance(cluster).await?;
    welcome::print(cluster);
    supervisor.watch().await
}

impl DevArgs {
    fn directory(&self) -> Result<PathBuf, Failure> {
        let default = || running::user_folder("XDG_DATA_HOME", ".local/share");
        let directory = self.data.clone().or_else(default);
        directory.ok_or_else(|| Failure::new("there is no home directory; name one with --data"))
    }

    /// Shows the brokers' warnings about `--config`, such as that of a misspelt name. The logs are only in files.
    fn warn_of_settings(&self, cluster: &Cluster) -> Result<(), Failure> {
        let file = BrokerFolder::new(&cluster.directory, 1).properties();
        let sources = Sources::with_file(&file, Default::default());
        let loaded = sources.and_then(|sources| Config::load(&sources));
        let (_, warnings) = loaded.map_err(|error| Failure::new(error.to_string()))?;
        let is_given =
            |warning: &&String| self.config.iter().any(|(name, _)| warning.contains(name));
        warnings.iter().filter(is_given).for_each(|warning| eprintln!("WARN: {warning}"));
        Ok(())
    }

    /// The port of the console, if there is a console. With 0 the system chooses one.
    fn console_port(&self) -> Option<u16> {
        let default = || self.usual_or_any(DEFAULT_CONSOLE_PORT);
        (!self.no_console).then(|| self.console_port.unwrap_or_else(default))
    }

    /// Where a gateway of broker `id` listens. `first` is its usual port at broker 1.
    fn gateway_socket(&self, first: u16, id: u16) -> SocketAddr {
        let usual = first + (id - 1) * GATEWAY_PORT_STEP;
        let is_usable =
            self.port == DEFAULT_PORT && TcpListener::bind((self.gateway_address, usual)).is_ok();
        SocketAddr::new(self.gateway_address, if is_usable { usual } else { 0 })
    }

    /// The usual port of a service, if it is free and this is the default cluster; else 0.
    fn usual_or_any(&self, usual: u16) -> u16 {
        if self.port == DEFAULT_PORT && check_port(usual).is_ok() { usual } else { 0 }
    }
}

fn check_port(port: u16) -> Result<(), Failure> {
    TcpListener::bind(("127.0.0.1", port)).map(drop).map_err(|error| unusable(port, &error))
}

/// Checks a broker's port, and keeps the system from choosing it for another socket while the result lives.
///
/// With `--port 15000`, for example, the port for health is 35000. Linux picks ports of that range for outgoing
/// connections, so one broker could take the port of another broker that is about to start or restart. Linux never picks
/// a port that a socket is bound to, and still lets the broker listen there. Other systems would refuse the broker.
fn reserve_port(port: u16) -> Result<Option<TcpSocket>, Failure> {
    check_port(port)?;
    let reserve = || {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(([127, 0, 0, 1], port).into()).map(|()| socket)
    };
    cfg!(target_os = "linux").then(reserve).transpose().map_err(|error| unusable(port, &error))
}

fn unusable(port: u16, error: &std::io::Error) -> Failure {
    Failure::new(format!("port {port} cannot be used: {error}; choose others with --port"))
}

/// The id of the cluster in its folder. A cluster that exists there must have as many brokers.
fn cluster_id(cluster: &Cluster) -> Result<String, Failure> {
    let Cluster { directory, nodes, .. } = cluster;
    if let Some((id, count)) = claim::stored_cluster(directory) {
        if count != *nodes {
            return Err(Failure::new(format!(
                "{} holds a cluster of {count} broker(s), not {nodes}: use --fresh to replace it, or \
                 another --data",
                directory.display()
            )));
        }
        return Ok(id);
    }
    let file = directory.join(claim::CLUSTER_ID_FILE);
    let id = millrace_client::this_host().random.uuid().to_string();
    std::fs::write(&file, format!("{id} {nodes}\n")).map_err(|error| at(&file, &error))?;
    Ok(id)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reserved_port_is_left_to_a_listener() {
        let port = millrace_testkit::ports::free();
        let _reserved = reserve_port(port).unwrap();
        let outgoing = TcpSocket::new_v4().unwrap();
        assert!(outgoing.bind(([127, 0, 0, 1], port).into()).is_err());
        let _broker = TcpListener::bind(("127.0.0.1", port)).unwrap();
        assert!(reserve_port(port).is_err());
    }
}
