//! Ordinary uses that must not cost far more than others. The tests count bytes and wait for states.

use millrace_model::{Timestamp, Uuid};
use millrace_protocol::batch::{BatchBuilder, batches};
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest};
use millrace_protocol::messages::fetch_response::FetchResponse;
use millrace_protocol::messages::offset_commit_response::OffsetCommitResponse;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;

use crate::fetching::{fetch, produce_to, until};
use crate::groups::{ALONE, commit, commit_of, fetch_one, find};
use crate::support::disk::CountingDisk;
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::{create, create_with};

fn batch_of(bytes: usize) -> Vec<u8> {
    let mut batch = BatchBuilder::compressed(Compression::None);
    batch.push(Timestamp(1_000), None, Some(&vec![7; bytes]), &[]);
    batch.build().unwrap().to_vec()
}

fn write_of(index: i32, batch: &[u8]) -> ProduceRequest<'_> {
    let partition_data =
        vec![PartitionProduceData { index, records: Some(batch), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "t", partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 600_000, topic_data, ..Default::default() }
}

/// The error code and the offset in the answer to a write.
async fn written(wire: &mut Wire, sent: i32) -> (i16, i64) {
    let response: ProduceResponse = wire.receive(9, sent).await;
    let partition = &response.responses[0].partition_responses[0];
    (partition.error_code, partition.base_offset)
}

