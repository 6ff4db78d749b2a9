//! Batches of several partitions as one Produce request, and the answer taken apart again.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use millrace_model::{Offset, TopicId};
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;

use super::accumulator::PartitionSlot;
use super::in_flight::SendId;
use super::{Acks, ProducerOptions, ProducerState};
use crate::{ClientError, Connection};

/// A batch in a request.
pub(super) struct SentBatch {
    pub(super) slot: PartitionSlot,
    pub(super) send_id: SendId,
    pub(super) topic: Arc<str>,
    pub(super) topic_id: TopicId,
    pub(super) partition: i32,
    pub(super) bytes: Bytes,
}

/// Hands a request to its connection now, in the order of the calls; the future is the answer.
pub(super) fn submit(
    state: &ProducerState,
    connection: &Connection,
    sent: &[SentBatch],
) -> BoxFuture<'static, Result<Option<ProduceResponse>, ClientError>> {
    let batches =
        sent.iter().map(|sent| (&*sent.topic, sent.topic_id, sent.partition, &*sent.bytes));
    let mut request = request(batches, &state.options);
    let mut max_version = i16::MAX;
    if let Some(transactions) = &state.transactions {
        request.transactional_id = Some(&transactions.id);
        max_version = transactions.max_produce_version();
    }
    let started = if state.options.acks == Acks::None {
        let written = connection.send_without_response(&request);
        written.map(|written| written.map(|written| written.map(|()| None)).boxed())
    } else {
        let limit = state.options.request_timeout;
        let pending = connection.send(&request, max_version);
        pending.map(|pending| pending.receive(limit).map(|answer| answer.map(Some)).boxed())
    };
    started.unwrap_or_else(|error| std::future::ready(Err(error)).boxed())
}

/// The request for these batches, each behind its topic and partition, and at most one of each partition.
pub(super) fn request<'a>(
    batches: impl IntoIterator<Item = (&'a str, TopicId, i32, &'a [u8])>,
    options: &ProducerOptions,
) -> ProduceRequest<'a> {
    let mut topic_data: Vec<TopicProduceData<'a>> = Vec::new();
    for (name, topic_id, index, batch) in batches {
        let data =
            PartitionProduceData { index, records: Some(batch), ..PartitionProduceData::default() };
        match topic_data.iter_mut().find(|topic| topic.name == name) {
            Some(topic) => topic.partition_data.push(data),
            None => topic_data.push(TopicProduceData {
                name,
                topic_id: topic_id.0,
                partition_data: vec![data],
                ..TopicProduceData::default()
            }),
        }
    }
    ProduceRequest {
        acks: match options.acks {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        },
        timeout_ms: i32::try_from(options.request_timeout.as_millis()).unwrap_or(i32::MAX),
        topic_data,
        ..ProduceRequest::default()
    }
}

/// What an answer says of one batch.
pub(super) fn batch_result(
    name: &str,
    topic_id: TopicId,
    index: i32,
    answer: &ProduceResponse,
) -> Result<Offset, ClientError> {
    let topics = answer.responses.iter();
    let mut topics = topics.filter(|topic| {
        *topic.name == *name || topic.name.is_empty() && TopicId(topic.topic_id) == topic_id
    });
    let partition = topics.find_map(|topic| {
        let mut partitions = topic.partition_responses.iter();
        partitions.find(|partition| partition.index == index)
    });
    let partition = partition.ok_or_else(|| {
        ClientError::Codec("an answer to Produce without the partition".to_owned())
    })?;
    ClientError::check(partition.error_code, partition.error_message.clone())?;
    Ok(Offset(partition.base_offset))
}
