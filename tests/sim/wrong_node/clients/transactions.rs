//! A transactional producer (KIP-890) and a `read_committed` consumer. After any error the producer is
//! given up, and its successor ends the open transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_client::KafkaRequest;
use millrace_client::{ClientError, ClusterClient};
use millrace_model::{ErrorCode, PartitionId};
use millrace_protocol::batch::{ControlType, batches};
use millrace_protocol::messages::end_txn_request::EndTxnRequest;
use millrace_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use millrace_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use millrace_testkit::batch::{at, seal};
use rand::RngExt;

use super::{ANSWER, Leader, Run, Unsent};
use crate::book::transactions::Commit;
use crate::trace::event;
use crate::workload::transactions::{STATE, marker_of};
use crate::wrong_node::ledger::Transaction;
use crate::wrong_node::plan::one_of;

/// The transactional id.
const ID: &str = "wrong-node";
/// The bit of `attributes`.
const TRANSACTIONAL: u8 = 0x10;
/// The isolation level.
const READ_COMMITTED: i8 = 1;
/// How often a new producer waits for the end of its predecessor's transaction, and how long.
const WAITS: (usize, Duration) = (5, Duration::from_millis(20));

/// A producer between two steps.
pub struct Producer {
    id: i64,
    epoch: i16,
    sequence: i32,
    /// The number of its open transaction.
    open: Option<usize>,
}

/// The way to the coordinator, and what the producer asks of it in one step.
pub struct Step {
    coordinator: ClusterClient,
    /// The timeout of a new producer's transactions.
    timeout_ms: i32,
    /// Whether the transaction commits. With `None` it stays open.
    commits: Option<bool>,
}

impl Run {
    /// Has the brokers create the topic of the coordinator, and returns whether it exists.
    pub(in crate::wrong_node) fn create_coordinator(&mut self) -> Result<bool, String> {
        let client = self.clients.fresh(self.plan.wrong);
        let coordinator_keys = vec![ID.to_owned()];
        let find = FindCoordinatorRequest { key_type: 1, coordinator_keys, ..Default::default() };
        self.call(async move {
            ClientError::check(ask(&client, &find).await?.coordinators[0].error_code, None)
        })
    }

    /// Ends the open transaction, and returns whether that succeeded.
    pub(in crate::wrong_node) fn fence(&mut self) -> Result<bool, String> {
        let Some(step) = self.draw_step() else { return Ok(false) };
        self.ledger.lock().producer = None;
        self.call(async move { step.new_producer().await.map(drop) })
    }

    /// The next step of the producer, if its coordinator runs.
    pub(super) fn draw_step(&mut self) -> Option<Step> {
        let image = self.cluster.newest_image()?;
        let state = PartitionId { topic: image.topic_named(STATE)?.id, index: 0 };
        let broker = image.partition(state)?.leader?.get();
        self.cluster.broker(broker).node()?;
        Some(Step {
            coordinator: self.clients.of_broker[&broker].clone(),
            timeout_ms: one_of(&mut self.rng, &[1_000, 60_000, 60_000]),
            commits: self.rng.random_ratio(3, 5).then(|| self.rng.random()),
        })
    }
}

async fn ask<R: KafkaRequest>(
    broker: &ClusterClient,
    request: &R,
) -> Result<R::Response, ClientError> {
    broker.connect(&broker.bootstrap()[0]).await?.call(request, ANSWER).await
}

impl Step {
    async fn new_producer(&self) -> Result<Producer, ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(ID.to_owned()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let mut answer = ask(&self.coordinator, &request).await?;
        for _ in 0..WAITS.0 {
            if answer.error_code == ErrorCode::ConcurrentTransactions.code() {
                tokio::time::sleep(WAITS.1).await;
                answer = ask(&self.coordinator, &request).await?;
            }
        }
        ClientError::check(answer.error_code, None)?;
        let id = answer.producer_id;
        let epoch = answer.producer_epoch;
        Ok(Producer { id, epoch, sequence: 0, open: None })
    }

