//! Shared by the transaction APIs: sends a request to the coordinator of its transactional id.

use millrace_coordinator::group::append_error_code;
use millrace_coordinator::txn::{AddPartitions, Added, Change, Producer, Request, Response};
use millrace_coordinator_runtime::{
    Conditions, CoordinatorKind, ProducerConnection, TransactionalIds,
};
use millrace_host::log_limited;
use millrace_metadata::Image;
use millrace_model::{ErrorCode, Operation, PartitionId, ProducerId, ResourceKind};

use crate::api::Context;

/// Checks that the client may write with this transactional id.
pub async fn authorize_writer(context: &Context, id: &str) -> Result<(), ErrorCode> {
    context.authorize(Operation::Write, ResourceKind::TransactionalId, id).await.map(drop)
}

/// The caller's connection, for a request of an old client (TXN-8).
pub fn connection_of(context: &Context, id: &str, producer: Producer) -> ProducerConnection {
    let library = context.caller.software.get().map(|software| &*software.name);
    ProducerConnection::new(id, producer, context.caller.connection.clone(), library)
}

/// Sends a request to the shard of a transactional id, if this broker coordinates it in `image`.
///
/// # Errors
/// The shard's refusal, or why it did not decide.
pub async fn ask(
    context: &Context,
    image: &Image,
    id: &str,
    request: Request,
    connection: Option<ProducerConnection>,
) -> Result<Response, ErrorCode> {
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let shard = TransactionalIds::partition_of(image, id).ok_or(ErrorCode::NotCoordinator)?;
    let epoch = image.partition(shard).map(|partition| partition.leader_epoch);
    let coordinator = &context.node.broker().coordinators.transactions.coordinator;
    let response = coordinator.call_if(shard.index, Conditions { epoch, connection }, request);
    match response.await.map_err(append_error_code)? {
        Response::Refused(error) => Err(error),
        response => Ok(response),
    }
}

/// Asks for a change that is answered with a producer. `change` gets an unused producer id if the
/// shard needs one. `old_client` is the producer whose connections must be kept in order.
pub async fn ask_for_producer(
    context: &Context,
    id: &str,
    old_client: Option<Producer>,
    change: impl Fn(Option<ProducerId>) -> Change,
) -> Result<Producer, ErrorCode> {
    let mut fresh_id = None;
    loop {
        let request = Request::Change(id.into(), change(fresh_id));
        let connection = old_client.map(|producer| connection_of(context, id, producer));
        match ask(context, &context.node.image(), id, request, connection).await? {
            Response::Producer(producer) => return Ok(producer),
            Response::NeedsProducerId => fresh_id = Some(unused_producer_id(context).await?),
            other => unreachable!("a shard answered with {other:?} in place of a producer"),
        }
    }
}

/// Adds partitions that exist in `image` to a transaction.
pub async fn add(
    context: &Context,
    image: &Image,
    id: &str,
    add: AddPartitions,
    connection: Option<ProducerConnection>,
) -> Result<Added, ErrorCode> {
    let request = Request::Change(id.into(), Change::AddPartitions(add));
    match ask(context, image, id, request, connection).await? {
        Response::Added(added) => Ok(added),
        other => unreachable!("a shard answered AddPartitions with {other:?}"),
    }
}

/// A producer id that no client has had.
pub async fn unused_producer_id(context: &Context) -> Result<ProducerId, ErrorCode> {
    context.node.broker().producer_ids.next(&context.node.quorum).await.map_err(|error| {
        log_limited!(warn, context.node.id, %error,
            "cannot get producer ids from the controller; producers will retry");
        ErrorCode::CoordinatorLoadInProgress
    })
}

/// The id of a partition, or UNKNOWN_TOPIC_OR_PARTITION.
pub fn find_partition(image: &Image, topic: &str, index: i32) -> Result<PartitionId, ErrorCode> {
    let id = image.topic_named(topic).map(|topic| PartitionId { topic: topic.id, index });
    id.filter(|id| image.partition(*id).is_some()).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// The code for the client. An API has PRODUCER_FENCED from version `fenced_since` on (KIP-588).
pub fn code_for(context: &Context, fenced_since: i16, error: Option<ErrorCode>) -> i16 {
    match error.unwrap_or(ErrorCode::None) {
        ErrorCode::ProducerFenced if context.api_version < fenced_since => {
            ErrorCode::InvalidProducerEpoch.code()
        }
        other => other.code(),
    }
}
