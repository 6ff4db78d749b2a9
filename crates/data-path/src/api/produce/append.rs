//! Appends the batches of a Produce request, and waits until they are durable.

use std::sync::Arc;

use bytes::BytesMut;
use millrace_host::{HeldWakeups, log_limited};
use millrace_metadata::{Image, Topic};
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{ErrorCode, LeaderEpoch, Operation, PartitionId, ResourceKind, TopicId};
use millrace_protocol::batch::{BatchHeader, Origin, OutOfRangeTimestamp, UnvalidatedBatch};
use millrace_replication::{Acks, AppendFailure, Replica};
use millrace_storage::{AppendError, Appended, PreviousBatch};
use tokio::time::Instant;

use super::duplicates::Resent;
use super::request::{CheckedBatch, PartitionBatches, ProduceBatches, SchemaVerdict, TopicBatches};
use super::sent_batches::{SendOutcome, SentTo, Standing};
use super::{schemas, transaction};
use crate::api::Context;
use crate::api::common::errors::{PartitionError, append_error, code_of_append};
use crate::api::common::internal::{self, is_internal};
use crate::api::common::mirrors;
use crate::net::refusal::ClientRefusal;

/// The result for one topic.
pub struct TopicOutcome {
    /// The topic's name, as the request gave it.
    pub name: String,
    /// The topic's id, as the request gave it.
    pub id: TopicId,
    /// The results of the partitions, in the order of the request.
    pub partitions: Vec<PartitionOutcome>,
}

/// The result for one partition.
pub struct PartitionOutcome {
    /// The index of the partition in its topic.
    pub index: i32,
    /// The id of the partition, if its topic exists and the client may write to it.
    pub partition: Option<PartitionId>,
    /// The result of the append.
    pub outcome: AppendOutcome,
}

/// The state of the batches of one partition.
pub enum AppendOutcome {
    /// The batches are in the log.
    Appended(Appended),
    /// The batches are in the log, and the response waits for their durability. If they were sent
    /// again, it also waits for the proof that the log has their records.
    AwaitingAcks(Appended, Arc<Replica>, LeaderEpoch, Option<Box<Resent>>),
    /// The batches are in the log, but not as durable as the client wanted.
    NotDurable(Appended, ErrorCode),
    /// The batches are not in the log.
    Refused(PartitionError),
}

impl AppendOutcome {
    /// The error, if there is one.
    pub fn error(&self) -> Option<ErrorCode> {
        match self {
            AppendOutcome::Appended(_) | AppendOutcome::AwaitingAcks(..) => None,
            AppendOutcome::NotDurable(_, error) => Some(*error),
            AppendOutcome::Refused(refused) => Some(refused.error),
        }
    }
}

/// The only client that may write to internal topics (Kafka's `AdminUtils.ADMIN_CLIENT_ID`).
const ADMIN_CLIENT: &str = "__admin_client";

/// The topic that a request names.
pub fn find_topic<'a>(
    context: &Context,
    image: &'a Image,
    sent: &TopicBatches,
) -> Option<&'a Topic> {
    match context.api_version {
        13.. => image.topic(sent.id).map(Arc::as_ref),
        _ => image.topic_named(&sent.name).map(Arc::as_ref),
    }
}

/// Whether the topic is one that only coordinators write to.
pub fn is_closed_to_client(context: &Context, topic: &Topic) -> bool {
    let name = topic.name.as_str();
    if name == SCHEMAS {
        return context.image().is_registry(name);
    }
    is_internal(name) && context.caller.client_id.as_deref() != Some(ADMIN_CLIENT)
}

/// The topic that a request names, if the client may write to it. A client without that right does
/// not learn whether a name exists.
pub fn writable_topic<'a>(
    context: &Context,
    image: &'a Image,
    sent: &TopicBatches,
) -> Result<&'a Topic, ErrorCode> {
    if let Some(denied) = sent.denied {
        return Err(denied);
    }
    match find_topic(context, image, sent) {
        Some(topic) => context.authorize_topic(image, Operation::Write, topic).map(|_| topic),
        None if context.api_version >= 13 => Err(ErrorCode::UnknownTopicId),
        None => {
            context.authorize_now(image, Operation::Write, ResourceKind::Topic, &sent.name)?;
            Err(ErrorCode::UnknownTopicOrPartition)
        }
    }
}

