//! ShareAcknowledge (key 79), versions 1 and 2 (KIP-932).
//!
//! - 2: renewal of locks (KIP-1222).
//!
//! A partition is answered when a snapshot that covers its acknowledgements is committed. Needs Read
//! on the group and on each topic.

use millrace_model::{ErrorCode, Offset, PartitionId};
use millrace_protocol::messages::share_acknowledge_request::{
    AcknowledgeTopic, ShareAcknowledgeRequest,
};
use millrace_protocol::messages::share_acknowledge_response::{
    NodeEndpoint, PartitionData, ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};
use millrace_queue::{Acknowledgement, CLOSING_EPOCH, OPENING_EPOCH};

use super::Context;
use millrace_data_path::api::common::share_sessions::{
    Acknowledgements, Leaders, acknowledge, member_of,
};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 2);

/// Applies a member's acknowledgements.
pub async fn handle(
    context: &Context,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let answered = answer(context, request).await;
    answered.unwrap_or_else(|error| ShareAcknowledgeResponse {
        error_code: error.code(),
        ..Default::default()
    })
}

async fn answer(
    context: &Context,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ErrorCode> {
    let (group, member) =
        member_of(context, request.group_id.as_deref(), request.member_id.as_deref()).await?;
    let epoch = request.share_session_epoch;
    if epoch == OPENING_EPOCH {
        return Err(ErrorCode::InvalidShareSessionEpoch);
    }
    let queues = &context.node.broker().coordinators.queues;
    let session = queues.continue_session(group, member, epoch)?;
    let partitions = acknowledgements(request.topics);
    let acknowledged = acknowledge(context, &session, partitions, request.is_renew_ack).await;
    if epoch == CLOSING_EPOCH {
        session.close();
    }
    let results = acknowledged.confirmed().await;
    let image = context.node.image();
    let mut leaders = Leaders::default();
    let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    for (id, result) in results {
        let mut data = PartitionData { partition_index: id.index, ..Default::default() };
        if let Err((error, message)) = result {
            data.error_code = error.code();
            data.error_message = Some(message.to_owned());
        }
        let leader = &mut data.current_leader;
        (leader.leader_id, leader.leader_epoch) = leaders.name(&image, id, data.error_code);
        match responses.last_mut() {
            Some(topic) if topic.topic_id == id.topic.0 => topic.partitions.push(data),
            _ => responses.push(ShareAcknowledgeTopicResponse::new(id.topic.0, vec![data])),
        }
    }
    let endpoints = leaders.endpoints(&image, context.listener());
    let endpoints = endpoints.map(|(node_id, host, port, rack)| NodeEndpoint {
        node_id,
        host,
        port,
        rack,
        ..Default::default()
    });
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: queues.settings_of(group).rules.lock_duration_ms,
        responses,
        node_endpoints: endpoints.collect(),
        ..Default::default()
    })
}

fn acknowledgements(topics: Vec<AcknowledgeTopic>) -> Acknowledgements {
    let mut partitions = Vec::new();
    for topic in topics {
        for partition in topic.partitions {
            let id = PartitionId { topic: topic.topic_id.into(), index: partition.partition_index };
            let batches =
                partition.acknowledgement_batches.into_iter().map(|batch| Acknowledgement {
                    first: Offset(batch.first_offset),
                    last: Offset(batch.last_offset),
                    types: batch.acknowledge_types,
                });
            partitions.push((id, batches.collect()));
        }
    }
    partitions
}
