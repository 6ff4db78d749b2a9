//! `millrace transactions find-hanging`. A transaction hangs in a partition if it is open there, has
//! been idle for longer than any timeout, and no coordinator has the partition in it.

use clap::Args;
use millrace_client::admin::producers::ProducerState;
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_model::special_timestamps::LATEST;
use millrace_model::{BrokerId, ProducerId};

use super::report::{call_failed, print_rows};

/// Partitions that are described at a time, as in Kafka's tool.
const BATCH: usize = 500;

/// Among more partitions, only those are described whose offsets show an open transaction, since
/// describing wakes an idle replica.
const MAX_UNSCREENED: usize = 10_000;

const MINUTE_MS: i64 = 60_000;

const HEADER: [&str; 8] = [
    "Topic",
    "Partition",
    "ProducerId",
    "ProducerEpoch",
    "CoordinatorEpoch",
    "StartOffset",
    "LastTimestamp",
    "Duration(min)",
];

/// Where to search.
#[derive(Args, Debug)]
pub struct HangingArgs {
    /// Search the replicas of this broker
    #[arg(long, value_name = "ID")]
    broker_id: Option<i32>,
    /// Search this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// With --topic: search only this partition
    #[arg(long, value_name = "NUMBER")]
    partition: Option<i32>,
    /// How long a transaction may be idle before it is checked for hanging
    #[arg(long, value_name = "MINUTES", default_value_t = 15)]
    max_transaction_timeout: i32,
}

/// Prints the hanging transactions.
pub async fn run(
    cluster: &ClusterClient,
    args: &HangingArgs,
    output: Output,
) -> Result<(), Failure> {
    refuse_if(
        args.topic.is_none() && args.broker_id.is_none(),
        "The `find-hanging` command requires either --topic or --broker-id to limit the scope of \
         the search",
    )?;
    refuse_if(
        args.partition.is_some() && args.topic.is_none(),
        "The --partition argument requires --topic to be provided",
    )?;
    let partitions = scope(cluster, args).await?;
    let now_ms = cluster.host().clock.wall().get();
    let idle_since_ms = now_ms - i64::from(args.max_transaction_timeout) * MINUTE_MS;
    let hanging = search(cluster, &partitions, args.broker_id.map(BrokerId), idle_since_ms).await;
    let action = format!("describe producers for {} partitions", partitions.len());
    let rows =
        hanging.map_err(call_failed(&action))?.into_iter().map(|((topic, index), producer)| {
            [
                topic.into(),
                index.into(),
                producer.producer_id.into(),
                producer.producer_epoch.into(),
                producer.coordinator_epoch.into(),
                producer.current_txn_start_offset.into(),
                producer.last_timestamp.into(),
                (now_ms.saturating_sub(producer.last_timestamp) / MINUTE_MS).into(),
            ]
        });
    print_rows(HEADER, rows.collect(), output);
    Ok(())
}

async fn scope(
    cluster: &ClusterClient,
    args: &HangingArgs,
) -> Result<Vec<TopicPartition>, Failure> {
    let names = match (&args.topic, args.partition) {
        (Some(topic), Some(index)) => return Ok(vec![(topic.clone(), index)]),
        (Some(topic), None) => vec![topic.clone()],
        (None, _) => {
            let topics = cluster.find_topics("", &|_, _| true).await;
            let topics = topics.map_err(call_failed("list topics"))?;
            topics.iter().map(|topic| topic.name.clone()).collect()
        }
    };
    let action = format!("describe {} topics", names.len());
    let mut partitions = Vec::new();
    for name in names {
        for partition in &cluster.topic(&name).await.map_err(call_failed(&action))?.partitions {
            if args.broker_id.is_none_or(|id| partition.replicas.contains(&BrokerId(id))) {
                partitions.push((name.clone(), partition.index));
            }
        }
    }
    if partitions.len() > MAX_UNSCREENED {
        // The high watermark comes first, so that a transaction that was open is below it.
        let ends = cluster.list_offsets(&partitions, LATEST, false).await;
        let stable = cluster.list_offsets(&partitions, LATEST, true).await;
        partitions.retain(|partition| {
            let offsets = stable.get(partition).zip(ends.get(partition));
            offsets.is_none_or(|((stable, _), (end, _))| stable < end)
        });
    }
    Ok(partitions)
}

async fn search(
    cluster: &ClusterClient,
    partitions: &[TopicPartition],
    replica: Option<BrokerId>,
    idle_since_ms: i64,
) -> Result<Vec<(TopicPartition, ProducerState)>, ClientError> {
    let is_idle = |producer: &ProducerState| {
        producer.current_txn_start_offset >= 0 && producer.last_timestamp < idle_since_ms
    };
    let progress = Progress::new("partitions", Some(partitions.len() as u64));
    let mut hanging = Vec::new();
    for batch in partitions.chunks(BATCH) {
        for (partition, producers) in cluster.describe_producers(batch, replica).await? {
            for producer in producers.into_iter().filter(is_idle) {
                if !is_coordinated(cluster, ProducerId(producer.producer_id), &partition).await? {
                    hanging.push((partition.clone(), producer));
                }
            }
            progress.advance(1);
        }
    }
    Ok(hanging)
}

async fn is_coordinated(
    cluster: &ClusterClient,
    producer: ProducerId,
    partition: &TopicPartition,
) -> Result<bool, ClientError> {
    let Some(id) = cluster.transactional_id_of(producer).await? else { return Ok(false) };
    let transaction = cluster.describe_transaction(&id).await?;
    Ok(transaction.is_some_and(|transaction| transaction.partitions.contains(partition)))
}
