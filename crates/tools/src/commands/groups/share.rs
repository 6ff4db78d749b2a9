//! `millrace share-groups`: lists, describes and deletes share groups and moves their start offsets,
//! with the options and the output of `kafka-share-groups.sh`.

mod describe;
mod offsets;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{ArgAction, Args};
use millrace_client::{ClusterClient, GroupListing};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::ErrorCode;

use super::list::{parse_states, print_states};
use super::{Reset, TOLD, java_failure, only_to_describe, report_deletions};
use crate::admin::{exactly_one, exclude};

/// Kafka's states of share groups.
const STATES: [&str; 3] = ["Stable", "Dead", "Empty"];

/// List, describe or delete share groups, or move their start offsets.
#[derive(Args, Debug)]
pub struct ShareGroupsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    action: ShareAction,
    /// A share group; may be repeated with --describe and --delete
    #[arg(long, value_name = "GROUP", action = ArgAction::Append)]
    group: Vec<String>,
    /// All share groups
    #[arg(long)]
    all_groups: bool,
    /// A topic, or for a reset some of its partitions as TOPIC:0,1,2; may be repeated
    #[arg(long, value_name = "TOPIC", action = ArgAction::Append)]
    topic: Vec<String>,
    /// All topics for which the group has start offsets
    #[arg(long)]
    all_topics: bool,
    /// With --describe: show the members of the group
    #[arg(long)]
    members: bool,
    /// With --describe: show start offsets and lag (the default)
    #[arg(long)]
    offsets: bool,
    /// With --describe: show the group's state. With --list: show states, or list only groups in
    /// the given states
    #[arg(long, value_name = "STATE,STATE,...", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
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
struct ShareAction {
    /// List share groups
    #[arg(long)]
    list: bool,
    /// Show start offsets, members or the state of groups
    #[arg(long)]
    describe: bool,
    /// Delete groups without members, and their state
    #[arg(long)]
    delete: bool,
    /// Reset the start offsets of a group that has no members
    #[arg(long)]
    reset_offsets: bool,
    /// Delete a group's offsets and delivery state for whole topics
    #[arg(long)]
    delete_offsets: bool,
}

/// Runs `millrace share-groups`.
pub async fn run_share(args: ShareGroupsArgs) -> Result<(), Failure> {
    check(&args)?;
    let ShareAction { list: lists, describe, delete: deletes, reset_offsets, delete_offsets } =
        args.action;
    exactly_one(
        &[lists, describe, deletes, reset_offsets, delete_offsets],
        "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, \
         --delete-offsets.",
    )?;
    let limit = args.timeout.map(Duration::from_millis);
    let cluster = args.bootstrap.cluster_within("share-groups", limit)?;
    let done = if lists {
        list(&cluster, &args).await
    } else if describe {
        describe::describe(&cluster, &args).await
    } else if deletes {
        delete(&cluster, &args).await
    } else if reset_offsets {
        offsets::reset(&cluster, &args).await
    } else {
        offsets::delete(&cluster, &args).await
    };
    match done {
        Err(error) if args.output.is_json() => Err(error.with_exit_code(1)),
        Err(error) if error.exit_code == TOLD => {
            args.output.fail_later("\nError: Executing share group command failed due to ", error);
            Ok(())
        }
        done => done,
    }
}

/// Checks that the options go together (Kafka class `ShareGroupCommandOptions`).
fn check(args: &ShareGroupsArgs) -> Result<(), Failure> {
    let ShareAction { list, describe, delete, reset_offsets, delete_offsets } = args.action;
    let Reset { dry_run, execute, .. } = args.reset;
    let has_group = !args.group.is_empty();
    let has_topics = args.all_topics || !args.topic.is_empty();
    let details = [("members", args.members), ("offsets", args.offsets), ("verbose", args.verbose)];
    only_to_describe(describe, &details)?;
    let views = [args.members, args.offsets, args.state.is_some()];
    let rules = [
        (
            describe && !has_group && !args.all_groups,
            "Option [describe] takes one of these options: [all-groups], [group]",
        ),
        (
            describe && views.iter().filter(|is_given| **is_given).count() > 1,
            "Option [describe] takes at most one of these options: [members], [offsets], [state]",
        ),
        (
            describe && args.state.as_deref().is_some_and(|state| !state.is_empty()),
            "Option [describe] does not take a value for [state]",
        ),
        (
            delete && !has_group && !args.all_groups,
            "Option [delete] takes the options [group] or [all-groups].",
        ),
        (
            delete && has_group && args.all_groups,
            "Option [delete] takes either [group] or [all-groups], not both.",
        ),
        (
            delete && has_topics,
            "Option [delete] does not take the options [topic] or [all-topics].",
        ),
        (
            delete_offsets && (!has_group || args.topic.is_empty()),
            "Option [delete-offsets] takes the following options: [group], [topic]",
        ),
        (
            reset_offsets && dry_run && execute,
            "Option [reset-offsets] only accepts one of [execute] and [dry-run]",
        ),
        (
            reset_offsets && !dry_run && !execute,
            "Option [reset-offsets] takes the option: [execute] or [dry-run]",
        ),
        (reset_offsets && !has_group, "Option [reset-offsets] takes the option: [group]"),
        (
            (reset_offsets || delete_offsets) && args.group.len() > 1,
            "Found multiple arguments for option group, but you asked for only one",
        ),
    ];
    rules.into_iter().try_for_each(|(is_wrong, message)| refuse_if(is_wrong, message))?;
    exclude(("group", has_group), &[("all-groups", args.all_groups), ("list", list)])?;
    let others = [("all-topics", args.all_topics), ("list", list), ("describe", describe)];
    exclude(("topic", !args.topic.is_empty()), &others)
}

/// The share groups in these states, or in any.
async fn listed(cluster: &ClusterClient, states: &[String]) -> Result<Vec<GroupListing>, Failure> {
    let groups = cluster.list_groups(states, &["share".to_owned()]).await;
    groups.map_err(|error| java_failure(&error))
}

/// The groups that were named, or all.
async fn wanted(
    cluster: &ClusterClient,
    args: &ShareGroupsArgs,
) -> Result<BTreeSet<String>, Failure> {
    if !args.all_groups {
        return Ok(args.group.iter().cloned().collect());
    }
    Ok(listed(cluster, &[]).await?.into_iter().map(|group| group.id).collect())
}

async fn list(cluster: &ClusterClient, args: &ShareGroupsArgs) -> Result<(), Failure> {
    let states = parse_states(args.state.as_deref(), &STATES)?;
    print_states(&listed(cluster, &states).await?, args.state.is_some(), args.output);
    Ok(())
}

async fn delete(cluster: &ClusterClient, args: &ShareGroupsArgs) -> Result<(), Failure> {
    let all = listed(cluster, &[]).await?;
    let mut outcomes = Vec::new();
    for id in wanted(cluster, args).await? {
        let error = match all.iter().find(|group| group.id == id) {
            None => Some(java::with_class(
                "java.lang.IllegalArgumentException",
                format!("Group '{id}' is not a share group."),
            )),
            Some(group) if group.state != "Empty" => Some(java::with_class(
                &java::class(ErrorCode::NonEmptyGroup),
                format!("Share group '{id}' is not EMPTY."),
            )),
            Some(_) => cluster.delete_group(&id).await.err().as_ref().map(java::exception),
        };
        outcomes.push((id, error));
    }
    report_deletions("share", outcomes, args.output);
    Ok(())
}
