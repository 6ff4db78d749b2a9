//! TxnOffsetCommit (key 28), versions 0 to 6.
//!
//! - 2: leader epochs (KIP-320); 3: flexible, and the member with its generation (KIP-447);
//! - 4: TRANSACTION_ABORTABLE; 5: the broker adds the group to the transaction (both KIP-890);
//! - 6: topic ids, GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319).
//!
//! The offsets count from the transaction's commit marker on (TXN-19).

use millrace_coordinator::group::{CallVariant, ClientInfo, GroupRequest, Request};
use millrace_coordinator::txn::Producer;
use millrace_coordinator_runtime::Conditions;
use millrace_coordinator_runtime::transactions::TransactionalWriter;
use millrace_model::{ErrorCode, Operation, Planted, ResourceKind, TopicId};
use millrace_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequest;
use millrace_protocol::messages::txn_offset_commit_response::TxnOffsetCommitResponse;

use super::Context;
use crate::api::common::groups;
use crate::api::common::transactions::{authorize_writer, connection_of, find_partition};
use millrace_data_path::api::common::internal::GROUP_OFFSETS;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 6);

const NEW_CLIENT_SINCE: i16 = 5;
const TOPIC_IDS_SINCE: i16 = 6;

/// Commits a group's offsets as part of a transaction.
pub async fn handle(
    context: &Context,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    if let Err(error) = authorize(context, &request).await {
        return request.refuse(error);
    }
    let image = context.node.image();
    let by_id = context.api_version >= TOPIC_IDS_SINCE;
    for topic in request.topics.iter_mut().filter(|_| by_id) {
        if let Some(known) = image.topic(TopicId(topic.topic_id)) {
            topic.name = known.name.as_str().to_owned();
        }
    }
    let is_unknown_id = |name: &str| by_id && name.is_empty();
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    let names = names.filter(|name| !is_unknown_id(name));
    let grants = context.authorize_each(Operation::Read, ResourceKind::Topic, names).await;
    let mut response = request.refuse(ErrorCode::None);
    // The places in the response that the group's coordinator fills, in their order.
    let mut open = Vec::new();
    for (topic, answer) in request.topics.iter_mut().zip(&mut response.topics) {
        let granted = if is_unknown_id(&topic.name) {
            Err(ErrorCode::UnknownTopicId)
        } else {
            grants.get(&topic.name)
        };
        let find = |index| find_partition(&image, granted?.name(), index);
        topic.partitions.retain(|partition| find(partition.partition_index).is_ok());
        for partition in &mut answer.partitions {
            match find(partition.partition_index) {
                Ok(_) => open.push(&mut partition.error_code),
                Err(error) => partition.error_code = error.code(),
            }
        }
    }
    if open.is_empty() {
        return response;
    }
    context.node.metrics.commit_received(&request.group_id, context.node.host.clock.now());
    match commit(context, request).await {
        Ok(decided) => {
            let decided = decided.topics.iter().flat_map(|topic| &topic.partitions);
            open.into_iter().zip(decided).for_each(|(code, one)| *code = one.error_code);
        }
        Err(error) => {
            let error = for_version(error, context.api_version);
            open.into_iter().for_each(|code| *code = error.code());
        }
    }
    response
}

async fn authorize(context: &Context, request: &TxnOffsetCommitRequest) -> Result<(), ErrorCode> {
    authorize_writer(context, &request.transactional_id).await?;
    context.authorize(Operation::Read, ResourceKind::Group, &request.group_id).await.map(drop)
}

async fn commit(
    context: &Context,
    request: TxnOffsetCommitRequest,
) -> Result<TxnOffsetCommitResponse, ErrorCode> {
    let broker = context.node.broker();
    let image = context.node.image();
    let version = context.api_version;
    let index = groups::partition_of(context, &image, &request.group_id);
    let partition = find_partition(&image, GROUP_OFFSETS, index);
    let partition = partition.map_err(|_| ErrorCode::NotCoordinator)?;
    let producer = Producer::new(request.producer_id, request.producer_epoch);
    let writer = TransactionalWriter {
        transactional_id: &request.transactional_id,
        producer: producer.id,
        epoch: producer.epoch,
        new_client: version >= NEW_CLIENT_SINCE,
    };
    broker.coordinators.transactions.join(writer, &[partition]).await[0]?;
    let mut is_ordered = !writer.new_client;
    if Planted::LateOffsetsDecided.is_here() {
        is_ordered = false;
    }
    let connection = is_ordered.then(|| connection_of(context, writer.transactional_id, producer));
    let client = ClientInfo { version, ..ClientInfo::default() };
    let request = Request { client, call: request.into() };
    let response =
        broker.coordinators.groups.call_if(index, Conditions { epoch: None, connection }, request);
    let response = TxnOffsetCommitRequest::from_response(response.await?);
    Ok(response.expect("a shard answers each request with its own response"))
}

/// The error that a client of this version can act on.
fn for_version(error: ErrorCode, version: i16) -> ErrorCode {
    match (TxnOffsetCommitRequest::append_error(error), version) {
        (ErrorCode::ProducerFenced, _) => ErrorCode::InvalidProducerEpoch,
        (ErrorCode::TransactionAbortable, ..=3) => ErrorCode::InvalidTxnState,
        // Clients before Kafka 2.0 crash at this error (KAFKA-7296).
        (ErrorCode::CoordinatorLoadInProgress, ..=1) => ErrorCode::CoordinatorNotAvailable,
        (other, _) => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_clients_do_not_hear_that_a_coordinator_loads() {
        let loading = ErrorCode::CoordinatorLoadInProgress;
        assert_eq!(for_version(loading, 1), ErrorCode::CoordinatorNotAvailable);
        assert_eq!(for_version(loading, 2), loading);
    }
}
