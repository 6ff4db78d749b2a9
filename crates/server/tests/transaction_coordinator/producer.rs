//! A transactional producer that sends each request by hand.

use std::time::Duration;

use millrace_model::{ErrorCode, Uuid};
use millrace_protocol::messages::{
    add_offsets_to_txn_request::AddOffsetsToTxnRequest,
    add_offsets_to_txn_response::AddOffsetsToTxnResponse,
    add_partitions_to_txn_request::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
    },
    add_partitions_to_txn_response::AddPartitionsToTxnResponse,
    describe_transactions_request::DescribeTransactionsRequest,
    describe_transactions_response::{DescribeTransactionsResponse, TransactionState},
    end_txn_request::EndTxnRequest,
    end_txn_response::EndTxnResponse,
    find_coordinator_request::FindCoordinatorRequest,
    find_coordinator_response::FindCoordinatorResponse,
    init_producer_id_request::InitProducerIdRequest,
    init_producer_id_response::InitProducerIdResponse,
    offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic},
    offset_fetch_response::OffsetFetchResponse,
    txn_offset_commit_request::{
        TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    },
    txn_offset_commit_response::TxnOffsetCommitResponse,
};

use crate::groups::{code, find};
use crate::support::node::TestNode;
use crate::support::wire::Wire;

/// The producer's transactional id, topic and group.
pub const NAME: &str = "t";

pub struct Producer {
    pub wire: Wire,
    pub id: i64,
    pub epoch: i16,
}

impl Producer {
    /// A new instance, once both coordinators serve.
    pub async fn start(node: &TestNode, timeout_ms: i32) -> Producer {
        let mut producer = Producer { wire: node.connect().await, id: -1, epoch: -1 };
        let request =
            FindCoordinatorRequest { key: NAME.into(), key_type: 1, ..Default::default() };
        let found: FindCoordinatorResponse = producer.wire.ask(3, &request).await;
        assert_eq!((found.error_code, found.node_id), (0, 1));
        find(&mut producer.wire, NAME).await;
        let answers = [ErrorCode::None, ErrorCode::TransactionalIdNotFound];
        producer.wait_until(|now| answers.contains(&code(now.error_code))).await;
        assert_eq!(producer.init(5, timeout_ms).await, ErrorCode::None);
        producer
    }

    pub async fn init(&mut self, version: i16, transaction_timeout_ms: i32) -> ErrorCode {
        let request = InitProducerIdRequest {
            transactional_id: Some(NAME.into()),
            transaction_timeout_ms,
            producer_id: self.id,
            producer_epoch: self.epoch,
            ..Default::default()
        };
        let answer: InitProducerIdResponse = self.wire.ask(version, &request).await;
        if answer.error_code == 0 {
            self.id = answer.producer_id;
            self.epoch = answer.producer_epoch;
        }
        code(answer.error_code)
    }

    /// Sends AddPartitionsToTxn. Version 5 only verifies.
    pub async fn add(&mut self, version: i16, topic: &str, partitions: &[i32]) -> Vec<ErrorCode> {
        let topics = vec![AddPartitionsToTxnTopic::new(topic.into(), partitions.to_vec())];
        let mut request = AddPartitionsToTxnRequest::default();
        if version < 4 {
            request.v3_and_below_transactional_id = NAME.into();
            request.v3_and_below_producer_id = self.id;
            request.v3_and_below_producer_epoch = self.epoch;
            request.v3_and_below_topics = topics;
        } else {
            request.transactions.push(AddPartitionsToTxnTransaction {
                transactional_id: NAME.into(),
                producer_id: self.id,
                producer_epoch: self.epoch,
                verify_only: version == 5,
                topics,
                ..Default::default()
            });
        }
        let mut answer: AddPartitionsToTxnResponse = self.wire.ask(version, &request).await;
        let batched = answer.results_by_transaction.pop().map(|one| one.topic_results);
        let topics = batched.unwrap_or(answer.results_by_topic_v3_and_below);
        topics[0].results_by_partition.iter().map(|one| code(one.partition_error_code)).collect()
    }

    pub async fn add_group(&mut self, version: i16) -> ErrorCode {
        let request = AddOffsetsToTxnRequest {
            transactional_id: NAME.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            group_id: NAME.into(),
            ..Default::default()
        };
        code(self.wire.ask::<_, AddOffsetsToTxnResponse>(version, &request).await.error_code)
    }

    /// Names a partition that does not exist, and then partition 0.
    pub fn offset_request(&self, committed_offset: i64) -> TxnOffsetCommitRequest {
        let partitions = [99, 0].map(|partition_index| TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        });
        let topic = TxnOffsetCommitRequestTopic::new(NAME.into(), Uuid::ZERO, partitions.into());
        TxnOffsetCommitRequest {
            transactional_id: NAME.into(),
            group_id: NAME.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        }
    }

    pub async fn send_offset(&mut self, version: i16, offset: i64) -> ErrorCode {
        self.send_offsets(version, &self.offset_request(offset)).await
    }

    pub async fn send_offsets(
        &mut self,
        version: i16,
        request: &TxnOffsetCommitRequest,
    ) -> ErrorCode {
        let answer: TxnOffsetCommitResponse = self.wire.ask(version, request).await;
        let partitions = &answer.topics[0].partitions;
        assert_eq!(code(partitions[0].error_code), ErrorCode::UnknownTopicOrPartition);
        code(partitions[1].error_code)
    }

    pub fn end_request(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: NAME.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
            ..Default::default()
        }
    }

    pub async fn end(&mut self, version: i16, commit: bool) -> ErrorCode {
        let request = self.end_request(commit);
        let answer: EndTxnResponse = self.wire.ask(version, &request).await;
        if answer.producer_id >= 0 {
            self.id = answer.producer_id;
            self.epoch = answer.producer_epoch;
        }
        code(answer.error_code)
    }

    /// The group's committed offset.
    pub async fn offset(&mut self, require_stable: bool) -> Result<i64, ErrorCode> {
        let topics = Some(vec![OffsetFetchRequestTopic::new(NAME.into(), vec![0])]);
        let request = OffsetFetchRequest {
            group_id: NAME.into(),
            topics,
            require_stable,
            ..Default::default()
        };
        let answer: OffsetFetchResponse = self.wire.ask(7, &request).await;
        let found = &answer.topics[0].partitions[0];
        if found.error_code == 0 { Ok(found.committed_offset) } else { Err(code(found.error_code)) }
    }

    pub async fn wait_for(&mut self, state: &str) {
        self.wait_until(|now| now.transaction_state == state).await;
    }

    pub async fn wait_until(&mut self, wanted: impl Fn(&TransactionState) -> bool) {
        let transactional_ids = vec![NAME.into()];
        let request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
        for tries in 0.. {
            let answer: DescribeTransactionsResponse = self.wire.ask(0, &request).await;
            if wanted(&answer.transaction_states[0]) {
                return;
            }
            assert!(tries < 5_000, "{answer:?}");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}
