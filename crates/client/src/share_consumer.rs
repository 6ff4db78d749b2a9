//! A member of a share group (KIP-932) that reads one topic.
//!
//! It has a `session` with each leader of its partitions, and at most one request under way in each.
//! Acknowledgements travel with the next fetch, or at once with [`ShareConsumer::commit`]. Heartbeats
//! are sent from [`ShareConsumer::poll`]. Every call may be cancelled.

mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use millrace_model::{BrokerId, ErrorCode, Offset, TopicId, set_of};
use millrace_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use millrace_protocol::messages::share_group_heartbeat_response::ShareGroupHeartbeatResponse;
use tokio::time::Instant;

use crate::share_groups::if_retriable;
use crate::waits::Retries;
use crate::{ClientError, ClusterClient, ConsumerRecord};
use session::{Answer, Request, Session};
pub use session::{Lease, LeaseHold};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// The longest wait of a fetch, so that heartbeats are on time.
const MAX_FETCH_WAIT: Duration = Duration::from_secs(3);

/// Who a share consumer is, and how it fetches.
#[derive(Clone, Debug)]
pub struct ShareOptions {
    /// The group's id.
    pub group: String,
    /// The topic to read.
    pub topic: String,
    /// A broker holds an empty answer back this long, waiting for records.
    pub max_wait: Duration,
    /// A broker answers before `max_wait` only with this many bytes.
    pub min_bytes: i32,
    /// Bytes of one answer.
    pub max_bytes: i32,
    /// Records of one answer.
    pub max_records: i32,
    /// Whether `max_records` is exact (KIP-1206). Otherwise the last batch is completed.
    pub is_exact: bool,
}

/// What a member says of a record; Kafka's `AcknowledgeType`, with its numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The record is done.
    Accept = 1,
    /// The record is to be delivered again.
    Release = 2,
    /// The record cannot be processed.
    Reject = 3,
    /// The member needs more time (KIP-1222). It keeps the record, which no poll returns again.
    Renew = 4,
}

/// What a leader has answered to the acknowledgements of one partition.
#[derive(Debug)]
pub struct Acknowledged {
    /// The partition's number.
    pub partition: i32,
    /// The records, and what was said of each.
    pub verdicts: BTreeMap<Offset, Verdict>,
    /// Why the leader has not confirmed them. The records may then be delivered again.
    pub error: Option<ClientError>,
}

/// Takes records from a queue, and acknowledges them.
pub struct ShareConsumer {
    cluster: ClusterClient,
    options: ShareOptions,
    member: String,
    epoch: i32,
    /// Whether the coordinator may know the member. A heartbeat that is cancelled can make it one.
    may_be_member: bool,
    next_heartbeat_at: Instant,
    /// The id of the topic in the assignment.
    topic_id: TopicId,
    assigned: Vec<i32>,
    /// The sessions without a request under way.
    idle: BTreeMap<BrokerId, Session>,
    /// The leaders with a request under way, and whether the request has acknowledgements.
    busy: BTreeMap<BrokerId, bool>,
    in_flight: FuturesUnordered<BoxFuture<'static, Answer>>,
    /// The broker that has delivered the last records of each partition.
    holders: BTreeMap<i32, BrokerId>,
    /// The verdicts that are not sent yet, by partition.
    pending: BTreeMap<i32, BTreeMap<Offset, Verdict>>,
    records: Vec<ConsumerRecord>,
    acknowledged: Vec<Acknowledged>,
    /// An error that the next poll returns.
    failure: Option<ClientError>,
    has_stale_metadata: bool,
    retries: Retries,
}

impl ShareConsumer {
    /// A consumer that joins its group with the first poll.
    pub fn new(cluster: &ClusterClient, options: ShareOptions) -> ShareConsumer {
        let max_wait = options.max_wait.min(MAX_FETCH_WAIT);
        ShareConsumer {
            cluster: cluster.clone(),
            options: ShareOptions { max_wait, ..options },
            member: cluster.host().random.uuid().to_string(),
            epoch: JOIN_EPOCH,
            may_be_member: false,
            next_heartbeat_at: cluster.host().clock.now(),
            topic_id: TopicId::default(),
            assigned: Vec::new(),
            idle: BTreeMap::new(),
            busy: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            holders: BTreeMap::new(),
            pending: BTreeMap::new(),
            records: Vec::new(),
            acknowledged: Vec::new(),
            failure: None,
            has_stale_metadata: false,
            retries: cluster.retries(),
        }
    }

