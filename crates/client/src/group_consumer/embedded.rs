//! The bytes that members of a classic group send to each other through the coordinator (Kafka
//! class `ConsumerProtocol`).

use bytes::Bytes;
use millrace_protocol::messages::consumer_protocol_assignment::{self, ConsumerProtocolAssignment};
use millrace_protocol::messages::consumer_protocol_subscription::{
    self, ConsumerProtocolSubscription,
};
use millrace_protocol::{Decode, EncodeError, Message, Reader, Writer};

use super::assignor::{Assignor, Subscription};
use crate::{ClientError, TopicPartition};

/// A subscription for one assignor. `still_owned` is what the member has not given up.
pub(super) fn encode_subscription(
    assignor: Assignor,
    subscription: &Subscription,
    still_owned: &[TopicPartition],
) -> Result<Bytes, ClientError> {
    let user_data = match assignor {
        Assignor::Range | Assignor::RoundRobin => None,
        Assignor::Sticky => Some(encode_sticky(subscription).map_err(malformed)?),
        Assignor::CooperativeSticky => {
            Some(Bytes::copy_from_slice(&subscription.generation.to_be_bytes()))
        }
    };
    let owned = group_by_topic(still_owned).map(|(topic, partitions)| {
        consumer_protocol_subscription::TopicPartition { topic, partitions }
    });
    encode(&ConsumerProtocolSubscription {
        topics: subscription.topics.iter().cloned().collect(),
        user_data,
        owned_partitions: owned.collect(),
        generation_id: subscription.generation,
        rack_id: None,
    })
}

pub(super) fn decode_subscription(
    assignor: Assignor,
    bytes: &[u8],
) -> Result<Subscription, ClientError> {
    let read: ConsumerProtocolSubscription = decode(bytes)?;
    let sticky = read.user_data.filter(|_| assignor == Assignor::Sticky);
    let (owned, generation) = sticky.and_then(|bytes| decode_sticky(&bytes)).unwrap_or_else(|| {
        let topics = read.owned_partitions.into_iter();
        (
            topics.flat_map(|topic| pairs(topic.topic, topic.partitions)).collect(),
            read.generation_id,
        )
    });
    Ok(Subscription { topics: read.topics.into_iter().collect(), owned, generation })
}

pub(super) fn encode_assignment(partitions: &[TopicPartition]) -> Result<Bytes, ClientError> {
    let topics = group_by_topic(partitions).map(|(topic, partitions)| {
        consumer_protocol_assignment::TopicPartition { topic, partitions }
    });
    encode(&ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None })
}

pub(super) fn decode_assignment(bytes: &[u8]) -> Result<Vec<TopicPartition>, ClientError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let topics = decode::<ConsumerProtocolAssignment>(bytes)?.assigned_partitions.into_iter();
    Ok(topics.flat_map(|topic| pairs(topic.topic, topic.partitions)).collect())
}

/// Sorted partitions as the wire has them: each topic with its numbers.
fn group_by_topic(partitions: &[TopicPartition]) -> impl Iterator<Item = (String, Vec<i32>)> {
    let topics = partitions.chunk_by(|left, right| left.0 == right.0);
    topics.map(|run| (run[0].0.clone(), run.iter().map(|(_, index)| *index).collect()))
}

fn pairs(topic: String, indexes: Vec<i32>) -> impl Iterator<Item = TopicPartition> {
    indexes.into_iter().map(move |index| (topic.clone(), index))
}

/// The user data of Kafka's `StickyAssignor`: the last assignment, then its generation.
fn encode_sticky(subscription: &Subscription) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::new();
    writer.count(Some(group_by_topic(&subscription.owned).count()), false)?;
    for (topic, indexes) in group_by_topic(&subscription.owned) {
        writer.text(Some(&topic), false)?;
        writer.count(Some(indexes.len()), false)?;
        indexes.into_iter().for_each(|index| writer.i32(index));
    }
    writer.i32(subscription.generation);
    Ok(writer.into_bytes())
}

fn decode_sticky(bytes: &[u8]) -> Option<(Vec<TopicPartition>, i32)> {
    let mut reader = Reader::new(bytes);
    let mut owned = Vec::new();
    for _ in 0..reader.i32().ok()? {
        let topic = reader.text(false).ok()??;
        for _ in 0..reader.i32().ok()? {
            owned.push((topic.to_owned(), reader.i32().ok()?));
        }
    }
    Some((owned, reader.i32().unwrap_or(-1)))
}

fn encode<M: Message>(message: &M) -> Result<Bytes, ClientError> {
    let mut writer = Writer::new();
    writer.i16(M::VERSIONS.1);
    message.encode(&mut writer, M::VERSIONS.1).map_err(malformed)?;
    Ok(writer.into_bytes())
}

/// Later versions only add fields at the end.
fn decode<M: for<'a> Decode<'a>>(bytes: &[u8]) -> Result<M, ClientError> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16().map_err(malformed)?;
    M::decode(&mut reader, version.min(M::VERSIONS.1)).map_err(malformed)
}

fn malformed(error: impl std::fmt::Display) -> ClientError {
    ClientError::Codec(format!("a subscription or assignment of the group is malformed: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sticky_assignors_learn_the_last_assignment() {
        let owned = vec![("a".to_owned(), 1), ("a".to_owned(), 3), ("b".to_owned(), 0)];
        let sent = Subscription { topics: ["a".to_owned()].into(), owned, generation: 7 };
        for (assignor, kept) in [(Assignor::Sticky, 0), (Assignor::CooperativeSticky, 3)] {
            let bytes = encode_subscription(assignor, &sent, &sent.owned[..kept]).unwrap();
            assert_eq!(decode_subscription(assignor, &bytes).unwrap(), sent);
            assert!(decode_subscription(assignor, &bytes[..9]).is_err());
        }
    }
}
