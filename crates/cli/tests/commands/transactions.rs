//! `txn explain` and `consume --isolation-level`, beside producers with open transactions.

use millrace_client::{
    ClusterClient, Consumer, ConsumerOptions, KafkaRequest, StartPosition, this_host,
};
use millrace_model::{Offset, ProducerEpoch, ProducerId, Sequence};
use millrace_protocol::batch::{BatchBuilder, BatchOptions};
use millrace_protocol::messages::end_txn_request::EndTxnRequest;
use millrace_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use millrace_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_testkit::wait;

use crate::{MINUTE, Node};

/// Repeats a request until the error code of its response is 0.
async fn call<R: KafkaRequest>(
    cluster: &ClusterClient,
    request: R,
    code: fn(&R::Response) -> i16,
) -> R::Response {
    let began = std::time::Instant::now();
    loop {
        let answer = cluster.call(&request).await.unwrap();
        match code(&answer) {
            0 => return answer,
            code => assert!(began.elapsed() < MINUTE, "{} fails with {code}", R::NAME),
        }
        cluster.refresh_after_error("my-topic").await;
    }
}

/// Opens a transaction with one record, whose value is `id`. Returns the request that aborts it.
async fn begin(cluster: &ClusterClient, id: &str) -> EndTxnRequest {
    let find = FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec![id.into()],
        ..Default::default()
    };
    call(cluster, find, |answer| answer.coordinators[0].error_code).await;
    let init = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let producer = call(cluster, init, |answer| answer.error_code).await;
    let producer_id = producer.producer_id;
    let producer_epoch = producer.producer_epoch;
    let mut batch = BatchBuilder::new(BatchOptions { transactional: true, ..Default::default() });
    batch.number(ProducerId(producer_id), ProducerEpoch(producer_epoch), Sequence(0));
    batch.push(cluster.host().clock.wall(), None, Some(id.as_bytes()), &[]);
    let batch = batch.build().unwrap();
    let records = Some(&batch[..]);
    let topic = TopicProduceData {
        topic_id: cluster.topic("my-topic").await.unwrap().id.0,
        partition_data: vec![PartitionProduceData { records, ..Default::default() }],
        ..Default::default()
    };
    let produce = ProduceRequest {
        transactional_id: Some(id),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    };
    call(cluster, produce, |answer| answer.responses[0].partition_responses[0].error_code).await;
    EndTxnRequest { transactional_id: id.into(), producer_id, producer_epoch, ..Default::default() }
}

#[tokio::test]
async fn open_transactions_are_explained_and_aborted_ones_are_not_read() {
    let node = Node::start(
        "transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         transaction.state.log.num.partitions=1\n",
    );
    let explain = |subject| format!("millrace txn explain {subject} --bootstrap-server $SERVER");
    node.expect("echo plain | millrace produce --bootstrap-server $SERVER --topic my-topic");
    node.check(&explain("my-topic-1"), 1, &["found no transactional id and no TOPIC-PARTITION"]);
    assert_eq!(node.expect("millrace topics --bootstrap-server $SERVER --list"), "my-topic\n");

    let server = format!("127.0.0.1:{}", node.client_port);
    let cluster = ClusterClient::new(&this_host(), &server, "test", MINUTE).unwrap();
    let first = begin(&cluster, "app-1").await;
    let second = begin(&cluster, "app-2").await;
    node.check(
        &explain("my-topic-0"),
        0,
        &[
            "last stable 1, high watermark 3: 2 held back",
            &format!("Held by producer {}, epoch 0, from offset 1", first.producer_id),
            "app-1 is Ongoing at its coordinator, broker 1 Began 2",
            "Missing the producer's commit or abort",
            "forceTerminateTransaction --transactionalId app-1 Then by producer",
        ],
    );
    node.check(&explain("app-1"), 0, &["my-topic-0: holds the last stable offset at 1"]);
    node.check(&explain("app-2"), 0, &["my-topic-0: open from offset 2"]);
    let mut consumer =
        Consumer::new(&cluster, ConsumerOptions { read_committed: true, ..Default::default() });
    assert_eq!(consumer.assign("my-topic", 0, StartPosition::Latest).await.unwrap(), Offset(1));

    call(&cluster, first, |answer| answer.error_code).await;
    call(&cluster, EndTxnRequest { committed: true, ..second }, |answer| answer.error_code).await;
    for (subject, expected) in [("my-topic-0", "last stable 5"), ("app-1", "is CompleteAbort")] {
        wait::until(expected, MINUTE, || {
            let text = node.expect(&explain(subject));
            if text.contains(expected) && text.contains("nothing: ") { Ok(()) } else { Err(text) }
        });
    }
    let consume = "millrace consume --bootstrap-server $SERVER --topic my-topic --from-beginning";
    assert_eq!(node.expect(&format!("{consume} --max-messages 3")), "plain\napp-1\napp-2\n");
    let committed =
        format!("{consume} --max-messages 2 --isolation-level read_committed --group g");
    assert_eq!(node.expect(&committed), "plain\napp-2\n");
    // The group stands behind the two markers, so it has no lag.
    let offsets = cluster.committed_offsets("g").await.unwrap();
    assert_eq!(offsets[&("my-topic".to_owned(), 0)].offset, Offset(5));
}
