//! `millrace transactions abort`: writes the marker that a hanging transaction lacks.

use clap::Args;
use millrace_client::admin::producers::AbortMarker;
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::{ErrorCode, ProducerEpoch, ProducerId};
use serde_json::json;

use super::report::{failed, producers_error};
use crate::admin::partition_name;

/// Which transaction to abort.
#[derive(Args, Debug)]
pub struct AbortArgs {
    /// The topic of the partition
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// The partition
    #[arg(long, value_name = "NUMBER")]
    partition: i32,
    /// The first offset of the transaction, as find-hanging prints it
    #[arg(long, value_name = "OFFSET")]
    start_offset: Option<i64>,
    /// Instead of --start-offset: the producer id of the transaction
    #[arg(long, value_name = "ID")]
    producer_id: Option<i64>,
    /// With --producer-id: the producer epoch
    #[arg(long, value_name = "EPOCH")]
    producer_epoch: Option<i16>,
    /// With --producer-id: the producer's latest coordinator epoch
    #[arg(long, value_name = "EPOCH")]
    coordinator_epoch: Option<i32>,
}

/// Aborts the transaction.
pub async fn run(cluster: &ClusterClient, args: &AbortArgs, output: Output) -> Result<(), Failure> {
    let partition = (args.topic.clone(), args.partition);
    let mut marker = match args.start_offset {
        Some(offset) => marker_for_offset(cluster, &partition, offset).await?,
        None => given_marker(args)?,
    };
    // A producer without a marker in the partition has the epoch -1, which no marker may have.
    marker.coordinator_epoch = marker.coordinator_epoch.max(0);
    let name = partition_name(&partition);
    cluster
        .write_abort_marker(&partition, marker)
        .await
        .map_err(|error| refusal(&name, marker, &error))?;
    output.json(&json!({"aborted": name, "producerId": marker.producer_id.get()}));
    Ok(())
}

async fn marker_for_offset(
    cluster: &ClusterClient,
    partition: &TopicPartition,
    offset: i64,
) -> Result<AbortMarker, Failure> {
    let name = partition_name(partition);
    let action = format!("validate producer state for partition {name}");
    let producers = cluster.describe_producers(std::slice::from_ref(partition), None).await;
    let producers =
        producers.map_err(|error| failed(&action, &producers_error(partition, None, &error)))?;
    let mut producers = producers.values().flatten();
    let found =
        producers.find(|producer| offset >= 0 && producer.current_txn_start_offset == offset);
    let found = found.ok_or_else(|| {
        Failure::new(format!(
            "Could not find any open transactions starting at offset {offset} on partition {name}"
        ))
    })?;
    Ok(AbortMarker {
        producer_id: ProducerId(found.producer_id),
        producer_epoch: found.producer_epoch.try_into().map_or(ProducerEpoch::NONE, ProducerEpoch),
        coordinator_epoch: found.coordinator_epoch,
    })
}

fn given_marker(args: &AbortArgs) -> Result<AbortMarker, Failure> {
    let Some(id) = args.producer_id else {
        return Err(Failure::new(
            "The transaction to abort must be identified either with --start-offset (for brokers \
             on 3.0 or above) or with --producer-id, --producer-epoch, and --coordinator-epoch \
             (for older brokers)",
        ));
    };
    let missing = |option| Failure::new(format!("Missing required argument --{option}"));
    Ok(AbortMarker {
        producer_id: ProducerId(id),
        producer_epoch: ProducerEpoch(
            args.producer_epoch.ok_or_else(|| missing("producer-epoch"))?,
        ),
        coordinator_epoch: args.coordinator_epoch.ok_or_else(|| missing("coordinator-epoch"))?,
    })
}

/// The failure for a refused marker, in the words of Kafka's `AbortTransactionHandler`.
fn refusal(partition: &str, marker: AbortMarker, error: &ClientError) -> Failure {
    let AbortMarker { producer_id, producer_epoch, coordinator_epoch } = marker;
    let spec = format!(
        "AbortTransactionSpec(topicPartition={partition}, producerId={producer_id}, \
         producerEpoch={producer_epoch}, coordinatorEpoch={coordinator_epoch})"
    );
    let cause = match error.code() {
        Some(ErrorCode::ClusterAuthorizationFailed) => {
            "due to cluster authorization error".to_owned()
        }
        Some(ErrorCode::InvalidProducerEpoch) => "due an invalid producer epoch".to_owned(),
        Some(ErrorCode::TransactionCoordinatorFenced) => format!(
            "since the provided coordinator epoch {coordinator_epoch} has been fenced by the \
             active coordinator"
        ),
        _ => format!("due to unexpected error: {}", java::message(error)),
    };
    failed(
        &format!("abort transaction {spec}"),
        &format!("WriteTxnMarkers request with {spec} failed {cause}"),
    )
}
