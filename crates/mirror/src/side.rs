//! Requests to one of the two clusters. Each is sent once, and its error says which cluster failed.

mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use futures::{StreamExt, stream};
use millrace_client::admin::configs::ConfigKind;
use millrace_client::admin::shared_configs::{self, SharedConfigs};
use millrace_client::admin::{MAX_PARTITIONS_PER_REQUEST, MAX_TOPICS_PER_REQUEST};
use millrace_client::{BrokerNode, ClientError, ClusterClient, KafkaRequest, TopicPartition};
use millrace_host::Mutex;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{ErrorCode, MirrorOf, TopicId, set_of};
use millrace_protocol::messages::call_registry_request::CallRegistryRequest;
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use tokio::time::Instant;

pub use self::records::{
    CONSUMER, Fetched, INSPECTOR, LAST_VERSION_WITH_NAMES, fetch_topics, fetch_version,
};
use crate::core::topic_settings::RESTORE_TIME;
use crate::error::{Error, Result};
use crate::limits::{CONCURRENCY, PAUSE};

/// An offset for each of some partitions.
pub type Offsets = BTreeMap<TopicPartition, i64>;

/// The source, or this cluster.
pub struct Side {
    pub client: ClusterClient,
    /// The side in a sentence.
    pub label: &'static str,
    /// The id in the last metadata.
    cluster_id: Mutex<String>,
    /// The topics that were looked up a moment ago.
    renewed: Mutex<BTreeMap<String, Instant>>,
}

/// A partition and its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedPartition {
    pub topic: String,
    pub index: i32,
    /// Zero before Kafka 2.8.
    pub id: TopicId,
    pub leader: BrokerNode,
    /// -1 before Kafka 2.4.
    pub epoch: i32,
}

/// An offset that every log has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    Start,
    LastStable,
    HighWatermark,
    /// The leader's log end, which includes records with acks=1.
    End,
}

impl LedPartition {
    pub fn key(&self) -> TopicPartition {
        (self.topic.clone(), self.index)
    }
}

impl fmt::Display for LedPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

impl Side {
    pub fn new(client: ClusterClient, label: &'static str) -> Side {
        Side { client, label, cluster_id: Mutex::default(), renewed: Mutex::default() }
    }

    /// Words an error. The next request that any broker can answer goes to another broker.
    pub fn failed(&self, doing: impl fmt::Display, error: &ClientError) -> Error {
        if error.is_temporary() {
            self.client.note_stale_metadata();
        }
        Error::of(format_args!("{doing} {}", self.label), error)
    }

    /// The refusal for a missing permission.
    pub fn lacks(&self, permission: &str) -> Error {
        Error::refusal(format!(
            "the mirror's user {} lacks {permission}; grant it with `millrace acls`",
            self.label
        ))
    }

    /// Replaces a broker's refusal of an operation on the cluster, which may be a dump of the whole request.
    pub fn name_permission(&self, error: Error, operation: &str) -> Error {
        if error.code == Some(ErrorCode::ClusterAuthorizationFailed) {
            return self.lacks(&format!("{operation} on the cluster"));
        }
        error
    }

    /// Whether the cluster is a Millrace that can have mirrors. They came in the same release as this request.
    pub async fn has_mirrors(&self) -> Result<bool> {
        let asking = async {
            match self.client.version_of::<CallRegistryRequest>().await {
                Err(ClientError::NeedsMillrace { .. }) => Ok(false),
                version => version.map(|_| true),
            }
        };
        self.ask("ask for the versions of requests", asking).await
    }

    /// Words the error code of an answer.
    pub fn check(&self, doing: impl fmt::Display, code: i16) -> Result<()> {
        ClientError::check(code, None).map_err(|error| self.failed(doing, &error))
    }

