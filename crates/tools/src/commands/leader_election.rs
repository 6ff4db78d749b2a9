//! `millrace leader-election`: preferred and unclean elections, as `kafka-leader-election.sh`.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use millrace_client::admin::partitions::{ElectionType, PartitionResults};
use millrace_client::{ClientError, TopicPartition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::dialect;
use millrace_command_support::failure::{self, Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::ErrorCode;
use serde::Deserialize;
use serde_json::json;

use crate::admin::{duplicates, exactly_one, exclude, join, partition_name, read_json};

/// Elect leaders of partitions.
#[derive(Args, Debug)]
pub struct LeaderElectionArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The old name of --command-config
    #[arg(long = "admin.config", value_name = "FILE")]
    admin_config: Option<PathBuf>,
    /// The type of election
    #[arg(long, value_name = "TYPE", ignore_case = true)]
    election_type: Option<Election>,
    /// The topic of --partition
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// One partition
    #[arg(long, value_name = "NUMBER")]
    partition: Option<i32>,
    /// All partitions that need this election
    #[arg(long)]
    all_topic_partitions: bool,
    /// The partitions in a file: `{"partitions": [{"topic": "orders", "partition": 0}]}`
    #[arg(long, value_name = "FILE")]
    path_to_json_file: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Election {
    /// Elect the preferred (first) replica, if it is in sync
    Preferred,
    /// Elect any live replica, if there is no leader. Records may be lost
    Unclean,
}

#[derive(Deserialize)]
struct PartitionsFile {
    partitions: Option<Vec<ListedPartition>>,
}

#[derive(Deserialize)]
struct ListedPartition {
    topic: String,
    partition: i32,
}

/// Runs `millrace leader-election`.
pub async fn run(mut args: LeaderElectionArgs) -> Result<(), Failure> {
    let (election, name) = match args.election_type {
        Some(Election::Preferred) => (ElectionType::Preferred, "PREFERRED"),
        Some(Election::Unclean) => (ElectionType::Unclean, "UNCLEAN"),
        None => return Err(Failure::new("Missing required option(s): election-type")),
    };
    let partitions = chosen_partitions(&args)?;
    if let Some(file) = args.admin_config {
        let newer = args.bootstrap.command_config.replace(file);
        exclude(("admin.config", true), &[("command-config", newer.is_some())])?;
        args.output.note(
            "Option --admin.config has been deprecated and will be removed in a future version. \
             Use --command-config instead.",
        );
    }
    let cluster = args.bootstrap.cluster("leader-election")?;
    let why = match cluster.elect_leaders(election, partitions).await {
        Ok(results) => return report(name, &results, args.output),
        Err(
            ClientError::Timeout { .. }
            | ClientError::Broker { code: ErrorCode::RequestTimedOut, .. },
        ) => "Timeout waiting for election results",
        Err(ClientError::Broker { code: ErrorCode::ClusterAuthorizationFailed, .. }) => {
            "Not authorized to perform leader election"
        }
        Err(error) => return Err(Failure::new(java::execution_exception(&error))),
    };
    args.output.stock_line(why);
    Err(Failure::new(why))
}

/// The partitions that the options name; `None` stands for all partitions.
fn chosen_partitions(args: &LeaderElectionArgs) -> Result<Option<Vec<TopicPartition>>, Failure> {
    exactly_one(
        &[args.topic.is_some(), args.all_topic_partitions, args.path_to_json_file.is_some()],
        "One and only one of the following options is required: topic, all-topic-partitions, \
         path-to-json-file",
    )?;
    match (&args.topic, args.partition) {
        (Some(topic), Some(index)) => Ok(Some(vec![(topic.clone(), index)])),
        (Some(_), None) => Err(Failure::new("Missing required option(s): partition")),
        (None, Some(_)) => Err(Failure::new("Option partition is only allowed if topic is used")),
        (None, None) => args.path_to_json_file.as_deref().map(read_partitions).transpose(),
    }
}

fn read_partitions(path: &Path) -> Result<Vec<TopicPartition>, Failure> {
    let Some(listed) = read_json::<PartitionsFile>(path)?.partitions else {
        return Err(Failure::new("Replica election data is missing \"partitions\" field"));
    };
    let partitions = Vec::from_iter(listed.into_iter().map(|one| (one.topic, one.partition)));
    let repeated = join(duplicates(&partitions).into_iter().map(partition_name), ", ");
    refuse_if(
        !repeated.is_empty(),
        format!("Replica election data contains duplicate partitions: [{repeated}]"),
    )?;
    Ok(partitions)
}

fn report(election: &str, results: &PartitionResults, output: Output) -> Result<(), Failure> {
    let mut results = Vec::from_iter(results);
    java::sort_as_hash_map(&mut results, |((topic, index), _)| java::partition_hash(topic, *index));
    let mut elected = Vec::new();
    let mut not_needed = Vec::new();
    let mut failed = Vec::new();
    for (partition, result) in results {
        let name = partition_name(partition);
        match result {
            Ok(()) => elected.push(name),
            Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                not_needed.push(name)
            }
            Err(error) => failed.push((name, error)),
        }
    }
    let election = format!("leader election ({election})");
    if !elected.is_empty() {
        output.line(format!(
            "Successfully completed {election} for partitions {}",
            elected.join(", ")
        ));
    }
    if !not_needed.is_empty() {
        output.line(format!(
            "Valid replica already elected for partitions {}",
            not_needed.join(", ")
        ));
    }
    let mut errors = Vec::new();
    for (name, error) in failed {
        let reason = format!(
            "Error completing {election} for partition: {name}: {}",
            java::exception(error)
        );
        failure::defer(&reason, || output.line(&reason));
        errors.push(json!({"partition": name, "error": java::message(error)}));
    }
    output.json(&json!({"elected": elected, "notNeeded": not_needed, "failed": errors}));
    let is_summed_up = !errors.is_empty() && dialect::is_stock();
    refuse_if(is_summed_up, format!("{} replica(s) could not be elected", errors.len()))
}
