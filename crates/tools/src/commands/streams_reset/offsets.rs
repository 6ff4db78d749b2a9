//! Where an application goes on reading after a reset.

use std::path::PathBuf;

use clap::Args;
use millrace_client::{ClusterClient, TopicPartition};
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::Offset;
use millrace_model::special_timestamps::{EARLIEST, LATEST};

use super::StreamsResetArgs;
use crate::plan_file::{self, Plan};
use crate::time;

/// Where the offsets of input topics are moved to.
#[derive(Args, Debug)]
#[group(multiple = false)]
pub(super) struct Target {
    /// Reset to this offset, or to the nearest available offset
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// Reset to the first record at or after YYYY-MM-DDThh:mm:ss.sss
    #[arg(long, value_name = "DATETIME")]
    to_datetime: Option<String>,
    /// Reset to the first record that is at most as old as PnDTnHnMnS
    #[arg(long, value_name = "DURATION")]
    by_duration: Option<String>,
    /// Reset to the earliest offset
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the latest offset
    #[arg(long)]
    to_latest: bool,
    /// Reset to the offsets in a CSV file with lines of TOPIC,PARTITION,OFFSET
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Shift the offsets by this number; a negative number shifts them back
    #[arg(long, value_name = "N")]
    shift_by: Option<i64>,
}

/// Prints and returns the new offsets of those given topics that exist.
pub(super) async fn plan(
    cluster: &ClusterClient,
    args: &StreamsResetArgs,
    existing: &[String],
) -> Result<Plan, Failure> {
    let output = args.output;
    let group = &args.application_id;
    let (input, others): (Vec<_>, Vec<_>) =
        existing.iter().partition(|topic| args.input_topics.contains(topic));
    let input = partitions(cluster, input).await?;
    let intermediate = others.into_iter().filter(|topic| args.intermediate_topics.contains(topic));
    let intermediate = partitions(cluster, intermediate.collect()).await?;
    let mut plan = Plan::new();
    if !input.is_empty() {
        output.line(format!(
            "Following input topics offsets will be reset to (for consumer group {group})"
        ));
        plan = plan_input(cluster, args, &input).await?;
    }
    for partition @ (topic, index) in &input {
        output.line(format!("Topic: {topic} Partition: {index} Offset: {}", plan[partition]));
    }
    if !intermediate.is_empty() {
        output.line(format!("Following intermediate topics offsets will be reset to end (for consumer group {group})"));
    }
    for (topic, index) in intermediate {
        output.line(format!("Topic: {topic}"));
        let end = cluster.list_offset(&topic, index, LATEST).await?;
        plan.insert((topic, index), end);
    }
    Ok(plan)
}

/// The partitions of `topics`, in the order in which Kafka's tool prints them.
async fn partitions(
    cluster: &ClusterClient,
    topics: Vec<&String>,
) -> Result<Vec<TopicPartition>, Failure> {
    let mut all = Vec::new();
    for topic in topics {
        let partitions = &cluster.topic(topic).await?.partitions;
        all.extend(partitions.iter().map(|partition| (topic.clone(), partition.index)));
    }
    java::sort_as_hash_map(&mut all, |(topic, index)| java::partition_hash(topic, *index));
    Ok(all)
}

async fn plan_input(
    cluster: &ClusterClient,
    args: &StreamsResetArgs,
    partitions: &[TopicPartition],
) -> Result<Plan, Failure> {
    let output = args.output;
    let group = &args.application_id;
    let target = &args.target;
    let now = cluster.host().clock.wall();
    let timestamp =
        time::moment(target.to_datetime.as_deref(), target.by_duration.as_deref(), now)?;
    let from_file =
        target.from_file.as_ref().map(|file| plan_file::read(file, Some(group))).transpose()?;
    let committed = cluster.committed_offsets(group).await?;
    let mut plan = Plan::new();
    for partition @ (topic, index) in partitions {
        let at = |timestamp| cluster.list_offset(topic, *index, timestamp);
        let start = at(EARLIEST).await?;
        let end = at(LATEST).await?;
        let offset = if let Some(offset) = target.to_offset {
            nearest(Offset(offset), start, end, output)
        } else if let Some(by) = target.shift_by {
            let current = committed.get(partition).map_or(end, |committed| committed.offset);
            nearest(Offset(current.get().saturating_add(by)), start, end, output)
        } else if let Some(plans) = &from_file {
            let missing =
                || Failure::new(format!("the reset plan has no line for {topic},{index}"));
            let offset =
                plans.get(group).and_then(|plan| plan.get(partition)).ok_or_else(missing)?;
            nearest(*offset, start, end, output)
        } else if let Some(timestamp) = timestamp {
            Some(at(timestamp).await?).filter(|found| found.get() >= 0).unwrap_or_else(|| {
                output.note(format!(
                    "Partition {index} from topic {topic} is empty, without a committed record. \
                     Falling back to latest known offset."
                ));
                end
            })
        } else if target.to_latest {
            end
        } else {
            start
        };
        plan.insert(partition.clone(), offset);
    }
    Ok(plan)
}

fn nearest(offset: Offset, start: Offset, end: Offset, output: Output) -> Offset {
    let (relation, bound) = if offset >= end {
        ("higher than latest", end)
    } else if offset <= start {
        ("lower than earliest", start)
    } else {
        return offset;
    };
    output
        .note(format!("New offset ({offset}) is {relation} offset. Value will be set to {bound}"));
    bound
}
