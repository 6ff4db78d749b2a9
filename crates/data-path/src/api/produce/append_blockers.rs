//! What a Produce request waits for before anything of it is appended.

use std::sync::Arc;

use millrace_metadata::Image;
use millrace_model::limits::{LEADERSHIP_WAIT, TURN_BYTES};
use millrace_model::{Operation, PartitionId, ResourceKind, TopicId};
use millrace_protocol::messages::produce_request::ProduceRequest;
use millrace_replication::Replica;
use millrace_storage::Log;
use tokio::time::Instant;

use super::append::find_topic;
use super::long_checks::work_for;
use super::request::{ProduceBatches, SchemaVerdict};
use crate::access::authorize::Pending;
use crate::api::{Context, decode};

/// A temporary reason why a batch cannot be appended.
pub enum AppendBlocker {
    /// The log's write queue is full.
    NoRoom(Arc<Log>),
    /// The image names this broker as leader, but the replica is dormant or not serving yet.
    NotLeading(PartitionId),
    /// A remote authorizer has not decided yet.
    Undecided(Pending),
    /// Checking the batches takes longer than a turn. That follows when the other blockers are gone.
    LongCheck,
    /// A topic checks records against their schemas. That follows too.
    Validation,
}

/// The blockers of all partitions of the request. Batches that need no validation get their verdict here.
pub fn find_blockers(context: &Context, produce: &mut ProduceBatches) -> Vec<AppendBlocker> {
    let image = context.image();
    let replicas = &context.node.broker().replicas;
    let mut blockers = Vec::new();
    let mut work = 0;
    for topic in &mut produce.topics {
        let Some(known) = find_topic(context, &image, topic) else {
            continue;
        };
        for partition in &mut topic.partitions {
            let id = PartitionId { topic: known.id, index: partition.index };
            let replica = replicas.used(id);
            let log = replica.as_ref().and_then(|replica| replica.open_log());
            let serves = replica.as_ref().is_some_and(|replica| replica.serves());
            if let Some(settings) = log.map(|log| log.settings()) {
                let codec = settings.compression.map(|wanted| wanted.codec);
                work = work_for(&partition.batches, codec).saturating_add(work);
                if settings.schema_checks.is_on() {
                    blockers.push(AppendBlocker::Validation);
                } else if serves {
                    partition.schemas = SchemaVerdict::Passed;
                }
            }
            match log.filter(|_| serves) {
                Some(log) if log.has_room() => {}
                Some(log) => blockers.push(AppendBlocker::NoRoom(log.clone())),
                None if leads(context, &image, id)
                    && !context.lacks(
                        Operation::Write,
                        ResourceKind::Topic,
                        known.name.as_str(),
                    ) =>
                {
                    // All dormant replicas of the request wake together.
                    replicas.wake(id);
                    blockers.push(AppendBlocker::NotLeading(id));
                }
                None => {}
            }
        }
    }
    if work > TURN_BYTES {
        blockers.push(AppendBlocker::LongCheck);
    }
    if context.node.authorizer.is_remote() {
        let topics = produce.topics.iter().map(|sent| {
            let known = find_topic(context, &image, sent);
            (ResourceKind::Topic, known.map_or(sent.name.as_str(), |topic| topic.name.as_str()))
        });
        let id = produce.transaction.and(produce.transactional_id.as_deref());
        let resources = topics.chain(id.map(|id| (ResourceKind::TransactionalId, id)));
        let pending =
            resources.filter_map(|(kind, name)| context.undecided(Operation::Write, kind, name));
        blockers.extend(pending.map(AppendBlocker::Undecided));
    }
    blockers
}

/// Begins to wake the dormant replicas for a request that waits behind another, so that the wakes of both
/// share a sync. A malformed `body` is refused when its turn comes.
pub fn wake_ahead(context: &Context, version: i16, body: &[u8]) {
    let Ok(request) = decode::<ProduceRequest<'_>>(body, version) else { return };
    let image = context.image();
    let topics = request.topic_data.iter().filter_map(|sent| match version {
        13.. => Some((sent, image.topic(TopicId(sent.topic_id))?)),
        _ => Some((sent, image.topic_named(sent.name)?)),
    });
    for (sent, topic) in topics {
        if context.lacks(Operation::Write, ResourceKind::Topic, topic.name.as_str()) {
            continue;
        }
        for partition in &sent.partition_data {
            let id = PartitionId { topic: topic.id, index: partition.index };
            if leads(context, &image, id) {
                context.node.broker().replicas.wake(id);
            }
        }
    }
}

/// The awake replicas of the request. A replica does not fall asleep while it is held.
pub fn hold_replicas(context: &Context, produce: &ProduceBatches) -> Vec<Arc<Replica>> {
    let image = context.image();
    let replicas = &context.node.broker().replicas;
    let mut held = Vec::new();
    for topic in &produce.topics {
        if let Some(known) = find_topic(context, &image, topic) {
            let ids = topic
                .partitions
                .iter()
                .map(|sent| PartitionId { topic: known.id, index: sent.index });
            held.extend(ids.filter_map(|id| replicas.get(id)));
        }
    }
    held
}

fn leads(context: &Context, image: &Image, id: PartitionId) -> bool {
    let partition = image.partition(id);
    partition.is_some_and(|partition| partition.leader == Some(context.node.id))
}

impl AppendBlocker {
    /// Resolves once the blocker is gone, or has lasted too long.
    pub async fn wait(self, context: &Context, deadline: Instant) {
        match self {
            AppendBlocker::NoRoom(log) => log.wait_for_queue_capacity().await,
            AppendBlocker::NotLeading(id) => wait_until_leading(context, id, deadline).await,
            AppendBlocker::Undecided(pending) => pending.wait().await,
            AppendBlocker::LongCheck | AppendBlocker::Validation => {}
        }
    }
}

/// Waits until the replica serves as leader, or the image no longer names this broker as leader.
async fn wait_until_leading(context: &Context, id: PartitionId, deadline: Instant) {
    let replicas = &context.node.broker().replicas;
    let _awake = tokio::time::timeout_at(deadline, replicas.awake(id)).await;
    let deadline = deadline.min(context.node.host.clock.now() + LEADERSHIP_WAIT);
    let mut images = context.node.quorum.images();
    loop {
        let image = images.borrow_and_update().clone();
        let wanted = image.partition(id);
        let Some(partition) = wanted.filter(|wanted| wanted.leader == Some(context.node.id)) else {
            return;
        };
        let epoch = partition.leader_epoch;
        tokio::select! {
            biased;
            () = replicas.wait_until_serving(id, epoch, LEADERSHIP_WAIT, deadline) => return,
            changed = images.changed() => if changed.is_err() { return },
        }
    }
}
