//! What brokers from Kafka 2.1 on need differently. Callers write and read the newest form of a
//! request, and this file translates.

use millrace_model::LeaderEpoch;
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use millrace_protocol::messages::describe_cluster_response::{
    DescribeClusterBroker, DescribeClusterResponse,
};
use millrace_protocol::messages::describe_configs_request::DescribeConfigsRequest;
use millrace_protocol::messages::describe_configs_response::DescribeConfigsResponse;
use millrace_protocol::messages::describe_topic_partitions_request::{
    DescribeTopicPartitionsRequest, TopicRequest,
};
use millrace_protocol::messages::describe_topic_partitions_response::{
    DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use millrace_protocol::messages::leave_group_request::LeaveGroupRequest;
use millrace_protocol::messages::leave_group_response::LeaveGroupResponse;
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use millrace_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseTopic};
use millrace_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use millrace_protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
};

use super::Connection;
use super::requests::{KafkaRequest, Substitute};

impl Connection {
    /// Whether the broker has this API in any version.
    pub fn serves(&self, api: ApiKey) -> bool {
        self.versions().contains_key(&api.code())
    }

    /// Whether only the controller of this broker's cluster takes a request. Brokers with ZooKeeper
    /// forward nothing, and they have no DescribeQuorum.
    pub(crate) fn leaves_to_controller(&self, api: ApiKey) -> bool {
        let is_for_controller = matches!(
            api,
            ApiKey::CreateTopics
                | ApiKey::DeleteTopics
                | ApiKey::CreatePartitions
                | ApiKey::ElectLeaders
                | ApiKey::AlterPartitionReassignments
                | ApiKey::ListPartitionReassignments
                | ApiKey::AlterUserScramCredentials
                | ApiKey::UpdateFeatures
        );
        is_for_controller && self.serves(api) && !self.serves(ApiKey::DescribeQuorum)
    }
}

impl KafkaRequest for MetadataRequest {
    type Response = MetadataResponse;

    fn may_create_topics(&self) -> bool {
        self.allow_auto_topic_creation
    }

    /// Before version 9 a broker may name a stale leader epoch during a reassignment, and the leader
    /// would refuse every fetch with it (Kafka method `MetadataResponse.hasReliableLeaderEpochs`).
    fn modernize(&self, answer: &mut MetadataResponse, version: i16) {
        if version < 9 {
            for partition in answer.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.leader_epoch = LeaderEpoch::NONE.get();
            }
        }
    }
}

impl KafkaRequest for DescribeConfigsRequest {
    type Response = DescribeConfigsResponse;

    fn in_older_form(&self, version: i16) -> Option<Self> {
        (version < 3).then(|| Self { include_documentation: false, ..self.clone() })
    }
}

impl KafkaRequest for LeaveGroupRequest {
    type Response = LeaveGroupResponse;

    /// Before version 3 a request has one member, and no static ones.
    fn in_older_form(&self, version: i16) -> Option<Self> {
        let [member] = &self.members[..] else { return None };
        (version < 3 && member.group_instance_id.is_none()).then(|| Self {
            group_id: self.group_id.clone(),
            member_id: member.member_id.clone(),
            ..Default::default()
        })
    }
}

impl KafkaRequest for OffsetFetchRequest {
    type Response = OffsetFetchResponse;

    /// Before version 8 a request has one group. Before 7 it cannot wait for open transactions, and
    /// Kafka's consumer goes on without that too.
    fn in_older_form(&self, version: i16) -> Option<Self> {
        let [group] = &self.groups[..] else { return None };
        let topic = |topic: &OffsetFetchRequestTopics| OffsetFetchRequestTopic {
            name: topic.name.clone(),
            partition_indexes: topic.partition_indexes.clone(),
            ..Default::default()
        };
        (version < 8).then(|| Self {
            group_id: group.group_id.clone(),
            topics: group.topics.as_ref().map(|topics| topics.iter().map(topic).collect()),
            require_stable: self.require_stable && version >= 7,
            ..Default::default()
        })
    }

    fn modernize(&self, answer: &mut OffsetFetchResponse, version: i16) {
        let ([group], ..8) = (&self.groups[..], version) else { return };
        let topics = answer.topics.drain(..).map(|topic| {
            let partitions =
                topic.partitions.into_iter().map(|old| OffsetFetchResponsePartitions {
                    partition_index: old.partition_index,
                    committed_offset: old.committed_offset,
                    committed_leader_epoch: old.committed_leader_epoch,
                    metadata: old.metadata,
                    error_code: old.error_code,
                    ..Default::default()
                });
            let partitions = partitions.collect();
            OffsetFetchResponseTopics { name: topic.name, partitions, ..Default::default() }
        });
        answer.groups = vec![OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            topics: topics.collect(),
            error_code: answer.error_code,
            ..Default::default()
        }];
    }
}

/// Kafka has DescribeCluster from 2.8 on.
impl KafkaRequest for DescribeClusterRequest {
    type Response = DescribeClusterResponse;

    fn as_metadata(&self) -> Option<Substitute<Self::Response>> {
        // Metadata names no fenced brokers.
        (!self.include_fenced_brokers).then(|| Substitute::new(Some(Vec::new()), cluster_in))
    }
}

/// Kafka has DescribeTopicPartitions from 3.8 on.
impl KafkaRequest for DescribeTopicPartitionsRequest {
    type Response = DescribeTopicPartitionsResponse;

    fn as_metadata(&self) -> Option<Substitute<Self::Response>> {
        let topic = |topic: &TopicRequest| MetadataRequestTopic {
            name: Some(topic.name.clone()),
            ..Default::default()
        };
        let topics = (!self.topics.is_empty()).then(|| self.topics.iter().map(topic).collect());
        Some(Substitute::new(topics, |answer| DescribeTopicPartitionsResponse {
            topics: answer.topics.into_iter().map(described_topic).collect(),
            ..Default::default()
        }))
    }
}

fn cluster_in(answer: MetadataResponse) -> DescribeClusterResponse {
    let brokers = answer.brokers.into_iter().map(|broker| DescribeClusterBroker {
        broker_id: broker.node_id,
        host: broker.host,
        port: broker.port,
        rack: broker.rack,
        ..Default::default()
    });
    DescribeClusterResponse {
        cluster_id: answer.cluster_id.unwrap_or_default(),
        controller_id: answer.controller_id,
        brokers: brokers.collect(),
        ..Default::default()
    }
}

fn described_topic(mut topic: MetadataResponseTopic) -> DescribeTopicPartitionsResponseTopic {
    topic.partitions.sort_by_key(|partition| partition.partition_index);
    let partitions =
        topic.partitions.into_iter().map(|partition| DescribeTopicPartitionsResponsePartition {
            partition_index: partition.partition_index,
            leader_id: partition.leader_id,
            leader_epoch: partition.leader_epoch,
            replica_nodes: partition.replica_nodes,
            isr_nodes: partition.isr_nodes,
            offline_replicas: partition.offline_replicas,
            ..Default::default()
        });
    DescribeTopicPartitionsResponseTopic {
        error_code: topic.error_code,
        name: topic.name,
        topic_id: topic.topic_id,
        is_internal: topic.is_internal,
        partitions: partitions.collect(),
        ..Default::default()
    }
}
