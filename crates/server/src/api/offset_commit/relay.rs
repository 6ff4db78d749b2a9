//! Passes a member's commit on to its group's coordinator, after that has moved.
//!
//! KafkaJS and kafka-go do not send a refused commit to the new coordinator. They join again, and read
//! all that they have not committed a second time. A former coordinator of Kafka is down for many
//! seconds, which hides much of that. Millrace's is back at once, and would refuse more commits.
//!
//! A relayed commit names its generation, so it cannot take effect after the member has joined again.
//! The member's next heartbeat is refused as on Kafka, and sends it to the new coordinator.

use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_coordinator::group::{CallVariant, ClientInfo, GroupRequest, Request};
use millrace_coordinator_runtime::{CoordinatorKind, Groups};
use millrace_model::limits::COMMIT_RELAY_WAIT;
use millrace_model::{BrokerId, ErrorCode, Uuid};
use millrace_protocol::messages::offset_commit_request::OffsetCommitRequest;
use millrace_protocol::messages::offset_commit_response::OffsetCommitResponse;
use millrace_rpc::proto::commits::commits_server::SERVICE_NAME;
use millrace_rpc::proto::commits::{RelayReply, RelayRequest};
use millrace_rpc::tonic::Status;
use millrace_rpc::{ChannelPurpose, Routes, UnaryService};
use tokio::time::{sleep, timeout};

use super::VERSIONS;
use crate::api::common::groups::ask;
use crate::api::{Context, RequestError, decode, encode};
use millrace_data_path::node::Node;

/// The clients that speak later versions look for the coordinator, and commit again.
const LAST_RELAYED_VERSION: i16 = 5;

/// The pause between two attempts while the coordinator moves.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone)]
struct Service(Weak<Node>);

/// Whether this is the commit of an old client, which is passed on if the coordinator has moved.
pub(super) fn applies_to(request: &OffsetCommitRequest, version: i16) -> bool {
    version <= LAST_RELAYED_VERSION && request.generation_id_or_member_epoch >= 0
}

/// Commits at this broker. If that is not the coordinator, the commit is passed on.
pub(super) async fn commit(
    context: &Context,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let version = context.api_version;
    let response = ask(context, request.clone()).await;
    if !has_error(&response, ErrorCode::NotCoordinator) {
        return response;
    }
    let relayed = Box::pin(follow_coordinator(&context.node, &request, version));
    timeout(COMMIT_RELAY_WAIT, relayed).await.ok().flatten().unwrap_or(response)
}

/// The gRPC service that other brokers call.
pub(crate) fn routes(node: &Arc<Node>) -> Routes {
    millrace_rpc::unary_routes(Service(Arc::downgrade(node)))
}

/// Repeats the commit until a coordinator has judged it. `None` if the coordinator cannot be asked.
async fn follow_coordinator(
    node: &Node,
    request: &OffsetCommitRequest,
    version: i16,
) -> Option<OffsetCommitResponse> {
    loop {
        let image = node.image();
        let coordinator =
            image.partition(Groups::partition_of(&image, &request.group_id)?)?.leader?;
        let response = if coordinator == node.id {
            commit_here(node, request.clone(), version).await
        } else {
            commit_at(node, coordinator, request, version).await?
        };
        let moving = [ErrorCode::NotCoordinator, ErrorCode::CoordinatorLoadInProgress];
        if !moving.into_iter().any(|error| has_error(&response, error)) {
            return Some(response);
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn has_error(response: &OffsetCommitResponse, error: ErrorCode) -> bool {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.error_code == error.code())
}

async fn commit_at(
    node: &Node,
    coordinator: BrokerId,
    request: &OffsetCommitRequest,
    version: i16,
) -> Option<OffsetCommitResponse> {
    let message = RelayRequest {
        version: version.into(),
        body: encode(request, version).ok()?,
        topic_ids: request.topics.iter().map(|topic| topic.topic_id.0.to_vec().into()).collect(),
    };
    let channel = node.broker().channels.channel(coordinator, ChannelPurpose::Transactions);
    let reply = channel.ask::<Service>(&message).await.ok()?;
    let mut response: OffsetCommitResponse = decode(&reply.body, version).ok()?;
    // This version has no ids, and the caller matches topics by name and id.
    for topic in &mut response.topics {
        topic.topic_id = request.topics.iter().find(|asked| asked.name == topic.name)?.topic_id;
    }
    Some(response)
}

async fn commit_here(
    node: &Node,
    request: OffsetCommitRequest,
    version: i16,
) -> OffsetCommitResponse {
    let Some(partition) = Groups::partition_of(&node.image(), &request.group_id) else {
        return request.refuse(ErrorCode::NotCoordinator);
    };
    node.metrics.commit_received(&request.group_id, node.host.clock.now());
    let refused = request.for_refusal();
    let client = ClientInfo { version, ..ClientInfo::default() };
    let groups = &node.broker().coordinators.groups;
    match groups.call(partition.index, Request { client, call: request.into() }).await {
        Ok(response) => OffsetCommitRequest::from_response(response)
            .expect("a shard answers each request with its own response"),
        Err(error) => refused.refuse(OffsetCommitRequest::append_error(error)),
    }
}

/// The commit of a message, and its version.
fn read(message: &RelayRequest) -> Option<(OffsetCommitRequest, i16)> {
    let version = i16::try_from(message.version).ok()?;
    if !(VERSIONS.0..=LAST_RELAYED_VERSION).contains(&version) {
        return None;
    }
    let mut request: OffsetCommitRequest = decode(&message.body, version).ok()?;
    let mut ids = message.topic_ids.iter();
    for topic in &mut request.topics {
        topic.topic_id = Uuid(ids.next()?.as_ref().try_into().ok()?);
    }
    Some((request, version))
}

impl UnaryService for Service {
    const SERVICE: &'static str = SERVICE_NAME;
    const METHOD: &'static str = "Relay";
    const REQUEST_TIMEOUT: Duration = COMMIT_RELAY_WAIT;
    type Request = RelayRequest;
    type Answer = RelayReply;

    async fn answer(self, message: RelayRequest) -> Result<RelayReply, Status> {
        let commit = read(&message);
        let (request, version) = commit.ok_or_else(|| Status::invalid_argument("not a commit"))?;
        let node = self.0.upgrade().ok_or_else(|| Status::unavailable("the broker has stopped"))?;
        let response = commit_here(&node, request, version).await;
        let unwritable = |error: RequestError| Status::internal(error.to_string());
        Ok(RelayReply { body: encode(&response, version).map_err(unwritable)? })
    }
}
