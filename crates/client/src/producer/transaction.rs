//! The side of a transactional producer that talks to its coordinator (KIP-98).
//!
//! With `transaction.version` 2, a Produce request adds its partitions to the transaction, and each
//! commit brings a new epoch (KIP-890). Below that, the producer adds each partition first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_host::Mutex;
use millrace_model::{ProducerEpoch, ProducerId};
use millrace_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::end_txn_request::EndTxnRequest;
use millrace_protocol::messages::init_producer_id_request::InitProducerIdRequest;

use crate::{ClientError, ClusterClient};

/// The newest versions that a producer may use before KIP-890.
const OLD_PRODUCE_VERSION: i16 = 11;
const OLD_END_TXN_VERSION: i16 = 4;
const OLD_ADD_PARTITIONS_VERSION: i16 = 3;

/// The transactions of one transactional id, one after the other.
pub(super) struct Transactions {
    cluster: ClusterClient,
    pub(super) id: String,
    has_version_2: bool,
    current: Mutex<Current>,
}

struct Current {
    identity: (ProducerId, ProducerEpoch),
    partitions: BTreeMap<String, BTreeSet<i32>>,
    /// Why the first record failed. No transaction commits after that.
    error: Option<Arc<ClientError>>,
}

impl Transactions {
    /// Takes over a transactional id, which fences its earlier producers.
    pub(super) async fn init(
        cluster: &ClusterClient,
        id: &str,
        timeout: Duration,
    ) -> Result<Transactions, ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let asked = cluster
            .call_transaction_coordinator(id, &request, i16::MAX, |answer| answer.error_code);
        let (_, answer) = asked.await?;
        let identity = (ProducerId(answer.producer_id), ProducerEpoch(answer.producer_epoch));
        Ok(Transactions {
            has_version_2: transaction_version(cluster).await? >= 2,
            cluster: cluster.clone(),
            id: id.to_owned(),
            current: Mutex::new(Current { identity, partitions: BTreeMap::new(), error: None }),
        })
    }

    pub(super) fn identity(&self) -> (ProducerId, ProducerEpoch) {
        self.current.lock().identity
    }

    pub(super) fn max_produce_version(&self) -> i16 {
        if self.has_version_2 { i16::MAX } else { OLD_PRODUCE_VERSION }
    }

    pub(super) fn note_failure(&self, error: &Arc<ClientError>) {
        self.current.lock().error.get_or_insert_with(|| Arc::clone(error));
    }

    pub(super) fn includes(&self, topic: &str, partition: i32) -> bool {
        self.current.lock().partitions.get(topic).is_some_and(|added| added.contains(&partition))
    }

    /// Makes a partition part of the current transaction.
    pub(super) async fn add(&self, topic: &str, partition: i32) -> Result<(), ClientError> {
        if !self.has_version_2 {
            let (producer, epoch) = self.identity();
            let request = AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: self.id.clone(),
                v3_and_below_producer_id: producer.get(),
                v3_and_below_producer_epoch: epoch.get(),
                v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                    name: topic.to_owned(),
                    partitions: vec![partition],
                    ..Default::default()
                }],
                ..Default::default()
            };
            let cluster = &self.cluster;
            let version = OLD_ADD_PARTITIONS_VERSION;
            let asked =
                cluster.call_transaction_coordinator(&self.id, &request, version, |answer| {
                    let topic = answer.results_by_topic_v3_and_below.first();
                    let result = topic.and_then(|topic| topic.results_by_partition.first());
                    result.map_or(0, |result| result.partition_error_code)
                });
            asked.await?;
        }
        self.current.lock().partitions.entry(topic.to_owned()).or_default().insert(partition);
        Ok(())
    }

    /// Commits, or aborts if a record has failed. Every record must have its outcome.
    pub(super) async fn commit(&self) -> Result<(), Arc<ClientError>> {
        let error = self.current.lock().error.clone();
        let ended = self.end(error.is_none()).await.map_err(Arc::new);
        ended.and_then(|()| error.map_or(Ok(()), Err)).inspect_err(|error| self.note_failure(error))
    }

    /// Ends the transaction, unless it is empty. Every record must have its outcome.
    pub(super) async fn end(&self, committed: bool) -> Result<(), ClientError> {
        if self.current.lock().partitions.is_empty() {
            return Ok(());
        }
        let (producer, epoch) = self.identity();
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: producer.get(),
            producer_epoch: epoch.get(),
            committed,
            ..Default::default()
        };
        let version = if self.has_version_2 { i16::MAX } else { OLD_END_TXN_VERSION };
        let asked =
            self.cluster.call_transaction_coordinator(&self.id, &request, version, |answer| {
                answer.error_code
            });
        let (_, answer) = asked.await?;
        let mut current = self.current.lock();
        current.partitions.clear();
        if answer.producer_id >= 0 {
            current.identity =
                (ProducerId(answer.producer_id), ProducerEpoch(answer.producer_epoch));
        }
        Ok(())
    }
}

async fn transaction_version(cluster: &ClusterClient) -> Result<i16, ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: "millrace".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    let answer = cluster.call(&request).await?;
    ClientError::check(answer.error_code, None)?;
    let feature =
        answer.finalized_features.iter().find(|feature| feature.name == "transaction.version");
    Ok(feature.map_or(0, |feature| feature.max_version_level))
}
