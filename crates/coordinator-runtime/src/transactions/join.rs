//! Join: a partition takes the first batch of a transaction only after the coordinator has said that
//! it will send a marker there (TXN-11 and TXN-12).

use std::sync::atomic::Ordering;

use millrace_coordinator::txn::{AddPartitions, Change, Producer, Request, Response};
use millrace_model::{ErrorCode, PartitionId, ProducerEpoch, ProducerId, Timestamp};
use millrace_storage::Joined;

use super::wire::{self, ExchangeResponse, Join, Kind};
use super::{Leadership, Transactions};
use crate::append_errors::code_of_append;
use crate::{Conditions, CoordinatorKind, TransactionalIds};

/// The producer of a transactional Produce or TxnOffsetCommit.
#[derive(Clone, Copy, Debug)]
pub struct TransactionalWriter<'a> {
    /// The producer's transactional id.
    pub transactional_id: &'a str,
    /// The producer's id.
    pub producer: ProducerId,
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
    /// Whether the producer leaves adding partitions to the broker (KIP-890).
    pub new_client: bool,
}

impl Transactions {
    /// Prepares partitions that this broker leads for the writer's batches. One question to the
    /// coordinator covers all in which the transaction is not open yet.
    ///
    /// Returns a result for each partition. The errors are the coordinator's refusals,
    /// TRANSACTION_ABORTABLE if an old client has not added the partition,
    /// COORDINATOR_NOT_AVAILABLE if asking again may help, and those of an append.
    pub async fn join(
        &self,
        writer: TransactionalWriter<'_>,
        partitions: &[PartitionId],
    ) -> Vec<Result<(), ErrorCode>> {
        let TransactionalWriter { producer, epoch, new_client, .. } = writer;
        let mut results = vec![Ok(()); partitions.len()];
        let mut replicas = Vec::new();
        let mut asked = Vec::new();
        for (id, result) in partitions.iter().zip(&mut results) {
            let Some(replica) = self.replicas.used(*id) else {
                *result = Err(ErrorCode::NotLeaderOrFollower);
                continue;
            };
            if let Some(leader_epoch) = replica.must_join(producer, epoch) {
                asked.push((*id, leader_epoch));
                replicas.push((replica, result));
            }
        }
        if asked.is_empty() {
            return results;
        }
        let verifies = new_client || self.verifies_partitions.load(Ordering::Relaxed);
        let answer = if verifies {
            self.ask_coordinator(writer, &asked).await.unwrap_or_default()
        } else {
            wire::response(asked.iter().map(|_| None))
        };
        let started = verifies.then_some(Timestamp(answer.started_ms));
        let coordinator_epoch = answer.coordinator_epoch;
        let joined = Joined { producer, epoch, started, coordinator_epoch, new_client };
        for (place, (replica, result)) in replicas.into_iter().enumerate() {
            let take = |()| replica.join(asked[place].1, joined).map_err(|e| code_of_append(&e));
            *result = wire::result(&answer, place).and_then(take).map_err(|error| match error {
                ErrorCode::BrokerNotAvailable | ErrorCode::TransactionCoordinatorFenced => {
                    ErrorCode::CoordinatorNotAvailable
                }
                other => other,
            });
            self.joins.fetch_add(verifies.into(), Ordering::Relaxed);
            self.failed_joins.fetch_add((verifies && result.is_err()).into(), Ordering::Relaxed);
        }
        results
    }

    /// Sends Join to the writer's coordinator. Returns `None` if the transactional id has no
    /// coordinator, or gets another one meanwhile.
    async fn ask_coordinator(
        &self,
        writer: TransactionalWriter<'_>,
        partitions: &[Leadership],
    ) -> Option<ExchangeResponse> {
        let image = self.quorum.image();
        let id = TransactionalIds::partition_of(&image, writer.transactional_id)?;
        let shard = image.partition(id)?;
        let coordinator = shard.leader?;
        let leadership = [(id, shard.leader_epoch)];
        let producer = Producer { id: writer.producer, epoch: writer.epoch };
        let transactional_id = writer.transactional_id.to_owned();
        let join = Kind::Join(Join { transactional_id, verify_only: !writer.new_client });
        tokio::select! {
            biased;
            answer = self.ask(coordinator, producer, partitions, join) => Some(answer),
            () = self.leader_changed(&leadership) => None,
        }
    }

    /// Handles Join as the coordinator: adds the partitions to the transaction, or verifies them.
    pub(super) async fn answer_join(
        &self,
        producer: Producer,
        partitions: &[Leadership],
        join: Join,
    ) -> ExchangeResponse {
        let decided = self.decide_join(producer, partitions, join).await;
        decided.unwrap_or_else(|error| wire::response(partitions.iter().map(|_| Some(error))))
    }

    async fn decide_join(
        &self,
        producer: Producer,
        partitions: &[Leadership],
        Join { transactional_id, verify_only }: Join,
    ) -> Result<ExchangeResponse, ErrorCode> {
        const RETRY: ErrorCode = ErrorCode::CoordinatorNotAvailable;
        let image = self.quorum.image();
        let shard = TransactionalIds::partition_of(&image, &transactional_id).ok_or(RETRY)?;
        let epoch = image.partition(shard).ok_or(RETRY)?.leader_epoch;
        let mut names = Vec::new();
        for (id, _) in partitions {
            // A partition that this broker has not heard of would count as deleted (TXN-9).
            let topic = image.partition(*id).and_then(|_| image.topic(id.topic)).ok_or(RETRY)?;
            names.push((topic.name.as_str().into(), id.index));
        }
        let add = AddPartitions { producer, partitions: names.clone(), verify_only };
        let request = Request::Change(transactional_id.into(), Change::AddPartitions(add));
        let conditions = Conditions { epoch: Some(epoch), connection: None };
        let added = match self.coordinator.call_if(shard.index, conditions, request).await {
            Ok(Response::Added(added)) => added,
            Ok(Response::Refused(error)) => return Err(error),
            _ => return Err(RETRY),
        };
        let error = |name| added.missing.contains(name).then_some(ErrorCode::TransactionAbortable);
        let answer = wire::response(names.iter().map(error));
        Ok(ExchangeResponse {
            started_ms: added.started.get(),
            coordinator_epoch: epoch.get(),
            ..answer
        })
    }
}
