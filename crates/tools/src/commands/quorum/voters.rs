//! `add-controller` and `remove-controller` (KIP-853). Beyond Kafka's tool, both work with the
//! controller's id alone.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::connect::{AnyBootstrap, Bootstrap};
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::properties::GivenProperties;
use millrace_model::{BrokerId, Uuid};
use millrace_protocol::messages::add_raft_voter_request::Listener;
use serde_json::json;

/// How long a controller that has just started may take to appear as an observer.
const JOIN_LIMIT: Duration = Duration::from_secs(5);
const JOIN_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub(super) struct AddArgs {
    /// The controller's node.id; without this option, pass the controller's own properties file as
    /// --command-config
    #[arg(short = 'i', long, value_name = "ID")]
    controller_id: Option<i32>,
    /// Print what would be done
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args, Debug)]
pub(super) struct RemoveArgs {
    /// The controller's node.id
    #[arg(short = 'i', long, value_name = "ID", allow_negative_numbers = true)]
    controller_id: i32,
    /// The id of the controller's metadata directory [default: the id of the current voter]
    #[arg(short = 'd', long, value_name = "ID", allow_hyphen_values = true)]
    controller_directory_id: Option<String>,
    /// Also unregister the controller; a controller that is still running registers again
    #[arg(long)]
    unregister: bool,
    /// Print what would be done
    #[arg(long)]
    dry_run: bool,
}

/// A controller that is to vote.
struct Candidate {
    id: BrokerId,
    directory: Uuid,
    listeners: Vec<Listener>,
}

impl AddArgs {
    pub(super) async fn run(&self, at: &AnyBootstrap, output: Output) -> Result<(), Failure> {
        let (Candidate { id, directory, listeners }, cluster) = match self.controller_id {
            Some(id) => {
                let cluster = at.cluster("quorum")?;
                (Candidate::observing(&cluster, BrokerId(id)).await?, cluster)
            }
            None => read_configuration(at)?,
        };
        let endpoints = Vec::from_iter(listeners.iter().map(listener_text));
        if !self.dry_run {
            cluster.add_voter(id, directory, listeners).await.map_err(|error| failed(&error))?;
        }
        let done = if self.dry_run { "DRY RUN of adding" } else { "Added" };
        let listed = endpoints.join(", ");
        output.print(
            format!("{done} controller {id} with directory id {directory} and endpoints: {listed}"),
            &json!({
                "id": id.get(),
                "directoryId": directory.to_string(),
                "endpoints": endpoints,
                "dryRun": self.dry_run,
            }),
        );
        Ok(())
    }
}

/// Reads the file of `--command-config`, which has the properties of both the new controller and
/// the client.
fn read_configuration(at: &AnyBootstrap) -> Result<(Candidate, ClusterClient), Failure> {
    let Bootstrap { bootstrap_server, command_config } = at.brokers.clone();
    if command_config.is_none() {
        return Err(Failure::new(
            "You must supply the configuration file of the controller you are adding when using \
             add-controller, or its --controller-id.",
        ));
    }
    let mut properties = GivenProperties::read(command_config.as_ref())?;
    let bootstrap_server = at.bootstrap_controller.clone().or(bootstrap_server);
    let bootstrap = Bootstrap { bootstrap_server, command_config };
    let cluster = bootstrap.cluster_with("quorum", &mut properties, None)?;
    Ok((Candidate::configured(&properties)?, cluster))
}

impl Candidate {
    async fn observing(cluster: &ClusterClient, id: BrokerId) -> Result<Candidate, Failure> {
        let deadline = cluster.host().clock.now() + JOIN_LIMIT;
        while cluster.host().clock.now() < deadline {
            let quorum = cluster.describe_quorum().await.map_err(|error| failed(&error))?;
            let member = quorum.observers.iter().chain(&quorum.voters).find(|node| node.id == id);
            if let Some((member, endpoints)) = member.zip(quorum.endpoints.get(&id)) {
                let listeners = endpoints.iter().filter_map(|text| parse_listener(text)).collect();
                return Ok(Candidate { id, directory: member.directory_id, listeners });
            }
            tokio::time::sleep(JOIN_INTERVAL).await;
        }
        Err(Failure::new(format!(
            "Controller {id} is not an observer of the quorum; start it, and check its \
             process.roles and the controller listener in its advertised.listeners."
        )))
    }

