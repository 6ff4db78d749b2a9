//! The transactional batches of a Produce request: the right to write them, and the request to
//! their coordinator (KIP-890; Kafka method `ReplicaManager.handleProduceAppend`).

use millrace_coordinator_runtime::transactions::TransactionalWriter;
use millrace_metadata::Image;
use millrace_model::{ErrorCode, Operation, PartitionId, ResourceKind};
use millrace_protocol::batch::BatchHeader;

use super::append::{find_topic, is_closed_to_client};
use super::request::ProduceBatches;
use crate::access::authorize::Granted;
use crate::api::Context;
use crate::api::common::errors::PartitionError;
use crate::api::common::mirrors;

/// Since this version clients know TRANSACTION_ABORTABLE.
const FIRST_VERSION_WITH_ABORTABLE: i16 = 11;

/// Since this version the leader adds the partition to the transaction; older clients do that.
const FIRST_VERSION_THAT_ADDS: i16 = 12;

/// Checks the right to the transactional id, without which all partitions are refused.
fn authorize<'a>(
    context: &Context,
    image: &Image,
    id: Option<&'a str>,
) -> Result<Granted<'a>, ErrorCode> {
    let id = id.ok_or(ErrorCode::TransactionalIdAuthorizationFailed)?;
    context.authorize_now(image, Operation::Write, ResourceKind::TransactionalId, id)
}

/// Has the coordinator confirm each partition in which the request opens its transaction. Notes the
/// refusals in the request.
pub async fn join(context: &Context, produce: &mut ProduceBatches) {
    let Some((producer, epoch)) = produce.transaction else { return };
    let image = context.image();
    let transactional_id = match authorize(context, &image, produce.transactional_id.as_deref()) {
        Ok(granted) => granted.name(),
        Err(error) => {
            return produce.topics.iter_mut().for_each(|topic| topic.denied = Some(error));
        }
    };
    let mut ids = Vec::new();
    let mut asked = Vec::new();
    for sent in &mut produce.topics {
        let Some(topic) = find_topic(context, &image, sent) else { continue };
        sent.denied = context.authorize_topic(&image, Operation::Write, topic).err();
        if sent.denied.is_some() || is_closed_to_client(context, topic) {
            continue;
        }
        let is_mirror = mirrors::refuses_transactions(&image, topic);
        for partition in &mut sent.partitions {
            let Some(BatchHeader { producer_id, producer_epoch, .. }) = partition.transactional()
            else {
                continue;
            };
            if is_mirror {
                // This holds also if the topic is promoted before the append.
                partition.not_joined = Some(ErrorCode::NotEnoughReplicas);
            } else if (producer_id, producer_epoch) == (producer, epoch) {
                ids.push(PartitionId { topic: topic.id, index: partition.index });
                asked.push(partition);
            } else {
                partition.not_joined = Some(ErrorCode::InvalidProducerIdMapping);
            }
        }
    }
    let new_client = context.api_version >= FIRST_VERSION_THAT_ADDS;
    let writer = TransactionalWriter { transactional_id, producer, epoch, new_client };
    let results = context.node.broker().coordinators.transactions.join(writer, &ids).await;
    for (partition, result) in asked.into_iter().zip(results) {
        partition.not_joined = result.err();
    }
}

/// The coordinator's refusal as a producer of this version understands it. All producers retry after
/// NOT_ENOUGH_REPLICAS, but not after the codes of coordinators.
pub fn refusal(error: ErrorCode, version: i16) -> PartitionError {
    let not_added =
        |code| PartitionError::with(code, "Partition was not added to the transaction".into());
    match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch.into(),
        ErrorCode::TransactionAbortable if version >= FIRST_VERSION_WITH_ABORTABLE => {
            not_added(error)
        }
        ErrorCode::TransactionAbortable => not_added(ErrorCode::InvalidTxnState),
        ErrorCode::ConcurrentTransactions if version >= FIRST_VERSION_THAT_ADDS => error.into(),
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator
        | ErrorCode::TransactionCoordinatorFenced => PartitionError::with(
            ErrorCode::NotEnoughReplicas,
            format!(
                "The transaction's coordinator has not confirmed the partition: {}",
                error.name()
            ),
        ),
        _ => error.into(),
    }
}