/// Appends all batches, in the order of the request.
pub fn append_all(context: &Context, produce: ProduceBatches) -> Vec<TopicOutcome> {
    let image = context.image();
    let acks = match produce.acks {
        0 => Some(Acks::None),
        1 => Some(Acks::Leader),
        -1 => Some(Acks::All),
        _ => None,
    };
    let _wakeups = HeldWakeups::begin();
    let topics = produce.topics.into_iter().map(|sent| {
        let topic = writable_topic(context, &image, &sent);
        let mirror = topic.ok().and_then(|topic| mirrors::mirror_of(&image, topic));
        let TopicBatches { name, id, partitions, .. } = sent;
        let partitions = partitions.into_iter().map(
            |PartitionBatches { index, batches, not_joined, checked, schemas, .. }| {
                let target = PartitionTarget {
                    context,
                    image: &image,
                    name: &name,
                    id,
                    index,
                    topic,
                    mirror,
                    not_joined,
                    schemas,
                    acks,
                };
                let partition = topic.ok().map(|topic| PartitionId { topic: topic.id, index });
                let size = batches.len();
                let outcome = target.append_in_sequence(batches, checked);
                if let Some(error) = outcome.error() {
                    context.node.metrics.batches_refused(error, size);
                }
                PartitionOutcome { index, partition, outcome }
            },
        );
        TopicOutcome { partitions: partitions.collect(), name, id }
    });
    topics.collect()
}

/// A partition as the request names it.
struct PartitionTarget<'a> {
    context: &'a Context,
    image: &'a Image,
    name: &'a str,
    id: TopicId,
    index: i32,
    /// The topic, if it exists and the client may write to it.
    topic: Result<&'a Topic, ErrorCode>,
    /// The mirror that the topic belongs to.
    mirror: Option<&'a str>,
    /// Why the partition is not part of the batch's transaction.
    not_joined: Option<ErrorCode>,
    schemas: SchemaVerdict,
    /// What the response waits for; `None` if the request's `acks` is invalid.
    acks: Option<Acks>,
}

impl PartitionTarget<'_> {
    /// Appends a batch, unless the log lacks an earlier batch of its producer on this connection.
    fn append_in_sequence(
        &self,
        batches: BytesMut,
        checked: Option<Box<CheckedBatch>>,
    ) -> AppendOutcome {
        let origin = Origin::Client { produce_version: self.context.api_version };
        let batch = UnvalidatedBatch::of(batches, origin).map_err(PartitionError::from);
        let header = batch.as_ref().ok().map(|batch| *batch.header());
        let lacks_room = header.as_ref().is_some_and(|header| self.lacks_room_for_new(header));
        let append = |previous| {
            self.append(batch, checked, previous, lacks_room)
                .unwrap_or_else(|error| (SendOutcome::Refused, AppendOutcome::Refused(error)))
        };
        let to = header.and_then(|header| SentTo::of(self.name, self.id, self.index, &header));
        match to.zip(header) {
            Some((to, header)) => self.context.sent_batches.append(to, &header, append),
            None => append(PreviousBatch::Unknown).1,
        }
    }

    /// Whether the batch is refused if its log does not know its producer. The last eighth of the budget is
    /// for connections with one producer, as ordinary clients have, and half of that for those that last.
    fn lacks_room_for_new(&self, header: &BatchHeader) -> bool {
        let memory = &self.context.node.budgets.producers;
        if !header.has_producer_id() || !memory.is_nearly_used_up() {
            return false;
        }
        match self.context.sent_batches.standing(header.producer_id) {
            Standing::Established => memory.free() == 0,
            Standing::Only => memory.free() <= memory.limit() / 16,
            Standing::Further => true,
        }
    }

    /// Whether the producer may have sent its previous batch to a former leader, and has not retried this one yet.
    fn may_overtake(&self, id: PartitionId, header: &BatchHeader) -> bool {
        header.has_producer_id()
            && header.base_sequence.get() > 0
            && self.epoch_of(id).is_ok_and(|epoch| epoch.get() > 0)
            && !self.context.node.deferred_batches.contains(id, header)
    }

    fn epoch_of(&self, id: PartitionId) -> Result<LeaderEpoch, ErrorCode> {
        Ok(self.image.partition(id).ok_or(ErrorCode::UnknownTopicOrPartition)?.leader_epoch)
    }

    /// Checks the request in Kafka's order, then passes the batch to the replica. `Err` is a failed
    /// check; `Ok` is the replica's result, which may also be a refusal.
    fn append(
        &self,
        batch: Result<UnvalidatedBatch, PartitionError>,
        checked: Option<Box<CheckedBatch>>,
        previous: PreviousBatch,
        lacks_room: bool,
    ) -> Result<(SendOutcome, AppendOutcome), PartitionError> {
        let context = self.context;
        let index = self.index;
        let topic = self.topic?;
        if !(0..topic.partitions).contains(&index) {
            return Err(ErrorCode::UnknownTopicOrPartition.into());
        }
        let batch = batch?;
        let acks = self.acks.ok_or(ErrorCode::InvalidRequiredAcks)?;
        let name = topic.name.as_str();
        if is_closed_to_client(context, topic) {
            let message = format!("Cannot append to internal topic {name}");
            return Err(PartitionError::with(ErrorCode::InvalidTopicException, message));
        }
        if let Some(mirror) = self.mirror {
            return Err(mirrors::refusal(name, mirror));
        }
        let id = PartitionId { topic: topic.id, index };
        // The replica may not have seen this image yet, and no follower checks such a batch (REPL-1).
        let leader = || self.image.partition(id).and_then(|partition| partition.leader);
        if acks != Acks::All && leader() != Some(context.node.id) {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        let replica = context.node.broker().replicas.get(id);
        let replica = replica.ok_or(ErrorCode::NotLeaderOrFollower)?;
        if let Some(error) = self.not_joined {
            return Err(transaction::refusal(error, context.api_version));
        }
        if is_internal(name) {
            internal::check_records(name, batch.bytes())?;
        }
        let producer = batch.header().producer_id;
        if lacks_room && replica.open_log().is_some_and(|log| !log.knows_producer(producer)) {
            let refusal = ClientRefusal::of_budget("producers", "a further idempotent producer");
            context.report_refusal(&refusal);
            return Err(PartitionError::with(ErrorCode::KafkaStorageError, refusal.why));
        }
        let size = batch.size();
        let header = *batch.header();
        let records = header.record_count;
        let may_overtake = previous == PreviousBatch::Unknown && self.may_overtake(id, &header);
        let previous = if may_overtake { PreviousBatch::Sent } else { previous };
        let resent = Resent::find(&replica, batch.header(), batch.bytes());
        schemas::admit(&self.schemas, &replica, resent.is_some())?;
        let checked = checked.filter(|checked| {
            replica.open_log().is_some_and(|log| Arc::ptr_eq(&log.settings(), &checked.settings))
        });
        let appended = match checked {
            // The registry may have taken the topic over since this image (SCHEMA-14).
            _ if name == SCHEMAS => replica.append_while(self.epoch_of(id)?, batch, acks, previous),
            Some(checked) => replica.append_validated(checked.result, acks, previous),
            None => replica.append(batch, acks, previous),
        };
        let (appended, epoch) = match appended {
            Ok(appended) => appended,
            Err(failure) => {
                let (sent, outcome) = append_failed(failure, name, index);
                if may_overtake && sent == SendOutcome::PreviousMissing {
                    context.node.deferred_batches.insert(id, &header);
                }
                return Ok((sent, outcome));
            }
        };
        context.node.metrics.batches_appended(context.traffic(), replica.traffic(), size, records);
        Ok((SendOutcome::Appended, outcome_of(appended, acks, replica, epoch, resent)))
    }
}

