//! The APIs of the transaction coordinator, and offsets in transactions.

pub mod producer;

use std::time::Duration;

use millrace_model::ErrorCode::{
    self, IllegalGeneration, InvalidProducerEpoch, InvalidTxnState, OperationNotAttempted,
    ProducerFenced, TransactionAbortable, UnknownTopicOrPartition, UnstableOffsetCommit,
};
use millrace_protocol::messages::{
    api_versions_request::ApiVersionsRequest,
    api_versions_response::ApiVersionsResponse,
    consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest,
    consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse,
    create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic},
    create_partitions_response::CreatePartitionsResponse,
    delete_topics_request::DeleteTopicsRequest,
    delete_topics_response::DeleteTopicsResponse,
    end_txn_request::EndTxnRequest,
    end_txn_response::EndTxnResponse,
    list_transactions_request::ListTransactionsRequest,
    list_transactions_response::ListTransactionsResponse,
    txn_offset_commit_response::TxnOffsetCommitResponse,
};

use crate::consumer_groups::http_get;
use crate::groups::{ALONE, code, find};
use crate::support::node::TestNode;
use crate::topics::create;
use producer::{NAME, Producer};

const OK: ErrorCode = ErrorCode::None;
const MINUTE_MS: i32 = 60_000;

pub async fn start(properties: &str) -> (TestNode, Producer) {
    let alone =
        "transaction.state.log.replication.factor=1\ntransaction.state.log.num.partitions=1";
    let node = TestNode::start(&format!("{ALONE}{alone}\n{properties}")).await;
    create(&mut node.connect().await, NAME, 2).await;
    let producer = Producer::start(&node, MINUTE_MS).await;
    (node, producer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_count_with_the_commit_in_every_version() {
    let (_node, mut producer) = start("").await;
    for version in 0..=5 {
        let offset = i64::from(version);
        for (commit, state, after) in
            [(false, "CompleteAbort", offset - 1), (true, "CompleteCommit", offset)]
        {
            if version < 5 {
                let refusal = if version < 4 { InvalidTxnState } else { TransactionAbortable };
                assert_eq!(producer.send_offset(version, offset).await, refusal);
                assert_eq!(producer.add_group(version).await, OK);
            }
            assert_eq!(producer.send_offset(version, offset).await, OK);
            assert_eq!(producer.offset(false).await, Ok(offset - 1));
            assert_eq!(producer.offset(true).await, Err(UnstableOffsetCommit));
            assert_eq!(producer.end(version, commit).await, OK);
            producer.wait_for(state).await;
            assert_eq!(producer.offset(true).await, Ok(after));
        }
    }
    assert_eq!(producer.epoch, 2, "only version 5 raises the epoch");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_have_the_code_of_their_version() {
    let (node, mut old) = start("transaction.max.timeout.ms=60000").await;
    assert_eq!(old.init(5, MINUTE_MS + 1).await, ErrorCode::InvalidTransactionTimeout);
    let without_id: EndTxnResponse = old.wire.ask(5, &EndTxnRequest::default()).await;
    assert_eq!(code(without_id.error_code), ErrorCode::InvalidRequest);
    assert_eq!(old.add(3, NAME, &[0, 2]).await, [OperationNotAttempted, UnknownTopicOrPartition]);
    assert_eq!(old.add(3, "__consumer_offsets", &[0]).await, [ErrorCode::TopicAuthorizationFailed]);
    assert_eq!(old.add(4, NAME, &[1]).await, [OK]);
    assert_eq!(old.add(5, NAME, &[0, 1]).await, [TransactionAbortable, OK]);
    assert_eq!(old.send_offset(5, 7).await, OK);

    let mut new = Producer::start(&node, MINUTE_MS).await;
    assert_eq!(new.offset(true).await, Ok(-1), "InitProducerId waits for the markers");
    for (version, fenced) in [(1, InvalidProducerEpoch), (2, ProducerFenced)] {
        assert_eq!(old.init(version + 2, MINUTE_MS).await, fenced);
        assert_eq!(old.add(version, NAME, &[0]).await, [fenced]);
        assert_eq!(old.add_group(version).await, fenced);
        assert_eq!(old.end(version, true).await, fenced);
        assert_eq!(old.send_offset(version + 3, 7).await, InvalidProducerEpoch);
    }
    new.id += 1;
    assert_eq!(new.send_offset(5, 7).await, ErrorCode::InvalidProducerIdMapping);

    let topics = vec![CreatePartitionsTopic::new("__transaction_state".into(), 2, None)];
    let grow = CreatePartitionsRequest { topics, timeout_ms: MINUTE_MS, ..Default::default() };
    let grown: CreatePartitionsResponse = new.wire.ask(3, &grow).await;
    assert_eq!(code(grown.results[0].error_code), ErrorCode::InvalidPartitions);
}

/// KAFKA-17754, for old clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_requests_on_older_connections_are_not_decided() {
    let (node, mut producer) = start("").await;
    let mut late_end = node.connect().await;
    let mut late_offset = node.connect().await;
    find(&mut late_end, NAME).await;
    find(&mut late_offset, NAME).await;
    producer.wire = node.connect().await;
    let java = ApiVersionsRequest {
        client_software_name: "apache-kafka-java".into(),
        client_software_version: "3.9.0".into(),
        ..Default::default()
    };
    for wire in [&mut late_end, &mut late_offset, &mut producer.wire] {
        let _: ApiVersionsResponse = wire.ask(3, &java).await;
    }
    assert_eq!(producer.add_group(3).await, OK);
    assert_eq!(producer.send_offset(3, 9).await, OK);
    late_offset.send(3, &producer.offset_request(1)).await;
    assert_eq!(late_offset.receive_frame().await, None);
    late_end.send(3, &producer.end_request(false)).await;
    assert_eq!(late_end.receive_frame().await, None);
    assert_eq!(producer.end(3, true).await, OK);
    producer.wait_for("CompleteCommit").await;
    assert_eq!(producer.offset(true).await, Ok(9));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_is_shown_and_outlives_a_restart_and_a_deleted_topic() {
    let (node, mut producer) = start("millrace.http.listener=127.0.0.1:0").await;
    create(&mut producer.wire, "gone", 1).await;
    assert_eq!(producer.add(3, "gone", &[0]).await, [OK]);
    assert_eq!(producer.send_offset(5, 3).await, OK);
    let a_second_old = tokio::time::sleep(Duration::from_secs(1));
    let topic_names = vec!["gone".into()];
    let delete = DeleteTopicsRequest { topic_names, timeout_ms: MINUTE_MS, ..Default::default() };
    let deleted: DeleteTopicsResponse = producer.wire.ask(5, &delete).await;
    assert_eq!(deleted.responses[0].error_code, 0);
    let node = node.restart().await;
    producer.wire = node.connect().await;
    producer.wait_for("Ongoing").await;

    let state_filters = ["Ongoing", "Dead", "Unheard"].map(String::from).into();
    let list = ListTransactionsRequest { state_filters, ..Default::default() };
    let listed: ListTransactionsResponse = producer.wire.ask(2, &list).await;
    assert_eq!(listed.unknown_state_filters, ["Unheard"]);
    assert_eq!(listed.transaction_states[0].producer_id, producer.id);
    a_second_old.await;
    let scrape = || http_get(node.broker.http_port().unwrap(), "/metrics");
    let metrics = scrape().await;
    let none_open = "millrace_oldest_open_transaction_seconds 0\n";
    assert!(metrics.contains("millrace_transactional_ids{state=\"Ongoing\"} 1\n"), "{metrics}");
    assert!(!metrics.contains(none_open));

    assert_eq!(producer.end(5, true).await, OK);
    producer.wait_for("CompleteCommit").await;
    assert_eq!(producer.offset(true).await, Ok(3));
    assert!(scrape().await.contains(none_open));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_transaction_is_aborted_and_its_id_expires() {
    let (_node, mut producer) = start("transactional.id.expiration.ms=1000").await;
    assert_eq!(producer.init(5, 1).await, OK);
    assert_eq!(producer.add(3, NAME, &[0, 1]).await, [OK, OK]);
    producer.wait_for("CompleteAbort").await;
    assert_eq!(producer.end(3, true).await, ProducerFenced);
    producer.wait_until(|now| code(now.error_code) == ErrorCode::TransactionalIdNotFound).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_group_fences_the_offsets_of_an_old_member_epoch() {
    let (node, mut producer) = start("").await;
    let join = ConsumerGroupHeartbeatRequest {
        group_id: NAME.into(),
        member_id: "member".into(),
        rebalance_timeout_ms: MINUTE_MS,
        subscribed_topic_names: Some(vec![NAME.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let joined: ConsumerGroupHeartbeatResponse = producer.wire.ask(1, &join).await;
    for (version, member, behind, expected) in [
        (5, "member", 1, IllegalGeneration),
        (6, "member", 1, ErrorCode::StaleMemberEpoch),
        (5, "gone", 0, ErrorCode::UnknownMemberId),
        (5, "member", 0, OK),
        (6, "member", 0, OK),
    ] {
        let mut request = producer.offset_request(5);
        request.topics[0].topic_id = node.broker.node().image().topic_named(NAME).unwrap().id.0;
        request.member_id = member.into();
        request.generation_id_or_member_epoch = joined.member_epoch - behind;
        assert_eq!(producer.send_offsets(version, &request).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_6_names_the_topics_of_offsets_by_id() {
    let (node, mut producer) = start("").await;
    let id = node.broker.node().image().topic_named(NAME).unwrap().id.0;
    let mut request = producer.offset_request(7);
    let unknown = request.topics[0].clone();
    request.topics[0].topic_id = id;
    request.generation_id_or_member_epoch = 1;
    assert_eq!(producer.send_offsets(5, &request).await, IllegalGeneration);
    assert_eq!(producer.send_offsets(6, &request).await, ErrorCode::GroupIdNotFound);

    request.generation_id_or_member_epoch = -1;
    request.topics.insert(0, unknown);
    let answer: TxnOffsetCommitResponse = producer.wire.ask(6, &request).await;
    let codes = answer.topics.iter().map(|topic| code(topic.partitions[1].error_code));
    assert_eq!(Vec::from_iter(codes), [ErrorCode::UnknownTopicId, OK]);
    assert_eq!(answer.topics[1].topic_id, id);
    assert_eq!(producer.end(5, true).await, OK);
    producer.wait_for("CompleteCommit").await;
    assert_eq!(producer.offset(true).await, Ok(7));
}
