//! One consumer instance: a member of a group, or a reader of the partitions that it was given.

mod membership;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_client::schemas::Schemas;
use millrace_client::{
    ClassicOptions, ClientError, ClusterClient, Consumer, ConsumerOptions, ConsumerRecord,
    GroupConsumer, GroupOptions, GroupProtocol, OffsetNotes, Rebalance, StartPosition,
    TopicPartition,
};
use millrace_decode::JsonStyle;
use millrace_host::Mutex;
use millrace_model::{Offset, set_of};
use regex::Regex;
use tokio::time::Instant;

use super::format::Format;
use crate::http::error::{Error, Result};
use crate::http::limits::{
    FETCH_BYTES, INSTANCE_FETCH_WAIT, INSTANCE_JOIN_WAIT, MAX_PAGE_RECORDS, MAX_WAIT,
    PATTERN_REFRESH,
};
use crate::http::write::no_partition;
use membership::PendingRebalance;
use topics::KnownTopic;

/// What an instance was created with.
pub struct Options {
    pub group: String,
    pub format: Format,
    /// Where a partition without a committed offset begins. `None` makes that an error.
    pub reset: Option<StartPosition>,
    /// Whether the records of an answer are committed by the next request for records, and at the end.
    pub commits_automatically: bool,
    pub read_committed: bool,
    /// How long a request for records waits, unless it names a time.
    pub wait: Duration,
    /// A request for records goes on waiting until their keys and values have this size.
    pub min_bytes: usize,
    /// How long the group waits for this member after its gateway has gone.
    pub session_timeout: Duration,
}

/// A consumer between the requests of its owner.
pub struct Instance {
    pub options: Options,
    /// It has connections of its own, since joining a group blocks one.
    pub client: ClusterClient,
    source: Source,
    /// Records that the positions have passed and that are not handed out. They outlast a request
    /// that is cancelled.
    ready: Vec<ConsumerRecord>,
    /// The offsets behind the records that were handed out and are not committed.
    uncommitted: BTreeMap<TopicPartition, Offset>,
    /// Where it has begun at the end of partitions for which the group has no offset yet, and where a
    /// member has sought to (GATE-18).
    starts: BTreeMap<TopicPartition, Offset>,
    /// The topics of the assignment, as the positions refer to them.
    topics: BTreeMap<String, KnownTopic>,
}

enum Source {
    None,
    Subscribed(Box<Subscription>),
    Assigned(Box<Consumer>, Vec<TopicPartition>),
}

impl Source {
    fn assignment(&self) -> &[TopicPartition] {
        match self {
            Source::None => &[],
            Source::Subscribed(subscription) => subscription.member.assignment().1,
            Source::Assigned(_, partitions) => partitions,
        }
    }
}

struct Subscription {
    member: GroupConsumer,
    /// The partitions that the member has given up since the last look, even if it has them again.
    revoked: Arc<Mutex<BTreeSet<TopicPartition>>>,
    /// When the owner last got an answer to a request for records.
    answered_at: Instant,
    /// Whether a rebalance has taken away uncommitted records since then (GATE-23).
    has_lost_records: bool,
    topics: Vec<String>,
    /// The pattern that chooses the topics, and when they are chosen again.
    pattern: Option<(Regex, Instant)>,
}

impl Instance {
    /// An instance that reads nothing yet.
    pub fn new(client: ClusterClient, options: Options) -> Instance {
        Instance {
            options,
            client,
            source: Source::None,
            ready: Vec::new(),
            uncommitted: BTreeMap::new(),
            starts: BTreeMap::new(),
            topics: BTreeMap::new(),
        }
    }

