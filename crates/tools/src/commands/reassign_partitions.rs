//! `millrace reassign-partitions`: replicas moved between brokers and between log directories, as
//! `kafka-reassign-partitions.sh`. Each action prints its text and returns its JSON.

mod execute;
mod generate;
mod placement;
pub mod plan;
pub mod throttle;
mod verify;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use millrace_command_support::connect::AnyBootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use serde_json::Value;

use self::execute::ExecuteArgs;
use self::plan::Plan;
use crate::admin::{AdminError, Given};

/// Move replicas between brokers or log directories.
#[derive(Args, Debug)]
pub struct ReassignArgs {
    #[command(flatten)]
    bootstrap: AnyBootstrap,
    /// Propose a plan that spreads topics over --broker-list
    #[arg(long)]
    generate: bool,
    /// Start the reassignments of a plan
    #[arg(long)]
    execute: bool,
    /// Print the progress of a plan, and remove the throttles if all reassignments have finished
    #[arg(long)]
    verify: bool,
    /// Cancel the reassignments of a plan
    #[arg(long)]
    cancel: bool,
    /// Print the reassignments in progress
    #[arg(long)]
    list: bool,
    /// The plan: `{"partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2]}]}`. A
    /// partition may have "log_dirs", with a path or "any" for each replica
    #[arg(long, value_name = "FILE")]
    reassignment_json_file: Option<PathBuf>,
    /// The topics of --generate: `{"topics": [{"topic": "orders"}]}`
    #[arg(long, value_name = "FILE")]
    topics_to_move_json_file: Option<PathBuf>,
    /// The brokers of --generate
    #[arg(long, value_name = "ID,...")]
    broker_list: Option<String>,
    /// With --generate: ignore the racks of the brokers
    #[arg(long)]
    disable_rack_aware: bool,
    #[command(flatten)]
    execution: ExecuteArgs,
    /// How long moves between log directories may take to begin [default: 10000]
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    /// With --verify or --cancel: keep the throttles
    #[arg(long)]
    preserve_throttles: bool,
    /// With --verify: first wait until the reassignments have finished, and show their progress
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    output: Output,
}

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs `millrace reassign-partitions`.
pub async fn run(args: ReassignArgs) -> Result<(), Failure> {
    check(&args)?;
    let document = act(&args).await.map_err(|error| match error {
        AdminError::Refused(printed) if printed.message.is_empty() => printed,
        AdminError::Refused(failure) => args.output.fail("Error: ", failure),
        AdminError::Call(error) => args.output.fail("Error: ", java::exception(&error)),
    })?;
    args.output.json(&document);
    Ok(())
}

async fn act(args: &ReassignArgs) -> Result<Value, AdminError> {
    let cluster = args.bootstrap.cluster("reassign-partitions")?;
    let output = args.output;
    // From here on the client asks the broker with the lowest id. So a --verify right after an
    // --execute cannot miss the moves at a broker that lags, and remove their throttles.
    if !cluster.is_at_controllers().await? {
        cluster.refresh(Some(&[]), false).await?;
    }
    if let (Some(topics), Some(brokers)) = (&args.topics_to_move_json_file, &args.broker_list) {
        return generate::run(&cluster, topics, brokers, !args.disable_rack_aware, output).await;
    }
    let Some(path) = &args.reassignment_json_file else {
        return Ok(verify::list(&cluster, output).await?);
    };
    let plan = Plan::read(path)?;
    let timeout = args.timeout.map_or(DEFAULT_TIMEOUT, Duration::from_millis);
    if args.execute {
        return execute::start(&cluster, &plan, &args.execution, timeout, output).await;
    }
    let (mut document, has_ended) = if args.cancel {
        (execute::cancel(&cluster, &plan, timeout, output).await?, true)
    } else {
        verify::run(&cluster, &plan, args.wait, output).await?
    };
    let clears_throttles = has_ended && !args.preserve_throttles;
    if clears_throttles {
        throttle::clear(&cluster, &plan, output).await?;
    }
    document["throttlesCleared"] = clears_throttles.into();
    Ok(document)
}

/// Checks that there is one action, with all its required options and none of another action.
fn check(args: &ReassignArgs) -> Result<(), Failure> {
    let ReassignArgs { generate, execute, verify, cancel, list, ref execution, .. } = *args;
    let actions = [
        ("generate", generate),
        ("execute", execute),
        ("verify", verify),
        ("cancel", cancel),
        ("list", list),
    ];
    let [(action, _)] = Vec::from_iter(actions.into_iter().filter(|(_, is_given)| *is_given))[..]
    else {
        return Err(Failure::new(
            "Command must include exactly one action: --generate, --execute, --verify, --cancel, \
             --list",
        ));
    };
    // Each option, and whether it belongs to the action.
    let required: [(Given, bool); 3] = [
        (("reassignment-json-file", args.reassignment_json_file.is_some()), !generate && !list),
        (("topics-to-move-json-file", args.topics_to_move_json_file.is_some()), generate),
        (("broker-list", args.broker_list.is_some()), generate),
    ];
    let optional = [
        (("bootstrap-controller", args.bootstrap.is_controller()), cancel || list),
        (("disable-rack-aware", args.disable_rack_aware), generate),
        (("timeout", args.timeout.is_some()), execute || cancel),
        (("preserve-throttles", args.preserve_throttles), verify || cancel),
        (("wait", args.wait), verify),
    ];
    if let Some(((option, _), _)) =
        required.iter().find(|((_, is_given), belongs)| *belongs && !is_given)
    {
        return Err(Failure::missing(option));
    }
    let of_execute = execution.given().map(|option| (option, execute));
    for ((option, is_given), belongs) in required.into_iter().chain(optional).chain(of_execute) {
        refuse_if(
            is_given && !belongs,
            format!("Option \"[{option}]\" can't be used with action \"[{action}]\""),
        )?;
    }
    Ok(())
}
