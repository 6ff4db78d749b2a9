//! Elections of leaders (KIP-460) and reassignments of replicas (KIP-455).

use std::collections::BTreeMap;

use millrace_model::BrokerId;
use millrace_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use millrace_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;

use super::{MAX_PARTITIONS_PER_REQUEST, broker_ids, brokers, by_topic};
use crate::{ClientError, ClusterClient, TopicPartition};

/// How a request ended for each partition.
pub type PartitionResults = BTreeMap<TopicPartition, Result<(), ClientError>>;

/// Which replica an election makes the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// The first replica, if it is in sync.
    Preferred = 0,
    /// Any live replica, if the partition has no leader. Records may be lost.
    Unclean = 1,
}

/// A reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The old and the new replicas.
    pub replicas: Vec<BrokerId>,
    /// The replicas that are being added.
    pub adding: Vec<BrokerId>,
    /// The replicas that are removed at the end.
    pub removing: Vec<BrokerId>,
}

impl ClusterClient {
    /// Elects leaders of these partitions, or with `None` of all that need it.
    pub async fn elect_leaders(
        &self,
        election: ElectionType,
        partitions: Option<Vec<TopicPartition>>,
    ) -> Result<PartitionResults, ClientError> {
        let requests = match partitions {
            Some(all) if all.len() > MAX_PARTITIONS_PER_REQUEST => {
                all.chunks(MAX_PARTITIONS_PER_REQUEST).map(|some| Some(some.to_vec())).collect()
            }
            few => vec![few],
        };
        let mut results = PartitionResults::new();
        for partitions in requests {
            results.extend(self.elect_in_one_request(election, partitions).await?);
        }
        Ok(results)
    }

    async fn elect_in_one_request(
        &self,
        election: ElectionType,
        partitions: Option<Vec<TopicPartition>>,
    ) -> Result<PartitionResults, ClientError> {
        let topic = |(name, indexes)| TopicPartitions::new(name, indexes);
        let request = ElectLeadersRequest {
            election_type: election as i8,
            topic_partitions: partitions
                .map(|partitions| by_topic(partitions).map(topic).collect()),
            timeout_ms: self.limit_ms(),
            ..Default::default()
        };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, None)?;
        let mut results = PartitionResults::new();
        for topic in answer.replica_election_results {
            for result in topic.partition_result {
                let outcome = ClientError::check(result.error_code, result.error_message);
                results.insert((topic.topic.clone(), result.partition_id), outcome);
            }
        }
        Ok(results)
    }

    /// All reassignments in progress.
    pub async fn list_reassignments(
        &self,
    ) -> Result<BTreeMap<TopicPartition, Reassignment>, ClientError> {
        let answer = self.call_controller(&ListPartitionReassignmentsRequest::default()).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let mut active = BTreeMap::new();
        for topic in answer.topics {
            for partition in topic.partitions {
                let reassignment = Reassignment {
                    replicas: brokers(&partition.replicas),
                    adding: brokers(&partition.adding_replicas),
                    removing: brokers(&partition.removing_replicas),
                };
                active.insert((topic.name.clone(), partition.partition_index), reassignment);
            }
        }
        Ok(active)
    }

    /// Begins to move partitions to these replicas. `None` cancels a partition's reassignment.
    pub async fn alter_reassignments(
        &self,
        targets: &[(&TopicPartition, Option<&[BrokerId]>)],
        allow_replication_factor_change: bool,
    ) -> Result<PartitionResults, ClientError> {
        let request = AlterPartitionReassignmentsRequest {
            allow_replication_factor_change,
            ..Default::default()
        };
        self.reassign_by(request, targets).await
    }

    /// Like [`ClusterClient::alter_reassignments`], with the options of `request`.
    pub async fn reassign_by(
        &self,
        request: AlterPartitionReassignmentsRequest,
        targets: &[(&TopicPartition, Option<&[BrokerId]>)],
    ) -> Result<PartitionResults, ClientError> {
        let partitions = targets.iter().map(|((topic, index), replicas)| {
            (topic.clone(), ReassignablePartition::new(*index, replicas.map(broker_ids)))
        });
        let topics =
            by_topic(partitions).map(|(name, partitions)| ReassignableTopic::new(name, partitions));
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.limit_ms(),
            topics: topics.collect(),
            ..request
        };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let mut results = PartitionResults::new();
        for topic in answer.responses {
            for result in topic.partitions {
                let outcome = ClientError::check(result.error_code, result.error_message);
                results.insert((topic.name.clone(), result.partition_index), outcome);
            }
        }
        Ok(results)
    }
}