    /// Replaces the subscription.
    pub async fn subscribe(&mut self, topics: Vec<String>, pattern: Option<Regex>) -> Result<()> {
        let pattern = pattern.map(|pattern| (pattern, self.now()));
        match &mut self.source {
            Source::Assigned(..) => return Err(exclusive()),
            Source::Subscribed(subscription) => {
                subscription.member.subscribe(topics.clone());
                subscription.topics = topics;
                subscription.pattern = pattern;
            }
            Source::None => {
                let usual = ClassicOptions::default();
                let session_timeout = self.options.session_timeout;
                let heartbeat_interval = usual.heartbeat_interval.min(session_timeout / 3);
                let classic = ClassicOptions { session_timeout, heartbeat_interval, ..usual };
                let options = GroupOptions {
                    protocol: GroupProtocol::Classic(classic),
                    commit_interval: None,
                    max_join_wait: INSTANCE_FETCH_WAIT,
                    max_poll_records: 1,
                    ..GroupOptions::new(&self.options.group, topics.clone(), self.options.reset)
                };
                let mut member = GroupConsumer::with_options(&self.client, options, self.reading());
                let revoked = Arc::new(Mutex::new(BTreeSet::new()));
                let noted = revoked.clone();
                member.on_rebalance(move |change| {
                    if let Rebalance::Revoked(partitions) = change {
                        noted.lock().extend(partitions);
                    }
                });
                let own = Subscription {
                    member,
                    revoked,
                    answered_at: self.now(),
                    has_lost_records: false,
                    topics,
                    pattern,
                };
                self.source = Source::Subscribed(Box::new(own));
            }
        }
        self.match_pattern().await
    }

    /// The subscribed topics.
    pub fn subscription(&self) -> &[String] {
        if let Source::Subscribed(subscription) = &self.source { &subscription.topics } else { &[] }
    }

    /// Leaves the group, and reads nothing from now on.
    pub async fn unsubscribe(&mut self) -> Result<()> {
        let committed = self.commit_automatically().await;
        self.uncommitted.clear();
        self.starts.clear();
        self.topics.clear();
        self.ready.clear();
        if let Source::Subscribed(subscription) = std::mem::replace(&mut self.source, Source::None)
        {
            // A member that cannot leave is removed when its session ends.
            drop(Box::pin(subscription.member.leave()).await);
        }
        committed
    }

    /// Reads these partitions. Those that it reads already keep their positions.
    pub async fn assign(&mut self, partitions: Vec<TopicPartition>) -> Result<()> {
        if matches!(self.source, Source::Subscribed(_)) {
            return Err(exclusive());
        }
        self.commit_automatically().await?;
        let committed = self.client.committed_offsets(&self.options.group).await?;
        let mut consumer = Box::new(Consumer::new(&self.client, self.reading()));
        for partition @ (topic, index) in &partitions {
            if self.client.topic(topic).await?.partition(*index).is_none() {
                return Err(no_partition(topic, *index));
            }
            let present = match &self.source {
                Source::Assigned(old, _) => old.next_to_return(topic, *index),
                _ => None,
            };
            let next = present.or_else(|| committed.get(partition).map(|at| at.offset));
            let start = next.map(StartPosition::At).or(self.options.reset).ok_or_else(|| {
                let why = "has no committed offset, and auto.offset.reset is none";
                Error::new(40903, format!("{topic}-{index} {why}."))
            })?;
            let offset = consumer.assign(topic, *index, start).await?;
            if start == StartPosition::Latest {
                self.starts.insert(partition.clone(), offset);
            }
        }
        self.source = if partitions.is_empty() {
            Source::None
        } else {
            Source::Assigned(consumer, partitions)
        };
        self.forget_revoked();
        self.follow_topics().await
    }

    /// The partitions that it reads now.
    pub fn assignment(&self) -> &[TopicPartition] {
        self.source.assignment()
    }

    /// Moves partitions; none, if one of them is not assigned.
    pub async fn seek(&mut self, targets: &[(TopicPartition, StartPosition)]) -> Result<()> {
        let pending = self.pending_rebalance();
        self.settle_membership(pending, MAX_WAIT).await?;
        let topics = set_of(targets.iter().map(|((topic, _), _)| topic.clone()));
        self.refresh_topics(topics).await?;
        let owned = self.assignment();
        if let Some(((topic, index), _)) = targets.iter().find(|(one, _)| !owned.contains(one)) {
            let message = format!("{topic}-{index} is not assigned to this consumer.");
            return Err(Error::new(40903, message));
        }
        let is_member = matches!(self.source, Source::Subscribed(_));
        for (partition @ (topic, index), start) in targets {
            let next = match &mut self.source {
                Source::None => continue,
                Source::Subscribed(own) => own.member.seek(topic, *index, *start).await?,
                Source::Assigned(consumer, _) => consumer.seek(topic, *index, *start).await?,
            };
            self.ready.retain(|record| record.partition != *index || record.topic != *topic);
            self.uncommitted.insert(partition.clone(), next);
            self.note_use(topic, *index);
            if is_member {
                self.starts.insert(partition.clone(), next);
            }
        }
        if is_member && self.options.commits_automatically {
            // A rebalance goes on at the committed offsets, so the seek fails if this commit does.
            Box::pin(self.commit(Some(self.starts.clone()), &OffsetNotes::new())).await?;
        }
        Ok(())
    }