/// What the response to a batch in the log waits for. `resent` is the batch with the same sequences that the log had before.
fn outcome_of(
    appended: Appended,
    acks: Acks,
    replica: Arc<Replica>,
    epoch: LeaderEpoch,
    resent: Option<Box<Resent>>,
) -> AppendOutcome {
    let resent =
        resent.filter(|resent| appended.duplicate && resent.first_offset() == appended.first);
    match acks {
        // Another connection brought these sequences after the look-up. The retry is compared.
        _ if appended.duplicate && resent.is_none() => {
            AppendOutcome::NotDurable(appended, ErrorCode::RequestTimedOut)
        }
        Acks::None => AppendOutcome::Appended(appended),
        Acks::Leader | Acks::All => AppendOutcome::AwaitingAcks(appended, replica, epoch, resent),
    }
}

fn append_failed(failure: AppendFailure, topic: &str, index: i32) -> (SendOutcome, AppendOutcome) {
    if let AppendFailure::Log(AppendError::Refused(refusal)) = &failure
        && let Some(out_of_range) = &refusal.out_of_range
    {
        warn_of_clocks(topic, out_of_range);
    }
    let sent = match failure {
        AppendFailure::Log(AppendError::PreviousBatchMissing) => SendOutcome::PreviousMissing,
        _ => SendOutcome::Refused,
    };
    (sent, AppendOutcome::Refused(append_error(failure, topic, index)))
}

/// If this broker's clock is wrong, it refuses all producers, so the operator needs a warning.
fn warn_of_clocks(topic: &str, out_of_range: &OutOfRangeTimestamp) {
    log_limited!(
        warn,
        "clocks",
        topic,
        "refused a batch with timestamp {}: this broker's clock shows {}, and the difference \
         exceeds {}; if the timestamp is right, correct the clock",
        out_of_range.timestamp.to_utc(),
        out_of_range.now.to_utc(),
        out_of_range.setting(),
    );
}

/// Waits for the requested `acks`, partition by partition, until the deadline.
pub async fn wait_all(
    context: &Context,
    topics: &mut [TopicOutcome],
    acks: i16,
    deadline: Instant,
) {
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let AppendOutcome::AwaitingAcks(appended, replica, epoch, resent) = &partition.outcome
        else {
            continue;
        };
        let appended = *appended;
        let acks = if acks == 1 { Acks::Leader } else { Acks::All };
        let waited = replica.wait_committed(appended.last, *epoch, acks, deadline);
        partition.outcome = match (waited.await, resent) {
            (Ok(()), None) => AppendOutcome::Appended(appended),
            (Ok(()), Some(resent)) => {
                let proven = Box::pin(resent.prove(&context.node, replica, *epoch)).await;
                proven.map_or_else(AppendOutcome::Refused, |()| AppendOutcome::Appended(appended))
            }
            (Err(failure), _) => AppendOutcome::NotDurable(appended, code_of_append(&failure)),
        };
    }
}