    fn configured(properties: &GivenProperties) -> Result<Candidate, Failure> {
        let invalid = |why: &str| {
            Failure::new(format!("{why}. Is this a valid controller configuration file?"))
        };
        let list = |name: &str| {
            let entries = properties.peek(name).unwrap_or_default().split(',').map(str::trim);
            Vec::from_iter(entries.filter(|entry| !entry.is_empty()))
        };
        let id = properties.peek("node.id");
        let id = id.ok_or_else(|| invalid("node.id not found in configuration file"))?;
        let id: i32 = id.trim().parse().map_err(|_| invalid("node.id is not a number"))?;
        if id < 0 {
            return Err(invalid("node.id was negative in configuration file"));
        }
        if !list("process.roles").contains(&"controller") {
            return Err(invalid(
                "process.roles did not contain 'controller' in configuration file",
            ));
        }
        let folders = ["metadata.log.dir", "log.dirs", "log.dir"].map(list).concat();
        let folder = folders.first();
        let folder =
            folder.ok_or_else(|| invalid("Neither metadata.log.dir nor log.dirs were found"))?;
        let directory = read_directory_id(folder)?;
        let names = list("controller.listener.names");
        if names.is_empty() {
            return Err(invalid("controller.listener.names was not found"));
        }
        let known = ["advertised.listeners", "listeners"].map(list).concat();
        let listeners = names.iter().map(|name| {
            let mut known = known.iter().filter_map(|text| parse_listener(text));
            known.find(|listener| listener.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
                Failure::new(format!(
                    "Cannot find information about controller listener name: {name}"
                ))
            })
        });
        Ok(Candidate {
            id: BrokerId(id),
            directory,
            listeners: listeners.collect::<Result<_, _>>()?,
        })
    }
}

fn read_directory_id(folder: &str) -> Result<Uuid, Failure> {
    let meta = GivenProperties::read(Some(&Path::new(folder).join("meta.properties")))
        .map_err(|_| Failure::new(format!("Unable to read meta.properties from {folder}")))?;
    let id = meta.peek("directory.id").and_then(|id| id.parse().ok());
    id.ok_or_else(|| Failure::new(format!("No directory id found in {folder}")))
}

/// Reads `NAME://host:port`.
fn parse_listener(text: &str) -> Option<Listener> {
    let (name, address) = text.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    let host = if host.is_empty() { "localhost" } else { host.trim_matches(['[', ']']) }.to_owned();
    Some(Listener {
        name: name.to_uppercase(),
        host,
        port: port.parse().ok()?,
        ..Default::default()
    })
}

fn listener_text(Listener { name, host, port, .. }: &Listener) -> String {
    millrace_client::listener_text(name, host, *port)
}

impl RemoveArgs {
    pub(super) async fn run(&self, at: &AnyBootstrap, output: Output) -> Result<(), Failure> {
        let id = BrokerId(self.controller_id);
        if id.get() < 0 {
            return Err(Failure::new(format!("Invalid negative --controller-id: {id}")));
        }
        let cluster = at.cluster("quorum")?;
        let directory = self.directory(&cluster, id).await?;
        if !self.dry_run {
            cluster.remove_voter(id, directory).await.map_err(|error| failed(&error))?;
        }
        let done = if self.dry_run { "DRY RUN of removing" } else { "Removed" };
        output.line(format!("{done} KRaft controller {id} with directory id {directory}"));
        if self.unregister && self.dry_run {
            output.line(format!("DRY RUN of unregistering KRaft controller {id}"));
        } else if self.unregister {
            cluster.unregister_controller(id).await.map_err(|error| {
                Failure::new(format!(
                    "Failed to unregister controller {id}: {} To try again, run `kafka-cluster.sh \
                     unregister-controller --id {id}`.",
                    java::message(&error)
                ))
            })?;
            output.line(format!("Unregistered KRaft controller {id}"));
        }
        output.json(&json!({
            "id": id.get(),
            "directoryId": directory.to_string(),
            "unregistered": self.unregister,
            "dryRun": self.dry_run,
        }));
        Ok(())
    }

    async fn directory(&self, cluster: &ClusterClient, id: BrokerId) -> Result<Uuid, Failure> {
        if let Some(given) = &self.controller_directory_id {
            let why = format!("Failed to parse --controller-directory-id: {given} is not a UUID");
            return given.parse().map_err(|_| Failure::new(why));
        }
        let voters = cluster.describe_quorum().await.map_err(|error| failed(&error))?.voters;
        voters.iter().find(|voter| voter.id == id).map(|voter| voter.directory_id).ok_or_else(
            || {
                let ids = java::list(voters.iter().map(|voter| voter.id));
                Failure::new(format!("Controller {id} is not a voter; the voters are {ids}."))
            },
        )
    }
}

fn failed(error: &ClientError) -> Failure {
    Failure::new(java::exception(error))
}