    /// Ends a transaction, and returns the producer with its next epoch.
    async fn end(&self, producer: &Producer, committed: bool) -> Result<Producer, ClientError> {
        let request = EndTxnRequest {
            transactional_id: ID.to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            committed,
            ..Default::default()
        };
        let answer = ask(&self.coordinator, &request).await?;
        ClientError::check(answer.error_code, None)?;
        let id = answer.producer_id;
        let epoch = answer.producer_epoch;
        Ok(Producer { id, epoch, sequence: 0, open: None })
    }
}

impl Producer {
    /// Makes a plain batch the next one of this producer.
    fn adopt(&mut self, (records, bytes): &mut Unsent) {
        let numbers =
            [&self.id.to_be_bytes()[..], &self.epoch.to_be_bytes(), &self.sequence.to_be_bytes()];
        bytes[at::PRODUCER_ID..at::RECORDS_COUNT].copy_from_slice(&numbers.concat());
        bytes[at::ATTRIBUTES + 1] |= TRANSACTIONAL;
        seal(bytes);
        self.sequence += records.len() as i32;
    }
}

impl Leader {
    /// Adds batches to the open transaction or to a new one, and perhaps ends it.
    pub(super) async fn transact(
        self,
        step: Step,
        mut batches: Vec<Unsent>,
    ) -> Result<(), ClientError> {
        let idle = self.ledger.lock().producer.take();
        let mut producer = match idle {
            Some(producer) => producer,
            None => step.new_producer().await?,
        };
        batches.iter_mut().for_each(|batch| producer.adopt(batch));
        let number = {
            let all = &mut self.ledger.lock().transactions;
            let number = *producer.open.get_or_insert(all.len());
            all.resize_with(all.len().max(number + 1), Transaction::default);
            let records = batches.iter().flat_map(|(records, _)| records);
            all[number].serials.extend(records.map(|record| record.serial));
            number
        };
        event!("transaction {number} gets batches; it commits: {:?}", step.commits);
        self.produce(batches, Some(ID)).await?;
        if let Some(commits) = step.commits {
            let note = |commit| self.ledger.lock().transactions[number].commit = commit;
            note(if commits { Commit::Asked } else { Commit::NotAsked });
            producer = step.end(&producer, commits).await?;
            note(if commits { Commit::Confirmed } else { Commit::NotAsked });
            event!("transaction {number} has ended");
            self.ledger.lock().count(if commits { "commits" } else { "aborts" });
        }
        self.ledger.lock().producer = Some(producer);
        Ok(())
    }

    /// Reads all as the Java consumer does with `read_committed`. An open transaction makes that fail.
    pub(super) async fn read_committed(&self) -> Result<(), ClientError> {
        let mut from = 0;
        while from < self.log.end() {
            let (fetched, data) = self.fetch_at_level(from, READ_COMMITTED).await?;
            let mut aborted = data.aborted_transactions.unwrap_or_default();
            let bytes = data.records.and_then(|records| records.as_bytes().cloned());
            let mut skipped = BTreeSet::new();
            for (raw, batch) in batches(&bytes.unwrap_or_default()).flatten().zip(&fetched) {
                let producer = raw.header().expect("the batch is valid").producer_id.get();
                let begun = aborted.extract_if(.., |aborted| aborted.first_offset < batch.end);
                skipped.extend(begun.map(|aborted| aborted.producer_id));
                if marker_of(&raw) == Some(ControlType::Abort) {
                    skipped.remove(&producer);
                }
                let checked = self.ledger.lock().note_read(batch, !skipped.contains(&producer));
                checked.unwrap_or_else(|finding| self.report(&finding));
            }
            from = self.advance(from, &fetched)?;
        }
        self.ledger.lock().count("committed reads");
        Ok(())
    }
}
