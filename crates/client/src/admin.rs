//! What an operator manages. This file has topics; each other subject has a module.

pub mod acls;
pub mod configs;
pub mod erasures;
pub mod features;
pub mod log_dirs;
pub mod moves;
pub mod nodes;
pub mod pages;
pub mod partitions;
pub mod policies;
pub mod producers;
pub mod quotas;
mod requests;
pub mod shared_configs;
pub mod tokens;
pub mod users;

use std::collections::BTreeMap;

use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, TopicId, map_of};
use millrace_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use millrace_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use millrace_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;
use millrace_protocol::messages::describe_topic_partitions_request::{
    Cursor, DescribeTopicPartitionsRequest, TopicRequest,
};
use millrace_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition;

use self::configs::ConfigEntry;
use self::shared_configs::{Derived, SharedConfigs};
pub use crate::cluster::MAX_TOPICS_PER_REQUEST;
use crate::{ClientError, ClusterClient};

/// `ConfigResource.Type.TOPIC`.
const TOPIC_RESOURCE_TYPE: i8 = 2;
/// `DescribeConfigsResponse.ConfigSource.DEFAULT_CONFIG`.
pub(crate) const DEFAULT_CONFIG_SOURCE: i8 = 5;
/// Partitions in one answer to DescribeTopicPartitions, Kafka's own default.
const MAX_PARTITIONS_PER_RESPONSE: i32 = 2000;
/// Most partitions that one request names.
pub const MAX_PARTITIONS_PER_REQUEST: usize = 5_000;

/// A topic to be created; what is not given, the cluster's defaults decide.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic's name.
    pub name: String,
    /// How many partitions.
    pub partitions: Option<i32>,
    /// How many replicas each partition has.
    pub replication_factor: Option<i16>,
    /// The replicas of each partition, in place of `partitions` and `replication_factor`.
    pub assignment: Vec<Vec<BrokerId>>,
    /// Configuration that differs from the cluster's.
    pub configs: BTreeMap<String, String>,
}

/// One partition in full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The partition's number.
    pub index: i32,
    /// The leader, if there is one.
    pub leader: Option<BrokerId>,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas in sync.
    pub isr: Vec<BrokerId>,
    /// Replicas that may lead although they are not in sync (KIP-966); `None` if the broker does not say.
    pub eligible: Option<Vec<BrokerId>>,
    /// The last known eligible leader replicas (KIP-966).
    pub last_known_eligible: Option<Vec<BrokerId>>,
}

/// One topic in full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    /// The topic's name.
    pub name: String,
    /// The topic's id.
    pub id: TopicId,
    /// Whether the topic is an internal topic.
    pub is_internal: bool,
    /// The topic's partitions by number.
    pub partitions: Vec<PartitionDescription>,
}

impl ClusterClient {
    fn limit_ms(&self) -> i32 {
        i32::try_from(self.request_timeout().as_millis()).unwrap_or(i32::MAX)
    }

    /// Creates a topic; returns once the cluster says that it exists.
    pub async fn create_topic(&self, new: &NewTopic) -> Result<(), ClientError> {
        self.ask_for_topic(new, false).await
    }

    /// Asks whether [`ClusterClient::create_topic`] would succeed, and changes nothing.
    pub async fn validate_topic(&self, new: &NewTopic) -> Result<(), ClientError> {
        self.ask_for_topic(new, true).await
    }

