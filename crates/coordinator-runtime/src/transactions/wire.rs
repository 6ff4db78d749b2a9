//! Requests and responses of `proto/transactions.proto`.

use bytes::Bytes;
use millrace_coordinator::txn::Producer;
use millrace_model::{ErrorCode, LeaderEpoch, PartitionId, TopicId, Uuid};
use millrace_rpc::proto::transactions::Partition;
pub(super) use millrace_rpc::proto::transactions::exchange_request::Kind;
pub(super) use millrace_rpc::proto::transactions::{End, ExchangeRequest, ExchangeResponse, Join};

use super::Leadership;

/// A request without its number.
pub(super) fn request(
    producer: Producer,
    partitions: &[Leadership],
    kind: Kind,
) -> ExchangeRequest {
    let partitions = partitions.iter().map(|(id, epoch)| Partition {
        topic_id: Bytes::copy_from_slice(&id.topic.0.0),
        index: id.index,
        leader_epoch: epoch.get(),
    });
    ExchangeRequest {
        number: 0,
        producer_id: producer.id.get(),
        producer_epoch: producer.epoch.get().into(),
        partitions: partitions.collect(),
        kind: Some(kind),
    }
}

/// The parts of a request; `None` if it is malformed, or of a kind that a newer version has.
pub(super) fn parse(request: ExchangeRequest) -> Option<(Producer, Vec<Leadership>, Kind)> {
    let partitions = request.partitions.iter().map(|partition| {
        let topic = TopicId(Uuid(partition.topic_id[..].try_into().ok()?));
        Some((PartitionId { topic, index: partition.index }, LeaderEpoch(partition.leader_epoch)))
    });
    let producer = Producer::new(request.producer_id, request.producer_epoch.try_into().ok()?);
    Some((producer, partitions.collect::<Option<_>>()?, request.kind?))
}

/// A response with the error, if any, of each partition.
pub(super) fn response(errors: impl Iterator<Item = Option<ErrorCode>>) -> ExchangeResponse {
    let errors = errors.map(|error| i32::from(error.unwrap_or(ErrorCode::None).code()));
    ExchangeResponse { errors: errors.collect(), ..ExchangeResponse::default() }
}

/// The result for the partition at this place of the request; BROKER_NOT_AVAILABLE if the response
/// has none.
pub(super) fn result(response: &ExchangeResponse, place: usize) -> Result<(), ErrorCode> {
    let code = response.errors.get(place).and_then(|code| i16::try_from(*code).ok());
    match code.and_then(ErrorCode::from_code).unwrap_or(ErrorCode::BrokerNotAvailable) {
        ErrorCode::None => Ok(()),
        error => Err(error),
    }
}
