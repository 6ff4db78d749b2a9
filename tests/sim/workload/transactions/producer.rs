//! One instance of a transactional producer. An old one adds partitions itself and keeps its epoch;
//! a new one gets an epoch for each transaction (KIP-890).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::BytesMut;
use millrace_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, RawBatch};
use millrace_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use millrace_protocol::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use millrace_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use millrace_protocol::messages::add_partitions_to_txn_response::AddPartitionsToTxnResponse;
use millrace_protocol::messages::end_txn_request::EndTxnRequest;
use millrace_protocol::messages::end_txn_response::EndTxnResponse;
use millrace_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use millrace_protocol::messages::init_producer_id_response::InitProducerIdResponse;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;
use millrace_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use millrace_protocol::messages::txn_offset_commit_response::TxnOffsetCommitResponse;

use super::wire::{Delivery, REQUEST_TIMEOUT, TxnResponse, Wire};
use super::{COMPACTED, LEDGERS, coordinator_of, group_of};
use crate::book::transactions::{Commit, Label, Place, Transaction};
use crate::trace::event;
use crate::workload::Client;

/// The producer.
pub struct Producer {
    /// What becomes of its next Produce, TxnOffsetCommit or EndTxn.
    pub next: Delivery,
    /// The producer id and epoch.
    pub identity: (i64, i16),
    client: Client,
    wire: Wire,
    id: &'static str,
    is_new: bool,
    timeout: Duration,
    sequences: BTreeMap<Place, i32>,
    /// The number of its open transaction.
    open: Option<usize>,
    added: BTreeSet<Place>,
}

impl Producer {
    /// An instance that has no epoch yet.
    pub fn new(client: &Client, id: &'static str, is_new: bool, timeout: Duration) -> Producer {
        Producer {
            next: Delivery::Prompt,
            identity: (-1, -1),
            client: client.clone(),
            wire: Wire::new(client, id),
            id,
            is_new,
            timeout,
            sequences: BTreeMap::new(),
            open: None,
            added: BTreeSet::new(),
        }
    }

    /// Gets an epoch as a new instance, and so fences all others.
    pub async fn init(&mut self) -> TxnResponse {
        self.raise_epoch(-1, -1).await
    }

    /// Gives up the open transaction after an error, under a new epoch (KIP-360).
    pub async fn recover(&mut self) -> TxnResponse {
        let may_abort = self.is_new && self.note(|open| open.commit == Commit::NotAsked).1;
        if may_abort {
            self.abort().await
        } else {
            self.raise_epoch(self.identity.0, self.identity.1).await
        }
    }

    /// Writes one record.
    pub async fn write(&mut self, place: Place) -> TxnResponse {
        self.add(place).await?;
        let ((number, index), batch) = self.next_batch(place);
        let to = self.route(place, 12);
        let written = produce(&mut self.wire, to, Some(self.id), &batch).await;
        let offset = self.checked("Produce", written)?;
        self.client.book.open().transactions.all[number].records[index].1 = Some(offset);
        Ok(())
    }

    /// Makes the next batch of the open transaction.
    pub fn next_batch(&mut self, place: Place) -> (Label, BytesMut) {
        let label = self.note(|open| {
            open.records.push((place, None));
            open.records.len() - 1
        });
        let sequence = self.sequences.entry(place).or_default();
        let mut batch =
            BatchBuilder::new(BatchOptions { transactional: true, ..Default::default() });
        batch.number(
            ProducerId(self.identity.0),
            ProducerEpoch(self.identity.1),
            Sequence(*sequence),
        );
        *sequence += 1;
        let value = format!("{} {}", label.0, label.1);
        let key = if is_replaceable(place, label) { "shared" } else { &value };
        batch.push(
            self.client.host.clock.wall(),
            Some(key.as_bytes()),
            Some(value.as_bytes()),
            &[],
        );
        (label, batch.build().expect("nothing is compressed"))
    }

