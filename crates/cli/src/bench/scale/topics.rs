//! The topics of the bench, known by their numbers: their creation, their leaders and their deletion.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::admin::MAX_TOPICS_PER_REQUEST;
use millrace_client::{ClientError, ClusterClient, KafkaRequest};
use millrace_command_support::failure::Failure;
use millrace_model::{BrokerId, ErrorCode, Uuid, set_of};
use millrace_protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};

use super::Patience;

/// What the latest metadata say of a topic.
#[derive(Clone, Copy, Default)]
struct Place {
    id: Uuid,
    exists: bool,
    leader: Option<BrokerId>,
    is_in_sync: bool,
}

/// The topics, and the client that reaches them.
pub struct Topics {
    pub cluster: ClusterClient,
    prefix: String,
    places: Vec<Place>,
    /// The numbers of the topics that were looked up. Newer answers name topics only by id.
    numbers: BTreeMap<Uuid, u32>,
    timeout: Duration,
}

/// Topics that one broker leads, with their names.
pub type Led = Vec<(u32, String)>;

impl Topics {
    /// `count` topics of which nothing is known yet. A wait without progress ends after `timeout`.
    pub fn new(cluster: ClusterClient, prefix: &str, count: u32, timeout: Duration) -> Topics {
        let places = vec![Place::default(); count as usize];
        Topics { cluster, prefix: prefix.to_owned(), places, numbers: BTreeMap::new(), timeout }
    }

    /// How many topics there are.
    pub fn count(&self) -> u32 {
        self.places.len() as u32
    }

    /// The name of a topic.
    pub fn name(&self, number: u32) -> String {
        format!("{}{number:07}", self.prefix)
    }

    /// The id of a topic that was looked up.
    pub fn id(&self, number: u32) -> Uuid {
        self.places[number as usize].id
    }

    /// The topic that an answer names by its name or by its id.
    pub fn number(&self, name: &str, id: Uuid) -> Option<u32> {
        match name.strip_prefix(&self.prefix).and_then(|digits| digits.parse().ok()) {
            Some(number) => (number < self.count()).then_some(number),
            None => self.numbers.get(&id).copied(),
        }
    }

    /// The patience for one wait.
    pub fn patience(&self) -> Patience {
        Patience::new(self.timeout)
    }

    /// The time that a broker may take for a request, in milliseconds.
    pub fn request_timeout_ms(&self) -> i32 {
        i32::try_from(self.cluster.request_timeout().as_millis() / 2).unwrap_or(i32::MAX)
    }

    /// All topics, as many at a time as one request takes.
    pub fn batches(&self) -> impl Iterator<Item = Vec<u32>> + use<> {
        let count = self.count();
        let batch = move |first| (first..count).take(MAX_TOPICS_PER_REQUEST).collect();
        (0..count).step_by(MAX_TOPICS_PER_REQUEST).map(batch)
    }

