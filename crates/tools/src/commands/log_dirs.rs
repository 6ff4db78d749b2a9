//! `millrace log-dirs`: the sizes of replicas in each log directory, as `kafka-log-dirs.sh`.

use std::collections::BTreeSet;

use clap::Args;
use millrace_client::admin::log_dirs::LogDir;
use millrace_client::{ClusterClient, TopicPartition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_model::set_of;
use serde::Serialize;

use crate::admin::{join, parse_brokers, partition_name, thrown};

/// Print the log directories of brokers.
#[derive(Args, Debug)]
pub struct LogDirsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Print the directories with their replicas
    #[arg(long, required = true)]
    describe: bool,
    /// Only the replicas of these topics
    #[arg(long, value_name = "TOPIC,...")]
    topic_list: Option<String>,
    /// Only these brokers
    #[arg(long, value_name = "ID,...")]
    broker_list: Option<String>,
    #[command(flatten)]
    output: Output,
}

/// The printed JSON. Its fields, and those of its parts, are in the order of Kafka's tool.
#[derive(Serialize)]
struct Report {
    brokers: Vec<Broker>,
    version: i32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Broker {
    broker: i32,
    log_dirs: Vec<Directory>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Directory {
    partitions: Vec<Replica>,
    error: Option<String>,
    log_dir: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Replica {
    partition: String,
    size: i64,
    offset_lag: i64,
    is_future: bool,
}

/// Runs `millrace log-dirs`.
pub async fn run(args: LogDirsArgs) -> Result<(), Failure> {
    let topics = args.topic_list.unwrap_or_default();
    let topics = set_of(topics.split(',').filter(|topic| !topic.is_empty()));
    let wanted = set_of(parse_brokers(&args.broker_list.unwrap_or_default())?);
    let cluster = args.bootstrap.cluster("log-dirs")?;
    let live = cluster.node_ids().await.map_err(thrown)?;
    refuse_if(
        !wanted.is_subset(&live),
        format!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent \
             brokers: {}",
            join(wanted.difference(&live), ","),
            join(&live, ",")
        ),
    )?;
    let ids = if wanted.is_empty() { live } else { wanted };
    args.output.line("Querying brokers for log directories information");
    let progress = Progress::new("brokers", Some(ids.len() as u64));
    let mut brokers = Vec::new();
    let partitions = partitions_of_all(&cluster, &topics).await;
    for id in &ids {
        let dirs = match &partitions {
            Some(partitions) => cluster.describe_logs(*id, &Vec::from_iter(partitions)).await,
            None => cluster.describe_log_dirs(*id).await,
        };
        let dirs = dirs.map_err(thrown)?;
        let log_dirs = dirs.into_iter().map(|dir| directory(dir, &topics)).collect();
        brokers.push(Broker { broker: id.get(), log_dirs });
        progress.advance(1);
    }
    drop(progress);
    args.output.line(format!("Received log directory information from brokers {}", join(ids, ",")));
    let report = serde_json::to_string(&Report { brokers, version: 1 });
    println!("{}", report.expect("a report has only strings and numbers"));
    Ok(())
}

/// The partitions of `topics`. `None` if there are no topics, or the client cannot see one of them:
/// the right to describe the cluster is enough to see its logs.
async fn partitions_of_all(
    cluster: &ClusterClient,
    topics: &BTreeSet<&str>,
) -> Option<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for topic in topics {
        let found = cluster.find_topics(topic, &|name, _| name == *topic).await.ok()?.pop()?;
        partitions.extend(found.partitions.iter().map(|one| (found.name.clone(), one.index)));
    }
    (!topics.is_empty()).then_some(partitions)
}

fn directory(dir: LogDir, topics: &BTreeSet<&str>) -> Directory {
    let mut logs = Vec::from_iter(dir.replicas);
    logs.retain(|((topic, _), _)| topics.is_empty() || topics.contains(topic.as_str()));
    java::sort_as_hash_map(&mut logs, |((topic, index), _)| java::partition_hash(topic, *index));
    let partitions = logs.iter().map(|(partition, log)| Replica {
        partition: partition_name(partition),
        size: log.size_bytes,
        offset_lag: log.offset_lag,
        is_future: log.is_future,
    });
    Directory {
        partitions: partitions.collect(),
        error: dir.error.map(java::class),
        log_dir: dir.path,
    }
}
