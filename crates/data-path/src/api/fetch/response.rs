//! The answer to a Fetch request.

use std::collections::BTreeSet;

use millrace_metadata::Image;
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchResponse, FetchableTopicResponse, NodeEndpoint,
    PartitionData,
};

use crate::api::Context;
use crate::api::common::partition_reader::PartitionStatus;
use crate::node::endpoint;
use crate::node::fetch_sessions::{FetchPartition, TopicRef};

/// Since this version the answer names the current leader.
const FIRST_VERSION_WITH_LEADER: i16 = 16;

/// Makes the answer. Neighbouring partitions of one topic are grouped.
pub fn respond(
    context: &Context,
    session_id: i32,
    results: Vec<(FetchPartition, PartitionData)>,
) -> FetchResponse {
    let image = context.image();
    let mut leaders = BTreeSet::new();
    let mut topics: Vec<(TopicRef, Vec<PartitionData>)> = Vec::new();
    for (requested, mut data) in results {
        if context.api_version >= FIRST_VERSION_WITH_LEADER
            && is_about_leader(data.error_code)
            && let Some(partition) = requested.id(&image).and_then(|id| image.partition(id))
        {
            leaders.extend(partition.leader);
            data.current_leader.leader_id = partition.leader.map_or(-1, BrokerId::get);
            data.current_leader.leader_epoch = partition.leader_epoch.get();
        }
        match topics.last_mut() {
            Some((topic, partitions)) if *topic == requested.topic => partitions.push(data),
            _ => topics.push((requested.topic, vec![data])),
        }
    }
    FetchResponse {
        session_id,
        responses: topics
            .into_iter()
            .map(|(topic, partitions)| topic_response(topic, partitions))
            .collect(),
        node_endpoints: endpoints(&image, &leaders, context.listener()),
        ..Default::default()
    }
}

/// The entry of one partition, without its records.
pub fn partition_data(
    partition_index: i32,
    outcome: Result<PartitionStatus, ErrorCode>,
    read_committed: bool,
) -> PartitionData {
    let status = match outcome {
        Ok(status) => status,
        Err(error) => {
            return PartitionData {
                partition_index,
                error_code: error.code(),
                high_watermark: -1,
                last_stable_offset: -1,
                log_start_offset: -1,
                ..Default::default()
            };
        }
    };
    let aborted = status.aborted.iter().map(|transaction| AbortedTransaction {
        producer_id: transaction.producer.get(),
        first_offset: transaction.first.get(),
        ..Default::default()
    });
    let mut data = PartitionData {
        partition_index,
        high_watermark: status.high_watermark.get(),
        last_stable_offset: status.last_stable.get(),
        log_start_offset: status.log_start.get(),
        aborted_transactions: read_committed.then(|| aborted.collect()),
        preferred_read_replica: status.preferred_replica.map_or(-1, BrokerId::get),
        ..Default::default()
    };
    if let Some((epoch, end)) = status.diverging {
        data.diverging_epoch = EpochEndOffset::new(epoch.get(), end.get());
    }
    data
}

fn topic_response(topic: TopicRef, partitions: Vec<PartitionData>) -> FetchableTopicResponse {
    let mut response = FetchableTopicResponse { partitions, ..Default::default() };
    match topic {
        TopicRef::Name(name) => response.topic = name.as_ref().to_owned(),
        TopicRef::Id(id) => response.topic_id = id.0,
    }
    response
}

fn is_about_leader(error: i16) -> bool {
    error == ErrorCode::NotLeaderOrFollower.code() || error == ErrorCode::FencedLeaderEpoch.code()
}

fn endpoints(image: &Image, leaders: &BTreeSet<BrokerId>, listener: &str) -> Vec<NodeEndpoint> {
    let known = leaders.iter().filter_map(|id| {
        let (broker, at) = endpoint(image, *id, listener)?;
        Some(NodeEndpoint {
            node_id: id.get(),
            host: at.host.clone(),
            port: i32::from(at.port),
            rack: broker.rack.clone(),
            ..Default::default()
        })
    });
    known.collect()
}
