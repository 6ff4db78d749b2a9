//! DescribeProducers (key 61), version 0 (KIP-664).
//!
//! Lists the producers that recently wrote to a partition, and where their open transactions begin.
//! A follower answers too, from its own log. Needs Read on the topic.

use millrace_model::{ErrorCode, Offset, Operation, ResourceKind};
use millrace_protocol::messages::describe_producers_request::DescribeProducersRequest;
use millrace_protocol::messages::describe_producers_response::{
    DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};
use millrace_storage::ProducerInfo;

use super::Context;
use crate::api::common::repeats::NamedPartitions;
use millrace_data_path::access::authorize::Granted;
use millrace_data_path::api::common::errors::{code_of_records, find_partition};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Describes the producers of every requested partition.
pub async fn handle(
    context: &Context,
    mut request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let mut named = NamedPartitions::default();
    for topic in &mut request.topics {
        named.keep_new(&topic.name, &mut topic.partition_indexes);
    }
    drop(named);
    let names: Vec<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
    let grants = context.authorize_each(Operation::Read, ResourceKind::Topic, names).await;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            partitions.push(describe(context, grants.get(&topic.name), index).await);
        }
        topics.push(TopicResponse { partitions, name: topic.name, ..Default::default() });
    }
    DescribeProducersResponse { topics, ..Default::default() }
}

async fn describe(
    context: &Context,
    topic: Result<Granted<'_>, ErrorCode>,
    index: i32,
) -> PartitionResponse {
    match producers(context, topic, index).await {
        Ok(producers) => PartitionResponse::new(index, ErrorCode::None.code(), None, producers),
        Err(error) => PartitionResponse::new(index, error.code(), None, Vec::new()),
    }
}

async fn producers(
    context: &Context,
    topic: Result<Granted<'_>, ErrorCode>,
    index: i32,
) -> Result<Vec<ProducerState>, ErrorCode> {
    let producers = find_partition(context, topic?, index)?.producers().await;
    Ok(producers.map_err(code_of_records)?.iter().map(state).collect())
}

fn state(producer: &ProducerInfo) -> ProducerState {
    ProducerState {
        producer_id: producer.id.get(),
        producer_epoch: i32::from(producer.epoch.get()),
        last_sequence: producer.last_sequence.get(),
        last_timestamp: producer.last_timestamp.get(),
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start.map_or(-1, Offset::get),
        ..Default::default()
    }
}
