//! Transactions as their coordinators and the leaders of partitions see them (KIP-664).
//!
//! Every broker is asked, because FindCoordinator would create `__transaction_state`.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::topic_names::TRANSACTION_STATE;
use millrace_model::{BrokerId, ErrorCode, Offset, ProducerId, Timestamp};
use millrace_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use millrace_protocol::messages::describe_transactions_response::TransactionState;
use millrace_protocol::messages::list_transactions_request::ListTransactionsRequest;

use crate::admin::producers::{ProducerState, TransactionListing};
use crate::{ClientError, ClusterClient, KafkaRequest, TopicPartition};

/// A transactional id at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The `transactional.id`.
    pub id: String,
    /// The broker that coordinates it.
    pub coordinator: BrokerId,
    /// Kafka's name of the state, such as `Ongoing` or `PrepareCommit`.
    pub state: String,
    /// The producer that has the id now.
    pub producer_id: ProducerId,
    /// The epoch of the producer that has the id now.
    pub producer_epoch: i32,
    /// When the last transaction began, if there was one.
    pub started: Option<Timestamp>,
    /// The producer's `transaction.timeout.ms`.
    pub timeout: Duration,
    /// The partitions that have no marker yet.
    pub partitions: Vec<TopicPartition>,
}

/// A transaction that has records and no marker in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer of the records.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: i32,
    /// The offset of the first record.
    pub first_offset: Offset,
    /// The timestamp of the last batch.
    pub last_write: Timestamp,
}

/// Transactional ids, each with its coordinator.
pub type TransactionListings = BTreeMap<String, (BrokerId, TransactionListing)>;

impl ClusterClient {
    /// The transactional ids of all coordinators that answer, and an error beside them if one does not.
    pub async fn list_all_transactions(
        &self,
        filter: &ListTransactionsRequest,
    ) -> Result<(TransactionListings, Result<(), ClientError>), ClientError> {
        let (answers, mut complete) = self.ask_coordinators(filter).await?;
        let mut listed = TransactionListings::new();
        for (broker, answer) in answers {
            complete = complete.and_then(|()| ClientError::check(answer.error_code, None));
            for listing in answer.transaction_states {
                listed.insert(listing.transactional_id.clone(), (broker, listing));
            }
        }
        Ok((listed, complete))
    }

    /// The states of those of `ids` that a broker coordinates and this client may describe.
    pub async fn describe_transactions_at(
        &self,
        broker: BrokerId,
        ids: Vec<String>,
    ) -> Result<Vec<TransactionDescription>, ClientError> {
        let request = DescribeTransactionsRequest { transactional_ids: ids, ..Default::default() };
        let answer = self.broker(broker).await?.call(&request, self.request_timeout()).await?;
        let states = answer.transaction_states.into_iter();
        let known = states.filter(|state| ClientError::check(state.error_code, None).is_ok());
        Ok(known.map(|state| description(broker, state)).collect())
    }

    /// The state of a transactional id; `None` if the cluster does not know it.
    ///
    /// # Errors
    /// Also if the id's coordinator may be one that is not available.
    pub async fn describe_transaction(
        &self,
        id: &str,
    ) -> Result<Option<TransactionDescription>, ClientError> {
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![id.to_owned()],
            ..Default::default()
        };
        let (answers, complete) = self.ask_coordinators(&request).await?;
        for (broker, answer) in answers {
            let Some(state) = answer.transaction_states.into_iter().next() else { continue };
            match ErrorCode::from_code(state.error_code) {
                Some(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) => continue,
                Some(ErrorCode::TransactionalIdNotFound) => return Ok(None),
                _ => ClientError::check(state.error_code, None)?,
            }
            return Ok(Some(description(broker, state)));
        }
        complete.map(|()| None)
    }

    /// The transactional id of a producer; `None` if there is none that this client may describe.
    ///
    /// # Errors
    /// Also if none is found while a coordinator is not available.
    pub async fn transactional_id_of(
        &self,
        producer: ProducerId,
    ) -> Result<Option<String>, ClientError> {
        let request = ListTransactionsRequest {
            producer_id_filters: vec![producer.get()],
            ..Default::default()
        };
        let (listed, complete) = self.list_all_transactions(&request).await?;
        match listed.into_keys().next() {
            Some(id) => Ok(Some(id)),
            None => complete.map(|()| None),
        }
    }

    /// The open transactions of a partition, the oldest first. Needs Read on the topic.
    pub async fn open_transactions(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let (_, leader) = self.partition_leader(topic, partition).await?;
        let found = self.producers_at(&leader, vec![(topic.to_owned(), partition)]).await?;
        Ok(found.into_values().flat_map(|producers| open_among(&producers)).collect())
    }

    /// Like [`ClusterClient::open_transactions`] for many partitions, with one request to each leader.
    pub async fn open_transactions_in(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Vec<OpenTransaction>>, ClientError> {
        let found = self.describe_producers(partitions, None).await?.into_iter();
        Ok(found.map(|(partition, producers)| (partition, open_among(&producers))).collect())
    }

    /// The answers of all brokers, and an error beside them if a coordinator is not among them.
    async fn ask_coordinators<R: KafkaRequest>(
        &self,
        request: &R,
    ) -> Result<(Vec<(BrokerId, R::Response)>, Result<(), ClientError>), ClientError> {
        let metadata = self.refresh(Some(&[TRANSACTION_STATE]), false).await?;
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let mut complete =
            partitions.find(|partition| partition.leader_id < 0).map_or(Ok(()), |offline| {
                let index = offline.partition_index;
                let replicas = &offline.replica_nodes;
                let message = format!(
                    "{TRANSACTION_STATE}-{index} has no leader; start the brokers {replicas:?}"
                );
                ClientError::check(ErrorCode::LeaderNotAvailable.code(), Some(message))
            });
        let asking = self.nodes().into_iter().map(|node| async move {
            Ok((node.id, self.connect(&node).await?.call(request, self.request_timeout()).await?))
        });
        let mut answers = Vec::new();
        for answer in futures::future::join_all(asking).await {
            match answer {
                Ok(answer) => answers.push(answer),
                Err(error) => complete = Err(error),
            }
        }
        Ok((answers, complete))
    }
}

/// The open transactions of a partition's producers, the oldest first.
fn open_among(producers: &[ProducerState]) -> Vec<OpenTransaction> {
    let producers = producers.iter().filter(|producer| producer.current_txn_start_offset >= 0);
    let mut open = Vec::from_iter(producers.map(|producer| OpenTransaction {
        producer_id: ProducerId(producer.producer_id),
        producer_epoch: producer.producer_epoch,
        first_offset: Offset(producer.current_txn_start_offset),
        last_write: Timestamp(producer.last_timestamp),
    }));
    open.sort_by_key(|transaction| transaction.first_offset);
    open
}

fn description(coordinator: BrokerId, state: TransactionState) -> TransactionDescription {
    let partitions = state
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic.clone(), *index)));
    let mut partitions = Vec::from_iter(partitions);
    partitions.sort_unstable();
    TransactionDescription {
        id: state.transactional_id,
        coordinator,
        state: state.transaction_state,
        producer_id: ProducerId(state.producer_id),
        producer_epoch: state.producer_epoch.into(),
        started: Some(Timestamp(state.transaction_start_time_ms)).filter(|time| time.get() >= 0),
        timeout: Duration::from_millis(state.transaction_timeout_ms.try_into().unwrap_or(0)),
        partitions,
    }
}