    async fn ask_for_topic(&self, new: &NewTopic, validate_only: bool) -> Result<(), ClientError> {
        let lacks_number = new.partitions.is_none() || new.replication_factor.is_none();
        // Brokers take defaults for these numbers only from version 4 on (KIP-464).
        if lacks_number
            && new.assignment.is_empty()
            && self.version_of::<CreateTopicsRequest>().await? < 4
        {
            return Err(ClientError::too_old(
                "a topic with its defaults; give the partitions and the replication factor",
            ));
        }
        let assignments = new.assignment.iter().enumerate().map(|(index, replicas)| {
            let partition_index = i32::try_from(index).unwrap_or(i32::MAX);
            let broker_ids = broker_ids(replicas);
            CreatableReplicaAssignment { partition_index, broker_ids, ..Default::default() }
        });
        let configs = new.configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: name.clone(),
            value: Some(value.clone()),
            ..Default::default()
        });
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: new.name.clone(),
                num_partitions: new.partitions.unwrap_or(-1),
                replication_factor: new.replication_factor.unwrap_or(-1),
                assignments: assignments.collect(),
                configs: configs.collect(),
                ..Default::default()
            }],
            timeout_ms: self.limit_ms(),
            validate_only,
            ..Default::default()
        };
        let answer = self.call(&request).await?;
        let topic = answer.topics.into_iter().next().ok_or_else(topic_missing_in_response)?;
        ClientError::check(topic.error_code, topic.error_message)
    }

    /// Deletes a topic.
    pub async fn delete_topic(&self, name: &str) -> Result<(), ClientError> {
        self.delete_topics(&[name.to_owned()]).await?.pop().expect("each name has a result")
    }

    /// Deletes topics in one request, so at most [`MAX_TOPICS_PER_REQUEST`] of them. The results
    /// have the order of the names.
    pub async fn delete_topics(
        &self,
        names: &[String],
    ) -> Result<Vec<Result<(), ClientError>>, ClientError> {
        let newest = self.version_of::<DeleteTopicsRequest>().await?;
        let mut request = DeleteTopicsRequest { timeout_ms: self.limit_ms(), ..Default::default() };
        if newest >= 6 {
            let named = |name| DeleteTopicState { name: Some(name), ..Default::default() };
            request.topics = names.iter().cloned().map(named).collect();
        } else {
            request.topic_names = names.to_vec();
        }
        let answer = self.call(&request).await?;
        let by_name = answer.responses.iter().map(|topic| (topic.name.as_deref(), topic));
        let by_name = map_of(by_name);
        let results = names.iter().map(|name| {
            let topic = by_name.get(&Some(name.as_str())).ok_or_else(topic_missing_in_response)?;
            ClientError::check(topic.error_code, topic.error_message.clone())
        });
        Ok(results.collect())
    }

    /// Raises the number of a topic's partitions to `count`; `added` names the replicas of the new
    /// ones, or leaves them to the cluster when it is empty.
    pub async fn create_partitions(
        &self,
        topic: &str,
        count: i32,
        added: &[Vec<BrokerId>],
    ) -> Result<(), ClientError> {
        let assignments = (!added.is_empty()).then(|| {
            let assignment = |replicas: &Vec<BrokerId>| CreatePartitionsAssignment {
                broker_ids: broker_ids(replicas),
                ..Default::default()
            };
            added.iter().map(assignment).collect()
        });
        let name = topic.to_owned();
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic { name, count, assignments, ..Default::default() }],
            timeout_ms: self.limit_ms(),
            ..Default::default()
        };
        let answer = self.call(&request).await?;
        let topic = answer.results.into_iter().next().ok_or_else(topic_missing_in_response)?;
        ClientError::check(topic.error_code, topic.error_message)
    }

    /// Topics in full, in the order of their names; all with an empty list.
    pub async fn describe_topics(
        &self,
        names: &[String],
    ) -> Result<Vec<TopicDescription>, ClientError> {
        self.describe_topics_in_pages(names, MAX_PARTITIONS_PER_RESPONSE).await
    }

    /// Like [`ClusterClient::describe_topics`], with a limit on the partitions in each response.
    pub async fn describe_topics_in_pages(
        &self,
        names: &[String],
        partitions_per_response: i32,
    ) -> Result<Vec<TopicDescription>, ClientError> {
        let topic = |name: &String| TopicRequest { name: name.clone(), ..Default::default() };
        let topics: Vec<TopicRequest> = names.iter().map(topic).collect();
        let mut described: BTreeMap<String, TopicDescription> = BTreeMap::new();
        let mut cursor = None;
        loop {
            let request = DescribeTopicPartitionsRequest {
                topics: topics.clone(),
                response_partition_limit: partitions_per_response.max(1),
                cursor: cursor.take(),
                ..Default::default()
            };
            let answer = self.call(&request).await?;
            for topic in answer.topics {
                let name = topic.name.unwrap_or_default();
                let message = Some(format!("Topic '{name}'"));
                ClientError::check(topic.error_code, message)?;
                let entry = described.entry(name.clone()).or_insert_with(|| TopicDescription {
                    name,
                    id: TopicId(topic.topic_id),
                    is_internal: topic.is_internal,
                    partitions: Vec::new(),
                });
                entry.partitions.extend(topic.partitions.iter().map(partition));
            }
            let Some(next) = answer.next_cursor else {
                break;
            };
            cursor = Some(Cursor {
                topic_name: next.topic_name,
                partition_index: next.partition_index,
                ..Default::default()
            });
        }
        Ok(described.into_values().collect())
    }

    /// The settings of topics that differ from Kafka's defaults, by topic.
    pub async fn topic_configs(
        &self,
        names: &[String],
    ) -> Result<BTreeMap<String, BTreeMap<String, String>>, ClientError> {
        let differing = |entries: &[ConfigEntry]| {
            let kept = entries.iter().filter(|entry| entry.config_source != DEFAULT_CONFIG_SOURCE);
            map_of(kept.map(|entry| (entry.name.clone(), value_of(entry))))
        };
        let mut derived = Derived::default();
        let settings = self.read_topic_configs(names, None).await?.into_iter();
        Ok(settings.map(|(topic, all)| (topic, derived.of(&all, differing).clone())).collect())
    }

    /// The own or inherited value of one setting, by topic.
    pub async fn topic_setting(
        &self,
        names: &[String],
        key: &str,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        let settings = self.read_topic_configs(names, Some(key)).await?;
        let values = settings.into_iter().filter_map(|(topic, entries)| {
            Some((topic, value_of(entries.iter().find(|entry| entry.name == key)?)))
        });
        Ok(values.collect())
    }

    /// Each topic with the setting `key`, or with every setting.
    async fn read_topic_configs(
        &self,
        names: &[String],
        key: Option<&str>,
    ) -> Result<Vec<(String, SharedConfigs)>, ClientError> {
        let resource = |name: &String| DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE_TYPE,
            resource_name: name.clone(),
            configuration_keys: key.map(|key| vec![key.to_owned()]),
            ..Default::default()
        };
        let mut settings = Vec::new();
        for names in names.chunks(MAX_TOPICS_PER_REQUEST) {
            let request = shared_configs::request(names.iter().map(resource).collect());
            for (topic, entries) in shared_configs::results(self.call(&request).await?) {
                settings.push((topic, entries?));
            }
        }
        Ok(settings)
    }
}