    /// Sends the number of the transaction as the offset of its group.
    pub async fn send_offset(&mut self) -> TxnResponse {
        self.add(group_of(self.id)).await?;
        let (number, ()) = self.note(|open| open.has_offset = true);
        let offset = TxnOffsetCommitRequestPartition {
            committed_offset: number as i64,
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.to_owned(),
            group_id: self.id.to_owned(),
            producer_id: self.identity.0,
            producer_epoch: self.identity.1,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: LEDGERS[0].0.to_owned(),
                partitions: vec![offset],
                ..Default::default()
            }],
            ..Default::default()
        };
        let code = |response: &TxnOffsetCommitResponse| response.topics[0].partitions[0].error_code;
        let to = self.route(group_of(self.id), 5);
        let sent = self.wire.ask(to, &request, code).await;
        self.checked("TxnOffsetCommit", sent).map(drop)
    }

    /// Commits the open transaction.
    pub async fn commit(&mut self) -> TxnResponse {
        let (number, ()) = self.note(|open| open.commit = Commit::Asked);
        self.end(true).await?;
        self.client.book.open().transactions.all[number].commit = Commit::Confirmed;
        Ok(())
    }

    /// Aborts the open transaction.
    pub async fn abort(&mut self) -> TxnResponse {
        self.end(false).await
    }

    /// Lets its requests arrive that were held up.
    pub fn deliver_late_requests(&mut self) {
        self.wire.deliver_late_requests();
    }

    /// Adds a partition to the transaction, if this is an old producer.
    async fn add(&mut self, place: Place) -> TxnResponse {
        if self.is_new || !self.added.insert(place) {
            return Ok(());
        }
        let to = (coordinator_of(self.id), 3, Delivery::Prompt);
        let id = self.id.to_owned();
        let (producer, epoch) = self.identity;
        if place == group_of(self.id) {
            let request = AddOffsetsToTxnRequest {
                transactional_id: id.clone(),
                producer_id: producer,
                producer_epoch: epoch,
                group_id: id,
                ..Default::default()
            };
            let added = self
                .wire
                .ask(to, &request, |response: &AddOffsetsToTxnResponse| response.error_code)
                .await;
            return self.checked("AddOffsetsToTxn", added).map(drop);
        }
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id,
            v3_and_below_producer_id: producer,
            v3_and_below_producer_epoch: epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic::new(
                place.0.to_owned(),
                vec![place.1],
            )],
            ..Default::default()
        };
        let code = |response: &AddPartitionsToTxnResponse| {
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        let added = self.wire.ask(to, &request, code).await;
        self.checked("AddPartitionsToTxn", added).map(drop)
    }

    async fn end(&mut self, committed: bool) -> TxnResponse {
        let transactional_id = self.id.to_owned();
        let (producer_id, producer_epoch) = self.identity;
        let request = EndTxnRequest {
            transactional_id,
            producer_id,
            producer_epoch,
            committed,
            ..Default::default()
        };
        let to = self.route(coordinator_of(self.id), 5);
        let ended = match self
            .wire
            .ask(to, &request, |response: &EndTxnResponse| response.error_code)
            .await
        {
            // The transaction has timed out.
            Err(ErrorCode::InvalidTxnState) if self.is_new && committed => {
                Err(ErrorCode::ProducerFenced)
            }
            ended => ended,
        };
        let next = self.checked(if committed { "commit" } else { "abort" }, ended)?;
        self.go_on_as(if self.is_new {
            (next.producer_id, next.producer_epoch)
        } else {
            self.identity
        });
        Ok(())
    }

    async fn raise_epoch(&mut self, producer_id: i64, producer_epoch: i16) -> TxnResponse {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.to_owned()),
            transaction_timeout_ms: self.timeout.as_millis() as i32,
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        let to = (coordinator_of(self.id), 4, Delivery::Prompt);
        let given = self
            .wire
            .ask(to, &request, |response: &InitProducerIdResponse| response.error_code)
            .await;
        let given = self.checked("InitProducerId", given)?;
        self.go_on_as((given.producer_id, given.producer_epoch));
        // TXN-8 cannot order a late request on a connection that was never used under this epoch.
        self.wire.close(group_of(self.id));
        Ok(())
    }

    fn go_on_as(&mut self, identity: (i64, i16)) {
        if std::mem::replace(&mut self.identity, identity) != identity {
            self.sequences.clear();
        }
        self.open = None;
        self.added.clear();
    }

    /// Where and how the next request goes. An old producer speaks the version before `new_version`.
    fn route(&mut self, place: Place, new_version: i16) -> (Place, i16, Delivery) {
        (place, new_version - i16::from(!self.is_new), std::mem::take(&mut self.next))
    }

    /// Changes the open transaction in the book, or a new one. Also returns its number.
    fn note<T>(&mut self, change: impl FnOnce(&mut Transaction) -> T) -> (usize, T) {
        let all = &mut self.client.book.open().transactions.all;
        let number = *self.open.get_or_insert_with(|| {
            all.push(Transaction { id: self.id, ..Transaction::default() });
            all.len() - 1
        });
        (number, change(&mut all[number]))
    }

    /// A producer may be fenced, and may give up. Any other error is a finding.
    fn checked<T>(&self, request: &str, answer: TxnResponse<T>) -> TxnResponse<T> {
        use ErrorCode::{InvalidProducerEpoch, ProducerFenced, RequestTimedOut};
        let Producer { id, identity, open, is_new, .. } = self;
        let age = if *is_new { "new" } else { "old" };
        let error = answer.as_ref().err();
        let what =
            format!("{request} of {age} {id} {identity:?} in transaction {open:?}: {error:?}");
        event!("{what}");
        if !matches!(error, None | Some(InvalidProducerEpoch | ProducerFenced | RequestTimedOut)) {
            self.client.book.open().findings.push(what);
        }
        answer
    }
}

/// Sends a batch with acks=all, and returns its offset.
pub async fn produce(
    wire: &mut Wire,
    to: (Place, i16, Delivery),
    transactional_id: Option<&str>,
    batch: &[u8],
) -> TxnResponse<i64> {
    let (name, index) = to.0;
    let partition_data =
        vec![PartitionProduceData { index, records: Some(batch), ..Default::default() }];
    let request = ProduceRequest {
        transactional_id,
        acks: -1,
        timeout_ms: REQUEST_TIMEOUT.as_millis() as i32,
        topic_data: vec![TopicProduceData { name, partition_data, ..Default::default() }],
        ..Default::default()
    };
    let code = |response: &ProduceResponse| response.responses[0].partition_responses[0].error_code;
    Ok(wire.ask(to, &request, code).await?.responses[0].partition_responses[0].base_offset)
}

/// Whether compaction may remove a committed record. All other records have keys of their own.
pub fn is_replaceable(place: Place, (number, _): Label) -> bool {
    place == COMPACTED && number % 3 != 0
}

/// The label of the record in a producer's batch; `None` if compaction has emptied the batch.
pub fn label_of(batch: &RawBatch<'_>) -> Option<Label> {
    let records = batch.records(batch.bytes.len()).ok()?;
    let value = records.iter().next()?.ok()?.value?;
    let (number, index) = str::from_utf8(value).ok()?.split_once(' ')?;
    number.parse().ok().zip(index.parse().ok())
}