    /// Awaits a call of the client, and words its error.
    pub fn ask<'a, T: 'a>(
        &'a self,
        doing: &str,
        call: impl Future<Output = Result<T, ClientError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T>> {
        let doing = doing.to_owned();
        let call: BoxFuture<'a, _> = Box::pin(call);
        Box::pin(async move { call.await.map_err(|error| self.failed(doing, &error)) })
    }

    /// Sends a request to one broker.
    pub async fn call<R: KafkaRequest>(
        &self,
        doing: &str,
        node: &BrokerNode,
        request: &R,
        max_version: i16,
    ) -> Result<R::Response> {
        let connection = self.ask(doing, self.client.connect(node)).await?;
        let answer = connection
            .call_up_to_version(request, max_version, self.client.request_timeout())
            .await;
        answer.map_err(|error| {
            // Further answers would wait behind the missing one.
            connection.close();
            self.failed(doing, &error)
        })
    }

    /// Looks up the brokers and these topics, and returns the id of the cluster.
    pub async fn look_up(&self, topics: &[&str]) -> Result<String> {
        let answer = self.ask("reach a broker", self.client.refresh(Some(topics), false)).await?;
        let id = answer.cluster_id.unwrap_or_default();
        self.cluster_id.lock().clone_from(&id);
        Ok(id)
    }

    /// The id of the cluster at the last look-up.
    pub fn cluster_id(&self) -> String {
        self.cluster_id.lock().clone()
    }

    /// Looks a topic up, unless another of its partitions has just done so.
    pub async fn renew(&self, topic: &str) -> Result<()> {
        let clock = &self.client.host().clock;
        self.renewed.lock().retain(|_, at| clock.now() < *at + PAUSE);
        if !self.renewed.lock().contains_key(topic) {
            self.look_up(&[topic]).await?;
            self.renewed.lock().insert(topic.to_owned(), clock.now());
        }
        Ok(())
    }

    /// The brokers that run and take new replicas.
    pub async fn usable_brokers(&self) -> Vec<BrokerNode> {
        let nodes = self.client.nodes();
        let described = for_each(&nodes, |node| self.client.describe_logs(node.id, &[])).await;
        let usable = nodes.iter().zip(described).filter(|(_, directories)| {
            // A broker that does not tell counts as usable. The controller refuses it if it is not.
            let directories = directories.as_deref().unwrap_or_default();
            directories.is_empty()
                || directories.iter().any(|one| !one.is_cordoned && one.error.is_none())
        });
        usable.map(|(node, _)| node.clone()).collect()
    }

    /// A partition as last looked up.
    pub fn place(&self, topic: &str, index: i32) -> Result<LedPartition> {
        let lacks = |what: &str| {
            self.client.note_stale_metadata();
            Error::not_yet(format!("{topic}-{index} {what} {}", self.label))
        };
        let known =
            self.client.cached_topic(topic).ok_or_else(|| lacks("does not exist or is hidden"))?;
        let partition = known.partition(index).ok_or_else(|| lacks("does not exist"))?;
        let leader = partition.leader.and_then(|id| self.client.cached_broker(id));
        let leader = leader.ok_or_else(|| lacks("has no leader"))?;
        Ok(LedPartition {
            topic: topic.to_owned(),
            index,
            id: known.id,
            leader,
            epoch: partition.leader_epoch.get(),
        })
    }

    /// Checks that all brokers name these leaders. A deposed leader may still answer, from a shorter log.
    pub async fn confirm(&self, places: &[LedPartition]) -> Result<()> {
        for some in places.chunks(MAX_TOPICS_PER_REQUEST) {
            let names = set_of(some.iter().map(|place| place.topic.clone()));
            let topics = Vec::from_iter(
                names
                    .into_iter()
                    .map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() }),
            );
            let request = MetadataRequest {
                topics: Some(topics),
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            for node in self.client.nodes() {
                let mut named = BTreeMap::new();
                for topic in
                    self.call("confirm the leaders", &node, &request, i16::MAX).await?.topics
                {
                    for one in &topic.partitions {
                        let key = (topic.name.clone().unwrap_or_default(), one.partition_index);
                        named.insert(
                            key,
                            (TopicId(topic.topic_id), one.leader_id, one.leader_epoch),
                        );
                    }
                }
                let differs = |place: &&LedPartition| {
                    named.get(&place.key()) != Some(&(place.id, place.leader.id.get(), place.epoch))
                };
                if let Some(place) = some.iter().find(differs) {
                    self.client.note_stale_metadata();
                    return Err(Error::not_yet(format!(
                        "the brokers {} disagree on the leader of {place}",
                        self.label
                    )));
                }
            }
        }
        Ok(())
    }

    /// An offset of one partition.
    pub async fn offset(&self, place: &LedPartition, bound: Bound) -> Result<i64> {
        Ok(self.all_offsets(std::slice::from_ref(place), bound).await?[0])
    }

    /// An offset of each partition, in their order.
    pub async fn all_offsets(&self, places: &[LedPartition], bound: Bound) -> Result<Vec<i64>> {
        let (found, error) = self.offsets(places, bound).await;
        error.map_or(Ok(()), Err)?;
        places
            .iter()
            .map(|place| found.get(&place.key()).copied().ok_or_else(|| self.no_answer(place)))
            .collect()
    }

