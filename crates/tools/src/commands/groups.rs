//! `millrace groups`: lists, describes, deletes groups of consumers and moves their offsets, with the
//! options and the output of `kafka-consumer-groups.sh`.

mod describe;
mod list;
mod reset;
mod share;
mod streams;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_command_support::{dialect, java};
use millrace_model::ErrorCode;
use serde_json::{Value, json};

use crate::admin::{Given, join};

pub use list::{AllGroupsArgs, run_all};
pub use share::{ShareGroupsArgs, run_share};
pub use streams::{StreamsGroupsArgs, run_streams};

/// What stands in a column that has no value.
const MISSING: &str = "-";

/// List, describe or delete groups of consumers, or move their offsets.
#[derive(Args, Debug)]
pub struct GroupsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    action: Action,
    /// A group; may be repeated
    #[arg(long, value_name = "GROUP", action = ArgAction::Append)]
    group: Vec<String>,
    /// All groups
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// A topic, or some of its partitions as TOPIC:0,1,2; may be repeated
    #[arg(long, value_name = "TOPIC", action = ArgAction::Append)]
    topic: Vec<String>,
    /// All topics for which the group has committed offsets
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    /// With --describe: show the members of the group
    #[arg(long)]
    members: bool,
    /// With --describe: show committed offsets and lag (the default)
    #[arg(long)]
    offsets: bool,
    /// With --describe: show the group's state. With --list: show states, or list only groups in
    /// the given states
    #[arg(long, value_name = "STATE,STATE,...", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// With --list: show group types, or list only groups of the given types
    #[arg(long = "type", value_name = "TYPE,TYPE,...", num_args = 0..=1, default_missing_value = "")]
    kind: Option<String>,
    /// With --describe: more columns
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    reset: Reset,
    /// The timeout of each request, in milliseconds
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    #[command(flatten)]
    output: Output,
}

#[derive(Args, Debug)]
struct Action {
    /// List groups
    #[arg(long)]
    list: bool,
    /// Show offsets, members or the state of groups
    #[arg(long)]
    describe: bool,
    /// Delete groups without members, and their offsets
    #[arg(long)]
    delete: bool,
    /// Reset the offsets of groups that have no members
    #[arg(long)]
    reset_offsets: bool,
    /// Delete offsets of a group
    #[arg(long)]
    delete_offsets: bool,
    /// Check a regular expression for subscriptions; needs no cluster
    #[arg(long, value_name = "REGEX")]
    validate_regex: Option<String>,
}

/// Where offsets shall be moved to, and whether they really are.
#[derive(Args, Debug)]
struct Reset {
    /// Reset to this offset, or to the nearest available offset
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// Reset to the earliest offset
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the latest offset
    #[arg(long)]
    to_latest: bool,
    /// Reset to the current committed offset, or to the latest offset if the group has none
    #[arg(long)]
    to_current: bool,
    /// Reset to the first record at or after YYYY-MM-DDThh:mm:ss.sss
    #[arg(long, value_name = "DATETIME")]
    to_datetime: Option<String>,
    /// Reset to the first record that is at most as old as PnDTnHnMnS
    #[arg(long, value_name = "DURATION")]
    by_duration: Option<String>,
    /// Shift the offsets by this number; a negative number shifts them back
    #[arg(long, value_name = "N")]
    shift_by: Option<i64>,
    /// Reset to the offsets in a CSV file with lines of TOPIC,PARTITION,OFFSET, or of
    /// GROUP,TOPIC,PARTITION,OFFSET
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Show only what would be done
    #[arg(long)]
    dry_run: bool,
    /// Apply the reset
    #[arg(long)]
    execute: bool,
    /// Print the new offsets as CSV, for use with --from-file
    #[arg(long)]
    export: bool,
}

/// Runs `millrace groups`.
pub async fn run(args: GroupsArgs) -> Result<(), Failure> {
    let actions = [
        args.action.list,
        args.action.describe,
        args.action.delete,
        args.action.reset_offsets,
        args.action.delete_offsets,
        args.action.validate_regex.is_some(),
    ];
    if actions.iter().filter(|given| **given).count() != 1 {
        return Err(Failure::new(
            "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, \
             --delete-offsets, --validate-regex",
        ));
    }
    check(&args)?;
    if let Some(expression) = &args.action.validate_regex {
        validate_regex(expression, args.output);
        return Ok(());
    }
    let limit = args.timeout.map(Duration::from_millis);
    let cluster = args.bootstrap.cluster_within("groups", limit)?;
    let done = match actions.iter().position(|given| *given) {
        Some(0) => list::list(&cluster, &args).await,
        Some(1) => describe::describe(&cluster, &args).await,
        Some(2) => delete(&cluster, &args).await,
        Some(3) => reset::reset(&cluster, &args).await,
        _ => delete_partitions(&cluster, &args.group[0], &args.topic, args.output).await,
    };
    match done {
        Err(error) if args.output.is_json() => Err(error.with_exit_code(1)),
        Err(error) if error.exit_code == TOLD => {
            args.output
                .fail_later("\nError: Executing consumer group command failed due to ", error);
            Ok(())
        }
        done => done,
    }
}

