//! The encoding of the records about erasures.

use std::sync::Arc;

use millrace_model::{
    BrokerId, ErasedKeys, ErasureEnd, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId,
    TopicName,
};
use prost::Message;

use super::Decoded;
use super::convert::uuid;
use crate::erasure::{ErasedTopic, ErasedUpTo, Erasure, ErasureRecord, ErasureReport};

/// An order. The other records use those of its fields that they need.
#[derive(Clone, PartialEq, Message)]
struct Order {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(string, tag = "2")]
    principal: String,
    #[prost(int64, tag = "3")]
    ordered_at: i64,
    #[prost(int64, optional, tag = "4")]
    completed_at: Option<i64>,
    #[prost(message, repeated, tag = "5")]
    topics: Vec<Topic>,
    #[prost(uint32, tag = "6")]
    keys: u32,
    #[prost(uint64, tag = "7")]
    records: u64,
    #[prost(int32, repeated, tag = "8")]
    brokers: Vec<i32>,
    #[prost(message, repeated, tag = "9")]
    tiers: Vec<Partition>,
    #[prost(bool, tag = "10")]
    is_cancelled: bool,
    /// Absent in an order without a number.
    #[prost(uint32, tag = "11")]
    number: u32,
    /// For a topic: the partitions that the order with `number` has covered.
    #[prost(int32, tag = "12")]
    partitions: i32,
}

#[derive(Clone, PartialEq, Message)]
struct Topic {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(string, tag = "2")]
    name: String,
    /// 16 bytes each, big-endian.
    #[prost(bytes = "vec", tag = "3")]
    digests: Vec<u8>,
    #[prost(fixed64, repeated, tag = "4")]
    fingerprints: Vec<u64>,
    #[prost(int32, repeated, tag = "5")]
    end_epochs: Vec<i32>,
    #[prost(int64, repeated, tag = "6")]
    end_offsets: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct Partition {
    #[prost(bytes = "vec", tag = "1")]
    topic: Vec<u8>,
    #[prost(int32, tag = "2")]
    index: i32,
}

pub(super) fn payload_of(record: &ErasureRecord) -> Vec<u8> {
    let partition = |id: &PartitionId| Partition { topic: id.topic.0.0.to_vec(), index: id.index };
    let message = match record {
        ErasureRecord::Order(order) => Order {
            id: order.id.0.to_vec(),
            number: order.number,
            partitions: 0,
            principal: order.principal.clone(),
            ordered_at: order.ordered_at.get(),
            completed_at: order.completed_at.map(Timestamp::get),
            is_cancelled: order.is_cancelled,
            topics: order.topics.iter().map(topic_message).collect(),
            keys: order.keys,
            records: order.records,
            brokers: order.brokers.iter().map(|id| id.get()).collect(),
            tiers: order.tiers.iter().map(partition).collect(),
        },
        ErasureRecord::Report(report) => Order {
            id: report.id.0.to_vec(),
            records: report.records,
            brokers: report.broker.iter().map(|id| id.get()).collect(),
            tiers: report.tiers.iter().map(partition).collect(),
            ..Order::default()
        },
        ErasureRecord::Forgotten(id) | ErasureRecord::Topic(TopicId(id)) => {
            Order { id: id.0.to_vec(), ..Order::default() }
        }
        ErasureRecord::Fulfilled(topic, ErasedUpTo { number, partitions }) => Order {
            id: topic.0.0.to_vec(),
            number: *number,
            partitions: *partitions,
            ..Order::default()
        },
    };
    message.encode_to_vec()
}

pub(super) fn record_of(number: u32, payload: &[u8]) -> Decoded<ErasureRecord> {
    let message = Order::decode(payload)?;
    let id = uuid(&message.id)?;
    let records = message.records;
    let mut brokers = message.brokers.iter().copied().map(BrokerId);
    let tiers = message.tiers.iter().map(|partition| {
        Ok(PartitionId { topic: TopicId(uuid(&partition.topic)?), index: partition.index })
    });
    let tiers = tiers.collect::<Decoded<Vec<_>>>()?;
    Ok(match number {
        32 => ErasureRecord::Order(Arc::new(Erasure {
            id,
            number: message.number,
            principal: message.principal.clone(),
            ordered_at: Timestamp(message.ordered_at),
            completed_at: message.completed_at.map(Timestamp),
            is_cancelled: message.is_cancelled,
            topics: message.topics.iter().map(decode_topic).collect::<Decoded<_>>()?,
            keys: message.keys,
            records,
            brokers: brokers.collect(),
            tiers: tiers.into_iter().collect(),
        })),
        33 => ErasureRecord::Report(ErasureReport { id, broker: brokers.next(), tiers, records }),
        34 => ErasureRecord::Forgotten(id),
        _ if message.number == 0 => ErasureRecord::Topic(TopicId(id)),
        _ => {
            let covered = ErasedUpTo { number: message.number, partitions: message.partitions };
            ErasureRecord::Fulfilled(TopicId(id), covered)
        }
    })
}

fn topic_message(topic: &ErasedTopic) -> Topic {
    Topic {
        id: topic.id.0.0.to_vec(),
        name: topic.name.as_str().to_owned(),
        digests: topic.keys.digests.iter().flat_map(|digest| digest.to_be_bytes()).collect(),
        fingerprints: topic.keys.fingerprints.to_vec(),
        end_epochs: topic.ends.iter().map(|end| end.epoch.get()).collect(),
        end_offsets: topic.ends.iter().map(|end| end.offset.get()).collect(),
    }
}

fn decode_topic(topic: &Topic) -> Decoded<ErasedTopic> {
    let (digests, rest) = topic.digests.as_chunks();
    if !rest.is_empty() || topic.end_epochs.len() != topic.end_offsets.len() {
        return Err("its hashes or its ends are not whole".into());
    }
    let end = |(epoch, offset): (&i32, &i64)| ErasureEnd {
        epoch: LeaderEpoch(*epoch),
        offset: Offset(*offset),
    };
    Ok(ErasedTopic {
        id: TopicId(uuid(&topic.id)?),
        name: TopicName::new(&topic.name)?,
        keys: ErasedKeys {
            digests: digests.iter().copied().map(u128::from_be_bytes).collect(),
            fingerprints: topic.fingerprints.as_slice().into(),
        },
        ends: topic.end_epochs.iter().zip(&topic.end_offsets).map(end).collect(),
    })
}
