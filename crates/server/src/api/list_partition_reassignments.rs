//! ListPartitionReassignments (key 46), version 0 (KIP-455).
//!
//! Lists the reassignments in this node's image. If one reassignment was adding a replica and its
//! replacement drops it, the replica is listed as both adding and removing.

use millrace_metadata::{Image, Partition, Refusal};
use millrace_model::PartitionId;
use millrace_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use millrace_protocol::messages::list_partition_reassignments_response::{
    ListPartitionReassignmentsResponse, OngoingPartitionReassignment, OngoingTopicReassignment,
};

use super::{Context, broker_numbers};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Lists the ongoing reassignments of the requested partitions, or of all.
pub async fn handle(
    context: &Context,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let image = context.node.image();
    let topics = match &request.topics {
        None => everywhere(&image),
        Some(topics) => {
            topics.iter().filter_map(|t| in_topic(&image, &t.name, &t.partition_indexes)).collect()
        }
    };
    ListPartitionReassignmentsResponse { error_message: None, topics, ..Default::default() }
}

/// The response to a request that failed as a whole.
pub fn refuse(
    _request: &ListPartitionReassignmentsRequest,
    why: Refusal,
) -> ListPartitionReassignmentsResponse {
    let error_code = why.code.code();
    let error_message = why.message;
    ListPartitionReassignmentsResponse { error_code, error_message, ..Default::default() }
}

fn everywhere(image: &Image) -> Vec<OngoingTopicReassignment> {
    let reassigning: Vec<_> = image.reassigning().collect();
    let topics = reassigning.chunk_by(|(a, _), (b, _)| a.topic == b.topic).filter_map(|of_topic| {
        let name = image.topic(of_topic[0].0.topic)?.name.as_str();
        let partitions = of_topic.iter().map(|(id, partition)| respond(id.index, partition));
        Some(OngoingTopicReassignment::new(name.to_owned(), partitions.collect()))
    });
    topics.collect()
}

fn in_topic(image: &Image, name: &str, indexes: &[i32]) -> Option<OngoingTopicReassignment> {
    let topic = image.topic_named(name)?.id;
    let partitions = indexes.iter().filter_map(|&index| {
        let partition = image.partition(PartitionId { topic, index })?;
        partition.is_reassigning().then(|| respond(index, partition))
    });
    let partitions: Vec<_> = partitions.collect();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment::new(name.to_owned(), partitions))
}

fn respond(index: i32, partition: &Partition) -> OngoingPartitionReassignment {
    OngoingPartitionReassignment {
        partition_index: index,
        replicas: broker_numbers(&partition.replicas),
        adding_replicas: broker_numbers(&partition.adding),
        removing_replicas: broker_numbers(&partition.removing),
        ..Default::default()
    }
}
