//! FindCoordinator (key 10), versions 0 to 6.
//!
//! - 1: key type, throttle time, message; 3: flexible; 4: several keys in one request (KIP-699);
//! - 5: TRANSACTION_ABORTABLE (KIP-890); 6: share groups (KIP-932).
//!
//! The coordinator of a group is the leader of its partition of `__consumer_offsets`, which is made
//! when the first client asks. Kafka answers COORDINATOR_NOT_AVAILABLE meanwhile; here the answer
//! waits for it.
//!
//! Left out: coordinators of transactions and share groups. There are none yet, so their keys are
//! answered with COORDINATOR_NOT_AVAILABLE, which clients retry.

use millrace_metadata::Image;
use millrace_model::{ErrorCode, PartitionId};
use millrace_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use millrace_protocol::messages::find_coordinator_response::{
    Coordinator, FindCoordinatorResponse,
};

use super::Context;
use super::groups::partition_of;
use super::internal::{self, GROUP_OFFSETS};
use crate::node::endpoint;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 6);

/// Kafka's text for COORDINATOR_NOT_AVAILABLE.
const NOT_AVAILABLE: &str = "The coordinator is not available.";

/// The first version with several keys in a request.
const FIRST_BATCHED_VERSION: i16 = 4;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// Finds the coordinator of each key; INVALID_REQUEST for a kind of key Kafka does not know.
pub async fn handle(context: &Context, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    if request.key_type == GROUP {
        internal::create_missing(context, GROUP_OFFSETS).await;
    }
    let image = context.node.image();
    let is_known =
        matches!((request.key_type, context.api_version), (GROUP | TRANSACTION, _) | (SHARE, 6..));
    let find = |key: String| match request.key_type {
        GROUP if let Some(found) = group_coordinator(context, &image, &key) => {
            Coordinator { key, ..found }
        }
        _ if is_known => refused(key, ErrorCode::CoordinatorNotAvailable, NOT_AVAILABLE),
        _ => refused(key, ErrorCode::InvalidRequest, "Unknown coordinator key type"),
    };
    if context.api_version >= FIRST_BATCHED_VERSION {
        let coordinators = request.coordinator_keys.into_iter().map(find).collect();
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let Coordinator { error_code, error_message, node_id, host, port, .. } = find(request.key);
    FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() }
}

fn group_coordinator(context: &Context, image: &Image, group: &str) -> Option<Coordinator> {
    let topic = image.topic_named(GROUP_OFFSETS)?.id;
    let index = partition_of(context, image, group);
    let leader = image.partition(PartitionId { topic, index })?.leader?;
    let (_, listener) = endpoint(image, leader, context.listener())?;
    let is_reachable = !context.node.unreachable_brokers().contains(&leader);
    let (host, port) = (listener.host.clone(), i32::from(listener.port));
    is_reachable.then(|| Coordinator { node_id: leader.get(), host, port, ..Default::default() })
}

fn refused(key: String, error: ErrorCode, message: &str) -> Coordinator {
    let (error_code, error_message) = (error.code(), Some(message.to_owned()));
    Coordinator { key, node_id: -1, port: -1, error_code, error_message, ..Default::default() }
}
