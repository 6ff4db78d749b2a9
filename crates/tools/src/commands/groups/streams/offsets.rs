//! `--reset-offsets` and `--delete-offsets`: the offsets of an application's input topics.

use std::collections::BTreeMap;

use millrace_client::{ClusterClient, StreamsGroup, TopicPartition};
use millrace_command_support::failure::Failure;
use millrace_command_support::{dialect, java};
use millrace_model::{ErrorCode, set_of};

use super::super::{delete_partitions, java_failure, reset};
use super::delete::{delete_topics, internal_topics};
use super::{StreamsGroupsArgs, wanted};
use crate::plan_file::Plan;

/// The least width of the columns of groups and topics.
const NAME_WIDTH: usize = 30;

pub(super) async fn reset(
    cluster: &ClusterClient,
    args: &StreamsGroupsArgs,
) -> Result<(), Failure> {
    let has_topics = args.all_input_topics || !args.input_topic.is_empty();
    reset::check(&args.reset, has_topics, "--all-input-topics, --input-topic")?;
    let ids = wanted(cluster, args).await?;
    let mut from_file = reset::read_plans(&args.reset, &args.group, &ids)?;
    let mut plans = BTreeMap::new();
    for id in set_of(ids) {
        let group = cluster.describe_streams_group(&id, false).await;
        let group = group.map_err(|error| java_failure(&error))?;
        let state = &group.described.group_state;
        if state != "Empty" {
            reset::refuse_active(&id, state, args.output);
            plans.insert(id, Plan::new());
            continue;
        }
        let plan = match &mut from_file {
            Some(plans) => reset::plan_in_file(cluster, plans, &id, args.output).await?,
            None => plan(cluster, args, &group).await?,
        };
        // Without the offsets that were asked for, the state in the internal topics is still needed.
        let is_refused = plan.is_empty() && !args.all_input_topics;
        if args.reset.execute && !is_refused {
            if !plan.is_empty() {
                cluster.commit_offsets(&id, &plan).await.map_err(|error| java_failure(&error))?;
            }
            delete_internal_topics(cluster, args, &group).await;
        }
        plans.insert(id, plan);
    }
    reset::report(&plans, &args.reset, &args.group, args.output, NAME_WIDTH)
}

async fn plan(
    cluster: &ClusterClient,
    args: &StreamsGroupsArgs,
    group: &StreamsGroup,
) -> Result<Plan, Failure> {
    let id = &group.described.group_id;
    let committed = cluster.committed_offsets(id).await.map_err(|error| java_failure(&error))?;
    let partitions = if args.all_input_topics {
        of_source_topics(group, committed.keys())
    } else {
        reset::named_partitions(cluster, &args.input_topic).await?
    };
    reset::check_partitions(cluster, partitions.iter()).await?;
    if partitions.iter().any(|partition| !committed.contains_key(partition)) {
        let reason = format!("One or more topics are not part of the group '{id}'.");
        args.output.fail_later("\nError: ", reason);
        return Ok(Plan::new());
    }
    reset::plan_partitions(cluster, &args.reset, args.output, &committed, partitions).await
}

fn of_source_topics<'a>(
    group: &StreamsGroup,
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Vec<TopicPartition> {
    let sources = set_of(group.subtopologies().flat_map(|each| &each.source_topics));
    partitions.filter(|(topic, _)| sources.contains(topic)).cloned().collect()
}

async fn delete_internal_topics(
    cluster: &ClusterClient,
    args: &StreamsGroupsArgs,
    group: &StreamsGroup,
) {
    let topics = match args.delete_all_internal_topics {
        true => internal_topics(group, args.output),
        false => args.delete_internal_topic.clone(),
    };
    let failed = delete_topics(cluster, &topics).await;
    let Some((topic, error)) = failed.first() else { return };
    let why = match error.code() {
        _ if !dialect::is_stock() => format!("at {topic}: {}", java::message(error)),
        Some(ErrorCode::UnknownTopicOrPartition) => "because the topics do not exist.".to_owned(),
        _ => format!("due to {}", java::exception(error)),
    };
    let id = &group.described.group_id;
    let reason = format!("Deleting internal topics for group '{id}' failed {why}");
    args.output.fail_later("\nError: ", reason);
}

pub(super) async fn delete(
    cluster: &ClusterClient,
    args: &StreamsGroupsArgs,
) -> Result<(), Failure> {
    let id = &args.group[0];
    if !args.all_input_topics {
        return delete_partitions(cluster, id, &args.input_topic, args.output).await;
    }
    let group = cluster.describe_streams_group(id, false).await;
    let group = group.map_err(|error| java_failure(&error))?;
    let committed = cluster.committed_offsets(id).await.map_err(|error| java_failure(&error))?;
    let partitions = of_source_topics(&group, committed.keys()).into_iter();
    let named = Vec::from_iter(partitions.map(|(topic, index)| format!("{topic}:{index}")));
    delete_partitions(cluster, id, &named, args.output).await
}
