//! Reads assigned partitions in order, one request at a time to each leader; no leader waits for
//! another.

mod seek;
mod single_fetch;
mod targets;
mod unread;
pub mod visible;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use millrace_model::limits::MAX_FETCH_PARTITIONS;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp, TopicId, map_of};
use millrace_protocol::batch;
use millrace_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use tokio::time::Instant;

use crate::cluster::not_in_metadata;
use crate::memory::MEMORY_PAUSE;
use crate::waits::Retries;
use crate::{ClientError, ClusterClient, Connection, TopicPartition};
pub use single_fetch::CommittedBatches;
use targets::{FetchTargets, PartitionTarget};
use unread::Unread;
pub(crate) use unread::consumer_record;

/// How long a consumer of several topics waits before it looks again for those that do not exist.
const MISSING_TOPICS_PAUSE: Duration = Duration::from_secs(1);

/// Where reading begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPosition {
    /// At the log start offset.
    Earliest,
    /// At the high watermark, or with `read_committed` at the last stable offset.
    Latest,
    /// At this offset.
    At(Offset),
    /// At the first record with this timestamp or a later one.
    Since(Timestamp),
}

/// How a consumer reads.
#[derive(Clone, Copy, Debug)]
pub struct ConsumerOptions {
    /// A broker holds an empty answer back this long, waiting for records.
    pub max_wait: Duration,
    /// A broker answers before `max_wait` only with this many bytes.
    pub min_bytes: i32,
    /// Bytes of one answer.
    pub max_bytes: i32,
    /// Bytes of one partition in an answer.
    pub max_partition_bytes: i32,
    /// Whether to read only what transactions have committed.
    pub read_committed: bool,
    /// Where to go on when the log does not have the next offset, because records were deleted or cut
    /// off. `None` makes that an error.
    pub out_of_range: Option<StartPosition>,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        ConsumerOptions {
            max_wait: Duration::from_millis(500),
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_partition_bytes: 1 << 20,
            read_committed: false,
            out_of_range: None,
        }
    }
}

/// A record with its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// The record's offset.
    pub offset: Offset,
    /// When the record was made, or appended.
    pub timestamp: Timestamp,
    /// Whether the timestamp is that of the append.
    pub is_append_time: bool,
    /// The leader epoch it was appended in.
    pub leader_epoch: LeaderEpoch,
    /// The number of this delivery, from 1; only in a share group.
    pub delivery_count: Option<i16>,
    /// The record's key.
    pub key: Option<Bytes>,
    /// The record's value.
    pub value: Option<Bytes>,
    /// The record's headers in order.
    pub headers: Vec<(String, Option<Bytes>)>,
}

/// Batches as a broker sent them, without control batches and those that the consumer must skip.
#[derive(Clone, Debug)]
pub struct FetchedBatches {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's number.
    pub partition: i32,
    /// The first offset that is wanted. The first batch may also hold earlier records.
    pub from: Offset,
    /// Batches one after the other, all whole.
    pub batches: Bytes,
}

impl FetchedBatches {
    /// Checks every batch against its checksum, and counts the records that were asked for.
    ///
    /// # Errors
    /// If a batch is broken.
    pub fn count_records(&self) -> Result<u64, ClientError> {
        let broken =
            |error: &dyn std::fmt::Display| malformed_batch(&self.topic, self.partition, error);
        let mut records = 0;
        for batch in batch::batches(&self.batches).map_while(Result::ok) {
            batch.check().map_err(|e| broken(&e))?;
            let header = batch.header().map_err(|e| broken(&e))?;
            let skipped = (self.from.get() - header.base_offset.get()).max(0);
            let requested = i64::from(header.record_count) - skipped;
            records += u64::try_from(requested).unwrap_or(0);
        }
        Ok(records)
    }
}

