//! Appends the batches of `millrace restore` and `millrace mirror` at the offsets that they state; see
//! [`millrace_protocol::batch::restored`]. Followers get them like any other batches.
//!
//! Needs Alter on the cluster and Write on the topic. If the log does not end where the batches
//! begin, the answer is OFFSET_OUT_OF_RANGE. So a request that is sent twice appends once.

use std::sync::Arc;

use millrace_metadata::Topic;
use millrace_model::{ErrorCode, Offset, Operation, PartitionId, Planted, ResourceKind};
use millrace_protocol::batch::restored::{ACKS, MIRROR_ACKS, RestoredBatches};
use millrace_replication::Replica;

use super::append::{AppendOutcome, PartitionOutcome, TopicOutcome, writable_topic};
use super::request::{PartitionBatches, ProduceBatches};
use crate::access::authorize::CLUSTER;
use crate::api::Context;
use crate::api::common::errors::{PartitionError, append_error, replica_of};
use crate::api::common::internal::is_internal;
use crate::api::common::mirrors;

/// The batches of one partition after their check.
struct Checked {
    replica: Arc<Replica>,
    size: usize,
    batches: RestoredBatches,
}

/// Whether a request with this `acks` has restored batches.
pub fn is_meant(acks: i16) -> bool {
    acks == ACKS || acks == MIRROR_ACKS
}

/// Whether a request has restored batches from a client that may send them. They are history and
/// not live traffic, so no client quota slows them down.
pub fn is_exempt_from_quotas(context: &Context, acks: i16) -> bool {
    is_meant(acks) && !context.lacks(Operation::Alter, ResourceKind::Cluster, CLUSTER)
}

/// Appends all restored batches, in the order of the request. One blocking call checks them all.
pub async fn append_all(context: &Context, mut produce: ProduceBatches) -> Vec<TopicOutcome> {
    let granted = context.authorize_cluster(Operation::Alter).await;
    let image = context.node.image();
    let mut found = Vec::new();
    let mut unchecked = Vec::new();
    for sent in &mut produce.topics {
        let topic = granted.and_then(|_| writable_topic(context, &image, sent));
        for partition in &mut sent.partitions {
            let replica = find_replica(context, topic, partition.index).await;
            unchecked.push((replica, std::mem::take(&mut partition.batches)));
        }
        found.push(topic);
    }
    let checking = context.node.host.tasks.blocking(move || {
        Vec::from_iter(unchecked.into_iter().map(|(replica, bytes)| -> Result<_, PartitionError> {
            Ok(Checked {
                replica: replica?,
                size: bytes.len(),
                batches: RestoredBatches::validate(bytes)?,
            })
        }))
    });
    let mut checked = checking.await.into_iter();
    let mut topics = Vec::new();
    for (sent, topic) in produce.topics.into_iter().zip(found) {
        let mut partitions = Vec::new();
        for (PartitionBatches { index, .. }, checked) in
            sent.partitions.into_iter().zip(&mut checked)
        {
            let appended =
                checked.and_then(|checked| append(context, topic?, produce.acks, checked));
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

async fn find_replica(
    context: &Context,
    topic: Result<&Topic, ErrorCode>,
    index: i32,
) -> Result<Arc<Replica>, PartitionError> {
    let image = context.node.image();
    let topic = topic?;
    let name = topic.name.as_str();
    if is_internal(name) {
        let message = format!("Cannot restore internal topic {name}");
        return Err(PartitionError::with(ErrorCode::InvalidTopicException, message));
    }
    Ok(replica_of(context, &image, PartitionId { topic: topic.id, index }).await?)
}

fn append(
    context: &Context,
    topic: &Topic,
    acks: i16,
    checked: Checked,
) -> Result<AppendOutcome, PartitionError> {
    let Checked { replica, size, batches } = checked;
    let name = topic.name.as_str();
    let index = replica.id().index;
    check_writer(context, topic, acks)?;
    if context.node.image().is_registry(name) {
        let message = format!("Cannot restore into {name}, which holds the schema registry");
        return Err(PartitionError::with(ErrorCode::InvalidTopicException, message));
    }
    let records = batches.record_count();
    let (appended, epoch) =
        replica.append_restored(batches).map_err(|failure| append_error(failure, name, index))?;
    context.node.metrics.batches_appended(context.traffic(), replica.traffic(), size, records);
    if appended.first == Offset::ZERO {
        let verb = if acks == MIRROR_ACKS { "mirror" } else { "restore" };
        context.audit_cluster_change(Operation::Alter, format!("began to {verb} {name}-{index}"));
    }
    Ok(AppendOutcome::AwaitingAcks(appended, replica, epoch, None))
}

/// A promotion fences the processes of a mirror (MIRROR-3), so the newest image decides.
fn check_writer(context: &Context, topic: &Topic, acks: i16) -> Result<(), PartitionError> {
    if Planted::AppendAfterPromotion.is_here() {
        return Ok(());
    }
    let name = topic.name.as_str();
    let message = match (mirrors::mirror_of(&context.node.image(), topic), acks) {
        (Some(mirror), ACKS) => {
            format!("Cannot restore topic {name}, which belongs to the mirror {mirror}")
        }
        (None, MIRROR_ACKS) => format!("Topic {name} is no mirror"),
        _ => return Ok(()),
    };
    Err(PartitionError::with(ErrorCode::PolicyViolation, message))
}
