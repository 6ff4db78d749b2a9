//! Erasure of keys, by Millrace's own APIs. The keys do not leave this client; an order has hashes.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join_all;
use millrace_model::special_timestamps::LATEST;
use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp, TopicId, Uuid, set_of};
use millrace_protocol::hash::{erasure_digest, key_fingerprint};
use millrace_protocol::messages::describe_erasures_request::DescribeErasuresRequest;
use millrace_protocol::messages::describe_erasures_response::{DescribedErasure, ErasureWait};
use millrace_protocol::messages::erase_keys_request::{
    EraseKeysEnd, EraseKeysRequest, EraseKeysTopic,
};
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use millrace_protocol::{TaggedFields, report};

use crate::{ClientError, ClusterClient, Refresh, RetryPolicy, TopicPartition};

/// The replica id that gets the log end from ListOffsets, not the high watermark.
const DEBUGGING_REPLICA: i32 = -2;

/// An erasure that is not ordered yet.
#[derive(Clone, Debug)]
pub struct ErasurePlan {
    /// The id that the order will have.
    pub id: Uuid,
    /// The topics.
    pub topics: Vec<PlannedTopic>,
    digests: Vec<Uuid>,
}

/// One topic of an [`ErasurePlan`].
#[derive(Clone, Debug)]
pub struct PlannedTopic {
    /// The topic's name.
    pub name: String,
    /// The topic's id.
    pub id: TopicId,
    /// The leader epoch and the log end of each partition, by number. Later records stay.
    pub ends: Vec<(LeaderEpoch, Offset)>,
    fingerprints: Vec<i64>,
}

/// An erasure that was ordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erasure {
    /// The order's id.
    pub id: Uuid,
    /// Who gave the order.
    pub principal: String,
    /// When the order was given.
    pub ordered_at: Timestamp,
    /// When the order was complete; `None` while it is open, and if it was cancelled.
    pub completed_at: Option<Timestamp>,
    /// When the order was cancelled.
    pub cancelled_at: Option<Timestamp>,
    /// The names of its topics.
    pub topics: Vec<String>,
    /// The number of keys.
    pub keys: i32,
    /// The copies of records that replicas and tiers have reported as removed.
    pub records: i64,
    /// What keeps the order open.
    pub waits_for: Vec<Awaited>,
}

/// A broker that an erasure waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Awaited {
    /// The broker; `None` for the tiers of partitions without a leader.
    pub broker: Option<BrokerId>,
    /// Why the broker has not reported.
    pub reason: WaitReason,
    /// The first of its partitions; none if it only looks for leftover files.
    pub partitions: Vec<TopicPartition>,
    /// The number of further partitions.
    pub more_partitions: i32,
}

/// Why a broker has not reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// It runs, and is at work or waits for a transaction.
    Erasing,
    /// It does not run.
    Offline,
    /// It is not registered.
    Unregistered,
    /// The log directory of the replica has failed.
    FailedDirectory,
    /// It has not rewritten the tier.
    Tier,
}

impl ClusterClient {
    /// Reads where the partitions of these topics end, and hashes the keys. It changes nothing.
    pub async fn plan_erasure(
        &self,
        topics: &[String],
        keys: &[Bytes],
    ) -> Result<ErasurePlan, ClientError> {
        let mut planned = Vec::new();
        for name in topics {
            planned.push(self.erasure_ends(name).await?);
        }
        Ok(self.plan_erasure_up_to(planned, keys))
    }

    /// Reads where the partitions of a topic end, for a caller that then searches up to there for the keys to erase.
    pub async fn erasure_ends(&self, name: &str) -> Result<PlannedTopic, ClientError> {
        self.version_of::<EraseKeysRequest>().await?;
        let policy = RetryPolicy { refresh: Refresh::Topic(name), ..self.retry_policy(name) };
        self.retry_with(&policy, || self.log_ends(name)).await
    }

    /// Hashes the keys for an erasure up to the [ends](ClusterClient::erasure_ends) of these topics.
    pub fn plan_erasure_up_to(&self, mut topics: Vec<PlannedTopic>, keys: &[Bytes]) -> ErasurePlan {
        let id = self.host().random.uuid();
        let keys = set_of(keys);
        for topic in &mut topics {
            let fingerprints = keys.iter().map(|key| key_fingerprint(topic.id.0, key));
            topic.fingerprints = fingerprints.map(u64::cast_signed).collect();
        }
        let digests = keys.iter().map(|key| Uuid(erasure_digest(id, key).to_be_bytes())).collect();
        ErasurePlan { id, topics, digests }
    }

    /// Orders an erasure, and returns when the order is stored. It may be repeated after any error.
    pub async fn order_erasure(&self, plan: &ErasurePlan) -> Result<(), ClientError> {
        let end = |(epoch, offset): &(LeaderEpoch, Offset)| EraseKeysEnd {
            leader_epoch: epoch.get(),
            offset: offset.get(),
            ..Default::default()
        };
        let topics = plan.topics.iter().map(|topic| EraseKeysTopic {
            name: topic.name.clone(),
            topic_id: topic.id.0,
            fingerprints: topic.fingerprints.clone(),
            ends: topic.ends.iter().map(end).collect(),
            ..Default::default()
        });
        let request = EraseKeysRequest {
            erasure_id: plan.id,
            digests: plan.digests.clone(),
            topics: topics.collect(),
            ..Default::default()
        };
        self.send_erasure(&request).await
    }