/// Reads the partitions it was given, each in order.
pub struct Consumer {
    cluster: ClusterClient,
    options: ConsumerOptions,
    positions: BTreeMap<Arc<str>, BTreeMap<i32, FetchPosition>>,
    connections: BTreeMap<BrokerId, Connection>,
    /// Fetches that wait for their answers, one for each leader.
    in_flight: FuturesUnordered<BoxFuture<'static, FetchResult>>,
    busy_leaders: BTreeSet<BrokerId>,
    /// How often each leader was asked. Partitions take turns where one Fetch cannot name them all.
    turns: BTreeMap<BrokerId, usize>,
    unread: Unread,
    /// Partitions whose next offset the log does not have.
    out_of_range: BTreeSet<(Arc<str>, i32)>,
    /// Topics that did not exist when they were looked up, and when to look again.
    missing_topics: BTreeSet<Arc<str>>,
    next_look_at: Instant,
    retries: Retries,
}

struct FetchPosition {
    next: Offset,
    high_watermark: Offset,
    /// Leaders of earlier epochs may lack what was read already.
    min_leader_epoch: LeaderEpoch,
}

/// A leader's answer; the connection comes back to be used again.
struct FetchResult {
    leader: BrokerId,
    targets: FetchTargets,
    answer: Result<(FetchResponse, Connection), ClientError>,
}

impl Consumer {
    /// A consumer without partitions.
    pub fn new(cluster: &ClusterClient, options: ConsumerOptions) -> Consumer {
        Consumer {
            cluster: cluster.clone(),
            options,
            positions: BTreeMap::new(),
            connections: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            busy_leaders: BTreeSet::new(),
            turns: BTreeMap::new(),
            unread: Unread::new(cluster.read_memory().map(|memory| &memory.decoded)),
            out_of_range: BTreeSet::new(),
            missing_topics: BTreeSet::new(),
            next_look_at: cluster.host().clock.now(),
            retries: cluster.retries(),
        }
    }

    /// Adds a partition to those that are read, from `start` on.
    pub async fn assign(
        &mut self,
        topic: &str,
        partition: i32,
        start: StartPosition,
    ) -> Result<Offset, ClientError> {
        let cluster = &self.cluster;
        let read_committed = self.options.read_committed;
        let offset_at = |time| cluster.list_visible_offset(topic, partition, time, read_committed);
        let next = match start {
            StartPosition::At(offset) => offset,
            StartPosition::Earliest => offset_at(EARLIEST).await?,
            StartPosition::Latest => offset_at(LATEST).await?,
            StartPosition::Since(time) => {
                let found = offset_at(time.get()).await?;
                // If no record is that new, reading begins at the end of the log.
                if found.get() >= 0 { found } else { offset_at(LATEST).await? }
            }
        };
        let position =
            FetchPosition { next, high_watermark: Offset(-1), min_leader_epoch: LeaderEpoch::NONE };
        let partitions = self.positions.entry(topic.into()).or_default();
        partitions.insert(partition, position);
        Ok(next)
    }

    /// Like [`Consumer::assign`] for many partitions. It asks each leader for thousands of offsets at
    /// once.
    pub async fn assign_all(
        &mut self,
        partitions: &[TopicPartition],
        start: StartPosition,
    ) -> Result<(), ClientError> {
        let found = self.find_starts(partitions, start).await;
        for partition @ (topic, index) in partitions {
            // A partition that was left out is asked alone, which waits for its leader or says why not.
            let start = found.get(partition).copied().map_or(start, StartPosition::At);
            self.assign(topic, *index, start).await?;
        }
        Ok(())
    }

    /// The offsets at which `start` lies, as far as the leaders tell them for many partitions at once.
    pub(crate) async fn find_starts(
        &mut self,
        partitions: &[TopicPartition],
        start: StartPosition,
    ) -> BTreeMap<TopicPartition, Offset> {
        let time = match start {
            StartPosition::Earliest => EARLIEST,
            StartPosition::Latest => LATEST,
            StartPosition::At(_) | StartPosition::Since(_) => return BTreeMap::new(),
        };
        let found = self.cluster.list_offsets(partitions, time, self.options.read_committed).await;
        map_of(found.into_iter().map(|(partition, (offset, _))| (partition, offset)))
    }

