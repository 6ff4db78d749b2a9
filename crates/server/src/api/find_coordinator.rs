//! FindCoordinator (key 10), versions 0 to 6.
//!
//! - 1: key type, throttle time, message; 3: flexible; 4: several keys in one request (KIP-699);
//! - 5: TRANSACTION_ABORTABLE (KIP-890); 6: share groups (KIP-932).
//!
//! The coordinator of a group or transactional id is the leader of its partition of an internal
//! topic, which is made when the first client asks. Kafka answers COORDINATOR_NOT_AVAILABLE
//! meanwhile; here the answer waits for it.
//!
//! The key of a share partition is `group:topic id:partition`. Its group alone chooses the coordinator.

use millrace_coordinator_runtime::{CoordinatorKind, Groups, ShareStates, TransactionalIds};
use millrace_metadata::Image;
use millrace_model::{ErrorCode, Operation, ResourceKind, Uuid};
use millrace_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use millrace_protocol::messages::find_coordinator_response::{
    Coordinator, FindCoordinatorResponse,
};

use super::Context;
use millrace_data_path::api::common::internal;
use millrace_data_path::api::common::share_sessions;
use millrace_data_path::node::endpoint;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 6);

/// Kafka's text for COORDINATOR_NOT_AVAILABLE.
const NOT_AVAILABLE: Option<&str> = Some("The coordinator is not available.");

/// The first version with several keys in a request.
const FIRST_BATCHED_VERSION: i16 = 4;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// Finds the coordinator of each key; INVALID_REQUEST for a kind of key Kafka does not know.
pub async fn handle(context: &Context, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    let is_batched = context.api_version >= FIRST_BATCHED_VERSION;
    let keys = if is_batched { request.coordinator_keys } else { vec![request.key] };
    let refuse_all = |error, why| keys.iter().map(|key| refused(key, error, why)).collect();
    let mut coordinators = match (request.key_type, context.api_version) {
        (GROUP, _) => find::<Groups>(context, ResourceKind::Group, &keys).await,
        (TRANSACTION, _) => {
            find::<TransactionalIds>(context, ResourceKind::TransactionalId, &keys).await
        }
        (SHARE, 6..) => match context.authorize_cluster(Operation::ClusterAction).await {
            Ok(_) => find_share_coordinators(context, &keys).await,
            Err(error) => refuse_all(error, None),
        },
        _ => refuse_all(ErrorCode::InvalidRequest, Some("Unknown coordinator key type")),
    };
    if is_batched {
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let Coordinator { error_code, error_message, node_id, host, port, .. } = coordinators.remove(0);
    // Kafka sends the text of the error code here, also for success.
    let error_message = if error_code == 0 { Some("NONE".to_owned()) } else { error_message };
    FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() }
}

/// The coordinators of keys of one kind. A missing topic is created.
async fn find<K: CoordinatorKind>(
    context: &Context,
    kind: ResourceKind,
    keys: &[String],
) -> Vec<Coordinator> {
    let names = keys.iter().map(String::as_str);
    let grants = context.authorize_each(Operation::Describe, kind, names).await;
    let image = context.node.image();
    if image.topic_named(K::TOPIC).is_none() && keys.iter().any(|key| grants.allows(key)) {
        internal::create_missing::<K>(context).await;
    }
    let image = context.node.image();
    let found = keys.iter().map(|key| match grants.get(key) {
        Err(error) => refused(key, error, None),
        Ok(_) => coordinator::<K>(context, &image, key)
            .unwrap_or_else(|| refused(key, ErrorCode::CoordinatorNotAvailable, NOT_AVAILABLE)),
    });
    found.collect()
}

async fn find_share_coordinators(context: &Context, keys: &[String]) -> Vec<Coordinator> {
    if share_sessions::check_enabled(context).is_ok()
        && keys.iter().any(|key| group_of(key).is_some())
    {
        internal::create_missing::<ShareStates>(context).await;
    }
    let image = context.node.image();
    let found = keys.iter().map(|key| {
        match group_of(key).map(|group| coordinator::<ShareStates>(context, &image, group)) {
            Some(Some(found)) => Coordinator { key: key.clone(), ..found },
            Some(None) => refused(key, ErrorCode::CoordinatorNotAvailable, NOT_AVAILABLE),
            None => refused(key, ErrorCode::InvalidRequest, None),
        }
    });
    found.collect()
}

/// The group in the key of a share partition; `None` if the key is malformed.
fn group_of(key: &str) -> Option<&str> {
    let (rest, partition) = key.rsplit_once(':')?;
    let (group, topic) = rest.rsplit_once(':')?;
    let is_valid = partition.parse::<i32>().is_ok() && topic.parse::<Uuid>().is_ok();
    (is_valid && !group.trim().is_empty()).then_some(group)
}

fn coordinator<K: CoordinatorKind>(
    context: &Context,
    image: &Image,
    key: &str,
) -> Option<Coordinator> {
    let leader = image.partition(K::partition_of(image, key)?)?.leader?;
    let (_, listener) = endpoint(image, leader, context.listener())?;
    let key = key.to_owned();
    let host = listener.host.clone();
    let port = i32::from(listener.port);
    Some(Coordinator { key, node_id: leader.get(), host, port, ..Default::default() })
}

fn refused(key: &str, error: ErrorCode, message: Option<&str>) -> Coordinator {
    let key = key.to_owned();
    let error_code = error.code();
    let error_message = message.map(Into::into);
    Coordinator { key, node_id: -1, port: -1, error_code, error_message, ..Default::default() }
}
