//! `--reset-offsets`: where a group without members shall go on reading, in seven ways.

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient, CommittedOffset, TopicPartition};
use millrace_command_support::dialect;
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::Offset;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use serde_json::json;

use super::{GroupsArgs, Reset, TOLD, java_failure, partitions_of, wanted};
use crate::plan_file::{self, Plan};
use crate::time;

const SCENARIOS: &str = "[[shift-by], [from-file], [to-datetime], [by-duration], [to-latest], \
                         [to-current], [to-earliest], [to-offset]]";

/// The least width of the columns of groups and topics.
const NAME_WIDTH: usize = 15;

pub(super) async fn reset(cluster: &ClusterClient, args: &GroupsArgs) -> Result<(), Failure> {
    let execute = args.reset.execute;
    if !execute && !args.reset.dry_run {
        eprintln!(
            "WARN: No action will be performed as the --execute option is missing. In version 5.0, \
             this command will require either --dry-run or --execute to be specified. You should add \
             the --dry-run option explicitly if you are scripting this command and want to keep the \
             current default behavior without prompting."
        );
    }
    check(&args.reset, args.all_topics || !args.topic.is_empty(), "--all-topics, --topic")?;
    let mut plans: BTreeMap<String, Plan> = BTreeMap::new();
    let groups = wanted(cluster, args).await?;
    let mut from_file = read_plans(&args.reset, &args.group, &groups)?;
    for group in groups {
        // A group that is not there yet may be given offsets to begin with.
        let state = match cluster.describe_group(&group).await {
            Ok(described) => described.state,
            Err(error) if error.code() == Some(millrace_model::ErrorCode::GroupIdNotFound) => {
                "Dead".to_owned()
            }
            Err(error) => return Err(java_failure(&error)),
        };
        if !matches!(state.as_str(), "Empty" | "Dead") {
            refuse_active(&group, &state, args.output);
            plans.insert(group, Plan::new());
            continue;
        }
        let plan = match &mut from_file {
            Some(plans) => plan_in_file(cluster, plans, &group, args.output).await?,
            None => plan(cluster, args, &group).await?,
        };
        if execute && !plan.is_empty() {
            let committed = cluster.commit_offsets(&group, &plan).await;
            committed.map_err(|error| java_failure(&error))?;
        }
        plans.insert(group, plan);
    }
    report(&plans, &args.reset, &args.group, args.output, NAME_WIDTH)
}

/// Says that a group with members keeps its offsets.
pub(super) fn refuse_active(group: &str, state: &str, output: Output) {
    let reason = format!(
        "Assignments can only be reset if the group '{group}' is inactive, but the current state is \
         {state}."
    );
    output.fail_later("\nError: ", reason);
}

/// Takes a group's plan out of those of `--from-file`.
pub(super) async fn plan_in_file(
    cluster: &ClusterClient,
    plans: &mut BTreeMap<String, Plan>,
    group: &str,
    output: Output,
) -> Result<Plan, Failure> {
    let Some(plan) = plans.remove(group) else {
        output.fail_later("\nError: ", format!("No reset plan for group {group} found"));
        return Ok(Plan::new());
    };
    check_partitions(cluster, plan.keys()).await?;
    within_range(cluster, plan).await
}

/// Prints the plans as JSON, as CSV, or as a table whose names take at least `name_width`. `named` are
/// the groups of `--group`.
pub(super) fn report(
    plans: &BTreeMap<String, Plan>,
    reset: &Reset,
    named: &[String],
    output: Output,
    name_width: usize,
) -> Result<(), Failure> {
    if output.is_json() {
        let documents = plans.iter().map(|(group, plan)| {
            let executed = reset.execute && !plan.is_empty();
            json!({"group": group, "executed": executed, "offsets": plan_file::to_json(plan)})
        });
        output.json(&documents.collect());
    } else if reset.export {
        let csv = plan_file::to_csv(plans, named.len() != 1);
        println!("{}", csv.map_err(|error| Failure::new(error.to_string()))?);
    } else if dialect::is_stock() || plans.values().any(|plan| !plan.is_empty()) {
        print(plans, name_width);
    }
    Ok(())
}

