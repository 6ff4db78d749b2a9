//! Producers and their transactions, listed and ended by an operator (KIP-664).

use std::collections::BTreeMap;

use millrace_model::{BrokerId, ErrorCode, ProducerEpoch, ProducerId, set_of};
use millrace_protocol::messages::describe_producers_request::{
    DescribeProducersRequest, TopicRequest,
};
pub use millrace_protocol::messages::describe_producers_response::ProducerState;
use millrace_protocol::messages::init_producer_id_request::InitProducerIdRequest;
pub use millrace_protocol::messages::list_transactions_request::ListTransactionsRequest as TransactionFilter;
pub use millrace_protocol::messages::list_transactions_response::TransactionState as TransactionListing;
use millrace_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

use super::by_topic;
use crate::{ClientError, ClusterClient, Connection, TopicPartition};

/// The last version of InitProducerId without two-phase commits.
const INIT_PRODUCER_ID_VERSION: i16 = 5;

/// The transaction timeout that a fenced id is left with, as by Kafka's admin client.
const FENCING_TIMEOUT_MS: i32 = 30_000;

/// The producers that each partition knows.
pub type Producers = BTreeMap<TopicPartition, Vec<ProducerState>>;

/// The marker that aborts a transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortMarker {
    /// The producer of the transaction.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: ProducerEpoch,
    /// At least the coordinator epoch of the producer's last marker in the partition.
    pub coordinator_epoch: i32,
}

impl ClusterClient {
    /// The transactional ids that a broker coordinates. Waits while the broker loads them.
    pub async fn list_transactions(
        &self,
        broker: BrokerId,
        filter: &TransactionFilter,
    ) -> Result<Vec<TransactionListing>, ClientError> {
        let list = || async {
            let answer = self.call_node(broker, filter).await?;
            ClientError::check(answer.error_code, None)?;
            Ok(answer.transaction_states)
        };
        self.retry(&format!("the transactions of broker {broker}"), list).await
    }

    /// The producers of partitions, as this replica or else each leader knows them.
    pub async fn describe_producers(
        &self,
        partitions: &[TopicPartition],
        replica: Option<BrokerId>,
    ) -> Result<Producers, ClientError> {
        if let Some(id) = replica {
            return self.producers_at(&self.connect_node(id).await?, partitions.to_vec()).await;
        }
        let describe = || async {
            let mut producers = Producers::new();
            for (leader, led) in self.group_by_leader(partitions).await? {
                producers.extend(self.producers_at(&self.broker(leader).await?, led).await?);
            }
            Ok(producers)
        };
        self.retry("the producers of a partition", describe).await
    }

    /// Has the leader write a marker, without the coordinator. This is for hanging transactions.
    pub async fn write_abort_marker(
        &self,
        (topic, index): &TopicPartition,
        marker: AbortMarker,
    ) -> Result<(), ClientError> {
        let markers = vec![WritableTxnMarker {
            producer_id: marker.producer_id.get(),
            producer_epoch: marker.producer_epoch.get(),
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic::new(topic.clone(), vec![*index])],
            coordinator_epoch: marker.coordinator_epoch,
            ..Default::default()
        }];
        let request = WriteTxnMarkersRequest { markers, ..Default::default() };
        let write = || async {
            self.fetch_topic(topic, false).await?;
            let (_, leader) = self.partition_leader(topic, *index).await?;
            let answer = leader.call(&request, self.request_timeout()).await?;
            let topics = answer.markers.into_iter().flat_map(|marker| marker.topics);
            topics
                .flat_map(|topic| topic.partitions)
                .try_for_each(|result| ClientError::check(result.error_code, None))
        };
        self.retry(&format!("{topic}-{index}"), write).await
    }

    /// Fences the producer of a transactional id. The coordinator aborts its open transaction.
    pub async fn fence_producer(&self, id: &str) -> Result<(), ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: self.limit_ms().min(FENCING_TIMEOUT_MS),
            ..Default::default()
        };
        let version = INIT_PRODUCER_ID_VERSION;
        self.call_transaction_coordinator(id, &request, version, |answer| answer.error_code)
            .await?;
        Ok(())
    }

    pub(crate) async fn producers_at(
        &self,
        broker: &Connection,
        partitions: Vec<TopicPartition>,
    ) -> Result<Producers, ClientError> {
        let topics = by_topic(partitions).map(|(name, indexes)| TopicRequest::new(name, indexes));
        let request = DescribeProducersRequest { topics: topics.collect(), ..Default::default() };
        let mut producers = Producers::new();
        for topic in broker.call(&request, self.request_timeout()).await?.topics {
            for found in topic.partitions {
                ClientError::check(found.error_code, found.error_message)?;
                producers
                    .insert((topic.name.clone(), found.partition_index), found.active_producers);
            }
        }
        Ok(producers)
    }

    async fn group_by_leader(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<BrokerId, Vec<TopicPartition>>, ClientError> {
        let topics = set_of(partitions.iter().map(|(topic, _)| topic.as_str()));
        self.refresh(Some(&Vec::from_iter(topics)), false).await?;
        let mut groups: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for (topic, index) in partitions {
            let (found, _) = self.partition_leader(topic, *index).await?;
            let leader =
                found.leader.ok_or_else(|| ClientError::of(ErrorCode::LeaderNotAvailable))?;
            groups.entry(leader).or_default().push((topic.clone(), *index));
        }
        Ok(groups)
    }
}