    /// Stops reading these partitions, which must be sorted, and drops what was fetched of them.
    pub(crate) fn unassign(&mut self, partitions: &[TopicPartition]) {
        let stays = |name: &str, index: i32| {
            partitions.binary_search_by_key(&(name, index), |gone| (&gone.0, gone.1)).is_err()
        };
        self.positions.retain(|name, positions| {
            positions.retain(|index, _| stays(name, *index));
            !positions.is_empty()
        });
        self.unread.retain(stays);
        self.out_of_range.retain(|(name, index)| stays(name, *index));
        self.in_flight.clear();
        self.busy_leaders.clear();
    }

    /// Reads this partition from leaders of this epoch or later ones only. A broker that is cut off
    /// still names an older one, which may lack what others have read, and would say that the offset
    /// is out of its range (KIP-320).
    pub fn require_leader_epoch(&mut self, topic: &str, partition: i32, epoch: LeaderEpoch) {
        let positions = self.positions.get_mut(topic);
        if let Some(position) = positions.and_then(|positions| positions.get_mut(&partition)) {
            position.min_leader_epoch = position.min_leader_epoch.max(epoch);
        }
    }

    /// The next offset it will read of a partition, and the high watermark it last saw.
    pub fn position(&self, topic: &str, partition: i32) -> Option<(Offset, Offset)> {
        let position = self.positions.get(topic)?.get(&partition)?;
        Some((position.next, position.high_watermark))
    }

    /// The next record; `None` where the next answer brought none.
    pub async fn next(&mut self) -> Result<Option<ConsumerRecord>, ClientError> {
        Ok(self.poll_up_to(1).await?.pop())
    }

    /// Everything the next answer brings, which may be nothing.
    pub async fn poll(&mut self) -> Result<Vec<ConsumerRecord>, ClientError> {
        self.poll_up_to(usize::MAX).await
    }

    /// Like [`Consumer::poll`], but returns whole batches, for callers that only count records.
    pub async fn poll_batches(&mut self) -> Result<Vec<FetchedBatches>, ClientError> {
        if self.is_drained() {
            self.fetch_batches().await?;
        }
        Ok(self.unread.take_runs())
    }

    /// Returns at most `most` records. Further records stay for the next call. With a
    /// [`ReadMemory`](crate::ReadMemory) they may be fewer than were fetched, and they count in it until then.
    pub async fn poll_up_to(&mut self, most: usize) -> Result<Vec<ConsumerRecord>, ClientError> {
        self.unread.end_loan();
        if self.is_drained() {
            self.fetch_batches().await?;
        }
        let records = self.unread.take(most)?;
        if records.is_empty() && !self.is_drained() {
            tokio::time::sleep(MEMORY_PAUSE).await;
        }
        Ok(records)
    }

    /// Whether the caller has got every record before the positions.
    pub fn is_drained(&self) -> bool {
        self.unread.is_empty()
    }

    /// Asks every leader that is not being asked, and takes what is answered first. Cancelling
    /// loses nothing.
    async fn fetch_batches(&mut self) -> Result<(), ClientError> {
        self.reset_positions().await?;
        let mut stale_topics = BTreeSet::new();
        for (leader, targets) in self.targets_by_leader(&mut stale_topics).await? {
            if self.busy_leaders.insert(leader) {
                let connection = self.connections.remove(&leader);
                let turn = self.turns.entry(leader).or_default();
                let targets = targets.part(*turn, MAX_FETCH_PARTITIONS as usize);
                *turn = turn.wrapping_add(1);
                let asking = fetch_from_leader(
                    self.cluster.clone(),
                    self.options,
                    leader,
                    connection,
                    targets,
                );
                self.in_flight.push(asking.boxed());
            }
        }
        if self.in_flight.is_empty() && stale_topics.is_empty() {
            // Nothing is assigned, or none of it exists: without a pause, callers would spin.
            tokio::time::sleep(self.options.max_wait).await;
        }
        let mut next = if stale_topics.is_empty() {
            self.in_flight.next().await
        } else {
            self.in_flight.next().now_or_never().flatten()
        };
        while let Some(fetched) = next {
            self.handle_result(fetched, &mut stale_topics)?;
            next = self.in_flight.next().now_or_never().flatten();
        }
        if stale_topics.is_empty() {
            self.retries.end();
        } else {
            let topics = Vec::from_iter(stale_topics.iter().map(|name| &**name));
            self.cluster.refresh_all_after_error(&topics).await;
        }
        Ok(())
    }

