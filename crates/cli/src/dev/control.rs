//! `millrace dev kill`, `revive`, `status` and `stop`: commands for a cluster that runs in another terminal.

use std::fs::File;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use millrace_command_support::explanation::quoted;
use millrace_command_support::failure::Failure;

use super::folder::{BrokerFolder, Request, at};
use super::leaders::{self, View};
use super::limits::{LOCK_LIMIT, START_LIMIT, STOP_LIMIT, wait_until};
use super::running::{self, Cluster};
use super::welcome;
use crate::gateways::HTTP_ANNOUNCEMENT;

/// What to do to the cluster.
#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Kill a broker of the running cluster, as a crash would
    Kill(BrokerChoice),
    /// Start a broker again, and wait until it leads its partitions
    Revive(BrokerChoice),
    /// Show the brokers of the running cluster
    Status(ClusterChoice),
    /// Stop the running cluster, and keep its data
    Stop(ClusterChoice),
}

/// Which broker a command is for.
#[derive(Args, Debug)]
pub struct BrokerChoice {
    /// The broker's id
    #[arg(value_name = "N")]
    id: u16,
    #[command(flatten)]
    cluster: ClusterChoice,
}

/// Which cluster a command is for.
#[derive(Args, Debug)]
pub struct ClusterChoice {
    /// The cluster's data folder, if several clusters run
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

/// Runs one of the commands.
pub async fn run(verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Kill(choice) => {
            let (cluster, broker) = choice.find()?;
            kill(&cluster, &broker).await
        }
        Verb::Revive(choice) => {
            let (cluster, broker) = choice.find()?;
            revive(&cluster, &broker).await
        }
        Verb::Stop(choice) => stop(&choice.find()?).await,
        Verb::Status(choice) => {
            let cluster = choice.find()?;
            println!("Data in {}\n", cluster.directory.display());
            welcome::print_brokers(&cluster, View::of(&cluster).await.as_ref());
            if !leaders::has_majority(&cluster) {
                println!("\n{}", without_majority(&cluster));
            }
            Ok(())
        }
    }
}

async fn stop(cluster: &Cluster) -> Result<(), Failure> {
    ask(cluster, &BrokerFolder::new(&cluster.directory, 1), Request::Stop).await?;
    // The supervisor first waits for a clean shutdown, and then kills the remaining brokers.
    if !wait_until(2 * STOP_LIMIT, || Cluster::at(&cluster.directory).is_none()).await {
        return Err(Failure::new("millrace dev has not stopped; look at its terminal"));
    }
    println!("Stopped the cluster. Its data stays in {}.", cluster.directory.display());
    Ok(())
}

async fn kill(cluster: &Cluster, broker: &BrokerFolder) -> Result<(), Failure> {
    let id = broker.id;
    let pid = broker.process().ok_or_else(|| {
        Failure::new(format!("broker {id} is down already; `millrace dev revive {id}` starts it"))
    })?;
    ask(cluster, broker, Request::Kill).await?;
    println!("Killed broker {id} (process {}).", pid.as_raw_nonzero());
    name_ended_services(broker);
    if !leaders::has_majority(cluster) {
        println!("{}", without_majority(cluster));
        return Ok(());
    }
    match leaders::await_failover(cluster, id).await?.map(|view| view.leaderless()) {
        Some(0) => println!("The other brokers lead all partitions now."),
        Some(count) => println!("{count} partition(s) have no other replica that can lead."),
        None => {
            eprintln!("WARN: the other brokers have not taken over; `millrace doctor` says why")
        }
    }
    Ok(())
}

/// The welcome has commands with the addresses of broker 1, which alone has the console.
fn name_ended_services(broker: &BrokerFolder) {
    if let Some(url) = broker.console_url() {
        println!("The web console at {url} is down until `millrace dev revive {}`.", broker.id);
    }
    if broker.id == 1 && broker.url_after(HTTP_ANNOUNCEMENT).is_some() {
        println!("Its HTTP and MQTT gateways are down; `millrace dev status` shows the others.");
    }
}

async fn revive(cluster: &Cluster, broker: &BrokerFolder) -> Result<(), Failure> {
    let id = broker.id;
    if !wait_until(LOCK_LIMIT, || !broker.is_running()).await {
        return Err(Failure::new(format!(
            "broker {id} runs already; `millrace dev status` shows which brokers are down"
        )));
    }
    ask(cluster, broker, Request::Revive).await?;
    if broker.is_running() && !leaders::has_majority(cluster) {
        println!("Started broker {id}.\n{}", without_majority(cluster));
        return Ok(());
    }
    broker.await_ready().await?;
    if leaders::balance(cluster).await? {
        println!("Broker {id} is back: it is in sync and leads its partitions again.");
    } else {
        println!("Broker {id} is back.");
    }
    if let Some(url) = broker.console_url() {
        println!("The web console is at {url}");
    }
    Ok(())
}

/// Leaves a request for the supervisor, and waits until it is done.
async fn ask(cluster: &Cluster, broker: &BrokerFolder, request: Request) -> Result<(), Failure> {
    let file = broker.request_file(request);
    File::create(&file).map_err(|error| at(&file, &error))?;
    wait_until(START_LIMIT, || !file.exists() || Cluster::at(&cluster.directory).is_none()).await;
    if file.exists() {
        broker.remove_request(request);
        return Err(Failure::new(
            "millrace dev does not respond; check in its terminal whether it is suspended or has exited",
        ));
    }
    Ok(())
}

fn without_majority(cluster: &Cluster) -> String {
    format!(
        "{} of {} broker(s) run, which is no majority: the cluster waits for `millrace dev revive N`.",
        leaders::running_ids(cluster).len(),
        cluster.nodes
    )
}

impl BrokerChoice {
    fn find(&self) -> Result<(Cluster, BrokerFolder), Failure> {
        let cluster = self.cluster.find()?;
        if !cluster.ids().contains(&self.id) {
            return Err(Failure::new(format!(
                "there is no broker {}; the ids of this cluster go from 1 to {}",
                self.id, cluster.nodes
            )));
        }
        let broker = BrokerFolder::new(&cluster.directory, self.id);
        Ok((cluster, broker))
    }
}

impl ClusterChoice {
    fn find(&self) -> Result<Cluster, Failure> {
        if let Some(directory) = &self.data {
            return Cluster::at(directory).ok_or_else(|| {
                let directory = quoted(&directory.to_string_lossy());
                Failure::new(format!(
                    "no cluster runs with these data; start one with `millrace dev --data {directory}`"
                ))
            });
        }
        match running::all().as_slice() {
            [] => Err(Failure::new("no dev cluster runs; start one with `millrace dev`")),
            [only] => Ok(only.clone()),
            several => Err(Failure::new(format!(
                "several dev clusters run; choose one with {}",
                Vec::from_iter(several.iter().map(welcome::data_option)).join(" or ")
            ))),
        }
    }
}
