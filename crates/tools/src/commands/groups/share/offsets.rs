//! `--reset-offsets` and `--delete-offsets`: the state of a share group without members.

use std::collections::BTreeMap;

use millrace_client::{ClusterClient, CommittedOffset};
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::table::Table;
use millrace_command_support::{dialect, java};
use millrace_model::{ErrorCode, map_of, set_of};
use serde_json::json;

use super::super::list::print_table;
use super::super::{java_failure, reset};
use super::ShareGroupsArgs;
use crate::plan_file::Plan;

/// The least width of the columns of groups and topics.
const NAME_WIDTH: usize = 15;

pub(super) async fn reset(cluster: &ClusterClient, args: &ShareGroupsArgs) -> Result<(), Failure> {
    reset::check(&args.reset, args.all_topics || !args.topic.is_empty(), "--all-topics, --topic")?;
    let id = &args.group[0];
    let from_file = reset::read_plans(&args.reset, &args.group, &args.group)?;
    match cluster.describe_share_group(id).await {
        Ok(group) if !group.described.members.is_empty() => {
            return Err(Failure::new(format!("Share group '{id}' is not empty.")));
        }
        // A group that is not there yet may be given offsets to begin with.
        Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
            return Err(Failure::new(java::message(&error)));
        }
        _ => {}
    }
    let plan = match from_file {
        Some(mut plans) => reset::plan_in_file(cluster, &mut plans, id, args.output).await?,
        None => plan(cluster, args, id).await?,
    };
    if args.reset.execute && !plan.is_empty() {
        cluster.alter_share_offsets(id, &plan).await.map_err(|error| java_failure(&error))?;
    }
    reset::report(&[(id.clone(), plan)].into(), &args.reset, &args.group, args.output, NAME_WIDTH)
}

async fn plan(cluster: &ClusterClient, args: &ShareGroupsArgs, id: &str) -> Result<Plan, Failure> {
    let progress = cluster.share_progress(id).await.map_err(|error| java_failure(&error))?;
    let starts = map_of(progress.into_iter().map(|(partition, progress)| {
        (partition, CommittedOffset { offset: progress.start, leader_epoch: progress.leader_epoch })
    }));
    let partitions = if args.all_topics {
        starts.keys().cloned().collect()
    } else {
        reset::named_partitions(cluster, &args.topic).await?
    };
    reset::check_partitions(cluster, partitions.iter()).await?;
    reset::plan_partitions(cluster, &args.reset, args.output, &starts, partitions).await
}

pub(super) async fn delete(cluster: &ClusterClient, args: &ShareGroupsArgs) -> Result<(), Failure> {
    let topics = Vec::from_iter(set_of(args.topic.iter().cloned()));
    let mut errors: BTreeMap<String, Option<String>> = match cluster
        .delete_share_offsets(&args.group[0], &topics)
        .await
    {
        Ok(outcomes) => {
            let outcomes = outcomes.into_iter();
            outcomes.map(|(topic, done)| (topic, done.err().as_ref().map(java::message))).collect()
        }
        Err(error) => {
            let reason = java::message(&error);
            args.output.stock_line(format!("\nError: {reason}"));
            topics.into_iter().map(|topic| (topic, Some(reason.clone()))).collect()
        }
    };
    for (topic, error) in &errors {
        let Some(error) = error else { continue };
        failure::defer(format!("Cannot delete the offsets of {topic}: {error}"), || {});
    }
    let rows = errors.iter().map(|(topic, error)| json!({"topic": topic, "error": error}));
    args.output.json(&rows.collect());
    errors.retain(|_, error| error.is_none() || dialect::is_stock());
    if args.output.is_json() || errors.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["TOPIC", "STATUS"]);
    for (topic, error) in errors {
        table
            .row([topic, error.map_or_else(|| "Successful".into(), |why| format!("Error: {why}"))]);
    }
    println!();
    print_table(&table, &[NAME_WIDTH]);
    Ok(())
}
