//! What a broker does about events during its start or its stop, and about damage that a start finds.

use std::fs;
use std::time::Duration;

use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use millrace_protocol::messages::create_topics_response::CreateTopicsResponse;
use millrace_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use millrace_protocol::messages::delete_topics_response::DeleteTopicsResponse;
use millrace_protocol::messages::fetch_response::FetchResponse;
use millrace_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use millrace_protocol::messages::unregister_broker_response::UnregisterBrokerResponse;
use tokio::time::{sleep, timeout};

use crate::fetching::{fetch, produce_to, until};
use crate::groups::code;
use crate::support::node::TestNode;
use crate::support::second_broker::{SecondBroker, connect};
use crate::topics::create;

const LIMIT: Duration = Duration::from_secs(30);

async fn delete_topic(node: &TestNode) {
    let topic_names = vec!["t".to_owned()];
    let request = DeleteTopicsRequest { topic_names, timeout_ms: 10_000, ..Default::default() };
    let answer: DeleteTopicsResponse = node.connect().await.ask(5, &request).await;
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

/// A node whose topic `t` has one batch. The bits of `file` are flipped at this distance from its end.
async fn restarted_with_damage(file: &str, from_end: usize) -> TestNode {
    let node = TestNode::start("log.retention.ms=-1").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    produce_to(&mut wire, 0, 100).await;
    let path = node.path().join("t-0").join(file);
    let flip = async {
        let mut content = fs::read(&path).unwrap();
        let position = content.len() - from_end;
        content[position] ^= 0xff;
        fs::write(&path, content).unwrap();
    };
    node.restart_after(flip).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_must_register_twice_serves_clients() {
    let first = TestNode::start("").await;
    let threads = SecondBroker::beside(&first, "");
    // The broker registers at once, and stays fenced until its reconciler has seen that.
    let unreconciled = threads.reconciler.stop().await;
    let second = threads.start().await;
    let epoch = || first.broker.node().image().broker(BrokerId(2)).map(|broker| broker.epoch);
    until(|| epoch().is_some()).await;
    let first_epoch = epoch();
    // From here on it gets no image, so it cannot see that registration unfenced.
    let standstill = threads.metadata.stop().await;
    drop(unreconciled);
    // Its tasks learn of the first epoch within this time.
    sleep(Duration::from_millis(200)).await;
    let request = UnregisterBrokerRequest { broker_id: 2, ..Default::default() };
    let answer: UnregisterBrokerResponse = first.connect().await.ask(0, &request).await;
    assert_eq!(answer.error_code, 0, "{answer:?}");
    until(|| epoch() > first_epoch).await;

    drop(standstill);
    timeout(LIMIT, second.ready()).await.expect("the broker serves").unwrap();
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_broker_first_deletes_the_log_of_a_deleted_topic() {
    let first = TestNode::start("").await;
    let threads = SecondBroker::beside(&first, "controlled.shutdown.enable=false");
    let second = threads.start().await;
    second.ready().await.unwrap();
    let topic = CreatableTopic {
        name: "t".to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment::new(0, vec![2])],
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let mut wire = connect(&second).await;
    let created: CreateTopicsResponse = wire.ask(7, &request).await;
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
    produce_to(&mut wire, 0, 100).await;
    drop(wire);
    let folder = threads.path().join("t-0");
    assert!(folder.exists());

    let standstill = threads.reconciler.stop().await;
    delete_topic(&first).await;
    until(|| second.node().image().topic_named("t").is_none()).await;
    let release_later = async {
        // A stop that did not wait for the reconciler would end within this time.
        sleep(Duration::from_millis(500)).await;
        drop(standstill);
    };
    tokio::join!(second.stop(), release_later);
    assert!(!folder.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_folder_is_set_aside_when_its_partition_leaves_the_broker() {
    let node = TestNode::start("log.retention.ms=-1").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 2).await;
    produce_to(&mut wire, 0, 100).await;
    produce_to(&mut wire, 1, 100).await;
    let [own, other] = ["t-0", "t-1"].map(|folder| node.path().join(folder).join("manifest"));
    let node = node.restart_after(async { _ = fs::copy(other, own).unwrap() }).await;
    let store = &node.broker.node().broker().store;
    assert_eq!(store.failed_partitions().len(), 1);
    delete_topic(&node).await;
    until(|| !node.path().join("t-0").exists()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_gets_no_batch_that_has_rotted() {
    let node = restarted_with_damage("00000000000000000000.log", 20).await;
    let answer: FetchResponse = node.connect().await.ask(12, &fetch(1)).await;
    assert_eq!(code(answer.responses[0].partitions[0].error_code), ErrorCode::CorruptMessage);
}
