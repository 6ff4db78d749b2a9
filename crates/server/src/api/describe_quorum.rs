//! DescribeQuorum (key 55), versions 0 to 2 (KIP-595).
//!
//! - 1: when each replica last fetched and had caught up (KIP-836); 2: directory ids and where the
//!   voters listen (KIP-853).
//!
//! Every node responds with the view of the quorum's leader. The topic is
//! `__cluster_metadata`, its only partition 0.
//!
//! Without a leader the answer is NOT_LEADER_OR_FOLLOWER. Unlike Kafka's it says why, and lists the voters
//! that run without metadata, with the log end offset 0.

use std::collections::BTreeSet;

use millrace_metadata::Refusal;
use millrace_model::{BrokerId, ErrorCode, Uuid};
use millrace_protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use millrace_protocol::messages::describe_quorum_response::{
    DescribeQuorumResponse, Listener, Node, PartitionData, ReplicaState, TopicData,
};
use millrace_quorum::{Outage, QuorumDescription, ReplicaProgress};

use super::Context;
use millrace_data_path::api::common::internal::CLUSTER_METADATA;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 2);

/// Describes the metadata quorum.
pub async fn handle(context: &Context, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    if !asks_for_metadata(&request) {
        return unknown(&request);
    }
    let quorum = &context.node.quorum;
    let described = if quorum.has_controller() {
        let described = quorum.describe().await;
        described.inspect_err(|error| tracing::debug!(%error, "cannot describe the quorum")).ok()
    } else {
        None
    };
    let (partition, nodes) = match described {
        Some(description) if context.api_version < 2 => {
            (partition(&description, false), Vec::new())
        }
        Some(description) => (partition(&description, true), nodes(context, &description)),
        None => (without_leader(&quorum.outage().await), Vec::new()),
    };
    let topics = vec![TopicData::new(CLUSTER_METADATA.to_owned(), vec![partition])];
    DescribeQuorumResponse { topics, nodes, ..Default::default() }
}

/// The response to a request that failed as a whole.
pub fn refuse(_request: &DescribeQuorumRequest, why: Refusal) -> DescribeQuorumResponse {
    let error_code = why.code.code();
    let error_message = why.message;
    DescribeQuorumResponse { error_code, error_message, ..Default::default() }
}

fn asks_for_metadata(request: &DescribeQuorumRequest) -> bool {
    let [topic] = request.topics.as_slice() else {
        return false;
    };
    topic.topic_name == CLUSTER_METADATA
        && matches!(topic.partitions.as_slice(), [only] if only.partition_index == 0)
}

fn unknown(request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| PartitionData {
            partition_index: partition.partition_index,
            error_code: ErrorCode::UnknownTopicOrPartition.code(),
            ..Default::default()
        });
        TopicData::new(topic.topic_name.clone(), partitions.collect())
    });
    DescribeQuorumResponse { topics: topics.collect(), ..Default::default() }
}

fn without_leader(outage: &Outage) -> PartitionData {
    let voter = |id: &BrokerId| ReplicaState {
        replica_id: id.get(),
        log_end_offset: if outage.without_metadata.contains(id) { 0 } else { -1 },
        ..Default::default()
    };
    let voters = &(&outage.sound | &outage.silent) | &outage.without_metadata;
    PartitionData {
        error_code: ErrorCode::NotLeaderOrFollower.code(),
        error_message: Some(outage.to_string()),
        current_voters: voters.iter().map(voter).collect(),
        ..Default::default()
    }
}

/// Describes the metadata partition. Versions before 2 have no field for directory ids.
fn partition(description: &QuorumDescription, with_directories: bool) -> PartitionData {
    let select = |voters: bool| {
        let selected = description.replicas.iter().filter(|replica| replica.voter == voters);
        selected.map(|replica| state(replica, with_directories)).collect()
    };
    PartitionData {
        leader_id: description.leader.get(),
        leader_epoch: description.epoch,
        high_watermark: description.high_watermark,
        current_voters: select(true),
        observers: select(false),
        ..Default::default()
    }
}

fn state(replica: &ReplicaProgress, with_directory: bool) -> ReplicaState {
    ReplicaState {
        replica_id: replica.id.get(),
        replica_directory_id: if with_directory { replica.directory.0 } else { Uuid::ZERO },
        log_end_offset: replica.log_end,
        last_fetch_timestamp: replica.last_fetch.get(),
        last_caught_up_timestamp: replica.last_caught_up.get(),
        ..Default::default()
    }
}

/// The listeners of the voters. A voter without a registration, and a controller that only observes,
/// are listed with their quorum address.
fn nodes(context: &Context, description: &QuorumDescription) -> Vec<Node> {
    let config = context.node.config();
    let image = context.node.image();
    let listener = |name, host, port| Listener { name, host, port, ..Default::default() };
    let mut listed = BTreeSet::new();
    let controllers = description.replicas.iter().filter(|replica| {
        (replica.voter || image.controller(replica.id).is_some()) && listed.insert(replica.id)
    });
    let nodes = controllers.map(|replica| {
        let registered = image.controller(replica.id).filter(|_| replica.voter);
        let known = registered.into_iter().flat_map(|node| node.listeners.clone());
        let mut listeners: Vec<_> = known.map(|at| listener(at.name, at.host, at.port)).collect();
        if listeners.is_empty() {
            let name = config.controller_listener().to_owned();
            listeners.push(listener(name, replica.place.host.clone(), replica.place.port));
        }
        Node::new(replica.id.get(), listeners)
    });
    nodes.collect()
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::describe_quorum_request as request;

    use super::*;

    fn request(topics: &[(&str, &[i32])]) -> DescribeQuorumRequest {
        let topic = |(name, partitions): &(&str, &[i32])| request::TopicData {
            topic_name: (*name).to_owned(),
            partitions: partitions
                .iter()
                .map(|index| request::PartitionData {
                    partition_index: *index,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        DescribeQuorumRequest { topics: topics.iter().map(topic).collect(), ..Default::default() }
    }

    #[test]
    fn only_the_one_partition_of_the_metadata_is_known() {
        assert!(asks_for_metadata(&request(&[("__cluster_metadata", &[0])])));
        for other in [
            request(&[]),
            request(&[("__cluster_metadata", &[1])]),
            request(&[("__cluster_metadata", &[0, 1])]),
            request(&[("t", &[0])]),
            request(&[("__cluster_metadata", &[0]), ("t", &[0])]),
        ] {
            assert!(!asks_for_metadata(&other), "{other:?}");
        }
        let answer = unknown(&request(&[("t", &[4])]));
        assert_eq!(answer.topics[0].partitions[0].partition_index, 4);
        assert_eq!(answer.topics[0].partitions[0].error_code, 3);
    }
}