    /// Everything that the next answers bring, which may be nothing. The records of one partition
    /// are together, in ascending order.
    ///
    /// # Errors
    /// If the group or the topic is refused, or the coordinator does not answer in time. After a
    /// [temporary](ClientError::is_temporary) error the consumer can go on.
    pub async fn poll(&mut self) -> Result<Vec<ConsumerRecord>, ClientError> {
        let clock = self.cluster.host().clock.clone();
        if clock.now() >= self.next_heartbeat_at {
            self.heartbeat().await?;
        }
        if self.has_stale_metadata {
            self.cluster.refresh_after_error(&self.options.topic).await;
            self.has_stale_metadata = false;
        }
        if self.records.is_empty() && self.failure.is_none() {
            self.start_fetches().await?;
            let mut next = if self.has_stale_metadata {
                self.in_flight.next().now_or_never().flatten()
            } else if self.in_flight.is_empty() {
                let later = clock.now() + self.options.max_wait.max(Duration::from_millis(10));
                tokio::time::sleep_until(later.min(self.next_heartbeat_at)).await;
                None
            } else {
                self.in_flight.next().await
            };
            while let Some(answer) = next {
                self.take_answer(answer);
                next = self.in_flight.next().now_or_never().flatten();
            }
        }
        match self.failure.take_if(|_| self.records.is_empty()) {
            Some(error) => Err(error),
            None => Ok(std::mem::take(&mut self.records)),
        }
    }

    /// Whether the coordinator has taken this consumer into its group.
    pub fn is_member(&self) -> bool {
        self.epoch > JOIN_EPOCH
    }

    /// Notes the verdict on a record of an earlier poll. A record without one stays locked until its
    /// time is over, or the consumer is closed.
    pub fn acknowledge(&mut self, record: &ConsumerRecord, verdict: Verdict) {
        self.pending.entry(record.partition).or_default().insert(record.offset, verdict);
    }

    /// Sends all verdicts, and waits until each is in [`ShareConsumer::take_acknowledged`].
    pub async fn commit(&mut self) {
        while !self.pending.is_empty() || self.busy.values().any(|confirms| *confirms) {
            let leaders = self.pending.keys().map(|partition| self.holder(*partition));
            for leader in set_of(leaders) {
                self.start(leader, Request::Acknowledge);
            }
            let Some(answer) = self.in_flight.next().await else { return };
            self.take_answer(answer);
        }
    }

    /// The answers to acknowledgements that have come since the last call.
    pub fn take_acknowledged(&mut self) -> Vec<Acknowledged> {
        std::mem::take(&mut self.acknowledged)
    }

