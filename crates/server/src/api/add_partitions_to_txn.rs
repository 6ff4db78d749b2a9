//! AddPartitionsToTxn (key 24), versions 0 to 5.
//!
//! - 2: PRODUCER_FENCED (KIP-588); 3: flexible;
//! - 4: for brokers only, with several transactions and `verifyOnly`; 5: TRANSACTION_ABORTABLE
//!   (both KIP-890). Millrace's own brokers use `proto/transactions.proto` for this.
//!
//! If one partition of a transaction is refused, none is added. A mirror gets CONCURRENT_TRANSACTIONS,
//! after which producers retry (MIRROR-2).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_coordinator::txn::{AddPartitions, Producer, TopicPartition};
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use millrace_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};

use super::Context;
use crate::api::common::transactions::{
    self, authorize_writer, code_for, connection_of, find_partition,
};
use millrace_data_path::api::common::internal::is_internal;
use millrace_data_path::api::common::mirrors;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 5);

const FENCED_SINCE: i16 = 2;
const FROM_BROKERS_SINCE: i16 = 4;

type Results = Vec<AddPartitionsToTxnTopicResult>;

/// Adds partitions to transactions, or checks that they have been added.
pub async fn handle(
    context: &Context,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if context.api_version < FROM_BROKERS_SINCE {
        response.results_by_topic_v3_and_below = add_for_client(context, request).await;
    } else if let Err(error) = context.authorize_cluster(Operation::ClusterAction).await {
        response.error_code = error.code();
    } else {
        for transaction in request.transactions {
            let results = add(context, &transaction, |_| true).await;
            let result = AddPartitionsToTxnResult::new(transaction.transactional_id, results);
            response.results_by_transaction.push(result);
        }
    }
    response
}

async fn add_for_client(context: &Context, request: AddPartitionsToTxnRequest) -> Results {
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        topics: request.v3_and_below_topics,
        ..Default::default()
    };
    if let Err(error) = authorize_writer(context, &transaction.transactional_id).await {
        return results(context, &transaction.topics, |_| Some(error));
    }
    let names = transaction.topics.iter().map(|topic| topic.name.as_str());
    let grants = context.authorize_each(Operation::Write, ResourceKind::Topic, names).await;
    let image = context.node.image();
    add(context, &transaction, |topic| {
        grants.allows(topic) && !is_internal(topic) && !image.is_registry(topic)
    })
    .await
}

async fn add(
    context: &Context,
    transaction: &AddPartitionsToTxnTransaction,
    may_write: impl Fn(&str) -> bool,
) -> Results {
    let id = &transaction.transactional_id;
    let topics = &transaction.topics;
    let image = context.node.image();
    let refusal = |(topic, index): &TopicPartition| match may_write(topic) {
        true => find_partition(&image, topic, *index).err(),
        false => Some(ErrorCode::TopicAuthorizationFailed),
    };
    let mut partitions = BTreeSet::new();
    for partition in topics.iter().flat_map(partitions_of) {
        if refusal(&partition).is_some() {
            let others = Some(ErrorCode::OperationNotAttempted);
            return results(context, topics, |partition| refusal(partition).or(others));
        }
        partitions.insert(partition);
    }
    let mut known = topics.iter().filter_map(|topic| image.topic_named(&topic.name));
    if known.any(|topic| mirrors::refuses_transactions(&image, topic)) {
        return results(context, topics, |_| Some(ErrorCode::ConcurrentTransactions));
    }
    let producer = Producer::new(transaction.producer_id, transaction.producer_epoch);
    let partitions = partitions.into_iter().collect();
    let add = AddPartitions { producer, partitions, verify_only: transaction.verify_only };
    let from_client = context.api_version < FROM_BROKERS_SINCE;
    let connection = from_client.then(|| connection_of(context, id, producer));
    let added = transactions::add(context, &image, id, add, connection).await;
    results(context, topics, |partition| match &added {
        Ok(added) => added.missing.contains(partition).then_some(ErrorCode::TransactionAbortable),
        Err(error) => Some(*error),
    })
}

fn partitions_of(topic: &AddPartitionsToTxnTopic) -> impl Iterator<Item = TopicPartition> {
    let name: Arc<str> = topic.name.as_str().into();
    topic.partitions.iter().map(move |index| (name.clone(), *index))
}

fn results(
    context: &Context,
    topics: &[AddPartitionsToTxnTopic],
    error_of: impl Fn(&TopicPartition) -> Option<ErrorCode>,
) -> Results {
    let result = |partition: TopicPartition| {
        let code = code_for(context, FENCED_SINCE, error_of(&partition));
        AddPartitionsToTxnPartitionResult::new(partition.1, code)
    };
    let topics = topics.iter().map(|topic| {
        let partitions = partitions_of(topic).map(result).collect();
        AddPartitionsToTxnTopicResult::new(topic.name.clone(), partitions)
    });
    topics.collect()
}