    /// Ends an open erasure. What it has removed stays removed.
    pub async fn cancel_erasure(&self, erasure_id: Uuid) -> Result<(), ClientError> {
        self.send_erasure(&EraseKeysRequest { erasure_id, cancels: true, ..Default::default() })
            .await
    }

    async fn send_erasure(&self, request: &EraseKeysRequest) -> Result<(), ClientError> {
        let is_retriable = |error: &ClientError| {
            error.is_retriable() && error.code() != Some(ErrorCode::UnknownTopicId)
        };
        let policy = RetryPolicy { is_retriable, ..self.retry_policy("the controller") };
        let attempt = || async {
            let answer = self.call_controller(request).await?;
            ClientError::check(answer.error_code, answer.error_message)
        };
        self.retry_with(&policy, attempt).await
    }

    /// An erasure; `None` if the cluster does not know it, or has forgotten it.
    pub async fn describe_erasure(&self, id: Uuid) -> Result<Option<Erasure>, ClientError> {
        Ok(self
            .erasures(id, TaggedFields::default())
            .await?
            .into_iter()
            .find(|erasure| erasure.id == id))
    }

    /// All erasures that this client may see, the open ones last.
    pub async fn list_erasures(&self) -> Result<Vec<Erasure>, ClientError> {
        self.erasures(Uuid::ZERO, TaggedFields::default()).await
    }

    /// The ids, the completion and the topics of the erasures in topics that this client may read, the open ones
    /// last. The zero id stands for those that the cluster has forgotten.
    pub async fn erasures_for_reader(&self) -> Result<Vec<Erasure>, ClientError> {
        let mut fields = report::question();
        if let Some(proof) = self.route_proof() {
            millrace_protocol::route_proof::add(&mut fields, proof);
        }
        self.erasures(Uuid::ZERO, fields).await
    }

    async fn erasures(
        &self,
        erasure_id: Uuid,
        unknown_tagged_fields: TaggedFields,
    ) -> Result<Vec<Erasure>, ClientError> {
        let request = DescribeErasuresRequest { erasure_id, unknown_tagged_fields };
        let attempt = || async {
            let answer = self.call_controller(&request).await?;
            ClientError::check(answer.error_code, answer.error_message)?;
            Ok(answer.erasures.into_iter().map(erasure_of).collect())
        };
        self.retry("the controller", attempt).await
    }

    async fn log_ends(&self, name: &str) -> Result<PlannedTopic, ClientError> {
        let topic = self.fetch_topic(name, false).await?;
        let mut by_leader: BTreeMap<BrokerId, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for partition in &topic.partitions {
            let leader =
                partition.leader.ok_or_else(|| ClientError::of(ErrorCode::LeaderNotAvailable))?;
            // With the epoch, a broker that no longer leads refuses.
            by_leader.entry(leader).or_default().push(ListOffsetsPartition {
                partition_index: partition.index,
                current_leader_epoch: partition.leader_epoch.get(),
                timestamp: LATEST,
                ..Default::default()
            });
        }
        let calls = by_leader.into_iter().map(|(leader, partitions)| async move {
            let topics = vec![ListOffsetsTopic::new(name.to_owned(), partitions)];
            let request =
                ListOffsetsRequest { replica_id: DEBUGGING_REPLICA, topics, ..Default::default() };
            self.broker(leader).await?.call(&request, self.request_timeout()).await
        });
        let mut ends = BTreeMap::new();
        let answered = try_join_all(calls).await?.into_iter().flat_map(|answer| answer.topics);
        for end in answered.flat_map(|topic| topic.partitions) {
            ClientError::check(end.error_code, None)?;
            ends.insert(end.partition_index, (LeaderEpoch(end.leader_epoch), Offset(end.offset)));
        }
        let ends = ends.into_values().collect();
        Ok(PlannedTopic { name: topic.name, id: topic.id, ends, fingerprints: Vec::new() })
    }
}

fn erasure_of(described: DescribedErasure) -> Erasure {
    Erasure {
        id: described.erasure_id,
        principal: described.principal,
        ordered_at: Timestamp(described.ordered_time_ms),
        completed_at: (described.completed_time_ms >= 0)
            .then_some(Timestamp(described.completed_time_ms)),
        cancelled_at: (described.cancelled_time_ms >= 0)
            .then_some(Timestamp(described.cancelled_time_ms)),
        topics: described.topics,
        keys: described.keys,
        records: described.records,
        waits_for: described.waits.into_iter().map(awaited_of).collect(),
    }
}

fn awaited_of(wait: ErasureWait) -> Awaited {
    let partitions = wait.partitions.into_iter();
    Awaited {
        broker: (wait.broker_id >= 0).then_some(BrokerId(wait.broker_id)),
        reason: match wait.reason {
            1 => WaitReason::Offline,
            2 => WaitReason::Unregistered,
            3 => WaitReason::FailedDirectory,
            4 => WaitReason::Tier,
            _ => WaitReason::Erasing,
        },
        partitions: partitions
            .map(|partition| (partition.topic, partition.partition_index))
            .collect(),
        more_partitions: wait.more_partitions,
    }
}