fn value_of(entry: &ConfigEntry) -> String {
    entry.value.clone().unwrap_or_default()
}

fn partition(answer: &DescribeTopicPartitionsResponsePartition) -> PartitionDescription {
    PartitionDescription {
        index: answer.partition_index,
        leader: Some(BrokerId(answer.leader_id)).filter(|id| *id != BrokerId::NONE),
        leader_epoch: LeaderEpoch(answer.leader_epoch),
        replicas: brokers(&answer.replica_nodes),
        isr: brokers(&answer.isr_nodes),
        eligible: answer.eligible_leader_replicas.as_deref().map(brokers),
        last_known_eligible: answer.last_known_elr.as_deref().map(brokers),
    }
}

/// Groups values by the name of their topic, as requests list them.
fn by_topic<T>(
    values: impl IntoIterator<Item = (String, T)>,
) -> impl Iterator<Item = (String, Vec<T>)> {
    let mut topics: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for (topic, value) in values {
        topics.entry(topic).or_default().push(value);
    }
    topics.into_iter()
}

fn brokers(broker_ids: &[i32]) -> Vec<BrokerId> {
    broker_ids.iter().copied().map(BrokerId).collect()
}

fn broker_ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.get()).collect()
}

fn topic_missing_in_response() -> ClientError {
    let message = Some("the response names no topic".to_owned());
    ClientError::Broker { code: ErrorCode::UnknownTopicOrPartition, message }
}