    /// The next records, up to the one that reaches `max_bytes`. Waits up to `wait` for the first.
    pub async fn poll(
        &mut self,
        schemas: &Schemas<'_>,
        style: JsonStyle,
        wait: Duration,
        max_bytes: usize,
    ) -> Result<Vec<ConsumerRecord>> {
        self.commit_automatically().await?;
        self.settle_membership(PendingRebalance::Join, INSTANCE_JOIN_WAIT).await?;
        let waits_until = self.now() + wait;
        let mut deadline = waits_until;
        let mut bytes = self.ready.iter().map(size).sum::<usize>();
        while self.ready.len() < MAX_PAGE_RECORDS && (self.ready.is_empty() || bytes < max_bytes) {
            let polled = match &mut self.source {
                Source::None => {
                    return Err(Error::new(
                        40903,
                        "Subscribe to topics or assign partitions first.",
                    ));
                }
                Source::Subscribed(own) => {
                    Box::pin(own.member.poll()).await.map(|mut one| one.pop())
                }
                Source::Assigned(consumer, _) => Box::pin(consumer.next()).await,
            };
            if self.drop_ready_of_revoked() {
                bytes = self.ready.iter().map(size).sum();
            }
            match polled {
                Ok(Some(record)) => {
                    let record = self.options.format.trimmed(record);
                    let was_short = self.ready.is_empty() || bytes < self.options.min_bytes;
                    bytes += size(&record);
                    if was_short && bytes >= self.options.min_bytes {
                        // An answer that is large enough waits only briefly for further records.
                        deadline = self.now() + INSTANCE_FETCH_WAIT;
                    }
                    self.ready.push(record);
                }
                Ok(None) if bytes < self.options.min_bytes => self.forget_revoked(),
                _ if !self.ready.is_empty() => break,
                Err(error) => return Err(error.into()),
                Ok(None) => self.forget_revoked(),
            }
            if self.follow_last_topic().await? {
                bytes = self.ready.iter().map(size).sum();
                deadline = deadline.max(waits_until);
            }
            // The next poll of the member may rebalance.
            if self.note_starts() {
                self.commit_starts().await?;
            }
            if self.now() >= deadline {
                break;
            }
        }
        self.forget_revoked();
        let records = self.options.format.readable(schemas, style, &self.ready).await?;
        self.ready = self.ready.split_off(records.len());
        for record in &records {
            self.note_use(&record.topic, record.partition);
            self.uncommitted.insert((record.topic.clone(), record.partition), record.offset.next());
        }
        self.note_answer();
        Ok(records)
    }

    /// Commits these offsets, or with `None` all that was handed out and the starts of other partitions.
    async fn commit(
        &mut self,
        given: Option<BTreeMap<TopicPartition, Offset>>,
        notes: &OffsetNotes,
    ) -> Result<()> {
        self.forget_revoked();
        if given.is_none() {
            self.note_starts();
        }
        let name = |(topic, _): &TopicPartition| topic.clone();
        let topics = match &given {
            Some(given) => given.keys().map(name).collect(),
            None => self.starts.keys().chain(self.uncommitted.keys()).map(name).collect(),
        };
        self.refresh_topics(topics).await?;
        let mut offsets = given.unwrap_or_else(|| {
            let mut positions = self.starts.clone();
            positions.extend(self.uncommitted.clone());
            positions
        });
        offsets.retain(|partition, offset| !self.is_of_deleted_topic(partition, *offset));
        if offsets.is_empty() {
            return Ok(());
        }
        match &mut self.source {
            Source::Subscribed(own) => own.member.commit_offsets(&offsets, notes).await?,
            _ => self.client.commit_noted_offsets(&self.options.group, &offsets, notes).await?,
        }
        self.starts.retain(|partition, _| !offsets.contains_key(partition));
        self.uncommitted.retain(|partition, next| {
            offsets.get(partition).is_none_or(|committed| committed < next)
        });
        Ok(())
    }

    /// Drops what was fetched ahead, if other readers need the memory.
    pub fn yield_memory(&mut self) {
        match &mut self.source {
            Source::None => {}
            Source::Subscribed(subscription) => subscription.member.yield_memory(),
            Source::Assigned(consumer, _) => consumer.yield_memory(),
        }
    }

