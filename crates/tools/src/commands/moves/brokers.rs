//! `millrace broker list`: a line for each broker, also for those that are down.

use std::time::Duration;

use clap::Args;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::moves::layout::Load;
use millrace_command_support::moves::survey;
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use serde_json::json;

/// How long the list waits for the controller to say which brokers are slow or cordoned.
const STATES_TIMEOUT: Duration = Duration::from_secs(2);

/// List the brokers.
#[derive(Args, Debug)]
pub struct ListArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace broker list`.
pub async fn run(ListArgs { bootstrap, output }: ListArgs) -> Result<(), Failure> {
    let cluster = bootstrap.cluster("broker")?;
    let layout = survey::places(&cluster, None).await?;
    let nodes = cluster.describe_cluster(true).await?.nodes;
    // The list must also work without a controller, with Kafka, and without Describe on the cluster.
    let request = DescribeMovesRequest::default();
    let status = tokio::time::timeout(STATES_TIMEOUT, cluster.describe_moves(&request)).await;
    let states = status.ok().and_then(Result::ok).map(|status| status.brokers).unwrap_or_default();
    let mut table = Table::new(&["ID", "ADDRESS", "RACK", "STATE", "REPLICAS", "LEADERS"]);
    let mut documents = Vec::new();
    for (id, Load { replicas, leaders }) in layout.loads() {
        let node = nodes.iter().find(|node| node.id == id);
        let address = node.map(|node| format!("{}:{}", node.host, node.port));
        let rack = node.and_then(|node| node.rack.as_deref());
        let state = if layout.is_down(id) { "down" } else { "up" };
        let found =
            states.iter().find(|broker| broker.broker_id == id.get()).map(|broker| &broker.state);
        let restriction = found.filter(|found| ["slow", "cordoned"].contains(&found.as_str()));
        table.row([
            &id.to_string(),
            address.as_deref().unwrap_or("-"),
            rack.unwrap_or("-"),
            &restriction.map_or_else(|| state.to_owned(), |why| format!("{state},{why}")),
            &replicas.to_string(),
            &leaders.to_string(),
        ]);
        documents.push(json!({
            "broker": id.get(),
            "address": address,
            "rack": rack,
            "state": state,
            "restriction": restriction,
            "replicas": replicas,
            "leaders": leaders,
        }));
    }
    table.spaced(&[]).lines().for_each(|line| output.line(line.trim_end()));
    output.json(&documents.into());
    if layout.hidden_topics > 0 {
        eprintln!("WARN: the counts leave out topics that this user may not describe.");
    }
    Ok(())
}