/// The codecs of the batches in each partition. A fetch that waits would never be answered.
async fn fetched(wire: &mut Wire, request: &FetchRequest<'_>) -> Vec<Vec<Compression>> {
    let request = FetchRequest { max_wait_ms: i32::MAX, ..request.clone() };
    let response: FetchResponse = wire.ask(12, &request).await;
    Vec::from_iter(response.responses[0].partitions.iter().map(|partition| {
        assert_eq!(partition.error_code, 0);
        let bytes = partition.records.as_ref().and_then(|records| records.as_bytes());
        let all = bytes.into_iter().flat_map(|bytes| batches(bytes));
        all.map(|batch| batch.unwrap().header().unwrap().compression().unwrap()).collect()
    }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_is_behind_does_not_wait_for_its_min_bytes() {
    let node = TestNode::start("log.segment.bytes=1048576\nlog.retention.ms=-1\n").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    for _ in 0..6 {
        produce_to(&mut wire, 0, 400_000).await;
    }
    let mut limited = fetch(500_000);
    limited.topics[0].partitions[0].partition_max_bytes = 500_000;
    assert_eq!(fetched(&mut wire, &limited).await[0].len(), 1);
    // A read ends with its segment, from memory as from the disk.
    assert_eq!(fetched(&mut wire, &fetch(10_000_000)).await[0].len(), 2);
    let node = node.restart().await;
    assert_eq!(fetched(&mut node.connect().await, &fetch(10_000_000)).await[0].len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_that_do_not_fit_into_an_answer_are_not_read() {
    let disk = CountingDisk::default();
    let node = TestNode::start_on(disk.clone(), "log.retention.ms=-1\n").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 8).await;
    let mut total = 0;
    for number in 0..24 {
        total += produce_to(&mut wire, number % 8, 400_000).await;
    }
    let node = node.restart().await;
    let mut wire = node.connect().await;
    let before = disk.read_bytes();
    let mut request = fetch(1);
    request.topics[0].partitions = Vec::from_iter((0..8).map(|partition| FetchPartition {
        partition,
        partition_max_bytes: 300_000,
        ..Default::default()
    }));
    for _ in 0..24 {
        assert_eq!(fetched(&mut wire, &request).await[0].len(), 1);
        request.topics[0].partitions[0].fetch_offset += 1;
        request.topics[0].partitions.rotate_left(1);
    }
    let read = disk.read_bytes() - before;
    assert!(read < total * 3 / 2, "{read} bytes were read for answers of {total}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_check_holds_up_only_its_own_connection() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    create_with(&mut wire, "t", &[("compression.type", "gzip")]).await;
    let checks = &node.broker.node().broker().batch_checks;
    let all_threads = checks.acquire_many(checks.available_permits() as u32).await;
    let large = batch_of(40_000);
    let small = batch_of(10);
    let mut damaged = large.clone();
    damaged[20_000] ^= 1;
    let sent = wire.send_all(9, &[&large, &small, &damaged].map(|batch| write_of(0, batch))).await;
    produce_to(&mut node.connect().await, 0, 10).await;
    drop(all_threads);
    for (sent, expected) in sent.zip([(0, 1), (0, 2), (2, -1)]) {
        assert_eq!(written(&mut wire, sent).await, expected);
    }
    assert_eq!(fetched(&mut wire, &fetch(1)).await, [[Compression::Gzip; 3]]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_batch_that_unpacks_to_much_is_a_long_check() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    produce_to(&mut wire, 0, 10).await;
    let checks = &node.broker.node().broker().batch_checks;
    let all_threads = checks.acquire_many(checks.available_permits() as u32).await;
    let [large, small] = [10_000_000, 10_000].map(|bytes| {
        let mut batch = BatchBuilder::compressed(Compression::Zstd);
        batch.push(Timestamp(1_000), None, Some(&vec![7; bytes]), &[]);
        batch.build().unwrap().to_vec()
    });
    let waiting = wire.send(9, &write_of(0, &large)).await;
    let mut other = node.connect().await;
    for offset in 1..=5 {
        let sent = other.send(9, &write_of(0, &small)).await;
        assert_eq!(written(&mut other, sent).await, (0, offset));
    }
    drop(all_threads);
    assert_eq!(written(&mut wire, waiting).await, (0, 6));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_with_equal_timestamps_is_not_read_when_it_falls_asleep() {
    let disk = CountingDisk::default();
    let settings = "log.segment.bytes=1048576\nlog.retention.ms=-1\nmillrace.replica.idle.ms=200\n";
    let node = TestNode::start_on(disk.clone(), settings).await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    let mut total = 0;
    for _ in 0..400 {
        total += produce_to(&mut wire, 0, 20_000).await;
    }
    let replicas = &node.broker.node().broker().replicas;
    until(|| replicas.counts().dormant == 1).await;
    let before = disk.read_bytes();
    produce_to(&mut wire, 0, 10).await;
    until(|| replicas.counts().dormant == 1).await;
    let read = disk.read_bytes() - before;
    assert!(read < total / 2, "{read} bytes of {total} were read");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replicas_of_queued_writes_wake_before_the_first_sync_ends() {
    let disk = CountingDisk::default();
    let node = TestNode::start_on(disk.clone(), "millrace.replica.idle.ms=1000\n").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 20).await;
    for index in 0..20 {
        produce_to(&mut wire, index, 10).await;
    }
    let replicas = &node.broker.node().broker().replicas;
    until(|| replicas.counts().dormant == 20).await;
    let held = disk.hold_syncs().await;
    let batch = batch_of(10);
    let sent =
        wire.send_all(9, &Vec::from_iter((0..20).map(|index| write_of(index, &batch)))).await;
    until(|| replicas.counts().awake == 20).await;
    assert!(!wire.has_answer_begun());
    drop(held);
    for sent in sent {
        assert_eq!(written(&mut wire, sent).await, (0, 1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commits_of_a_connection_are_appended_in_order_before_the_first_sync_ends() {
    let disk = CountingDisk::default();
    let node = TestNode::start_on(disk.clone(), ALONE).await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    find(&mut wire, "g").await;
    let commit_at = |offset| commit_of("g", "t", Uuid::ZERO, &[(0, offset)]);
    commit(&mut wire, 8, &commit_at(0)).await;
    let appended = || {
        let replicas = node.broker.node().broker().replicas.all();
        let logs = replicas.iter().filter_map(|replica| replica.open_log());
        logs.map(|log| log.bounds().log_end.get()).sum::<i64>()
    };
    let before = appended();
    let held = disk.hold_syncs().await;
    let sent = wire.send_all(8, &Vec::from_iter((1..=30).map(commit_at))).await;
    until(|| appended() == before + 30).await;
    assert!(!wire.has_answer_begun());
    drop(held);
    for sent in sent {
        let response: OffsetCommitResponse = wire.receive(8, sent).await;
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }
    assert_eq!(fetch_one(&mut wire, 8, "g", "t", Uuid::ZERO, 0).await.0, 30);
}
