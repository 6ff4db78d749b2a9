//! AlterReplicaLogDirs (key 34), versions 1 to 2.
//!
//! - 2: flexible.
//!
//! The answer says that the moves have begun; DescribeLogDirs shows how far they are. A replica
//! that is not on this broker is REPLICA_NOT_AVAILABLE, as in Kafka; unlike Kafka, the broker does
//! not remember the directory for a replica that arrives later. A move does not resume after a
//! restart.

use std::collections::BTreeMap;

use millrace_host::log_limited;
use millrace_metadata::Refusal;
use millrace_model::{ErrorCode, Operation, PartitionId};
use millrace_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use millrace_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};
use millrace_storage::MoveRefusal;

use super::Context;
use millrace_data_path::api::common::errors::replica_of;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 2);

/// Begins to move replicas to other log directories of this broker.
pub async fn handle(
    context: &Context,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let mut outcomes = Vec::new();
    for ((topic, index), path) in wanted(&request) {
        outcomes.push((topic, index, begin(context, path, topic, index).await));
    }
    respond(outcomes)
}

/// The response to a request that failed as a whole.
pub fn refuse(request: &AlterReplicaLogDirsRequest, why: Refusal) -> AlterReplicaLogDirsResponse {
    respond(wanted(request).into_keys().map(|(topic, index)| (topic, index, Err(why.code))))
}

/// The directory for each replica. As in Kafka, the one named last counts.
fn wanted(request: &AlterReplicaLogDirsRequest) -> BTreeMap<(&str, i32), &str> {
    let mut wanted: BTreeMap<(&str, i32), &str> = BTreeMap::new();
    for directory in &request.dirs {
        for topic in &directory.topics {
            for &index in &topic.partitions {
                wanted.insert((&topic.name, index), &directory.path);
            }
        }
    }
    wanted
}

fn respond<'a>(
    outcomes: impl IntoIterator<Item = (&'a str, i32, Result<(), ErrorCode>)>,
) -> AlterReplicaLogDirsResponse {
    let mut topics: BTreeMap<String, Vec<AlterReplicaLogDirPartitionResult>> = BTreeMap::new();
    for (topic, index, outcome) in outcomes {
        let error = outcome.err().unwrap_or(ErrorCode::None);
        let result = AlterReplicaLogDirPartitionResult::new(index, error.code());
        topics.entry(topic.to_owned()).or_default().push(result);
    }
    let result = |(name, partitions)| AlterReplicaLogDirTopicResult::new(name, partitions);
    let results = topics.into_iter().map(result).collect();
    AlterReplicaLogDirsResponse { results, ..Default::default() }
}

async fn begin(context: &Context, path: &str, topic: &str, index: i32) -> Result<(), ErrorCode> {
    let store = &context.node.broker().store;
    // Kafka compares the paths as text, without resolving them.
    let directories = store.directories();
    let named = directories.iter().find(|state| state.path.as_os_str() == path);
    let path = &named.ok_or(ErrorCode::LogDirNotFound)?.path;
    store.check_directory(path).map_err(code_of)?;
    let image = context.node.image();
    let known = image.topic_named(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let id = PartitionId { topic: known.id, index };
    let replica = replica_of(context, &image, id).await.map_err(|error| match error {
        // Kafka uses this code for older clients.
        ErrorCode::NotLeaderOrFollower => ErrorCode::ReplicaNotAvailable,
        error => error,
    })?;
    // The response has no place for a message.
    let log_refusal = |why: &MoveRefusal| {
        let path = path.display();
        log_limited!(warn, topic, "refused to move {topic}-{index} to {path}: {why}");
    };
    store.move_log(replica.id(), path).inspect_err(log_refusal).map_err(code_of)?;
    let change = format_args!("began to move {topic}-{index} to {}", path.display());
    context.audit_cluster_change(Operation::Alter, change);
    Ok(())
}

fn code_of(refusal: MoveRefusal) -> ErrorCode {
    match refusal {
        MoveRefusal::NoDirectory => ErrorCode::LogDirNotFound,
        MoveRefusal::Cordoned => ErrorCode::InvalidReplicaAssignment,
        MoveRefusal::Offline | MoveRefusal::NoSpace { .. } => ErrorCode::KafkaStorageError,
        MoveRefusal::NoLog => ErrorCode::ReplicaNotAvailable,
    }
}
