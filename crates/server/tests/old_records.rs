//! Old records are checked, and then go from their file to the socket.

use std::os::unix::fs::FileExt;

use bytes::Bytes;
use millrace_model::ErrorCode;
use millrace_protocol::messages::fetch_response::FetchResponse;

use crate::fetching::{VERSION, fetch, produce_to, receive_records, until};
use crate::support::disk::CountingDisk;
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create;

/// Together they are more than the sockets' buffers take.
const BATCHES: usize = 40;
const SEGMENT: &str = "t-0/00000000000000000000.log";

/// A node with records that are only in its segment file, and the bytes of that file.
async fn filled(disk: &CountingDisk) -> (TestNode, Bytes) {
    let node = TestNode::start_on(disk.clone(), "log.retention.ms=-1\n").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    for _ in 0..BATCHES {
        produce_to(&mut wire, 0, 500_000).await;
    }
    let node = node.restart().await;
    let segment = std::fs::read(node.path().join(SEGMENT)).unwrap();
    (node, segment.into())
}

/// A reader that has asked for all records, and takes none of its answer yet.
async fn stopped_reader(node: &TestNode, disk: &CountingDisk) -> (Wire, i32) {
    let mut reader = node.connect().await;
    let sent = reader.send(VERSION, &fetch(1)).await;
    until(|| disk.sent_bytes() > 0).await;
    (reader, sent)
}

fn flip_bit(node: &TestNode, segment: &[u8], at: usize) {
    let file = std::fs::File::options().write(true).open(node.path().join(SEGMENT)).unwrap();
    file.write_all_at(&[segment[at] ^ 1], at as u64).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_records_are_read_once_and_take_no_memory_while_they_are_sent() {
    let disk = CountingDisk::sending();
    let (node, segment) = filled(&disk).await;
    let before = disk.read_bytes();
    let (mut reader, sent) = stopped_reader(&node, &disk).await;
    assert_eq!(node.broker.node().budgets.records.used(), 0);
    let read = disk.read_bytes() - before;
    assert!((segment.len()..segment.len() * 3 / 2).contains(&read), "{read} bytes were read");
    assert!(receive_records(&mut reader, sent).await == segment);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_stays_whole_when_the_page_cache_loses_its_records() {
    let disk = CountingDisk::sending();
    let (node, segment) = filled(&disk).await;
    let (mut reader, sent) = stopped_reader(&node, &disk).await;
    disk.evict();
    assert!(receive_records(&mut reader, sent).await == segment);
    assert!(disk.sent_bytes() < segment.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_come_back_changed_from_the_disk_end_the_connection() {
    let disk = CountingDisk::sending();
    let (node, segment) = filled(&disk).await;
    let (mut reader, _) = stopped_reader(&node, &disk).await;
    disk.evict();
    flip_bit(&node, &segment, segment.len() - 10);
    assert!(reader.receive_frame().await.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_records_are_not_sent_from_their_file() {
    let disk = CountingDisk::sending();
    let (node, segment) = filled(&disk).await;
    let half = segment.len() / 2;
    flip_bit(&node, &segment, half + 1_000);
    let mut reader = node.connect().await;
    let sent = reader.send(VERSION, &fetch(1)).await;
    assert!(receive_records(&mut reader, sent).await == segment[..half]);
    let mut request = fetch(1);
    request.topics[0].partitions[0].fetch_offset = i64::try_from(BATCHES / 2).unwrap();
    let response: FetchResponse = reader.ask(VERSION, &request).await;
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::CorruptMessage.code());
}