    /// Creates the missing topics, and returns how many they were. A request is sent when the
    /// topics of the last one have leaders.
    pub async fn create(
        &mut self,
        replication_factor: Option<i16>,
        configs: &BTreeMap<String, String>,
    ) -> Result<usize, Failure> {
        let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: name.clone(),
            value: Some(value.clone()),
            ..Default::default()
        });
        let model = CreatableTopic {
            num_partitions: 1,
            replication_factor: replication_factor.unwrap_or(-1),
            configs: configs.collect(),
            ..Default::default()
        };
        let mut created = 0;
        for batch in self.batches() {
            let patience = self.patience();
            let topics = batch
                .iter()
                .map(|number| CreatableTopic { name: self.name(*number), ..model.clone() });
            let timeout_ms = self.request_timeout_ms();
            let request =
                CreateTopicsRequest { topics: topics.collect(), timeout_ms, ..Default::default() };
            loop {
                let results = self.cluster.call(&request).await.map(|answer| {
                    let topics = answer.topics.into_iter();
                    topics
                        .map(|topic| ClientError::check(topic.error_code, topic.error_message))
                        .collect()
                });
                let Some(obstacle) = tally(results, ErrorCode::TopicAlreadyExists, &mut created)?
                else {
                    break;
                };
                patience.wait(&obstacle).await?;
            }
            self.wait_until(batch, "has no leader", |place| place.leader.is_some()).await?;
        }
        Ok(created)
    }

    /// Deletes the topics, and returns how many existed.
    pub async fn delete(&mut self) -> Result<usize, Failure> {
        let mut deleted = 0;
        for batch in self.batches() {
            let patience = self.patience();
            let names = Vec::from_iter(batch.iter().map(|number| self.name(*number)));
            loop {
                let results = self.cluster.delete_topics(&names).await;
                let Some(obstacle) =
                    tally(results, ErrorCode::UnknownTopicOrPartition, &mut deleted)?
                else {
                    break;
                };
                patience.wait(&obstacle).await?;
            }
            self.wait_until(batch, "is still listed", |place| !place.exists).await?;
        }
        Ok(deleted)
    }

    /// Waits until each topic has been seen with a leader and with all replicas in sync.
    pub async fn wait_in_sync(&mut self) -> Result<(), Failure> {
        for batch in self.batches() {
            self.wait_until(batch, "is not in sync", |place| place.is_in_sync).await?;
        }
        Ok(())
    }

    async fn wait_until(
        &mut self,
        mut open: Vec<u32>,
        otherwise: &str,
        holds: fn(&Place) -> bool,
    ) -> Result<(), Failure> {
        let mut patience = self.patience();
        loop {
            if let Err(error) = self.look_up(&open).await {
                patience.wait(&temporary(error)?).await?;
                continue;
            }
            if open.extract_if(.., |number| holds(&self.places[*number as usize])).count() > 0 {
                patience = self.patience();
            }
            let Some(first) = open.first() else { return Ok(()) };
            patience.wait(&format!("{} {otherwise}", self.name(*first))).await?;
        }
    }

    /// Sorts topics by their leaders, and leaves out those without one. It looks up the topics whose
    /// leader is not known, or all if `is_retry`.
    pub async fn by_leader(&mut self, numbers: &[u32], is_retry: bool) -> BTreeMap<BrokerId, Led> {
        let is_unknown = |number: &u32| is_retry || self.places[*number as usize].leader.is_none();
        let unknown = Vec::from_iter(numbers.iter().copied().filter(is_unknown));
        if !unknown.is_empty() {
            // Without an answer the topics fail, and the caller tries again.
            let _ = self.look_up(&unknown).await;
        }
        let mut led: BTreeMap<BrokerId, Led> = BTreeMap::new();
        for number in numbers {
            if let Some(leader) = self.places[*number as usize].leader {
                led.entry(leader).or_default().push((*number, self.name(*number)));
            }
        }
        led
    }

    /// Sends a request to a leader.
    pub async fn ask<R: KafkaRequest>(
        &self,
        leader: BrokerId,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.cluster.broker(leader).await?.call(request, self.cluster.request_timeout()).await
    }

    async fn look_up(&mut self, numbers: &[u32]) -> Result<(), ClientError> {
        let named = |number: &u32| MetadataRequestTopic {
            name: Some(self.name(*number)),
            ..Default::default()
        };
        let topics = Some(numbers.iter().map(named).collect());
        let request =
            MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        let answer = self.cluster.call(&request).await?;
        let known = self.cluster.nodes().into_iter().map(|node| node.id.get());
        if !known.eq(set_of(answer.brokers.iter().map(|broker| broker.node_id))) {
            self.cluster.refresh(Some(&[]), false).await?;
        }
        for topic in answer.topics {
            let name = topic.name.unwrap_or_default();
            let Some(number) = self.number(&name, topic.topic_id) else { continue };
            let partition =
                topic.partitions.iter().find(|partition| partition.partition_index == 0);
            let led = partition.filter(|partition| partition.leader_id >= 0);
            self.numbers.insert(topic.topic_id, number);
            self.places[number as usize] = Place {
                id: topic.topic_id,
                exists: topic.error_code != ErrorCode::UnknownTopicOrPartition.code(),
                leader: led.map(|partition| BrokerId(partition.leader_id)),
                is_in_sync: led.is_some_and(|led| led.isr_nodes.len() == led.replica_nodes.len()),
            };
        }
        Ok(())
    }
}

/// Adds the successes of a request to `count`, and passes over the error `harmless`. Returns the
/// reason why the request must be sent again, if it must.
fn tally(
    results: Result<Vec<Result<(), ClientError>>, ClientError>,
    harmless: ErrorCode,
    count: &mut usize,
) -> Result<Option<String>, Failure> {
    let mut obstacle = None;
    for result in results.unwrap_or_else(|error| vec![Err(error)]) {
        match result {
            Ok(()) => *count += 1,
            Err(error) if error.code() == Some(harmless) => {}
            Err(error) => obstacle = Some(temporary(error)?),
        }
    }
    Ok(obstacle)
}

/// The text of an error that may pass. Any other error ends the bench.
pub fn temporary(error: ClientError) -> Result<String, Failure> {
    if error.is_temporary() { Ok(error.to_string()) } else { Err(error.into()) }
}