fn validate_regex(expression: &str, output: Output) {
    let error = regex::Regex::new(expression).err().map(|error| error.to_string());
    // The last line has the reason; the others point at the place.
    let reason = error.as_deref().and_then(|error| error.lines().last());
    let reason = reason.map(|reason| match reason.trim_start_matches("error: ") {
        // The words of RE2 for the common mistakes.
        "unclosed character class" => "missing closing ]",
        "unclosed group" => "missing closing )",
        "repetition operator missing expression" => "missing argument to repetition operator",
        other => other,
    });
    let verdict = reason.map_or_else(|| "valid".to_owned(), |reason| format!("invalid: {reason}"));
    let sentence = format!("The regular expression `{expression}` is {verdict}.");
    match reason {
        Some(_) => failure::defer(&sentence, || output.line(&sentence)),
        None => output.line(&sentence),
    }
    output.json(&json!({"valid": reason.is_none(), "error": reason}));
}

/// The exit code that marks a failure which Kafka's tool prints on standard output, and after which
/// it ends with 0.
const TOLD: u8 = 0;

/// A failure of the cluster, in Java's words.
fn java_failure(error: &ClientError) -> Failure {
    Failure { message: java::exception(error), exit_code: TOLD }
}

/// Checks that the options go together (Kafka class `ConsumerGroupCommandOptions`).
fn check(args: &GroupsArgs) -> Result<(), Failure> {
    let action = &args.action;
    let has_groups = args.all_groups || !args.group.is_empty();
    let missing = |name: &str| {
        Err(Failure::new(format!(
            "Option [{name}] takes one of these options: [all-groups], [group]"
        )))
    };
    if action.describe {
        if !has_groups {
            return missing("describe");
        }
        let ways = [args.members, args.offsets, args.state.is_some()];
        if ways.iter().filter(|given| **given).count() > 1 {
            return Err(Failure::new(
                "Option [describe] takes at most one of these options: [members], [offsets], [state]",
            ));
        }
        if args.state.as_deref().is_some_and(|state| !state.is_empty()) {
            return Err(Failure::new("Option [describe] does not take a value for [state]"));
        }
    }
    if action.delete {
        if !has_groups {
            return missing("delete");
        }
        if !args.topic.is_empty() {
            return Err(Failure::new(
                "The consumer does not support topic-specific offset deletion from a consumer group.",
            ));
        }
    }
    if action.delete_offsets && (args.group.len() != 1 || args.topic.is_empty()) {
        return Err(Failure::new(
            "Option [delete-offsets] takes the following options: [topic], [group]",
        ));
    }
    if args.reset.dry_run && args.reset.execute {
        return Err(Failure::new(
            "Option [reset-offsets] only accepts one of [execute] and [dry-run]",
        ));
    }
    if action.reset_offsets && !has_groups {
        return missing("reset-offsets");
    }
    Ok(())
}

/// Refuses options that only `--describe` takes, if that is not given.
fn only_to_describe(describes: bool, options: &[Given]) -> Result<(), Failure> {
    let Some((name, _)) = options.iter().find(|(_, is_given)| *is_given && !describes) else {
        return Ok(());
    };
    Err(Failure::new(format!("The option --{name} needs --describe.")).or_stock(|_| {
        Failure::new(format!(
            "Option(s) [{name}] are unavailable given other options on the command line"
        ))
    }))
}

/// The groups that were named, or all.
async fn wanted(cluster: &ClusterClient, args: &GroupsArgs) -> Result<Vec<String>, Failure> {
    if !args.all_groups {
        let mut groups = args.group.clone();
        groups.sort();
        groups.dedup();
        return Ok(groups);
    }
    let all = cluster.list_groups(&[], &[]).await;
    let all = all.map_err(|error| java_failure(&error))?;
    let of_consumers = all.into_iter().filter(list::is_of_consumers);
    Ok(of_consumers.map(|group| group.id).collect())
}

async fn delete(cluster: &ClusterClient, args: &GroupsArgs) -> Result<(), Failure> {
    let mut outcomes = Vec::new();
    for group in wanted(cluster, args).await? {
        let error = match cluster.delete_group(&group).await {
            Ok(()) => None,
            Err(error) => Some(deletion_error(cluster, &group, &error).await),
        };
        outcomes.push((group, error));
    }
    report_deletions("consumer", outcomes, args.output);
    Ok(())
}

