//! The metadata quorum and its voters, and the versions that the brokers speak.

use std::collections::BTreeMap;

use millrace_model::topic_names::CLUSTER_METADATA;
use millrace_model::{BrokerId, Uuid};
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::add_raft_voter_request::{AddRaftVoterRequest, Listener};
use millrace_protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use millrace_protocol::messages::describe_quorum_request::{
    DescribeQuorumRequest, PartitionData, TopicData,
};
use millrace_protocol::messages::describe_quorum_response::ReplicaState;
use millrace_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use millrace_protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;

use crate::{BrokerNode, ClientError, ClusterClient, KafkaRequest};

/// One replica of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The replica's node.
    pub id: BrokerId,
    /// The replica's directory.
    pub directory_id: Uuid,
    /// How far the replica's log goes.
    pub log_end_offset: i64,
    /// When the leader last heard from it, in milliseconds since 1970; -1 where unknown.
    pub last_fetch_ms: i64,
    /// When the replica last had the whole log, in milliseconds since 1970; -1 where unknown.
    pub last_caught_up_ms: i64,
}

/// The metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumInfo {
    /// The cluster id.
    pub cluster_id: String,
    /// The active controller.
    pub leader: BrokerId,
    /// The leader's term.
    pub leader_epoch: i32,
    /// How far the log is committed.
    pub high_watermark: i64,
    /// The replicas that vote.
    pub voters: Vec<QuorumReplica>,
    /// The replicas that copy the log and do not vote.
    pub observers: Vec<QuorumReplica>,
    /// Where controllers listen: node to `NAME://host:port`.
    pub endpoints: BTreeMap<BrokerId, Vec<String>>,
}

/// What one broker speaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerVersions {
    /// The broker.
    pub node: BrokerNode,
    /// API key to lowest and highest version there, or why it did not answer.
    pub versions: Result<BTreeMap<i16, (i16, i16)>, String>,
}

/// The name of an API and the versions this client knows of it.
pub fn known_apis() -> Vec<(i16, &'static str, i16, i16)> {
    let known = ApiKey::ALL.iter().filter_map(|api| {
        let (low, high) = api.advertised_versions().filter(|_| api.on_broker())?;
        Some((api.code(), api.name(), low, high))
    });
    known.collect()
}

impl KafkaRequest for AddRaftVoterRequest {
    type Response = AddRaftVoterResponse;
}

impl KafkaRequest for RemoveRaftVoterRequest {
    type Response = RemoveRaftVoterResponse;
}

impl ClusterClient {
    /// Makes a running controller a voter (KIP-853). `directory` is the id of its metadata directory.
    pub async fn add_voter(
        &self,
        id: BrokerId,
        directory: Uuid,
        listeners: Vec<Listener>,
    ) -> Result<(), ClientError> {
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: i32::try_from(self.request_timeout().as_millis()).unwrap_or(i32::MAX),
            voter_id: id.get(),
            voter_directory_id: directory,
            listeners,
            ..Default::default()
        };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, answer.error_message)
    }

    /// Makes a voter an observer (KIP-853).
    pub async fn remove_voter(&self, id: BrokerId, directory: Uuid) -> Result<(), ClientError> {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id.get(),
            voter_directory_id: directory,
            ..Default::default()
        };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, answer.error_message)
    }

    /// Asks the metadata quorum about itself.
    pub async fn describe_quorum(&self) -> Result<QuorumInfo, ClientError> {
        let cluster = self.describe_cluster(false).await?;
        let topics = vec![TopicData {
            topic_name: CLUSTER_METADATA.to_owned(),
            partitions: vec![PartitionData { partition_index: 0, ..Default::default() }],
            ..Default::default()
        }];
        let answer =
            self.call_controller(&DescribeQuorumRequest { topics, ..Default::default() }).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
        let partition = partition.ok_or_else(|| {
            ClientError::Codec("an answer to DescribeQuorum without the metadata log".to_owned())
        })?;
        ClientError::check(partition.error_code, partition.error_message.clone())?;
        let endpoints = answer.nodes.iter().map(|node| {
            let listeners = node.listeners.iter();
            let listeners = listeners.map(|at| listener_text(&at.name, &at.host, at.port));
            (BrokerId(node.node_id), listeners.collect())
        });
        Ok(QuorumInfo {
            cluster_id: cluster.id,
            leader: BrokerId(partition.leader_id),
            leader_epoch: partition.leader_epoch,
            high_watermark: partition.high_watermark,
            voters: partition.current_voters.iter().map(replica).collect(),
            observers: partition.observers.iter().map(replica).collect(),
            endpoints: endpoints.collect(),
        })
    }

    /// Asks every broker which versions it speaks; at a controller's listener, every controller.
    pub async fn broker_versions(&self) -> Result<Vec<BrokerVersions>, ClientError> {
        let nodes = if self.is_at_controllers().await? {
            self.describe_cluster(false).await?.nodes
        } else {
            self.refresh(Some(&[]), false).await?;
            self.nodes()
        };
        let mut all = Vec::new();
        for node in nodes {
            let connection = self.connect(&node).await;
            let mut versions = connection.map(|c| c.versions().clone()).map_err(|e| e.to_string());
            if let Ok(versions) = &mut versions {
                // Stock tools do not see the extension APIs.
                versions.retain(|key, _| !ApiKey::try_from(*key).is_ok_and(ApiKey::is_extension));
            }
            all.push(BrokerVersions { node, versions });
        }
        Ok(all)
    }
}

fn replica(state: &ReplicaState) -> QuorumReplica {
    QuorumReplica {
        id: BrokerId(state.replica_id),
        directory_id: state.replica_directory_id,
        log_end_offset: state.log_end_offset,
        last_fetch_ms: state.last_fetch_timestamp,
        last_caught_up_ms: state.last_caught_up_timestamp,
    }
}

/// A listener as Kafka writes it: `NAME://host:port`, with an IPv6 address in brackets.
pub fn listener_text(name: &str, host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("{name}://[{host}]:{port}")
    } else {
        format!("{name}://{host}:{port}")
    }
}