    /// Moves partitions to where [`ConsumerOptions::out_of_range`] says.
    async fn reset_positions(&mut self) -> Result<(), ClientError> {
        let Some(start) = self.options.out_of_range else {
            return Ok(());
        };
        while let Some((topic, partition)) = self.out_of_range.first().cloned() {
            let position =
                self.positions.get(&topic).and_then(|partitions| partitions.get(&partition));
            let epoch = position.map_or(LeaderEpoch::NONE, |position| position.min_leader_epoch);
            self.assign(&topic, partition, start).await?;
            self.require_leader_epoch(&topic, partition, epoch);
            self.out_of_range.pop_first();
        }
        Ok(())
    }

    /// The partitions to fetch from each leader that has no fetch in flight. Topics with a partition
    /// without a leader are added to `stale_topics`.
    async fn targets_by_leader(
        &mut self,
        stale_topics: &mut BTreeSet<Arc<str>>,
    ) -> Result<BTreeMap<BrokerId, FetchTargets>, ClientError> {
        let mut targets_by_leader: BTreeMap<BrokerId, FetchTargets> = BTreeMap::new();
        self.look_for_missing_topics(stale_topics);
        for (name, positions) in &self.positions {
            if self.missing_topics.contains(name) {
                continue;
            }
            let topic = match self.cluster.topic(name).await {
                Ok(topic) => topic,
                Err(error)
                    if error.code() == Some(ErrorCode::UnknownTopicOrPartition)
                        && self.positions.len() > 1 =>
                {
                    self.missing_topics.insert(name.clone());
                    continue;
                }
                Err(error) if error.is_retriable() => {
                    self.retries.failed(name, &error);
                    stale_topics.insert(name.clone());
                    continue;
                }
                Err(error) => return Err(error),
            };
            for partition in &topic.partitions {
                let Some(position) = positions.get(&partition.index) else {
                    continue;
                };
                match partition.leader {
                    None => {
                        let error = ClientError::of(ErrorCode::LeaderNotAvailable);
                        self.retries.failed(&format_args!("{name}-{}", partition.index), &error);
                        stale_topics.insert(name.clone());
                    }
                    Some(leader) if self.busy_leaders.contains(&leader) => {}
                    // Old brokers name no epoch.
                    Some(_)
                        if partition.leader_epoch != LeaderEpoch::NONE
                            && partition.leader_epoch < position.min_leader_epoch =>
                    {
                        stale_topics.insert(name.clone());
                    }
                    Some(leader) => {
                        let target = PartitionTarget {
                            index: partition.index,
                            from: position.next,
                            leader_epoch: partition.leader_epoch,
                        };
                        targets_by_leader.entry(leader).or_default().push(name, topic.id, target);
                    }
                }
            }
        }
        Ok(targets_by_leader)
    }

    /// Takes back the missing topics that were found. Adds the others to `stale_topics` from time to time.
    fn look_for_missing_topics(&mut self, stale_topics: &mut BTreeSet<Arc<str>>) {
        self.missing_topics.retain(|name| {
            self.positions.contains_key(name) && self.cluster.cached_topic(name).is_none()
        });
        let now = self.cluster.host().clock.now();
        if now >= self.next_look_at {
            self.next_look_at = now + MISSING_TOPICS_PAUSE;
            stale_topics.extend(self.missing_topics.iter().cloned());
        }
    }

