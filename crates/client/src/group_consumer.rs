//! A member of a group: it reads the partitions that it is assigned, and commits its offsets.
//!
//! `classic` and `heartbeat` keep the membership, each by one protocol. Heartbeats are sent from
//! [`GroupConsumer::poll`], so the caller must poll within the session timeout.

mod assignor;
mod classic;
mod embedded;
mod heartbeat;
mod options;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use millrace_model::{ErrorCode, LeaderEpoch, Offset, TopicId};
use tokio::time::Instant;

use crate::groups::{Committer, OffsetNotes, UnknownTopics};
use crate::{
    ClientError, ClusterClient, CommittedOffset, Consumer, ConsumerOptions, ConsumerRecord,
    PartitionMetadata, StartPosition, TopicPartition,
};
pub use assignor::Assignor;
use classic::ClassicState;
pub use options::{ClassicOptions, GroupOptions, GroupProtocol};

/// The epoch of a consumer that is no member.
const JOIN_EPOCH: i32 = 0;

/// The longest wait of a fetch, so that heartbeats are not late.
const MAX_FETCH_WAIT: Duration = Duration::from_secs(3);

/// The starts of more partitions are asked for together. A request for each could outlast the session.
const MAX_SINGLE_STARTS: usize = 64;

/// The longest wait of a poll without partitions.
const MAX_IDLE_WAIT: Duration = Duration::from_millis(100);

/// A change of a member's partitions (Kafka's `ConsumerRebalanceListener`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rebalance {
    /// The member gave up or lost these partitions; at least one.
    Revoked(Vec<TopicPartition>),
    /// A rebalance is complete and has added these partitions; perhaps none.
    Assigned(Vec<TopicPartition>),
}

/// Reads what its group assigns to it.
pub struct GroupConsumer {
    cluster: ClusterClient,
    options: GroupOptions,
    idle_wait: Duration,
    listener: Box<dyn FnMut(Rebalance) + Send>,
    classic: ClassicState,
    /// The id of every topic that the consumer protocol has assigned.
    topic_ids: BTreeMap<String, TopicId>,
    id: String,
    /// The member epoch, or the generation of a classic group.
    epoch: i32,
    next_heartbeat_at: Instant,
    next_commit_at: Instant,
    /// Sorted.
    assignment: Vec<TopicPartition>,
    /// The part of the assignment that `consumer` does not read yet; sorted.
    unplaced: Vec<TopicPartition>,
    consumer: Consumer,
    /// Where to go on with each partition that was read from, and what of that is committed.
    processed: BTreeMap<TopicPartition, CommittedOffset>,
    committed: BTreeMap<TopicPartition, CommittedOffset>,
    /// Offsets after the last record of a partition that were read and hold nothing to process:
    /// markers and aborted records. A commit passes them, or the lag would never reach zero.
    skipped: BTreeMap<TopicPartition, Range<Offset>>,
    /// See [`GroupConsumer::take_starts`].
    starts: BTreeMap<TopicPartition, Offset>,
}

impl GroupConsumer {
    /// A member with [`GroupOptions::new`]; it joins with the first poll.
    pub fn new(
        cluster: &ClusterClient,
        group: &str,
        topics: Vec<String>,
        initial_position: StartPosition,
        options: ConsumerOptions,
    ) -> GroupConsumer {
        let membership = GroupOptions::new(group, topics, Some(initial_position));
        GroupConsumer::with_options(cluster, membership, options)
    }

