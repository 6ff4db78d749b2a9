//! Questions and answers of `proto/transactions.proto`.

use bytes::Bytes;
use millrace_coordinator::txn::Producer;
use millrace_model::{ErrorCode, LeaderEpoch, PartitionId, TopicId, Uuid};
use millrace_rpc::proto::transactions::Partition;
pub(super) use millrace_rpc::proto::transactions::question::Kind;
pub(super) use millrace_rpc::proto::transactions::{Answer, End, Join, Question};

use super::Leadership;

/// A question without its number.
pub(super) fn question(producer: Producer, partitions: &[Leadership], kind: Kind) -> Question {
    let partitions = partitions.iter().map(|(id, epoch)| Partition {
        topic_id: Bytes::copy_from_slice(&id.topic.0.0),
        index: id.index,
        leader_epoch: epoch.get(),
    });
    Question {
        number: 0,
        producer_id: producer.id.get(),
        producer_epoch: producer.epoch.get().into(),
        partitions: partitions.collect(),
        kind: Some(kind),
    }
}

/// The parts of a question; `None` if it is malformed, or of a kind that a newer version has.
pub(super) fn parse(question: Question) -> Option<(Producer, Vec<Leadership>, Kind)> {
    let partitions = question.partitions.iter().map(|partition| {
        let topic = TopicId(Uuid(partition.topic_id[..].try_into().ok()?));
        Some((PartitionId { topic, index: partition.index }, LeaderEpoch(partition.leader_epoch)))
    });
    let producer = Producer::new(question.producer_id, question.producer_epoch.try_into().ok()?);
    Some((producer, partitions.collect::<Option<_>>()?, question.kind?))
}

/// An answer with the error, if any, of each partition.
pub(super) fn answer(errors: impl Iterator<Item = Option<ErrorCode>>) -> Answer {
    let errors = errors.map(|error| i32::from(error.unwrap_or(ErrorCode::None).code()));
    Answer { errors: errors.collect(), ..Answer::default() }
}

/// The result for the partition at this place of the question; BROKER_NOT_AVAILABLE if the answer
/// has none.
pub(super) fn result(answer: &Answer, place: usize) -> Result<(), ErrorCode> {
    let code = answer.errors.get(place).and_then(|code| i16::try_from(*code).ok());
    match code.and_then(ErrorCode::from_code).unwrap_or(ErrorCode::BrokerNotAvailable) {
        ErrorCode::None => Ok(()),
        error => Err(error),
    }
}