/// Checks that the options name the scope and the way of the reset, before the cluster is asked.
/// `scopes` are the options that name topics.
pub(super) fn check(reset: &Reset, has_topics: bool, scopes: &str) -> Result<(), Failure> {
    let mut ways = vec![
        ("to-offset", reset.to_offset.is_some()),
        ("to-datetime", reset.to_datetime.is_some()),
        ("by-duration", reset.by_duration.is_some()),
        ("to-earliest", reset.to_earliest),
        ("to-latest", reset.to_latest),
        ("to-current", reset.to_current),
        ("shift-by", reset.shift_by.is_some()),
        ("from-file", reset.from_file.is_some()),
    ];
    ways.retain(|(_, is_given)| *is_given);
    if let [(first, _), (second, _), ..] = ways[..] {
        return Err(Failure::conflict(first, second));
    }
    if !has_topics && reset.from_file.is_none() {
        return Err(Failure::new(format!("One of the reset scopes should be defined: {scopes}.")));
    }
    if ways.is_empty() {
        return Err(Failure::new(format!(
            "Option '[reset-offsets]' requires one of the following scenarios: {SCENARIOS}"
        )));
    }
    Ok(())
}

/// The plans of `--from-file`. The file is read once, since it may be a pipe.
pub(super) fn read_plans(
    reset: &Reset,
    named: &[String],
    groups: &[String],
) -> Result<Option<BTreeMap<String, Plan>>, Failure> {
    let Some(file) = &reset.from_file else { return Ok(None) };
    let plans = plan_file::read(file, (named.len() == 1).then(|| named[0].as_str()))?;
    for other in plans.keys().filter(|group| !groups.contains(group)) {
        eprintln!("WARN: the lines of group {other:?} are skipped: it was not given with --group");
    }
    Ok(Some(plans))
}

async fn plan(cluster: &ClusterClient, args: &GroupsArgs, group: &str) -> Result<Plan, Failure> {
    let committed = cluster.committed_offsets(group).await;
    let committed = committed.map_err(|error| java_failure(&error))?;
    let partitions: Vec<TopicPartition> = if args.all_topics {
        committed.keys().cloned().collect()
    } else {
        named_partitions(cluster, &args.topic).await?
    };
    check_partitions(cluster, partitions.iter()).await?;
    plan_partitions(cluster, &args.reset, args.output, &committed, partitions).await
}

/// The partitions that arguments like `t` and `t:0,1` name; a missing topic is a failure.
pub(super) async fn named_partitions(
    cluster: &ClusterClient,
    topics: &[String],
) -> Result<Vec<TopicPartition>, Failure> {
    let mut missing = None;
    let found =
        partitions_of(cluster, topics, |topic, error| missing = Some(of_topic(topic, error)));
    let found = found.await?;
    missing.map_or(Ok(found), Err)
}

/// Where the options move these partitions from the offsets that are `committed`.
pub(super) async fn plan_partitions(
    cluster: &ClusterClient,
    reset: &Reset,
    output: Output,
    committed: &BTreeMap<TopicPartition, CommittedOffset>,
    partitions: Vec<TopicPartition>,
) -> Result<Plan, Failure> {
    let now = cluster.host().clock.wall();
    let timestamp = time::moment(reset.to_datetime.as_deref(), reset.by_duration.as_deref(), now)?;
    let mut plan = Plan::new();
    for partition in partitions {
        let current = committed.get(&partition).map(|committed| committed.offset);
        let offset = if let Some(offset) = reset.to_offset {
            Offset(offset)
        } else if let Some(by) = reset.shift_by {
            let (topic, index) = &partition;
            let current = current.ok_or_else(|| {
                Failure::new(format!(
                    "Cannot shift offset for partition {topic}-{index} since there is no current \
                     committed offset"
                ))
            })?;
            Offset(current.get().saturating_add(by))
        } else if let Some(timestamp) = timestamp {
            since(cluster, &partition, timestamp, output).await?
        } else if reset.to_current
            && let Some(current) = current
        {
            current
        } else if reset.to_earliest {
            at(cluster, &partition, EARLIEST).await?
        } else {
            at(cluster, &partition, LATEST).await?
        };
        plan.insert(partition, offset);
    }
    if reset.to_offset.is_some() || reset.shift_by.is_some() {
        within_range(cluster, plan).await
    } else {
        Ok(plan)
    }
}

