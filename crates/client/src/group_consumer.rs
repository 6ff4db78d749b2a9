//! A member of a group, by the consumer protocol (KIP-848): the coordinator says what to read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use millrace_model::{ErrorCode, Offset, TopicId, Uuid};
use millrace_protocol::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use millrace_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use tokio::time::Instant;

use crate::{
    ClientError, ClusterClient, CommittedOffset, Consumer, ConsumerOptions, ConsumerRecord,
    StartPosition, TopicPartition,
};

/// How long the group waits for this member to give up partitions.
const REBALANCE_TIMEOUT_MS: i32 = 60_000;

/// How often what was read is committed.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// Member epochs with special meanings.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// Reads what the coordinator of its group gives it, and commits that from time to time.
pub struct GroupConsumer {
    cluster: ClusterClient,
    group: String,
    topics: Vec<String>,
    initial_position: StartPosition,
    options: ConsumerOptions,
    id: String,
    epoch: i32,
    next_heartbeat_at: Instant,
    next_commit_at: Instant,
    assignment: Vec<TopicPartition>,
    consumer: Consumer,
    /// Where to go on with each partition that was read from, and what of that is committed.
    processed: BTreeMap<TopicPartition, CommittedOffset>,
    committed: BTreeMap<TopicPartition, CommittedOffset>,
    /// Offsets after the last record of a partition that were read and hold nothing to process:
    /// markers and aborted records. A commit passes them, or the lag would never reach zero.
    skipped: BTreeMap<TopicPartition, Range<Offset>>,
}

impl GroupConsumer {
    /// A member that has not joined yet; partitions without a committed offset are read from `initial_position`.
    pub fn new(
        cluster: &ClusterClient,
        group: &str,
        topics: Vec<String>,
        initial_position: StartPosition,
        options: ConsumerOptions,
    ) -> GroupConsumer {
        let now = cluster.machine().clock.now();
        GroupConsumer {
            id: cluster.machine().random.uuid().to_string(),
            cluster: cluster.clone(),
            group: group.to_owned(),
            topics,
            initial_position,
            options,
            epoch: JOIN_EPOCH,
            next_heartbeat_at: now,
            next_commit_at: now + COMMIT_INTERVAL,
            assignment: Vec::new(),
            consumer: Consumer::new(cluster, options),
            processed: BTreeMap::new(),
            committed: BTreeMap::new(),
            skipped: BTreeMap::new(),
        }
    }

    /// What one round of reading brings; nothing also while the group has nothing for this member.
    pub async fn poll(&mut self) -> Result<Vec<ConsumerRecord>, ClientError> {
        let now = self.cluster.machine().clock.now();
        if now >= self.next_commit_at {
            self.commit().await?;
        }
        if now >= self.next_heartbeat_at {
            self.heartbeat().await?;
        }
        if self.assignment.is_empty() {
            tokio::time::sleep(self.options.max_wait.min(Duration::from_millis(100))).await;
            return Ok(Vec::new());
        }
        let records = self.consumer.poll().await?;
        self.note_skipped(&records);
        Ok(records)
    }