    /// Commits what was handed out, if the options say so. During a rebalance nothing is committed,
    /// and the records may be read again.
    pub async fn commit_automatically(&mut self) -> Result<()> {
        if !self.options.commits_automatically {
            return Ok(());
        }
        unless_rebalancing(self.commit(None, &OffsetNotes::new()).await)
    }

    /// Notes where the member's new partitions begin. Returns whether there are any.
    fn note_starts(&mut self) -> bool {
        let Source::Subscribed(own) = &mut self.source else { return false };
        let new = own.member.take_starts();
        let has_new = !new.is_empty();
        self.starts.extend(new);
        has_new
    }

    /// Commits where partitions begin, if the options say so (GATE-18).
    async fn commit_starts(&mut self) -> Result<()> {
        if self.starts.is_empty() || !self.options.commits_automatically {
            return Ok(());
        }
        self.forget_revoked();
        unless_rebalancing(
            Box::pin(self.commit(Some(self.starts.clone()), &OffsetNotes::new())).await,
        )
    }

    /// A partition that comes back is read from its committed offset, so what was read of it is
    /// dropped. Returns whether any partition was revoked.
    fn drop_ready_of_revoked(&mut self) -> bool {
        let Source::Subscribed(own) = &self.source else { return false };
        let revoked = std::mem::take(&mut *own.revoked.lock());
        if revoked.is_empty() {
            return false;
        }
        self.uncommitted.retain(|partition, _| !revoked.contains(partition));
        self.ready.retain(|record| !revoked.contains(&(record.topic.clone(), record.partition)));
        true
    }

    /// Another member may have committed later offsets of a revoked partition.
    fn forget_revoked(&mut self) {
        let had_records = self.has_uncommitted_records();
        self.drop_ready_of_revoked();
        let owned = self.source.assignment();
        let is_owned = |partition: &TopicPartition| owned.binary_search(partition).is_ok();
        self.uncommitted.retain(|partition, _| is_owned(partition));
        self.starts.retain(|partition, _| is_owned(partition));
        self.ready.retain(|record| is_owned(&(record.topic.clone(), record.partition)));
        let has_lost_records = had_records && !self.has_uncommitted_records();
        if let Source::Subscribed(own) = &mut self.source {
            own.has_lost_records |= has_lost_records;
        }
    }

    async fn match_pattern(&mut self) -> Result<()> {
        let now = self.now();
        let Source::Subscribed(subscription) = &mut self.source else { return Ok(()) };
        let Subscription { member, topics, pattern, .. } = &mut **subscription;
        if let Some((pattern, due)) = pattern.as_mut().filter(|(_, due)| now >= *due) {
            *topics = topic_names(&self.client).await?;
            topics.retain(|name| pattern.is_match(name) && !name.starts_with("__"));
            topics.sort_unstable();
            member.subscribe(topics.clone());
            *due = now + PATTERN_REFRESH;
        }
        Ok(())
    }

    fn reading(&self) -> ConsumerOptions {
        ConsumerOptions {
            max_wait: INSTANCE_FETCH_WAIT,
            max_bytes: FETCH_BYTES,
            read_committed: self.options.read_committed,
            out_of_range: self.options.reset,
            ..ConsumerOptions::default()
        }
    }

    fn now(&self) -> Instant {
        self.client.host().clock.now()
    }
}

/// The topics that a client may see, without internal ones. Their metadata are not kept.
pub async fn topic_names(client: &ClusterClient) -> std::result::Result<Vec<String>, ClientError> {
    let request = millrace_protocol::messages::metadata_request::MetadataRequest {
        topics: None,
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let topics = client.call(&request).await?.topics;
    Ok(topics
        .into_iter()
        .filter(|topic| !topic.is_internal)
        .filter_map(|topic| topic.name)
        .collect())
}

/// The bytes of a record's key and value, and of the headers that it has kept.
pub fn size(record: &ConsumerRecord) -> usize {
    let headers = record.headers.iter().map(|(_, value)| value);
    [&record.key, &record.value].into_iter().chain(headers).flatten().map(|part| part.len()).sum()
}

/// An automatic commit that a rebalance prevents is no error.
fn unless_rebalancing(committed: Result<()>) -> Result<()> {
    committed.or_else(|error| if error.proxy_code == 40903 { Ok(()) } else { Err(error) })
}

fn exclusive() -> Error {
    Error::new(40903, "A subscription and an assignment exclude each other; unsubscribe first.")
}
