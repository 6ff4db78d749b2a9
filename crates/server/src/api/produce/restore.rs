//! Appends the batches of `millrace restore` at the offsets that they state; the rules are in
//! [`millrace_protocol::batch::restored`]. Followers get them like any other batches.
//!
//! Needs Alter on the cluster and Write on the topic. If the log does not end where the batches
//! begin, the answer is OFFSET_OUT_OF_RANGE. So a request that is sent twice appends once.

use bytes::BytesMut;
use millrace_metadata::Topic;
use millrace_model::{ErrorCode, Offset, Operation, PartitionId};
use millrace_protocol::batch::restored::RestoredBatches;

use super::append::{AppendOutcome, PartitionOutcome, TopicOutcome, writable_topic};
use super::request::{PartitionBatches, ProduceBatches};
use crate::api::Context;
use crate::api::common::errors::{PartitionError, append_error, replica_of};
use crate::api::common::internal::is_internal;

/// Appends all restored batches, in the order of the request.
pub async fn append_all(context: &Context, produce: ProduceBatches) -> Vec<TopicOutcome> {
    let granted = context.authorize_cluster(Operation::Alter).await;
    let image = context.node.image();
    let mut topics = Vec::new();
    for sent in produce.topics {
        let topic = granted.and_then(|_| writable_topic(context, &image, &sent));
        let mut partitions = Vec::new();
        for PartitionBatches { index, batches, .. } in sent.partitions {
            let appended = append(context, topic, index, batches).await;
            partitions.push(PartitionOutcome {
                index,
                partition: topic.ok().map(|topic| PartitionId { topic: topic.id, index }),
                outcome: appended.unwrap_or_else(AppendOutcome::Refused),
            });
        }
        topics.push(TopicOutcome { name: sent.name, id: sent.id, partitions });
    }
    topics
}

async fn append(
    context: &Context,
    topic: Result<&Topic, ErrorCode>,
    index: i32,
    batches: BytesMut,
) -> Result<AppendOutcome, PartitionError> {
    let node = &context.node;
    let topic = topic?;
    let size = batches.len();
    let name = topic.name.as_str();
    if is_internal(name) {
        let message = format!("Cannot restore internal topic {name}");
        return Err(PartitionError::with(ErrorCode::InvalidTopicException, message));
    }
    // A follower without transactions would show aborted records.
    millrace_coordinator_runtime::transactions::check_brokers(&node.image())
        .map_err(|(code, why)| PartitionError::with(code, why))?;
    let replica =
        replica_of(context, &node.image(), PartitionId { topic: topic.id, index }).await?;
    let batches = node.host.tasks.blocking(move || RestoredBatches::validate(batches)).await?;
    if node.image().is_registry(name) {
        let message = format!("Cannot restore into {name}, which holds the schema registry");
        return Err(PartitionError::with(ErrorCode::InvalidTopicException, message));
    }
    let records = batches.record_count();
    let (appended, epoch) =
        replica.append_restored(batches).map_err(|failure| append_error(failure, name, index))?;
    node.metrics.batches_appended(replica.traffic(), size, records);
    if appended.first == Offset::ZERO {
        context.audit_cluster_change(Operation::Alter, format!("began to restore {name}-{index}"));
    }
    Ok(AppendOutcome::AwaitingAcks(appended, replica, epoch, None))
}
