//! `millrace streams-groups`: lists, describes and deletes streams groups and moves their offsets, with
//! the options and the output of `kafka-streams-groups.sh`.

mod delete;
mod describe;
mod offsets;
mod topology;

use std::time::Duration;

use clap::{ArgAction, Args};
use millrace_client::{ClusterClient, GroupListing};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;

use super::list::{parse_states, print_states};
use super::{Reset, TOLD, java_failure, only_to_describe};
use crate::admin::{exactly_one, exclude};

/// Kafka's states of streams groups.
const STATES: [&str; 6] = ["Empty", "NotReady", "Stable", "Assigning", "Reconciling", "Dead"];

/// List, describe or delete the groups of Kafka Streams applications with `group.protocol=streams`,
/// or move their offsets.
#[derive(Args, Debug)]
pub struct StreamsGroupsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    action: StreamsAction,
    /// A group, which is an application.id; may be repeated
    #[arg(long, value_name = "GROUP", action = ArgAction::Append)]
    group: Vec<String>,
    /// All streams groups
    #[arg(long)]
    all_groups: bool,
    /// A source topic, or some of its partitions as TOPIC:0,1,2; may be repeated
    #[arg(long, value_name = "TOPIC", action = ArgAction::Append)]
    input_topic: Vec<String>,
    /// All source topics for which the group has committed offsets
    #[arg(long)]
    all_input_topics: bool,
    /// With --describe: the members and their tasks
    #[arg(long)]
    members: bool,
    /// With --describe: show committed offsets and lag (the default)
    #[arg(long)]
    offsets: bool,
    /// With --describe: the processors and state stores of the application
    #[arg(long)]
    topology: bool,
    /// With --describe: show the group's state. With --list: show states, or list only groups in
    /// the given states
    #[arg(long, value_name = "STATE,STATE,...", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// With --describe: more columns
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    reset: Reset,
    /// With --reset-offsets --execute: also delete this topic; may be repeated
    #[arg(long, value_name = "TOPIC", action = ArgAction::Append)]
    delete_internal_topic: Vec<String>,
    /// With --delete, or --reset-offsets --execute: also delete changelogs and repartition topics
    #[arg(long)]
    delete_all_internal_topics: bool,
    /// The timeout of each request, in milliseconds
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    #[command(flatten)]
    output: Output,
}

#[derive(Args, Debug)]
struct StreamsAction {
    /// List streams groups
    #[arg(long)]
    list: bool,
    /// Show offsets, members, the state or the topology of groups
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
}

/// Runs `millrace streams-groups`.
pub async fn run_streams(args: StreamsGroupsArgs) -> Result<(), Failure> {
    check_groups(&args)?;
    check_changes(&args)?;
    let StreamsAction { list: lists, describe, delete, reset_offsets, delete_offsets } =
        args.action;
    exactly_one(
        &[lists, describe, delete, reset_offsets, delete_offsets],
        "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, or \
         --delete-offsets.",
    )?;
    let limit = args.timeout.map(Duration::from_millis);
    let cluster = args.bootstrap.cluster_within("streams-groups", limit)?;
    let done = if lists {
        list(&cluster, &args).await
    } else if describe {
        describe::describe(&cluster, &args).await
    } else if delete {
        delete::delete(&cluster, &args).await
    } else if reset_offsets {
        offsets::reset(&cluster, &args).await
    } else {
        offsets::delete(&cluster, &args).await
    };
    done.map_err(|error| match error.exit_code {
        TOLD => args.output.fail("\nError: Executing streams group command failed due to ", error),
        _ => error,
    })
}

