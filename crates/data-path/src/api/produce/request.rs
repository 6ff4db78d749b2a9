//! Cuts a Produce request into one buffer for each partition, without copying a batch.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use millrace_host::Reservation;
use millrace_model::{ErrorCode, ProducerEpoch, ProducerId, TopicId};
use millrace_protocol::batch::{BatchHeader, ValidBatch};
use millrace_protocol::messages::produce_request::ProduceRequest;
use millrace_protocol::range_in;
use millrace_storage::{AppendError, LogSettings};

use crate::api::common::errors::PartitionError;
use crate::api::{RequestError, RequestFrame, decode};

/// A Produce request whose batches are buffers of their own.
pub struct ProduceBatches {
    /// The replicas that must acknowledge: -1 for all in-sync replicas, 1 for the leader, 0 for
    /// none.
    pub acks: i16,
    /// How long the client waits for acks=all.
    pub timeout_ms: i32,
    /// `transactional.id` of the producer.
    pub transactional_id: Option<String>,
    /// The producer of the first transactional batch.
    pub transaction: Option<(ProducerId, ProducerEpoch)>,
    /// The topics, in the order of the request.
    pub topics: Vec<TopicBatches>,
}

/// The batches of one topic.
pub struct TopicBatches {
    /// The topic's name, up to version 12.
    pub name: String,
    /// The topic's id, from version 13 on.
    pub id: TopicId,
    /// The right that a transactional request was found to lack.
    pub denied: Option<ErrorCode>,
    /// The partitions, in the order of the request.
    pub partitions: Vec<PartitionBatches>,
}

/// The batches of one partition.
pub struct PartitionBatches {
    /// The index of the partition in its topic.
    pub index: i32,
    /// The bytes of the batches, part of the frame; empty if the client sent none.
    pub batches: BytesMut,
    /// Why the partition is not part of the batch's transaction.
    pub not_joined: Option<ErrorCode>,
    /// The result of checking the batch, if another thread has done that.
    pub checked: Option<Box<CheckedBatch>>,
    /// Whether the records have the schemas that their topic demands.
    pub schemas: SchemaVerdict,
    /// The position of `batches` in the frame.
    range: Range<usize>,
}

/// What the validation of schemas says about a batch.
pub enum SchemaVerdict {
    /// The batch is not checked, and its topic may demand that.
    Open,
    /// The batch has passed, or its topic has no validation.
    Passed,
    /// A record is invalid, or the registry has not answered.
    Refused(Box<PartitionError>),
}

/// A batch that was checked before its append.
pub struct CheckedBatch {
    /// The result holds only while the log has these settings.
    pub settings: Arc<LogSettings>,
    /// The batch as the log will have it, or why it is refused.
    pub result: Result<ValidBatch, AppendError>,
    /// The batch's share of the memory for requests.
    pub _held: Reservation,
}

impl PartitionBatches {
    /// The header of the batch, if that belongs to a transaction.
    pub fn transactional(&self) -> Option<BatchHeader> {
        BatchHeader::parse(&self.batches).ok().filter(BatchHeader::is_transactional)
    }
}

impl ProduceBatches {
    /// Reads the request and takes its frame apart.
    ///
    /// # Errors
    /// If the bytes are not a valid request.
    pub fn split(request: RequestFrame, version: i16) -> Result<ProduceBatches, RequestError> {
        let mut frame = request.frame;
        let decoded: ProduceRequest<'_> = decode(&frame[request.body_at..], version)?;
        let acks = decoded.acks;
        let timeout_ms = decoded.timeout_ms;
        let transactional_id = decoded.transactional_id.map(str::to_owned);
        let topics = decoded.topic_data.iter().map(|topic| {
            let partitions = topic.partition_data.iter().map(|data| {
                let range = data.records.and_then(|part| range_in(&frame, part)).unwrap_or(0..0);
                PartitionBatches {
                    index: data.index,
                    batches: BytesMut::new(),
                    not_joined: None,
                    checked: None,
                    schemas: SchemaVerdict::Open,
                    range,
                }
            });
            let name = topic.name.to_owned();
            let id = TopicId(topic.topic_id);
            TopicBatches { name, id, denied: None, partitions: partitions.collect() }
        });
        let mut topics: Vec<TopicBatches> = topics.collect();
        // The decoded request no longer borrows the frame, so it can be cut, from front to back.
        let mut consumed = 0;
        let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for partition in partitions.filter(|partition| !partition.range.is_empty()) {
            frame.advance(partition.range.start - consumed);
            partition.batches = frame.split_to(partition.range.len());
            consumed = partition.range.end;
        }
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let first = partitions.find_map(PartitionBatches::transactional);
        let transaction = first.map(|header| (header.producer_id, header.producer_epoch));
        Ok(ProduceBatches { acks, timeout_ms, transactional_id, transaction, topics })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_protocol::Message;
    use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

    #[test]
    fn every_partition_gets_its_own_bytes() {
        let bytes: Vec<Vec<u8>> = vec![vec![1; 700], vec![], vec![3; 5], vec![4; 3000]];
        let partition = |index: usize| PartitionProduceData {
            index: index as i32,
            records: Some(&bytes[index]),
            ..Default::default()
        };
        let topic = |name, partitions: &[usize]| TopicProduceData {
            name,
            partition_data: partitions.iter().map(|index| partition(*index)).collect(),
            ..Default::default()
        };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 77,
            topic_data: vec![topic("a", &[0, 1]), topic("b", &[2, 3])],
            ..Default::default()
        };
        for version in [3, 9, 12] {
            let mut frame = BytesMut::from(&b"header"[..]);
            frame.extend_from_slice(&request.to_bytes(version).unwrap());
            let request = RequestFrame { frame, body_at: 6, correlation_id: 0 };
            let cut = ProduceBatches::split(request, version).unwrap();
            assert_eq!((cut.acks, cut.timeout_ms), (-1, 77));
            let all = cut.topics.iter().flat_map(|topic| &topic.partitions);
            for (place, partition) in all.enumerate() {
                assert_eq!(partition.index, place as i32);
                assert_eq!(partition.batches, bytes[place][..]);
            }
        }
    }
}
