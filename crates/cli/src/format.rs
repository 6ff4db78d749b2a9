//! `millrace format`: prepares the directories of a node, with the options of
//! `kafka-storage.sh format`.

use std::path::PathBuf;

use clap::{ArgAction, Args};
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_model::Secret;
use millrace_server::broker::format::{FormatOptions, format};
use serde_json::json;

use crate::node_config;

/// Prepare the directories of a node: once, before its first start.
#[derive(Args, Debug)]
pub struct FormatArgs {
    #[command(flatten)]
    pub options: Options,
    #[command(flatten)]
    pub output: Output,
}

/// The options that `format` and `storage format` share.
#[derive(Args, Debug)]
pub struct Options {
    /// The properties of the node
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// The cluster id, which is the same for all nodes; `random-uuid` prints a new one
    #[arg(short = 't', long, value_name = "ID")]
    cluster_id: String,
    /// Leave directories alone that are formatted already
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// Start the quorum with this controller as its only voter
    #[arg(short, long, group = "quorum")]
    standalone: bool,
    /// The initial controllers, as a comma-separated list of ID@HOST:PORT:DIRECTORY
    #[arg(short = 'I', long, value_name = "LIST", group = "quorum")]
    initial_controllers: Option<String>,
    /// This controller joins a quorum that exists
    #[arg(short = 'N', long, group = "quorum")]
    no_initial_controllers: bool,
    /// The level of a feature, as NAME=LEVEL; may be repeated
    #[arg(short, long, value_name = "NAME=LEVEL", action = ArgAction::Append)]
    feature: Vec<String>,
    /// The release whose features the cluster begins with
    #[arg(short, long, value_name = "VERSION")]
    release_version: Option<String>,
    /// A user for the first start, as 'SCRAM-SHA-512=[name=NAME,password=PASSWORD]'; may be
    /// repeated
    #[arg(short = 'S', long, value_name = "CREDENTIAL", action = ArgAction::Append)]
    add_scram: Vec<Secret>,
}

/// Runs `millrace format`.
pub fn run(FormatArgs { options: args, output }: FormatArgs) -> Result<(), Failure> {
    let (config, _) = node_config::load(Some(&args.config), &[])?;
    let options = FormatOptions {
        cluster_id: args.cluster_id,
        ignore_formatted: args.ignore_formatted,
        standalone: args.standalone,
        initial_controllers: args.initial_controllers,
        no_initial_controllers: args.no_initial_controllers,
        features: args.feature,
        release_version: args.release_version,
        add_scram: args.add_scram,
    };
    let lines = format(&config, &options, &millrace_client::this_host())
        .map_err(|error| Failure::new(error.to_string()))?;
    let report =
        json!({"clusterId": options.cluster_id, "nodeId": config.node_id.get(), "messages": lines});
    output.print(lines.join("\n"), &report);
    Ok(())
}
