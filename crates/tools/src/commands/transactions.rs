//! `millrace transactions`: transactions and producers (KIP-664), as `kafka-transactions.sh`.

mod abort;
mod hanging;
mod report;

use clap::{Args, Subcommand};
use millrace_client::admin::producers::TransactionFilter;
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::{BrokerId, ErrorCode};
use serde_json::json;

use self::abort::AbortArgs;
use self::hanging::HangingArgs;
use self::report::{call_failed, failed, print_rows, producers_error};
use crate::admin::partition_name;

/// List, describe or abort transactions.
#[derive(Args, Debug)]
#[command(version, disable_version_flag = true)]
pub struct TransactionsArgs {
    /// Print version
    #[arg(short, long, action = clap::ArgAction::Version)]
    version: Option<bool>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// List the transactional ids
    List {
        /// Only transactions that have been open for longer than this
        #[arg(long, value_name = "MS")]
        duration_filter: Option<i64>,
        /// Only the transactional ids that match this regular expression
        #[arg(long, value_name = "REGEX")]
        transactional_id_pattern: Option<String>,
    },
    /// Print the state of a transactional id
    Describe {
        /// The transactional.id of the producer
        #[arg(long, value_name = "ID")]
        transactional_id: String,
    },
    /// Print the active producers of a partition
    DescribeProducers {
        /// The topic of the partition
        #[arg(long, value_name = "NAME")]
        topic: String,
        /// The partition
        #[arg(long, value_name = "NUMBER")]
        partition: i32,
        /// The replica to ask [default: the leader]
        #[arg(long, value_name = "ID")]
        broker_id: Option<i32>,
    },
    /// Find hanging transactions: open transactions that no coordinator will commit or abort
    FindHanging(HangingArgs),
    /// Abort a hanging transaction in one partition
    Abort(AbortArgs),
    /// Fence the producer of a transactional id, and abort its open transaction
    #[command(name = "forceTerminateTransaction", visible_alias = "force-terminate")]
    ForceTerminate {
        /// The transactional.id of the producer
        #[arg(long = "transactionalId", visible_alias = "transactional-id")]
        id: String,
    },
}

/// Runs `millrace transactions`.
pub async fn run(args: TransactionsArgs) -> Result<(), Failure> {
    let cluster = args.bootstrap.cluster("transactions")?;
    let output = args.output;
    match args.verb {
        Verb::List { duration_filter, transactional_id_pattern } => {
            let duration_filter = duration_filter.unwrap_or(-1);
            let filter = TransactionFilter {
                duration_filter,
                transactional_id_pattern,
                ..Default::default()
            };
            list(&cluster, &filter, output).await
        }
        Verb::Describe { transactional_id } => describe(&cluster, &transactional_id, output).await,
        Verb::DescribeProducers { topic, partition, broker_id } => {
            describe_producers(&cluster, (topic, partition), broker_id.map(BrokerId), output).await
        }
        Verb::FindHanging(search) => hanging::run(&cluster, &search, output).await,
        Verb::Abort(transaction) => abort::run(&cluster, &transaction, output).await,
        Verb::ForceTerminate { id } => terminate(&cluster, &id, output).await,
    }
}

async fn list(
    cluster: &ClusterClient,
    filter: &TransactionFilter,
    output: Output,
) -> Result<(), Failure> {
    let action = "list transactions";
    let mut rows = Vec::new();
    for broker in cluster.node_ids().await.map_err(call_failed(action))? {
        let request = format!("ListTransactions request sent to broker {broker}");
        let listed = cluster.list_transactions(broker, filter).await.map_err(|error| match error {
            ClientError::Broker { .. } => {
                failed(action, &format!("{request} failed with an unexpected exception"))
            }
            other => failed(action, &other.to_string()),
        });
        rows.extend(listed?.into_iter().map(|one| {
            [
                one.transactional_id.into(),
                broker.get().into(),
                one.producer_id.into(),
                one.transaction_state.into(),
            ]
        }));
    }
    print_rows(["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], rows, output);
    Ok(())
}

async fn describe(cluster: &ClusterClient, id: &str, output: Output) -> Result<(), Failure> {
    let action = format!("describe transaction state of transactional-id `{id}`");
    let found = cluster.describe_transaction(id).await;
    let Some(found) = found.map_err(|error| failed(&action, &coordinator_error(id, &error)))?
    else {
        let request = format!("DescribeTransactions request for transactionalId `{id}`");
        return Err(failed(
            &action,
            &format!("{request} failed because the ID could not be found"),
        ));
    };
    let now = cluster.host().clock.wall();
    let mut partitions = found.partitions;
    java::sort_as_hash_map(&mut partitions, |(topic, index)| java::partition_hash(topic, *index));
    let header = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    let row = [
        found.coordinator.get().into(),
        id.into(),
        found.producer_id.get().into(),
        found.producer_epoch.into(),
        found.state.into(),
        json!(found.timeout.as_millis()),
        found.started.map(|start| start.get()).into(),
        found.started.map(|start| now.get() - start.get()).into(),
        partitions.iter().map(partition_name).collect(),
    ];
    print_rows(header, vec![row], output);
    Ok(())
}

async fn describe_producers(
    cluster: &ClusterClient,
    partition: TopicPartition,
    replica: Option<BrokerId>,
    output: Output,
) -> Result<(), Failure> {
    let asked = replica.map_or_else(|| "leader".to_owned(), |id| format!("broker {id}"));
    let action =
        format!("describe producers for partition {} on {asked}", partition_name(&partition));
    let found = cluster.describe_producers(std::slice::from_ref(&partition), replica).await;
    let found =
        found.map_err(|error| failed(&action, &producers_error(&partition, replica, &error)))?;
    let header = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    let rows = found.values().flatten().map(|producer| {
        [
            producer.producer_id.into(),
            producer.producer_epoch.into(),
            producer.coordinator_epoch.into(),
            producer.last_sequence.into(),
            producer.last_timestamp.into(),
            Some(producer.current_txn_start_offset).filter(|offset| *offset >= 0).into(),
        ]
    });
    print_rows(header, rows.collect(), output);
    Ok(())
}

async fn terminate(cluster: &ClusterClient, id: &str, output: Output) -> Result<(), Failure> {
    let action = format!("force terminate transactionalId `{id}`");
    cluster
        .fence_producer(id)
        .await
        .map_err(|error| failed(&action, &coordinator_error(id, &error)))?;
    output.json(&json!({"terminated": id}));
    Ok(())
}

fn coordinator_error(id: &str, error: &ClientError) -> String {
    if error.code() != Some(ErrorCode::TransactionalIdAuthorizationFailed) {
        return java::message(error);
    }
    format!(
        "FindCoordinator request for transactionalId `CoordinatorKey(idValue='{id}', \
         type=TRANSACTION)` failed due to authorization failure"
    )
}
