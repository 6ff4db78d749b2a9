//! `cub kafka-ready`, with which scripts for Confluent's images wait for a cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::properties::warn_of_options;
use serde_json::json;

/// The pause between two requests for metadata.
const INTERVAL: Duration = Duration::from_millis(100);

/// How long one broker may take before the next one is asked.
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// Wait until a cluster has enough brokers.
#[derive(Args, Debug)]
pub struct CubArgs {
    #[command(subcommand)]
    check: Check,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Check {
    /// Wait until the cluster metadata lists at least this many brokers
    KafkaReady(ReadyArgs),
}

#[derive(Args, Debug)]
struct ReadyArgs {
    /// How many brokers to wait for
    expected_brokers: usize,
    /// How long to wait, in seconds
    timeout: u32,
    /// The bootstrap brokers
    #[arg(short, long, aliases = ["bootstrap_broker_list", "bootstrap-servers"], value_name = "HOST:PORT,...")]
    bootstrap_server: Option<String>,
    /// A properties file for the client
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[arg(short, long = "zookeeper_connect", hide = true)]
    zookeeper_connect: Option<String>,
    /// Select a listener among those registered in ZooKeeper
    #[arg(short, long, hide = true)]
    security_protocol: Option<String>,
}

/// Runs `cub kafka-ready`.
pub async fn run(
    CubArgs { check: Check::KafkaReady(args), output }: CubArgs,
) -> Result<(), Failure> {
    if args.zookeeper_connect.is_some() {
        return Err(Failure::new(
            "Millrace does not register in ZooKeeper; specify a broker with -b HOST:PORT",
        ));
    }
    warn_of_options(&[("security-protocol", args.security_protocol.is_some())]);
    let bootstrap =
        Bootstrap { bootstrap_server: args.bootstrap_server, command_config: args.config };
    let cluster = bootstrap.cluster_within("cub", Some(CALL_LIMIT))?;
    let expected = args.expected_brokers;
    let mut last_error = None;
    let limit = Duration::from_secs(args.timeout.into());
    let is_ready =
        tokio::time::timeout(limit, wait(&cluster, expected, &mut last_error)).await.is_ok();
    let found = Vec::from_iter(cluster.nodes().iter().map(|node| node.id.get()));
    output.json(&json!({"ready": is_ready, "brokers": found}));
    if is_ready {
        return Ok(());
    }
    let cause = last_error.map(|error| format!(": {error}")).unwrap_or_default();
    Err(Failure::new(format!("Expected {expected} brokers but found only {}{cause}", found.len())))
}

/// Waits until the cluster has `expected` brokers. Even a refused login is tried again: another
/// script may still create the user.
async fn wait(cluster: &ClusterClient, expected: usize, last_error: &mut Option<ClientError>) {
    let progress = Progress::new("brokers", Some(expected as u64));
    loop {
        *last_error = cluster.refresh(Some(&[]), false).await.err();
        let found = cluster.nodes().len();
        if last_error.is_none() && found >= expected {
            return;
        }
        progress.set(found as u64);
        tokio::time::sleep(INTERVAL).await;
    }
}