    /// A member of either protocol; it joins with the first poll.
    pub fn with_options(
        cluster: &ClusterClient,
        options: GroupOptions,
        reading: ConsumerOptions,
    ) -> GroupConsumer {
        let now = cluster.host().clock.now();
        let max_wait = reading.max_wait.min(MAX_FETCH_WAIT);
        GroupConsumer {
            id: match options.protocol {
                GroupProtocol::Classic(_) => String::new(),
                GroupProtocol::Consumer { .. } => cluster.host().random.uuid().to_string(),
            },
            cluster: cluster.clone(),
            idle_wait: max_wait.min(MAX_IDLE_WAIT),
            listener: Box::new(drop),
            classic: ClassicState::new(&options.topics),
            topic_ids: BTreeMap::new(),
            epoch: JOIN_EPOCH,
            next_heartbeat_at: now,
            next_commit_at: now + options.commit_interval.unwrap_or_default(),
            assignment: Vec::new(),
            unplaced: Vec::new(),
            consumer: Consumer::new(cluster, ConsumerOptions { max_wait, ..reading }),
            processed: BTreeMap::new(),
            committed: BTreeMap::new(),
            skipped: BTreeMap::new(),
            starts: BTreeMap::new(),
            options,
        }
    }

    /// Reads these topics in place of those so far. The next poll tells the coordinator.
    pub fn subscribe(&mut self, topics: Vec<String>) {
        if topics != self.options.topics {
            self.classic.subscribe(&topics);
            self.options.topics = topics;
            self.next_heartbeat_at = self.now();
        }
    }

    /// Has `listener` called for each change of the assignment, during a poll or the leave.
    pub fn on_rebalance(&mut self, listener: impl FnMut(Rebalance) + Send + 'static) {
        self.listener = Box::new(listener);
    }

    /// What one round of reading brings; nothing also while the group has nothing for this member.
    /// After an error or a cancelled poll, the member can poll again or leave.
    pub async fn poll(&mut self) -> Result<Vec<ConsumerRecord>, ClientError> {
        if !self.keep_membership().await? {
            // The other members wait for this one to join.
            return Ok(Vec::new());
        }
        if self.assignment.is_empty() {
            tokio::time::sleep(self.idle_wait).await;
            return Ok(Vec::new());
        }
        if !self.unplaced.is_empty() {
            self.find_positions().await?;
        }
        let records = self.consumer.poll_up_to(self.options.max_poll_records).await?;
        self.note_skipped(&records);
        Ok(records)
    }

    /// Commits and sends a heartbeat if they are due, without reading. Returns false if the member
    /// must join again first, which the next call does.
    pub async fn keep_membership(&mut self) -> Result<bool, ClientError> {
        let now = self.now();
        if now >= self.next_commit_at {
            self.commit_automatically().await?;
        }
        if now >= self.next_heartbeat_at {
            match self.options.protocol.clone() {
                GroupProtocol::Consumer { assignor } => self.heartbeat(assignor).await?,
                GroupProtocol::Classic(options) => {
                    Box::pin(self.keep_classic_membership(&options, self.classic.must_join))
                        .await?;
                    return Ok(!self.classic.must_join);
                }
            }
        }
        Ok(true)
    }

    /// Sends a heartbeat if one is due, but lets the rebalance of a classic group wait. The member keeps
    /// its partitions and can commit, until the group removes it after the rebalance timeout.
    pub async fn keep_assignment(&mut self) -> Result<(), ClientError> {
        match self.options.protocol.clone() {
            GroupProtocol::Classic(options) if self.now() >= self.next_heartbeat_at => {
                Box::pin(self.keep_classic_membership(&options, false)).await
            }
            GroupProtocol::Classic(_) => Ok(()),
            GroupProtocol::Consumer { .. } => Box::pin(self.keep_membership()).await.map(drop),
        }
    }

    /// See [`Consumer::yield_memory`].
    pub fn yield_memory(&mut self) {
        self.consumer.yield_memory();
    }

    /// Goes on at `start` in a partition of the assignment.
    pub async fn seek(
        &mut self,
        topic: &str,
        partition: i32,
        start: StartPosition,
    ) -> Result<Offset, ClientError> {
        let next = self.consumer.seek(topic, partition, start).await?;
        let moved = (topic.to_owned(), partition);
        self.unplaced.retain(|other| *other != moved);
        self.skipped.remove(&moved);
        Ok(next)
    }