/// Checks the options that choose groups, and what is shown of them (Kafka class
/// `StreamsGroupCommandOptions`).
fn check_groups(args: &StreamsGroupsArgs) -> Result<(), Failure> {
    let action = &args.action;
    let has_groups = args.all_groups || !args.group.is_empty();
    let need_groups = [
        ("describe", action.describe),
        ("delete", action.delete),
        ("reset-offsets", action.reset_offsets),
    ];
    for (name, is_given) in need_groups {
        let message = format!("Option [{name}] takes one of these options: [all-groups], [group]");
        refuse_if(is_given && !has_groups, message)?;
    }
    let views = [("members", args.members), ("offsets", args.offsets), ("topology", args.topology)];
    let given = views.iter().filter(|(_, is_given)| *is_given).count();
    refuse_if(
        action.describe && given + usize::from(args.state.is_some()) > 1,
        "Option [describe] takes at most one of these options: [members], [offsets], [state], \
         [topology]",
    )?;
    refuse_if(
        action.describe && args.state.as_deref().is_some_and(|state| !state.is_empty()),
        "Option [describe] does not take a value for [state]",
    )?;
    only_to_describe(action.describe, &views)?;
    let group = ("group", !args.group.is_empty());
    exclude(group, &[("all-groups", args.all_groups), ("list", action.list)])
}

/// Checks the options of the actions that change something.
fn check_changes(args: &StreamsGroupsArgs) -> Result<(), Failure> {
    let action = &args.action;
    let Reset { dry_run, execute, .. } = args.reset;
    let has_topics = args.all_input_topics || !args.input_topic.is_empty();
    let rules = [
        (
            action.delete && has_topics,
            "Kafka Streams does not support topic-specific offset deletion from a streams group.",
        ),
        (
            action.delete_offsets && (!has_topics || args.group.is_empty()),
            "Option [delete-offsets] takes the [group] and one of these options: \
             [all-input-topics], [input-topic]",
        ),
        (
            action.delete_offsets && args.group.len() > 1,
            &format!(
                "Option [delete-offsets] supports only one [group] at a time, but found: [{}]",
                args.group.join(", ")
            ),
        ),
        (
            action.reset_offsets && dry_run && execute,
            "Option [reset-offsets] only accepts one of [execute] and [dry-run]",
        ),
        (
            action.reset_offsets && !dry_run && !execute,
            "Option [reset-offsets] takes the option: [execute] or [dry-run]",
        ),
        (
            args.delete_all_internal_topics && !action.reset_offsets && !action.delete,
            "Option [delete-all-internal-topics] takes one of these options: [delete], \
             [reset-offsets]",
        ),
        (
            args.delete_all_internal_topics && action.reset_offsets && !execute,
            "Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used.",
        ),
        (
            !args.delete_internal_topic.is_empty() && !execute,
            "Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.",
        ),
        (
            (dry_run || execute) && !action.reset_offsets,
            "Only Option [reset-offsets] accepts [execute] or [dry-run]",
        ),
    ];
    rules.into_iter().try_for_each(|(is_wrong, message)| refuse_if(is_wrong, message))?;
    let topics = ("input-topic", !args.input_topic.is_empty());
    exclude(topics, &[("list", action.list), ("describe", action.describe)])
}

/// The streams groups in these states, or in any.
async fn listed(cluster: &ClusterClient, states: &[String]) -> Result<Vec<GroupListing>, Failure> {
    let groups = cluster.list_groups(states, &["streams".to_owned()]).await;
    groups.map_err(|error| java_failure(&error))
}

/// The groups that were named, or all.
async fn wanted(cluster: &ClusterClient, args: &StreamsGroupsArgs) -> Result<Vec<String>, Failure> {
    if !args.all_groups {
        return Ok(args.group.clone());
    }
    Ok(listed(cluster, &[]).await?.into_iter().map(|group| group.id).collect())
}

async fn list(cluster: &ClusterClient, args: &StreamsGroupsArgs) -> Result<(), Failure> {
    let states = parse_states(args.state.as_deref(), &STATES)?;
    print_states(&listed(cluster, &states).await?, args.state.is_some(), args.output);
    Ok(())
}