/// Refuses partitions for which ListOffsets would be retried until the time is over.
pub(super) async fn check_partitions(
    cluster: &ClusterClient,
    partitions: impl Iterator<Item = &TopicPartition>,
) -> Result<(), Failure> {
    let mut missing = Vec::new();
    let mut leaderless = Vec::new();
    for (topic, index) in partitions {
        let known = cluster.topic(topic).await.map_err(|error| of_topic(topic, &error))?;
        match known.partitions.iter().find(|partition| partition.index == *index) {
            None => missing.push(format!("{topic}-{index}")),
            Some(partition) if partition.leader.is_none() => {
                leaderless.push(format!("{topic}-{index}"))
            }
            Some(_) => {}
        }
    }
    for (names, problem) in [(missing, "do not exist"), (leaderless, "have no leader")] {
        if !names.is_empty() {
            let message = format!("The partitions \"{}\" {problem}", names.join(","));
            return Err(Failure::new(message).with_exit_code(TOLD));
        }
    }
    Ok(())
}

/// The failure for an error about a topic. Kafka's sentence does not name the topic, so in that
/// dialect a line on standard error does.
fn of_topic(topic: &str, error: &ClientError) -> Failure {
    Failure::new(format!("topic {topic:?}: {error}")).or_stock(|named| {
        eprintln!("ERROR {named}");
        Failure::new(java::message(error)).with_exit_code(TOLD)
    })
}

async fn at(
    cluster: &ClusterClient,
    (topic, index): &TopicPartition,
    timestamp: i64,
) -> Result<Offset, Failure> {
    let offset = cluster.list_offset(topic, *index, timestamp).await;
    offset.map_err(|error| java_failure(&error))
}

/// The offset of the first record at or after `timestamp`, or else the end of the log.
async fn since(
    cluster: &ClusterClient,
    partition: &TopicPartition,
    timestamp: i64,
    output: Output,
) -> Result<Offset, Failure> {
    let found = at(cluster, partition, timestamp).await?;
    if found.get() >= 0 {
        return Ok(found);
    }
    let (topic, index) = partition;
    output.note(format!(
        "\nWarn: Partition {index} from topic {topic} is empty. Falling back to latest known offset."
    ));
    at(cluster, partition, LATEST).await
}

/// Moves each offset of a plan to the nearest one that the log has.
async fn within_range(cluster: &ClusterClient, plan: Plan) -> Result<Plan, Failure> {
    let mut moved = Plan::new();
    for (partition, offset) in plan {
        let (topic, index) = &partition;
        let end = at(cluster, &partition, LATEST).await?;
        let start = at(cluster, &partition, EARLIEST).await?;
        let nearest = offset.min(end).max(start);
        if nearest < offset {
            eprintln!(
                "WARN New offset ({offset}) is higher than latest offset for topic partition \
                 {topic}-{index}. Value will be set to {nearest}"
            );
        } else if nearest > offset {
            eprintln!(
                "WARN New offset ({offset}) is lower than earliest offset for topic partition \
                 {topic}-{index}. Value will be set to {nearest}"
            );
        }
        moved.insert(partition, nearest);
    }
    Ok(moved)
}

fn print(plans: &BTreeMap<String, Plan>, name_width: usize) {
    let groups = plans.keys().map(String::len).max().unwrap_or(0).max(name_width);
    let topics = plans.values().flat_map(|plan| plan.keys());
    let topics = topics.map(|(topic, _)| topic.len()).max().unwrap_or(0).max(name_width);
    print!("\n{:<groups$} {:<topics$} {:<10} NEW-OFFSET", "GROUP", "TOPIC", "PARTITION");
    for (group, plan) in plans {
        let mut rows = Vec::from_iter(plan);
        java::sort_as_hash_map(&mut rows, |((topic, index), _)| {
            java::partition_hash(topic, *index)
        });
        for ((topic, index), offset) in rows {
            print!("\n{group:<groups$} {topic:<topics$} {index:<10} {offset}");
        }
    }
    println!();
}