    /// Where the member has begun at the end of a partition without a committed offset, since the last
    /// call. A caller that commits by itself must commit these too, or the next owner may begin at a later end.
    pub fn take_starts(&mut self) -> BTreeMap<TopicPartition, Offset> {
        std::mem::take(&mut self.starts)
    }

    /// Commits offsets that the caller keeps itself, with the errors of [`GroupConsumer::commit`].
    pub async fn commit_offsets(
        &mut self,
        offsets: &BTreeMap<TopicPartition, Offset>,
        notes: &OffsetNotes,
    ) -> Result<(), ClientError> {
        let leader_epoch = LeaderEpoch::NONE;
        let mut by_topic: BTreeMap<&str, Vec<(i32, CommittedOffset)>> = BTreeMap::new();
        for ((topic, index), &offset) in offsets {
            by_topic
                .entry(topic)
                .or_default()
                .push((*index, CommittedOffset { offset, leader_epoch }));
        }
        let group = &self.options.group;
        let instance = self.options.instance_id.as_deref();
        // A coordinator takes the commits of a consumer that is no member with the epoch -1.
        let epoch = if self.id.is_empty() { -1 } else { self.epoch };
        self.cluster
            .commit_member_offsets(
                group,
                Committer { member: &self.id, instance, epoch },
                by_topic,
                notes,
                UnknownTopics::Awaited,
            )
            .await
            .map(drop)
    }

    fn now(&self) -> Instant {
        self.cluster.host().clock.now()
    }

