//! `millrace broker replicas`: tells a script whether brokers can be removed.

use clap::Args;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::moves::survey;
use millrace_command_support::output::Output;
use millrace_model::set_of;
use serde_json::json;

use crate::admin::join;

/// Count the replicas of brokers.
#[derive(Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the brokers have no replicas, 1 unknown, 2 the brokers have \
                  replicas"
)]
pub struct HostedArgs {
    /// The brokers; they may be down or unknown
    #[arg(value_name = "ID", required = true, value_delimiter = ',')]
    ids: Vec<i32>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace broker replicas`.
pub async fn run(args: HostedArgs) -> Result<(), Failure> {
    let cluster = args.bootstrap.cluster("broker")?;
    let layout = survey::places(&cluster, None).await?;
    let mut occupied = Vec::new();
    for id in set_of(survey::brokers(&args.ids)) {
        let count =
            layout.partitions.values().filter(|partition| partition.replicas.contains(&id)).count();
        args.output.print(
            format!("Broker {id} has {count} replica(s)."),
            &json!({"broker": id.get(), "replicas": count}),
        );
        occupied.extend((count > 0).then_some(id));
    }
    if !occupied.is_empty() {
        let advice =
            format!("Move them away with `millrace broker drain {}`.", join(occupied, " "));
        return Err(Failure::new(advice).with_exit_code(2));
    }
    // Only a user with Describe on the cluster is told of hidden topics. This call needs that right,
    // and a controller, without which the metadata may be old.
    cluster.list_reassignments().await?;
    if layout.hidden_topics > 0 {
        return Err(Failure::new(
            "Some topics were not counted; run the command as a user with Describe on all topics.",
        ));
    }
    Ok(())
}