    fn handle_result(
        &mut self,
        fetched: FetchResult,
        stale_topics: &mut BTreeSet<Arc<str>>,
    ) -> Result<(), ClientError> {
        let FetchResult { leader, targets, answer } = fetched;
        self.busy_leaders.remove(&leader);
        let answer = match answer {
            Ok((answer, connection)) => {
                self.connections.insert(leader, connection);
                answer
            }
            Err(error) if error.is_temporary() => {
                self.retries.failed(&format_args!("reading from broker {leader}"), &error);
                stale_topics.extend(targets.topics());
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        match ClientError::check(answer.error_code, None) {
            Err(error) if error.is_temporary() => stale_topics.extend(targets.topics()),
            checked => checked?,
        }
        for topic in answer.responses {
            for partition in topic.partitions {
                let index = partition.partition_index;
                let Some((name, from)) = targets.find(&topic.topic, TopicId(topic.topic_id), index)
                else {
                    continue;
                };
                match ClientError::check(partition.error_code, None) {
                    Ok(()) => self.handle_partition(name, from, &partition)?,
                    Err(error) if error.is_retriable() => {
                        self.retries.failed(&format_args!("{name}-{index}"), &error);
                        stale_topics.insert(name.clone());
                    }
                    Err(error)
                        if error.code() == Some(ErrorCode::OffsetOutOfRange)
                            && self.options.out_of_range.is_some() =>
                    {
                        self.out_of_range.insert((name.clone(), index));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    fn handle_partition(
        &mut self,
        topic: &Arc<str>,
        from: Offset,
        partition: &PartitionData,
    ) -> Result<(), ClientError> {
        let index = partition.partition_index;
        let positions = self.positions.get_mut(topic);
        let Some(position) = positions.and_then(|positions| positions.get_mut(&index)) else {
            return Ok(());
        };
        // The partition was assigned anew while the fetch was in flight.
        if position.next != from {
            return Ok(());
        }
        position.high_watermark = Offset(partition.high_watermark);
        let records = partition.records.as_ref().and_then(|r| r.as_bytes());
        let Some(batches) = records.filter(|bytes| !bytes.is_empty()) else {
            return Ok(());
        };
        let aborted =
            partition.aborted_transactions.as_deref().filter(|_| self.options.read_committed);
        let visible = visible::select(batches, aborted.unwrap_or_default())
            .map_err(|error| malformed_batch(topic, index, &error))?;
        position.next = position.next.max(visible.next_offset);
        for run in visible.runs {
            let batches = batches.slice(run);
            let first = batch::batches(&batches).find_map(Result::ok);
            let from = first.map_or(from, |first| first.base_offset().max(from));
            self.unread.push(FetchedBatches {
                topic: topic.clone(),
                partition: index,
                from,
                batches,
            });
        }
        Ok(())
    }
}

pub(crate) fn malformed_batch(
    topic: &str,
    partition: i32,
    error: &dyn std::fmt::Display,
) -> ClientError {
    ClientError::Codec(format!("{topic}-{partition}: {error}"))
}

/// Asks one leader, on a connection of the consumer's own: an answer that waits for records would
/// hold up everything behind it.
async fn fetch_from_leader(
    cluster: ClusterClient,
    options: ConsumerOptions,
    leader: BrokerId,
    connection: Option<Connection>,
    targets: FetchTargets,
) -> FetchResult {
    let asking = async {
        let connection = match connection.filter(|connection| !connection.is_broken()) {
            Some(connection) => connection,
            None => {
                let node = cluster.cached_broker(leader);
                let node = node.ok_or_else(|| not_in_metadata(leader))?;
                let memory = cluster.read_memory().map(|memory| memory.fetched.clone());
                cluster.open_within(&node, memory).await?
            }
        };
        let request = targets.request(&options);
        let limit = cluster.request_timeout() + options.max_wait;
        let answer = connection.call(&request, limit).await?;
        Ok((answer, connection))
    };
    let answer = asking.await;
    FetchResult { leader, targets, answer }
}
