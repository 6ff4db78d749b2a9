//! `millrace cluster`: the id and the nodes of a cluster, as `kafka-cluster.sh`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use millrace_client::admin::nodes::ClusterDescription;
use millrace_client::{BrokerNode, ClientError, ClusterClient};
use millrace_command_support::connect::{AnyBootstrap, Bootstrap};
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_model::{BrokerId, ErrorCode};
use serde_json::json;

use crate::admin::thrown;
use crate::commands::api_versions;

/// Show the id and the nodes of a cluster, or unregister a node.
#[derive(Args, Debug)]
pub struct ClusterArgs {
    #[command(subcommand)]
    verb: Verb,
    /// The bootstrap brokers [default: localhost:9092]
    #[arg(long, short, value_name = "HOST:PORT,...", global = true)]
    bootstrap_server: Option<String>,
    /// Connect to these controllers instead of brokers
    #[arg(long, short = 'C', value_name = "HOST:PORT,...", global = true)]
    #[arg(conflicts_with = "bootstrap_server")]
    bootstrap_controller: Option<String>,
    /// A properties file for the client
    #[arg(long, short, value_name = "FILE", global = true)]
    command_config: Option<PathBuf>,
    /// The old name of --command-config
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Print the id of the cluster
    ClusterId,
    /// Print the addresses of the brokers or of the controllers
    ListEndpoints {
        /// Also list fenced brokers
        #[arg(long)]
        include_fenced_brokers: bool,
    },
    /// Print which API versions each node supports
    ApiVersions,
    /// Unregister a broker that is permanently gone
    Unregister {
        /// The id of the broker
        #[arg(long, short)]
        id: i32,
    },
    /// Unregister a controller that is permanently gone
    UnregisterController {
        /// The id of the controller
        #[arg(long, short)]
        id: i32,
    },
}

/// Runs `millrace cluster`.
pub async fn run(args: ClusterArgs) -> Result<(), Failure> {
    let cluster = connect(&args)?;
    let output = args.output;
    match args.verb {
        Verb::ClusterId => {
            let id = cluster.describe_cluster(false).await.map_err(thrown)?.id;
            output.print(format!("Cluster ID: {id}"), &json!({"clusterId": id}));
            Ok(())
        }
        Verb::ListEndpoints { include_fenced_brokers } => {
            let are_controllers = cluster.is_at_controllers().await.map_err(thrown)?;
            refuse_if(
                are_controllers && include_fenced_brokers,
                "The option --include-fenced-brokers is only supported with --bootstrap-server \
                 option",
            )?;
            let described = cluster.describe_cluster(include_fenced_brokers).await;
            print_endpoints(&described.map_err(thrown)?, are_controllers, output);
            Ok(())
        }
        Verb::ApiVersions => api_versions::print(&cluster, output).await,
        Verb::Unregister { id } => {
            report_removal("Broker", id, cluster.unregister_broker(BrokerId(id)).await, output)
        }
        Verb::UnregisterController { id } => {
            let outcome = cluster.unregister_controller(BrokerId(id)).await;
            report_removal("Controller", id, outcome, output)
        }
    }
}

fn connect(args: &ClusterArgs) -> Result<ClusterClient, Failure> {
    if args.config.is_some() {
        refuse_if(
            args.command_config.is_some(),
            "--config and --command-config cannot be specified together.",
        )?;
        args.output.note(
            "Option --config has been deprecated and will be removed in a future version. Use \
             --command-config instead.",
        );
    }
    let command_config = args.config.as_ref().or(args.command_config.as_ref()).cloned();
    let brokers = Bootstrap { bootstrap_server: args.bootstrap_server.clone(), command_config };
    AnyBootstrap { brokers, bootstrap_controller: args.bootstrap_controller.clone() }
        .cluster("cluster")
}

fn report_removal(
    role: &str,
    id: i32,
    outcome: Result<(), ClientError>,
    output: Output,
) -> Result<(), Failure> {
    let is_removed = outcome.is_ok();
    match outcome {
        Ok(()) => output.line(format!("{role} {id} is no longer registered.")),
        Err(
            ClientError::NoCommonVersion { .. }
            | ClientError::Broker { code: ErrorCode::UnsupportedVersion, .. },
        ) => {
            let role = role.to_lowercase();
            output.fail_later(
                "",
                format!("The target cluster does not support the {role} unregistration API."),
            );
        }
        Err(error) => return Err(thrown(error)),
    }
    output.json(&json!({"id": id, "unregistered": is_removed}));
    Ok(())
}

fn print_endpoints(cluster: &ClusterDescription, are_controllers: bool, output: Output) {
    let role = if are_controllers { "controller" } else { "broker" };
    let racks = cluster.nodes.iter().filter_map(|node| node.rack.as_ref());
    let rack_width = racks.map(|rack| rack.chars().count()).max().unwrap_or(10);
    let host_width = cluster.nodes.iter().map(|node| node.host.len()).max().unwrap_or(0);
    // The columns do not grow with their headers, so this is no `Table`.
    let print_row = |[id, host, port, rack, state, role]: [&str; 6]| {
        let state = if are_controllers { String::new() } else { format!("{state:10} ") };
        output.line(format!(
            "{id:10} {host:host_width$} {port:10} {rack:rack_width$} {state}{role:15}"
        ));
    };
    print_row(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"]);
    let mut nodes = Vec::new();
    for BrokerNode { id, host, port, rack } in &cluster.nodes {
        let is_fenced = cluster.fenced.contains(id);
        let state = if is_fenced { "fenced" } else { "unfenced" };
        print_row([
            &id.to_string(),
            host,
            &port.to_string(),
            rack.as_deref().unwrap_or("null"),
            state,
            role,
        ]);
        nodes.push(json!({
            "id": id.get(),
            "host": host,
            "port": port,
            "rack": rack,
            "fenced": is_fenced,
            "endpointType": role,
        }));
    }
    output.json(&nodes.into());
}
