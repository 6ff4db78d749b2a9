//! `--reset-offsets`: where a group without members shall go on reading, in seven ways.

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_model::Offset;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use serde_json::json;

use super::{GroupsArgs, TOLD, java_failure, partitions_of, wanted};
use crate::dialect;
use crate::failure::Failure;
use crate::java;
use crate::output::Output;
use crate::plan_file::{self, Plan};
use crate::time;

const SCENARIOS: &str = "[[shift-by], [from-file], [to-datetime], [by-duration], [to-latest], \
                         [to-current], [to-earliest], [to-offset]]";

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
    check(args)?;
    let mut plans: BTreeMap<String, Plan> = BTreeMap::new();
    let groups = wanted(cluster, args).await?;
    let mut from_file = read_plans(args, &groups)?;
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
            let reason = format!(
                "Assignments can only be reset if the group '{group}' is inactive, but the current \
                 state is {state}."
            );
            args.output.fail_later("\nError: ", reason);
            plans.insert(group, Plan::new());
            continue;
        }
        let plan = match from_file.as_mut().map(|plans| plans.remove(&group)) {
            None => plan(cluster, args, &group).await?,
            Some(Some(plan)) => {
                check_partitions(cluster, plan.keys()).await?;
                within_range(cluster, plan).await?
            }
            Some(None) => {
                args.output
                    .fail_later("\nError: ", format!("No reset plan for group {group} found"));
                Plan::new()
            }
        };
        if execute && !plan.is_empty() {
            let committed = cluster.commit_offsets(&group, &plan).await;
            committed.map_err(|error| java_failure(&error))?;
        }
        plans.insert(group, plan);
    }
    if args.output.is_json() {
        let documents = plans.iter().map(|(group, plan)| {
            let executed = execute && !plan.is_empty();
            json!({"group": group, "executed": executed, "offsets": plan_file::to_json(plan)})
        });
        args.output.json(&documents.collect());
    } else if args.reset.export {
        let csv = plan_file::to_csv(&plans, args.group.len() != 1);
        println!("{}", csv.map_err(|error| Failure::new(error.to_string()))?);
    } else if dialect::is_stock() || plans.values().any(|plan| !plan.is_empty()) {
        print(&plans);
    }
    Ok(())
}

/// Checks that the options name the scope and the way of the reset, before the cluster is asked.
fn check(args: &GroupsArgs) -> Result<(), Failure> {
    let reset = &args.reset;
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
    if !args.all_topics && args.topic.is_empty() && reset.from_file.is_none() {
        return Err(Failure::new(
            "One of the reset scopes should be defined: --all-topics, --topic.",
        ));
    }
    if ways.is_empty() {
        return Err(Failure::new(format!(
            "Option '[reset-offsets]' requires one of the following scenarios: {SCENARIOS}"
        )));
    }
    Ok(())
}

/// The plans of `--from-file`. The file is read once, since it may be a pipe.
fn read_plans(
    args: &GroupsArgs,
    groups: &[String],
) -> Result<Option<BTreeMap<String, Plan>>, Failure> {
    let Some(file) = &args.reset.from_file else { return Ok(None) };
    let plans = plan_file::read(file, (args.group.len() == 1).then(|| args.group[0].as_str()))?;
    for other in plans.keys().filter(|group| !groups.contains(group)) {
        eprintln!("WARN: the lines of group {other:?} are skipped: no --group names it");
    }
    Ok(Some(plans))
}

async fn plan(cluster: &ClusterClient, args: &GroupsArgs, group: &str) -> Result<Plan, Failure> {
    let reset = &args.reset;
    let committed = cluster.committed_offsets(group).await;
    let committed = committed.map_err(|error| java_failure(&error))?;
    let partitions: Vec<TopicPartition> = if args.all_topics {
        committed.keys().cloned().collect()
    } else {
        let mut missing = None;
        let found = partitions_of(cluster, &args.topic, |topic, error| {
            missing = Some(of_topic(topic, error))
        });
        let found = found.await?;
        match missing {
            Some(failure) => return Err(failure),
            None => found,
        }
    };
    check_partitions(cluster, partitions.iter()).await?;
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
            since(cluster, &partition, timestamp, args.output).await?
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
async fn check_partitions(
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

fn print(plans: &BTreeMap<String, Plan>) {
    let groups = plans.keys().map(String::len).max().unwrap_or(0).max(15);
    let topics = plans.values().flat_map(|plan| plan.keys());
    let topics = topics.map(|(topic, _)| topic.len()).max().unwrap_or(0).max(15);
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