    /// The offsets that the leaders tell, and one of the errors.
    pub fn offsets<'a>(
        &'a self,
        places: &'a [LedPartition],
        bound: Bound,
    ) -> BoxFuture<'a, (Offsets, Option<Error>)> {
        let mut calls = Vec::new();
        for (leader, led) in by_leader(places, |place| *place) {
            for some in led.chunks(MAX_PARTITIONS_PER_REQUEST) {
                let request = offsets_request(some, bound);
                let leader = leader.clone();
                calls.push(
                    async move { self.call("list offsets", &leader, &request, i16::MAX).await },
                );
            }
        }
        Box::pin(async move {
            let mut found = Offsets::new();
            let mut last_error = None;
            for answer in join_all(calls).await {
                for topic in
                    answer.map_err(|error| last_error = Some(error)).unwrap_or_default().topics
                {
                    for one in topic.partitions {
                        let name = &topic.name;
                        let index = one.partition_index;
                        match self.check(
                            format_args!("list the offsets of {name}-{index}"),
                            one.error_code,
                        ) {
                            Ok(()) => found.extend(
                                (one.offset >= 0).then(|| ((name.clone(), index), one.offset)),
                            ),
                            Err(error) => last_error = Some(error),
                        }
                    }
                }
            }
            (found, last_error)
        })
    }

    /// The error for a partition that its leader's answer lacks.
    pub fn no_answer(&self, place: &LedPartition) -> Error {
        Error::not_yet(format!("the leader {} did not include {place} in its response", self.label))
    }

    /// The settings `keys` of topics, or all without keys, as this broker or else any knows them. Topics
    /// whose settings this client may not read are left out.
    pub async fn settings(
        &self,
        topics: &[String],
        keys: &[&str],
        node: Option<&BrokerNode>,
    ) -> Result<BTreeMap<String, SharedConfigs>> {
        const DOING: &str = "read the settings of topics";
        const DENIED: [ErrorCode; 2] =
            [ErrorCode::TopicAuthorizationFailed, ErrorCode::ClusterAuthorizationFailed];
        let keys =
            (!keys.is_empty()).then(|| Vec::from_iter(keys.iter().map(|key| (*key).to_owned())));
        let mut found = BTreeMap::new();
        for some in topics.chunks(MAX_TOPICS_PER_REQUEST) {
            let request = shared_configs::request(
                some.iter()
                    .map(|name| {
                        DescribeConfigsResource::new(
                            ConfigKind::Topic as i8,
                            name.clone(),
                            keys.clone(),
                        )
                    })
                    .collect(),
            );
            let answer = match node {
                Some(node) => self.call(DOING, node, &request, i16::MAX).await?,
                None => self.ask(DOING, self.client.call(&request)).await?,
            };
            for (name, settings) in shared_configs::results(answer) {
                match settings {
                    Ok(settings) => _ = found.insert(name, settings),
                    Err(error) if error.code().is_some_and(|code| DENIED.contains(&code)) => {}
                    Err(error) => {
                        return Err(
                            self.failed(format_args!("read the settings of {name}"), &error)
                        );
                    }
                }
            }
        }
        Ok(found)
    }

    /// All settings of these topics, with their restore times. A restore sets its time and the retention in one
    /// change, so the time is read last: the retention without it would delete the restored records.
    pub async fn all_settings(&self, topics: &[String]) -> Result<BTreeMap<String, SharedConfigs>> {
        let mut all = self.settings(topics, &[], None).await?;
        if !all.is_empty() && self.has_mirrors().await? {
            for (name, time) in self.settings(topics, &[RESTORE_TIME], None).await? {
                if let Some(entries) = all.get_mut(&name).filter(|_| !time.is_empty()) {
                    Arc::make_mut(entries).extend(time.iter().cloned());
                }
            }
        }
        Ok(all)
    }

    /// Those of the topics that are mirrors.
    pub async fn mirrors_among(
        &self,
        topics: &[String],
        node: Option<&BrokerNode>,
    ) -> Result<BTreeSet<String>> {
        let mut settings = self.settings(topics, &[MirrorOf::SETTING], node).await?;
        settings.retain(|_, entries| value_of(entries, MirrorOf::SETTING).is_some());
        Ok(settings.into_keys().collect())
    }
}

fn offsets_request(places: &[&LedPartition], bound: Bound) -> ListOffsetsRequest {
    let partition = |place: &&LedPartition| ListOffsetsPartition {
        partition_index: place.index,
        current_leader_epoch: place.epoch,
        timestamp: if bound == Bound::Start { EARLIEST } else { LATEST },
        ..Default::default()
    };
    let topics = places.chunk_by(|one, next| one.topic == next.topic);
    ListOffsetsRequest {
        replica_id: if bound == Bound::End { INSPECTOR } else { CONSUMER },
        isolation_level: i8::from(bound == Bound::LastStable),
        topics: topics
            .map(|run| {
                ListOffsetsTopic::new(run[0].topic.clone(), run.iter().map(partition).collect())
            })
            .collect(),
        ..Default::default()
    }
}

/// The value of one of a topic's settings.
pub fn value_of<'a>(settings: &'a SharedConfigs, key: &str) -> Option<&'a str> {
    settings.iter().find(|entry| entry.name == key)?.value.as_deref()
}

/// Items by the leader of their place, each in their order.
pub fn by_leader<T>(
    items: impl IntoIterator<Item = T>,
    place_of: fn(&T) -> &LedPartition,
) -> BTreeMap<BrokerNode, Vec<T>> {
    let mut led: BTreeMap<BrokerNode, Vec<T>> = BTreeMap::new();
    for item in items {
        led.entry(place_of(&item).leader.clone()).or_default().push(item);
    }
    led
}

/// Works on a few items at a time. The results have the order of the items.
pub fn for_each<'a, I: Sync, T: Send + 'a, F: Future<Output = T> + Send + 'a>(
    items: &'a [I],
    work: impl Fn(&'a I) -> F + Send + 'a,
) -> BoxFuture<'a, Vec<T>> {
    let jobs = items.iter().map(move |item| Box::pin(work(item)) as BoxFuture<'a, T>);
    let jobs: Box<dyn Iterator<Item = BoxFuture<'a, T>> + Send + 'a> = Box::new(jobs);
    Box::pin(stream::iter(jobs).buffered(CONCURRENCY).collect())
}