    fn note_skipped(&mut self, records: &[ConsumerRecord]) {
        let runs = records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic);
        for last in runs.filter_map(<[_]>::last) {
            let next = last.offset.next();
            self.skipped.insert((last.topic.clone(), last.partition), next..next);
        }
        if !self.consumer.is_drained() {
            return;
        }
        for ((topic, index), skipped) in &mut self.skipped {
            skipped.end =
                self.consumer.position(topic, *index).map_or(skipped.end, |(next, _)| next);
        }
    }

    /// The member's epoch and its partitions; no partitions while it is no member.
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

    /// Commits what is processed.
    ///
    /// # Errors
    /// Also if the coordinator does not know the member in its epoch; the next polls join again.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.commit_processed(UnknownTopics::Awaited).await
    }

    async fn commit_processed(&mut self, unknown: UnknownTopics) -> Result<(), ClientError> {
        if self.processed == self.committed {
            return Ok(());
        }
        let mut offsets: BTreeMap<&str, Vec<(i32, CommittedOffset)>> = BTreeMap::new();
        for ((topic, index), at) in &self.processed {
            offsets.entry(topic).or_default().push((*index, *at));
        }
        let group = &self.options.group;
        let instance = self.options.instance_id.as_deref();
        let notes = OffsetNotes::new();
        let committing = self.cluster.commit_member_offsets(
            group,
            Committer { member: &self.id, instance, epoch: self.epoch },
            offsets,
            &notes,
            unknown,
        );
        let passed_over = committing.await?;
        self.committed = self.processed.clone();
        self.committed.retain(|(topic, _), _| !passed_over.contains(topic));
        Ok(())
    }

    /// Leaves the group, after a last commit if [`GroupOptions::commit_interval`] is set.
    pub async fn leave(mut self) -> Result<(), ClientError> {
        self.commit_automatically().await?;
        self.revoke_all_but(&[]);
        match self.options.protocol {
            GroupProtocol::Classic(_) => self.leave_classic_group().await,
            GroupProtocol::Consumer { .. } => self.leave_consumer_group().await,
        }
    }

    async fn commit_automatically(&mut self) -> Result<(), ClientError> {
        let Some(interval) = self.options.commit_interval else { return Ok(()) };
        self.next_commit_at = self.now() + interval;
        for (partition, at) in &mut self.processed {
            if let Some(skipped) =
                self.skipped.get(partition).filter(|range| range.contains(&at.offset))
            {
                at.offset = skipped.end;
            }
        }
        // A deleted topic must not hold up the others. The next commit names it again until it is revoked.
        match self.commit_processed(UnknownTopics::PassedOver).await {
            // The next heartbeat says what to do. Records that are not committed are read again.
            Err(error) if is_membership_error(&error) => Ok(()),
            committed => committed,
        }
    }

    /// Owns these partitions from now on.
    async fn take_assignment(
        &mut self,
        mut partitions: Vec<TopicPartition>,
    ) -> Result<(), ClientError> {
        self.commit_automatically().await?;
        partitions.sort_unstable();
        self.revoke_all_but(&partitions);
        let added = partitions.iter().filter(|new| self.assignment.binary_search(new).is_err());
        let added = Vec::from_iter(added.cloned());
        self.unplaced.extend_from_slice(&added);
        self.unplaced.sort_unstable();
        self.assignment = partitions;
        (self.listener)(Rebalance::Assigned(added));
        Ok(())
    }

    /// Gives up all partitions except `kept`, which must be sorted.
    fn revoke_all_but(&mut self, kept: &[TopicPartition]) {
        let is_kept = |partition: &TopicPartition| kept.binary_search(partition).is_ok();
        let revoked = Vec::from_iter(self.assignment.extract_if(.., |owned| !is_kept(owned)));
        self.unplaced.retain(is_kept);
        self.processed.retain(|partition, _| is_kept(partition));
        self.committed.retain(|partition, _| is_kept(partition));
        self.skipped.retain(|partition, _| is_kept(partition));
        self.starts.retain(|partition, _| is_kept(partition));
        if !revoked.is_empty() {
            self.consumer.unassign(&revoked);
            (self.listener)(Rebalance::Revoked(revoked));
        }
    }

    /// Other members may own the partitions already, so nothing is committed.
    fn lose_membership(&mut self) {
        self.epoch = JOIN_EPOCH;
        self.revoke_all_but(&[]);
    }

    /// Begins to read the new partitions, each from where the group stands.
    async fn find_positions(&mut self) -> Result<(), ClientError> {
        let committed = self.cluster.fetch_offsets(&self.options.group, &self.unplaced).await?;
        let new = self.unplaced.iter().filter(|partition| !committed.contains_key(*partition));
        let new = Vec::from_iter(new.cloned());
        let found = match self.options.initial_position.filter(|_| new.len() > MAX_SINGLE_STARTS) {
            Some(start) => Box::pin(self.consumer.find_starts(&new, start)).await,
            None => BTreeMap::new(),
        };
        while let Some(partition @ (topic, index)) = self.unplaced.last() {
            let is_known = |found: &PartitionMetadata| found.index == *index;
            if self
                .cluster
                .cached_topic(topic)
                .is_some_and(|seen| !seen.partitions.iter().any(is_known))
            {
                // The topic has grown. The next poll goes on here.
                self.cluster.refresh_after_error(topic).await;
                break;
            }
            let position = committed.get(partition);
            let start = position.map(|at| StartPosition::At(at.offset));
            let start = start.or(self.options.initial_position).ok_or_else(|| {
                ClientError::Codec(format!(
                    "Undefined offset with no reset policy for partitions: [{topic}-{index}]"
                ))
            })?;
            let known = found.get(partition).copied().map_or(start, StartPosition::At);
            let offset = self.consumer.assign(topic, *index, known).await?;
            if let Some(at) = position {
                self.consumer.require_leader_epoch(topic, *index, at.leader_epoch);
            } else if start == StartPosition::Latest && self.options.commit_interval.is_some() {
                // Without a commit, the next owner would begin at a later end and skip records.
                let at = CommittedOffset { offset, leader_epoch: LeaderEpoch::NONE };
                self.processed.insert(partition.clone(), at);
            } else if start == StartPosition::Latest {
                self.starts.insert(partition.clone(), offset);
            }
            self.unplaced.pop();
        }
        Ok(())
    }
}

fn wire_ms(span: Duration) -> i32 {
    i32::try_from(span.as_millis()).unwrap_or(i32::MAX)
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