/// Prints which groups of a `kind` were deleted, and the error of each other one.
fn report_deletions(kind: &str, outcomes: Vec<(String, Option<String>)>, output: Output) {
    let mut deleted = Vec::new();
    let mut failed = BTreeMap::new();
    for (group, error) in outcomes {
        match error {
            None => deleted.push(group),
            Some(reason) => _ = failed.insert(group, reason),
        }
    }
    output.json(&json!({"deleted": deleted, "errors": failed}));
    java::sort_as_hash_map(&mut deleted, |group| java::string_hash(group));
    let mut failed = Vec::from_iter(failed);
    java::sort_as_hash_map(&mut failed, |(group, _)| java::string_hash(group));
    let names = join(deleted.iter().map(|group| format!("'{group}'")), ", ");
    if failed.is_empty() {
        output.line(format!("Deletion of requested {kind} groups ({names}) was successful."));
        return;
    }
    output.stock_line(format!("\nError: Deletion of some {kind} groups failed:"));
    for (group, error) in failed {
        let reason = format!("Group '{group}' could not be deleted due to: {error}");
        failure::defer(&reason, || output.line(format!("* {reason}")));
    }
    if !deleted.is_empty() {
        output.line(format!("\nThese {kind} groups were deleted successfully: {names}"));
    }
}

/// The text for a failed deletion. Java's client has words of its own if it may not even look for
/// the coordinator.
async fn deletion_error(cluster: &ClusterClient, group: &str, error: &ClientError) -> String {
    let code = ErrorCode::GroupAuthorizationFailed;
    if !dialect::is_stock()
        || error.code() != Some(code)
        || cluster.coordinator(group).await.is_ok()
    {
        return java::exception(error);
    }
    format!(
        "{}: FindCoordinator request for groupId `CoordinatorKey(idValue='{group}', type=GROUP)` \
         failed due to authorization failure",
        java::class(code)
    )
}

/// Deletes a group's offsets of the partitions that arguments like `t` and `t:0,1` name.
async fn delete_partitions(
    cluster: &ClusterClient,
    group: &str,
    topics: &[String],
    output: Output,
) -> Result<(), Failure> {
    let mut outcomes: BTreeMap<TopicPartition, Option<String>> = BTreeMap::new();
    let partitions = partitions_of(cluster, topics, |topic, error| {
        outcomes.insert((topic.to_owned(), -1), Some(java::exception(error)));
    });
    let partitions = partitions.await?;
    match cluster.delete_offsets(group, &partitions).await {
        Ok(answers) => {
            let failed = answers.values().any(Result::is_err);
            outcomes.extend(answers.into_iter().map(|(partition, outcome)| {
                (partition, outcome.err().map(|e| java::exception(&e)))
            }));
            if failed {
                output.stock_line(
                    "\nError: Encountered some partition-level error, see the follow-up details.",
                );
            } else if dialect::is_stock() || outcomes.values().all(Option::is_none) {
                output.line(format!("Request succeeded for deleting offsets from group {group}."));
            }
        }
        Err(error) => {
            output.stock_line(format!("\nError: {}", java::message(&error)));
            let refused = partitions.into_iter();
            outcomes.extend(refused.map(|partition| (partition, Some(java::exception(&error)))));
        }
    }
    print_deletions(outcomes, output);
    Ok(())
}

/// Prints the outcome for each partition, where the partition -1 stands for a whole topic.
fn print_deletions(mut outcomes: BTreeMap<TopicPartition, Option<String>>, output: Output) {
    for ((topic, index), error) in &outcomes {
        let Some(error) = error else { continue };
        let name = if *index < 0 { topic.clone() } else { format!("{topic}-{index}") };
        failure::defer(format!("Cannot delete the offset of {name}: {error}"), || {});
    }
    if output.is_json() {
        let rows = outcomes.iter().map(|((topic, index), error)| json!({"topic": topic, "partition": (*index >= 0).then_some(index), "error": error}));
        return output.json(&Value::from_iter(rows));
    }
    if !dialect::is_stock() {
        outcomes.retain(|_, error| error.is_none());
        if outcomes.is_empty() {
            return;
        }
    }
    let mut table = Table::new(&["TOPIC", "PARTITION", "STATUS"]);
    for ((topic, partition), error) in outcomes {
        let partition = match partition {
            -1 => MISSING.to_owned(),
            partition => partition.to_string(),
        };
        let status = match error {
            Some(error) => format!("Error: {error}"),
            None => "Successful".to_owned(),
        };
        table.row([topic, partition, status]);
    }
    print!("\n{}", table.spaced(&[15, 10, 15]));
}

/// The partitions that arguments like `t` and `t:0,1` name; topics that are not there go to `missing`.
async fn partitions_of(
    cluster: &ClusterClient,
    topics: &[String],
    mut missing: impl FnMut(&str, &ClientError),
) -> Result<Vec<TopicPartition>, Failure> {
    let mut partitions = Vec::new();
    for argument in topics {
        if let Some((topic, indexes)) = argument.split_once(':') {
            for index in indexes.split(',') {
                let index = index.parse().map_err(|_| {
                    Failure::new(format!(
                        "Invalid partition '{index}' specified in topic arg '{argument}''"
                    ))
                })?;
                partitions.push((topic.to_owned(), index));
            }
            continue;
        }
        match cluster.fetch_topic(argument, false).await {
            Ok(topic) => {
                let indexes = topic.partitions.iter().map(|partition| partition.index);
                partitions.extend(indexes.map(|index| (argument.clone(), index)));
            }
            Err(error) => missing(argument, &error),
        }
    }
    partitions.sort();
    partitions.dedup();
    Ok(partitions)
}