    /// Commits, releases all other records, and leaves the group.
    ///
    /// # Errors
    /// If the coordinator does not take the member's leave.
    pub async fn close(&mut self) -> Result<(), ClientError> {
        self.commit().await;
        // A broker ends the session of a connection that is closed.
        self.in_flight.clear();
        self.busy.clear();
        for leader in Vec::from_iter(self.idle.keys().copied()) {
            self.start(leader, Request::Close);
        }
        while let Some(answer) = self.in_flight.next().await {
            self.take_answer(answer);
        }
        if !std::mem::take(&mut self.may_be_member) {
            return Ok(());
        }
        self.epoch = LEAVE_EPOCH;
        match self.send_heartbeat().await {
            Err(error) if !is_membership_error(&error) => Err(error),
            _ => Ok(()),
        }
    }

    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        self.may_be_member = true;
        let answer = match self.send_heartbeat().await {
            Err(error) if self.epoch != JOIN_EPOCH && is_membership_error(&error) => {
                self.epoch = JOIN_EPOCH;
                self.send_heartbeat().await
            }
            answer => answer,
        };
        let answer = answer.inspect_err(|_| self.may_be_member = self.epoch != JOIN_EPOCH)?;
        self.epoch = answer.member_epoch;
        let interval = Duration::from_millis(answer.heartbeat_interval_ms.try_into().unwrap_or(0));
        self.next_heartbeat_at = self.cluster.host().clock.now() + interval;
        let Some(mut assignment) = answer.assignment else { return Ok(()) };
        let topic = assignment.topic_partitions.pop().unwrap_or_default();
        self.assigned = topic.partitions;
        if !self.assigned.is_empty() && self.topic_id != TopicId(topic.topic_id) {
            // The sessions and locks of a deleted topic mean nothing for its successor.
            self.topic_id = TopicId(topic.topic_id);
            self.in_flight.clear();
            self.busy.clear();
            self.idle.clear();
            self.holders.clear();
        }
        Ok(())
    }

    async fn send_heartbeat(&mut self) -> Result<ShareGroupHeartbeatResponse, ClientError> {
        let ShareOptions { group, topic, .. } = &self.options;
        let request = ShareGroupHeartbeatRequest {
            group_id: group.clone(),
            member_id: self.member.clone(),
            member_epoch: self.epoch,
            subscribed_topic_names: (self.epoch == JOIN_EPOCH).then(|| vec![topic.clone()]),
            ..Default::default()
        };
        let asked = self
            .cluster
            .call_coordinator(group, &request, i16::MAX, |answer| if_retriable(answer.error_code));
        let (_, mut answer) = asked.await?;
        ClientError::check(answer.error_code, answer.error_message.take())?;
        Ok(answer)
    }

    /// Asks each leader that is not being asked, and closes the sessions with other brokers.
    async fn start_fetches(&mut self) -> Result<(), ClientError> {
        let mut by_leader: BTreeMap<BrokerId, BTreeSet<i32>> = BTreeMap::new();
        if !self.assigned.is_empty() {
            let topic = self.cluster.topic(&self.options.topic).await?;
            for index in &self.assigned {
                let partition = topic.partition(*index).filter(|_| topic.id == self.topic_id);
                match partition.and_then(|partition| partition.leader) {
                    Some(leader) => _ = by_leader.entry(leader).or_default().insert(*index),
                    None => self.has_stale_metadata = true,
                }
            }
        }
        let holders = self.pending.keys().map(|partition| self.holder(*partition));
        let mut others = set_of(holders.chain(self.idle.keys().copied()));
        others.retain(|broker| !by_leader.contains_key(broker));
        others.into_iter().for_each(|broker| self.start(broker, Request::Close));
        for (leader, partitions) in by_leader {
            self.start(leader, Request::Fetch(partitions));
        }
        Ok(())
    }

    /// Sends a request with the verdicts for this broker, unless it has one under way.
    fn start(&mut self, broker: BrokerId, request: Request) {
        if self.busy.contains_key(&broker) {
            return;
        }
        let (verdicts, others): (BTreeMap<_, _>, _) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|(partition, _)| self.holder(*partition) == broker);
        self.pending = others;
        self.busy.insert(broker, !verdicts.is_empty());
        let session = self.idle.remove(&broker).unwrap_or_else(|| {
            Session::new(&self.cluster, &self.options, &self.member, self.topic_id, broker)
        });
        self.in_flight.push(session.ask(request, verdicts).boxed());
    }

    /// The broker that has locked a partition's records. No session exists with [`BrokerId::NONE`],
    /// so verdicts on unknown records fail.
    fn holder(&self, partition: i32) -> BrokerId {
        self.holders.get(&partition).copied().unwrap_or(BrokerId::NONE)
    }

    fn take_answer(&mut self, answer: Answer) {
        let Answer { broker, session, records, acknowledged, errors } = answer;
        self.busy.remove(&broker);
        self.idle.extend(session.map(|session| (broker, session)));
        for of_partition in records.chunk_by(|one, next| one.partition == next.partition) {
            self.holders.insert(of_partition[0].partition, broker);
        }
        self.records.extend(records);
        self.acknowledged.extend(acknowledged);
        if errors.is_empty() {
            self.retries.end();
        }
        for error in errors {
            if error.is_temporary() {
                self.retries.failed(&format_args!("reading from broker {broker}"), &error);
                self.has_stale_metadata = true;
            } else {
                self.failure.get_or_insert(error);
            }
        }
    }
}

fn is_membership_error(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound
        )
    )
}
