//! The answer to a Produce request.

use std::collections::BTreeSet;

use millrace_metadata::Image;
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, NodeEndpoint, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};

use super::append::{AppendOutcome, PartitionOutcome, TopicOutcome};
use crate::api::Context;
use crate::api::common::errors::PartitionError;
use crate::node::endpoint;

/// Since this version the response names the current leader.
const FIRST_VERSION_WITH_LEADER: i16 = 10;

/// Makes the response from the result of every partition.
pub fn respond(
    context: &Context,
    topics: Vec<TopicOutcome>,
    throttle_time_ms: i32,
) -> ProduceResponse {
    let image = context.image();
    let mut leaders = BTreeSet::new();
    let mut partition = |outcome: PartitionOutcome| {
        let mut response = partition_response(outcome.index, outcome.outcome);
        if context.api_version >= FIRST_VERSION_WITH_LEADER
            && response.error_code == ErrorCode::NotLeaderOrFollower.code()
            && let Some(partition) = outcome.partition.and_then(|id| image.partition(id))
        {
            leaders.extend(partition.leader);
            response.current_leader.leader_id = partition.leader.map_or(-1, BrokerId::get);
            response.current_leader.leader_epoch = partition.leader_epoch.get();
        }
        response
    };
    let responses = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(&mut partition);
        TopicProduceResponse::new(topic.name, topic.id.0, partitions.collect())
    });
    ProduceResponse {
        responses: responses.collect(),
        throttle_time_ms,
        node_endpoints: endpoints(&image, &leaders, context.listener()),
        ..Default::default()
    }
}

fn partition_response(index: i32, outcome: AppendOutcome) -> PartitionProduceResponse {
    let (appended, error) = match outcome {
        AppendOutcome::Refused(refused) => return refused_response(index, refused),
        AppendOutcome::NotDurable(appended, error) => (appended, error),
        AppendOutcome::Appended(appended) => (appended, ErrorCode::None),
        AppendOutcome::AwaitingAcks(appended, ..) => (appended, ErrorCode::RequestTimedOut),
    };
    PartitionProduceResponse {
        index,
        error_code: error.code(),
        base_offset: appended.first.get(),
        log_append_time_ms: appended.append_time.get(),
        log_start_offset: appended.log_start.get(),
        ..Default::default()
    }
}

fn refused_response(index: i32, refused: PartitionError) -> PartitionProduceResponse {
    let records = refused.records.into_iter();
    let record_errors = records.map(|r| BatchIndexAndErrorMessage::new(r.index, Some(r.message)));
    PartitionProduceResponse {
        index,
        error_code: refused.error.code(),
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
        record_errors: record_errors.collect(),
        error_message: refused.message,
        ..Default::default()
    }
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