    fn note_skipped(&mut self, records: &[ConsumerRecord]) {
        let runs = records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic);
        for last in runs.filter_map(<[_]>::last) {
            let next = last.offset.next();
            self.skipped.insert((last.topic.clone(), last.partition), next..next);
        }
        for ((topic, index), skipped) in &mut self.skipped {
            skipped.end =
                self.consumer.position(topic, *index).map_or(skipped.end, |(next, _)| next);
        }
    }

    /// The epoch it is in and what it reads there; nothing while it is no member.
    pub fn assignment(&self) -> (i32, &[TopicPartition]) {
        if self.epoch > JOIN_EPOCH { (self.epoch, &self.assignment) } else { (self.epoch, &[]) }
    }

    /// Notes that the records up to this one are processed, so that the next commit includes them.
    pub fn mark_processed(&mut self, record: &ConsumerRecord) {
        let partition = (record.topic.clone(), record.partition);
        let at =
            CommittedOffset { offset: record.offset.next(), leader_epoch: record.leader_epoch };
        self.processed.insert(partition, at);
    }

    /// Commits what is processed, and leaves the group.
    pub async fn leave(mut self) -> Result<(), ClientError> {
        self.commit().await?;
        if self.epoch > JOIN_EPOCH {
            self.epoch = LEAVE_EPOCH;
            self.send_heartbeat().await?;
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), ClientError> {
        self.next_commit_at = self.cluster.machine().clock.now() + COMMIT_INTERVAL;
        for (partition, at) in &mut self.processed {
            if let Some(skipped) =
                self.skipped.get(partition).filter(|range| range.contains(&at.offset))
            {
                at.offset = skipped.end;
            }
        }
        if self.processed == self.committed || self.epoch <= JOIN_EPOCH {
            return Ok(());
        }
        let mut by_topic: BTreeMap<&str, Vec<(i32, CommittedOffset)>> = BTreeMap::new();
        for ((topic, index), at) in &self.processed {
            by_topic.entry(topic).or_default().push((*index, *at));
        }
        let committed =
            self.cluster.commit_member_offsets(&self.group, &self.id, self.epoch, by_topic).await;
        match committed {
            Ok(()) => self.committed = self.processed.clone(),
            // The next heartbeat says what to do. Records that are not committed are read again.
            Err(error) if is_membership_error(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let answer = match self.send_heartbeat().await {
            Ok(answer) => answer,
            Err(error) if is_membership_error(&error) => {
                // Its session expired: it joins again without partitions.
                self.epoch = JOIN_EPOCH;
                return self.take_assignment(Vec::new()).await;
            }
            Err(error) => return Err(error),
        };
        self.epoch = answer.member_epoch;
        let interval = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
        let interval = Duration::from_millis(interval);
        self.next_heartbeat_at = self.cluster.machine().clock.now() + interval;
        if let Some(assignment) = answer.assignment {
            let mut partitions = Vec::new();
            for topic in assignment.topic_partitions {
                let name = self.topic_name(TopicId(topic.topic_id)).await?;
                partitions.extend(topic.partitions.into_iter().map(|index| (name.clone(), index)));
            }
            // A full heartbeat is answered with the full assignment, which mostly has not changed.
            if assignment_changed(&mut partitions, &self.assignment) {
                self.take_assignment(partitions).await?;
                // What was given up is free for others once the coordinator knows.
                self.next_heartbeat_at = self.cluster.machine().clock.now();
            }
        }
        Ok(())
    }

    async fn send_heartbeat(&mut self) -> Result<ConsumerGroupHeartbeatResponse, ClientError> {
        let mut owned: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for (topic, index) in &self.assignment {
            let id = self.cluster.topic(topic).await?.id;
            owned.entry(id.0).or_default().push(*index);
        }
        let owned = owned.into_iter().map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            subscribed_topic_names: Some(self.topics.clone()),
            topic_partitions: Some(owned.collect()),
            ..Default::default()
        };
        let asked = self
            .cluster
            .call_coordinator(&self.group, &request, i16::MAX, |answer| answer.error_code);
        Ok(asked.await?.1)
    }

    async fn topic_name(&mut self, id: TopicId) -> Result<String, ClientError> {
        for name in &self.topics {
            if self.cluster.topic(name).await?.id == id {
                return Ok(name.clone());
            }
        }
        Err(ClientError::Broker { code: ErrorCode::UnknownTopicId, message: None })
    }

    /// Owns these partitions from now on, each from where the group stands.
    async fn take_assignment(
        &mut self,
        partitions: Vec<TopicPartition>,
    ) -> Result<(), ClientError> {
        self.commit().await?;
        let committed = if partitions.is_empty() {
            BTreeMap::new()
        } else {
            self.cluster.fetch_offsets(&self.group, &partitions).await?
        };
        let mut consumer = Consumer::new(&self.cluster, self.options);
        for partition in &partitions {
            let kept = self.processed.get(partition).copied();
            let position = kept.or_else(|| committed.get(partition).copied());
            let start = position.map_or(self.initial_position, |at| StartPosition::At(at.offset));
            consumer.assign(&partition.0, partition.1, start).await?;
            if let Some(at) = position {
                consumer.require_leader_epoch(&partition.0, partition.1, at.leader_epoch);
            }
        }
        self.processed.retain(|partition, _| partitions.contains(partition));
        self.committed.retain(|partition, _| partitions.contains(partition));
        self.skipped.clear();
        self.assignment = partitions;
        self.consumer = consumer;
        Ok(())
    }
}

/// Whether an assignment, which this sorts, differs from what is owned.
fn assignment_changed(assigned: &mut [TopicPartition], owned: &[TopicPartition]) -> bool {
    assigned.sort_unstable();
    assigned != owned
}

/// Whether the coordinator does not know this member, or not in this epoch.
fn is_membership_error(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::UnknownMemberId
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::StaleMemberEpoch
                | ErrorCode::IllegalGeneration
                | ErrorCode::RebalanceInProgress
        )
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_in_another_order_is_no_other() {
        let partitions = |indexes: &[i32]| -> Vec<TopicPartition> {
            let indexes = indexes.iter();
            indexes.map(|index| ("topic".to_owned(), *index)).collect()
        };
        let owned = partitions(&[0, 2, 3]);
        assert!(!assignment_changed(&mut partitions(&[3, 0, 2]), &owned));
        assert!(assignment_changed(&mut partitions(&[0, 2]), &owned));
        assert!(assignment_changed(&mut partitions(&[0, 2, 4]), &owned));
        assert!(assignment_changed(&mut partitions(&[]), &owned));
        assert!(!assignment_changed(&mut partitions(&[]), &[]));
    }
}
