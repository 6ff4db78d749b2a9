//! Fetch: how much is read, and what becomes of an answer that the client does not take.

use std::time::Duration;

use bytes::Bytes;
use millrace_host::Disk;
use millrace_host::disk::RealDisk;
use millrace_model::Timestamp;
use millrace_model::limits::MAX_RECORDS_BYTES_IN_FLIGHT;
use millrace_protocol::batch::BatchBuilder;
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::FetchResponse;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;

use crate::records::delete;
use crate::support::disk::CountingDisk;
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create;

/// The last version that names topics.
pub const VERSION: i16 = 12;

/// Appends one record of so many bytes, and returns the size of its batch.
async fn produce(wire: &mut Wire, bytes: usize) -> usize {
    produce_to(wire, 0, bytes).await
}

pub async fn produce_to(wire: &mut Wire, index: i32, bytes: usize) -> usize {
    let mut batch = BatchBuilder::compressed(Compression::None);
    let value: Vec<u8> = (0..bytes).map(|n| (n % 251) as u8).collect();
    batch.push(Timestamp(1_000), None, Some(&value), &[]);
    let records = batch.build().unwrap();
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![TopicProduceData {
            name: "t",
            partition_data: vec![PartitionProduceData {
                index,
                records: Some(&records),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response: ProduceResponse = wire.ask(9, &request).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    records.len()
}

/// Asks for everything from the beginning.
pub fn fetch(min_bytes: usize) -> FetchRequest<'static> {
    let max_bytes = 50 << 20;
    FetchRequest {
        max_wait_ms: 60_000,
        min_bytes: i32::try_from(min_bytes).unwrap(),
        max_bytes,
        topics: vec![FetchTopic {
            topic: "t",
            partitions: vec![FetchPartition {
                partition_max_bytes: max_bytes,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub async fn receive_records(wire: &mut Wire, sent: i32) -> Bytes {
    let response: FetchResponse = wire.receive(VERSION, sent).await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0, "{partition:?}");
    partition.records.as_ref().unwrap().as_bytes().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_do_not_make_a_waiting_fetch_read_everything_again() {
    let disk = CountingDisk::default();
    let node = TestNode::start_on(disk.clone(), "millrace.tail.bytes=1048576\n").await;
    let mut producer = node.connect().await;
    create(&mut producer, "t", 1).await;
    let mut total = 0;
    for _ in 0..8 {
        total += produce(&mut producer, 1_000_000).await;
    }
    let mut consumer = node.connect().await;
    let before = disk.read_bytes();
    const APPENDS: usize = 200;
    let small = produce(&mut producer, 100).await;
    let sent = consumer.send(VERSION, &fetch(total + (APPENDS + 1) * small)).await;
    for _ in 0..APPENDS {
        produce(&mut producer, 100).await;
    }
    let records = receive_records(&mut consumer, sent).await;
    assert_eq!(records.len(), total + (APPENDS + 1) * small);
    let read = disk.read_bytes() - before;
    assert!(read <= 3 * total, "{read} bytes were read for an answer of {total}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_stays_whole_when_its_records_are_deleted() {
    delete_under_a_stopped_reader(RealDisk, 1 << 20).await;
    delete_under_a_stopped_reader(CountingDisk::default(), 30 << 20).await;
    let sending = CountingDisk::sending();
    delete_under_a_stopped_reader(sending.clone(), 30 << 20).await;
    assert!(sending.sent_bytes() > 0);
}

async fn delete_under_a_stopped_reader(disk: impl Disk, segment_bytes: usize) {
    let properties = format!("log.segment.delete.delay.ms=0\nlog.segment.bytes={segment_bytes}\n");
    let node = TestNode::start_on(disk, &properties).await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    // These records are more than the sockets' buffers take.
    for _ in 0..40 {
        produce(&mut wire, 1_000_000).await;
    }
    let sent = wire.send(VERSION, &fetch(1)).await;
    let whole = receive_records(&mut wire, sent).await;
    let memory = &node.broker.node().budgets.records;
    until(|| memory.used() == 0).await;

    let mut stopped = node.connect().await;
    let sent = stopped.send(VERSION, &fetch(1)).await;
    until(|| stopped.has_answer_begun()).await;
    until(|| memory.used() == 0).await;
    assert_eq!(delete(&mut wire, 2, "t", -1).await, (0, 40));
    let segments = || {
        let files = std::fs::read_dir(node.path().join("t-0")).unwrap().flatten();
        files.filter(|file| file.path().extension().is_some_and(|name| name == "log")).count()
    };
    until(|| segments() == 1).await;
    let received = receive_records(&mut stopped, sent).await;
    assert!(received == whole, "{} bytes instead of {}", received.len(), whole.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_that_stop_hold_bounded_memory_while_others_are_served() {
    serve_beside_stopped_readers(CountingDisk::default()).await;
    serve_beside_stopped_readers(RealDisk).await;
}

async fn serve_beside_stopped_readers(disk: impl Disk) {
    let node = TestNode::start_on(disk, "millrace.tail.bytes=1048576\n").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    let mut batch = 0;
    for _ in 0..20 {
        batch = produce(&mut wire, 1_000_000).await;
    }
    let sent = wire.send(VERSION, &fetch(1)).await;
    let whole = receive_records(&mut wire, sent).await;
    let memory = &node.broker.node().budgets.records;
    // Together the stopped consumers ask for more than twice the limit.
    let mut stopped = Vec::new();
    for _ in 0..16 {
        let mut reader = node.connect().await;
        let sent = reader.send(VERSION, &fetch(1)).await;
        stopped.push((reader, sent));
    }
    until(|| {
        // Each of the two threads may take the last room.
        let used = memory.used();
        assert!(used <= MAX_RECORDS_BYTES_IN_FLIGHT + 2 * batch, "{used} bytes are held");
        stopped.iter().all(|(reader, _)| reader.has_answer_begun())
    })
    .await;
    let sent = wire.send(VERSION, &fetch(1)).await;
    assert!(receive_records(&mut wire, sent).await.len() >= batch);
    until(|| memory.used() == 0).await;
    for (mut reader, sent) in stopped {
        let received = receive_records(&mut reader, sent).await;
        assert!(received.len() >= batch && whole.starts_with(&received));
    }
}

pub async fn until(holds: impl Fn() -> bool) {
    let began = tokio::time::Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(60), "waited for a minute");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_reader_holds_no_memory_for_small_partitions() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 4).await;
    // The first partition fills the socket.
    for _ in 0..20 {
        produce(&mut wire, 1_000_000).await;
    }
    let mut request = fetch(1);
    for (partition, bytes) in [(1, 1_000), (2, 3_000), (3, 9_000)] {
        produce_to(&mut wire, partition, bytes).await;
        let partitions = &mut request.topics[0].partitions;
        partitions.push(FetchPartition { partition, ..partitions[0].clone() });
    }
    let whole: FetchResponse = wire.ask(VERSION, &request).await;
    let mut reader = node.connect().await;
    let sent = reader.send(VERSION, &request).await;
    until(|| reader.has_answer_begun()).await;
    until(|| node.broker.node().budgets.records.used() == 0).await;
    let resumed: FetchResponse = reader.receive(VERSION, sent).await;
    assert!(resumed == whole, "the answer changed while the reader was stopped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_of_more_partitions_than_a_broker_has_ends_its_connection() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    let mut request = fetch(0);
    request.topics[0].partitions.resize(250_001, FetchPartition::default());
    wire.send(4, &request).await;
    assert!(wire.receive_frame().await.is_none());
}
