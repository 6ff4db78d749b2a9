//! Subscriptions and assignments as consumers of the classic protocol wrap them (Kafka class
//! `ConsumerProtocol`): a version, and the message of that version.

use bytes::Bytes;
use millrace_model::TopicId;
use millrace_protocol::{Decode, Message, Reader, Writer};

use crate::group::Topics;
use crate::wire::consumer_group_heartbeat_request::TopicPartitions;
use crate::wire::consumer_protocol_assignment::TopicPartition;
use crate::wire::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};

/// The partitions that the member owns according to its subscription.
pub(super) fn owned_partitions(
    subscription: &ConsumerProtocolSubscription,
    topics: &dyn Topics,
) -> Vec<TopicPartitions> {
    let owned = subscription.owned_partitions.iter().filter_map(|owned| {
        let topic_id = topics.by_name(&owned.topic)?.id.0;
        Some(TopicPartitions {
            topic_id,
            partitions: owned.partitions.clone(),
            ..Default::default()
        })
    });
    owned.collect()
}

/// An assignment for a member whose subscription is of this version.
pub(super) fn write_assignment(
    partitions: impl IntoIterator<Item = (TopicId, Vec<i32>)>,
    subscription: &Bytes,
    topics: &dyn Topics,
) -> Bytes {
    let assigned = partitions.into_iter().filter_map(|(topic, partitions)| {
        Some(TopicPartition { topic: topics.name_of(topic)?.to_string(), partitions })
    });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: assigned.collect(),
        ..Default::default()
    };
    let (lowest, highest) = ConsumerProtocolAssignment::VERSIONS;
    let version = Reader::new(subscription).i16().unwrap_or(lowest);
    let version = version.clamp(lowest, highest);
    let mut writer = Writer::new();
    writer.i16(version);
    match assignment.encode(&mut writer, version) {
        Ok(()) => writer.into_bytes(),
        // Cannot happen for existing topics; an empty assignment makes the member ask again.
        Err(_) => Bytes::new(),
    }
}

/// Reads a subscription or an assignment; `None` if it is malformed. Later versions begin like the
/// newest known one.
pub(super) fn read<'a, T: Decode<'a>>(bytes: &'a Bytes) -> Option<T> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16().ok()?;
    if version < T::VERSIONS.0 {
        return None;
    }
    T::decode(&mut reader, version.min(T::VERSIONS.1)).ok()
}
