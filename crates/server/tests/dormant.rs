//! Dormant replicas on one broker: what wakes them, and what does not.

use std::time::Duration;

use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use millrace_protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;
use millrace_protocol::messages::fetch_response::FetchResponse;
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use millrace_protocol::messages::list_offsets_response::ListOffsetsResponse;
use millrace_server::Tasks;

use crate::configs::alter;
use crate::fetching::{fetch, produce_to, until};
use crate::metrics::{HTTP, expect};
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::{create, create_with};

const SOON_IDLE: &str = "millrace.replica.idle.ms=20\n";
const TOPIC_RESOURCE: i8 = 2;

fn awake(node: &TestNode) -> usize {
    node.broker.node().broker().replicas.counts().awake
}

fn wakes(node: &TestNode) -> u64 {
    let metrics = node.broker.node().broker().replicas.metrics();
    metrics.wakes.load(std::sync::atomic::Ordering::Relaxed)
}

async fn until_dormant(node: &TestNode, replicas: usize) {
    until(|| node.broker.node().broker().replicas.counts().dormant == replicas).await;
}

async fn list_offset(wire: &mut Wire, timestamp: i64) -> i64 {
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic::new("t".to_owned(), partitions)];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let response: ListOffsetsResponse = wire.ask(7, &request).await;
    let found = &response.topics[0].partitions[0];
    assert_eq!(found.error_code, 0);
    found.offset
}

/// The bytes of batches in the answer to a fetch.
async fn fetched_bytes(wire: &mut Wire, sent: i32) -> usize {
    let response: FetchResponse = wire.receive(12, sent).await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    partition.records.as_ref().and_then(|records| records.as_bytes()).map_or(0, |bytes| bytes.len())
}

async fn send_fetch(wire: &mut Wire, from: i64, max_wait_ms: i32) -> i32 {
    let mut request = fetch(1);
    request.max_wait_ms = max_wait_ms;
    request.topics[0].partitions[0].fetch_offset = from;
    wire.send(12, &request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_records_wake_a_replica() {
    let node = TestNode::start(SOON_IDLE).await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 2).await;
    let size = produce_to(&mut wire, 0, 100).await;
    until_dormant(&node, 2).await;
    assert!(!node.path().join("t-1").exists());

    let node = node.restart().await;
    let mut wire = node.connect().await;
    assert_eq!(list_offset(&mut wire, EARLIEST).await, 0);
    assert_eq!(list_offset(&mut wire, LATEST).await, 1);
    assert_eq!(list_offset(&mut wire, 1_001).await, -1);
    let sent = send_fetch(&mut wire, 1, 10).await;
    assert_eq!(fetched_bytes(&mut wire, sent).await, 0);
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let response: DescribeLogDirsResponse = wire.ask(4, &request).await;
    let listed = response.results[0].topics[0].partitions.iter();
    assert_eq!(Vec::from_iter(listed.map(|log| log.partition_size as usize)), [size, 0]);
    assert_eq!(wakes(&node), 0);

    let sent = send_fetch(&mut wire, 0, 60_000).await;
    assert_eq!(fetched_bytes(&mut wire, sent).await, size);
    until_dormant(&node, 2).await;
    for timestamp in [500, 1_000] {
        assert_eq!(list_offset(&mut wire, timestamp).await, 0);
        until_dormant(&node, 2).await;
    }
    let sent = send_fetch(&mut wire, 1, 60_000).await;
    produce_to(&mut node.connect().await, 0, 100).await;
    assert_eq!(fetched_bytes(&mut wire, sent).await, size);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_replica_goes_on_when_its_files_are_short_or_gone() {
    let node = TestNode::start(&format!("{SOON_IDLE}{HTTP}")).await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 2).await;
    for index in 0..2 {
        produce_to(&mut wire, index, 100).await;
    }
    until_dormant(&node, 2).await;
    expect(&node, "damaged_replicas 0").await;
    let path = node.path().to_owned();
    let damage = async {
        std::fs::write(path.join("t-0/00000000000000000000.log"), "").unwrap();
        std::fs::remove_dir_all(path.join("t-1")).unwrap();
    };
    let node = node.restart_after(damage).await;
    let mut wire = node.connect().await;
    for index in 0..2 {
        produce_to(&mut wire, index, 100).await;
    }
    expect(&node, "damaged_replicas 0").await;
}

/// A thread that stands still after each step of a task.
fn slow_thread() -> Tasks {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().event_interval(1).build().unwrap();
    let tasks = Tasks::on(runtime.handle().clone());
    std::thread::spawn(move || {
        runtime.block_on(async {
            loop {
                std::thread::sleep(Duration::from_millis(10));
                tokio::task::yield_now().await;
            }
        })
    });
    tasks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dormant_leader_answers_as_soon_as_its_broker_serves() {
    let mut node = TestNode::start(SOON_IDLE).await;
    create(&mut node.connect().await, "t", 1).await;
    let reconciler = slow_thread();
    for _ in 0..5 {
        node = node.restart_on(reconciler.clone()).await;
        assert_eq!(list_offset(&mut node.connect().await, LATEST).await, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_retention_reaches_a_dormant_replica() {
    let checks = "log.retention.check.interval.ms=20\nlog.initial.task.delay.ms=0\n";
    let node = TestNode::start(&format!("{SOON_IDLE}{checks}")).await;
    let mut wire = node.connect().await;
    create_with(&mut wire, "t", &[("retention.ms", "-1")]).await;
    produce_to(&mut wire, 0, 100).await;
    until_dormant(&node, 1).await;
    alter(&mut wire, false, &[(TOPIC_RESOURCE, "t", &[("retention.ms", 0, Some("1000"))])]).await;
    let store = &node.broker.node().broker().store;
    until(|| store.dormant_logs(None, 1).iter().any(|row| row.log_start.get() == 1)).await;
    assert_eq!(list_offset(&mut wire, EARLIEST).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_above_the_limit_sleep_before_their_time() {
    let node = TestNode::start("millrace.replicas.awake.max=2\n").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 5).await;
    for index in 0..5 {
        produce_to(&mut wire, index, 100).await;
    }
    until(|| awake(&node) == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_can_keep_all_replicas_awake() {
    let node = TestNode::start("millrace.replica.idle.ms=-1\n").await;
    create(&mut node.connect().await, "t", 3).await;
    until(|| awake(&node) == 3 && node.path().join("t-2").exists()).await;
}
