//! Consumers get past batches without records, however those lie in a log.

use std::time::Duration;

use bytes::Bytes;
use millrace_model::limits::{MAX_SKIPPED_BYTES, MIN_SKIPPED_BYTES};
use millrace_model::{Offset, ProducerEpoch, ProducerId, Timestamp, TopicId, Uuid};
use millrace_protocol::batch::{
    BatchBuilder, BatchHeader, BatchOptions, ControlType, HEADER_BYTES, RecordSet, batches,
    check_crc, emptied, restored,
};
use millrace_protocol::messages::erase_keys_request::{
    EraseKeysEnd, EraseKeysRequest, EraseKeysTopic,
};
use millrace_protocol::messages::erase_keys_response::EraseKeysResponse;
use millrace_protocol::messages::fetch_request::FetchRequest;
use millrace_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;

use crate::configs::alter;
use crate::fetching::{fetch, until};
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::{create, create_with};

const VERSION: i16 = 12;

/// The records of these tests are from 1970.
const KEEP: &str = "log.retention.ms=-1\n";

/// One batch: `r` a record, `e` none, `t` a record of a transaction, `a` its abort marker, `m` an
/// emptied marker.
fn batch(letter: char, offset: i64, value_bytes: usize) -> Vec<u8> {
    let transactional = "tam".contains(letter);
    let control = "am".contains(letter);
    let mut options = BatchOptions { base_offset: Offset(offset), ..BatchOptions::default() };
    if transactional {
        let producer_id = ProducerId(1 << 62);
        let producer_epoch = ProducerEpoch(0);
        options = BatchOptions { transactional, control, producer_id, producer_epoch, ..options };
    }
    let mut builder = BatchBuilder::new(options);
    let value = if control { vec![0; 6] } else { vec![offset as u8; value_bytes] };
    builder.push(Timestamp(1_000), Some(&ControlType::Abort.key()), Some(&value), &[]);
    let whole = builder.build().unwrap();
    let header = BatchHeader::parse(&whole).unwrap();
    if "em".contains(letter) { emptied(&header).to_vec() } else { whole.to_vec() }
}

/// Appends a batch for each letter, as a restore does.
pub async fn append(wire: &mut Wire, from: i64, letters: &str, value_bytes: usize) {
    let all = letters.chars().zip(from..).map(|(letter, at)| batch(letter, at, value_bytes));
    append_bytes(wire, restored::ACKS, &Vec::from_iter(all).concat()).await;
}

pub async fn append_bytes(wire: &mut Wire, acks: i16, records: &[u8]) {
    let partition_data =
        vec![PartitionProduceData { records: Some(records), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "t", partition_data, ..Default::default() }];
    let request = ProduceRequest { acks, timeout_ms: 30_000, topic_data, ..Default::default() };
    let response: ProduceResponse = wire.ask(9, &request).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "{response:?}");
}

/// A request that does not wait.
fn at(offset: i64, max_bytes: i32) -> FetchRequest<'static> {
    let mut request = FetchRequest { max_wait_ms: 0, ..fetch(1) };
    request.topics[0].partitions[0].fetch_offset = offset;
    request.topics[0].partitions[0].partition_max_bytes = max_bytes;
    request
}

async fn ask(wire: &mut Wire, request: &FetchRequest<'_>) -> PartitionData {
    let sent = wire.send(VERSION, request).await;
    receive(wire, sent).await
}

async fn receive(wire: &mut Wire, sent: i32) -> PartitionData {
    let mut response: FetchResponse = wire.receive(VERSION, sent).await;
    let data = response.responses.remove(0).partitions.remove(0);
    assert_eq!(data.error_code, 0);
    data
}

fn bytes(data: &PartitionData) -> &Bytes {
    data.records.as_ref().unwrap().as_bytes().unwrap()
}

fn offsets(data: &PartitionData) -> Vec<i64> {
    batches(bytes(data)).map(|batch| batch.unwrap().base_offset().get()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_last_empty_batch_reaches_a_consumer_from_memory_or_disk() {
    let mut node = TestNode::start(KEEP).await;
    create(&mut node.connect().await, "t", 1).await;
    append(&mut node.connect().await, 0, "eereermeree", 600).await;
    for is_restarted in [false, true] {
        if is_restarted {
            node = node.restart().await;
        }
        let wire = &mut node.connect().await;
        while ask_error(wire).await != 0 {}
        assert_eq!(offsets(&ask(wire, &at(0, 1 << 20)).await), [2, 5, 8, 10]);
        assert_eq!(offsets(&ask(wire, &at(0, 1_600)).await), [2, 5]);
        for (from, next) in (0..).zip([2, 2, 2, 5, 5, 5, 8, 8, 8, 10, 10]) {
            assert_eq!(offsets(&ask(wire, &at(from, 1)).await), [next], "from {from}");
        }
        let stored = FetchRequest { replica_id: -2, ..at(0, 1 << 20) };
        assert_eq!(offsets(&ask(wire, &stored).await), Vec::from_iter(0..11));
    }

    // A waiting consumer gets the last empty batch only if no record comes.
    let mut consumer = node.connect().await;
    let mut producer = node.connect().await;
    let brief = FetchRequest { max_wait_ms: 20, ..at(9, 1 << 20) };
    assert_eq!(offsets(&ask(&mut consumer, &brief).await), [10]);
    let sent = consumer.send(VERSION, &FetchRequest { max_wait_ms: 60_000, ..brief }).await;
    append(&mut producer, 11, "e", 0).await;
    append(&mut producer, 12, "r", 1).await;
    assert_eq!(offsets(&receive(&mut consumer, sent).await), [12]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn up_to_version_11_an_erased_topic_has_a_stand_in_for_a_lone_empty_batch() {
    let node = TestNode::start(KEEP).await;
    let wire = &mut node.connect().await;
    let topic_id = create(wire, "t", 1).await;
    append(wire, 0, "eem", 0).await;
    let response: FetchResponse = wire.ask(11, &at(0, 1 << 20)).await;
    assert_eq!(bytes(&response.responses[0].partitions[0]).len(), HEADER_BYTES);

    let ends = vec![EraseKeysEnd { offset: 3, ..Default::default() }];
    let name = "t".to_owned();
    let topic =
        EraseKeysTopic { name, topic_id, fingerprints: vec![1], ends, ..Default::default() };
    let order = EraseKeysRequest {
        erasure_id: Uuid([1; 16]),
        digests: vec![Uuid([2; 16])],
        topics: vec![topic],
        ..Default::default()
    };
    let ordered: EraseKeysResponse = wire.ask(0, &order).await;
    assert_eq!(ordered.error_code, 0, "{ordered:?}");
    until(|| node.broker.node().image().was_erased(TopicId(topic_id))).await;
    for from in 0..3 {
        let request = FetchRequest { max_wait_ms: 600_000, ..at(from, 1 << 20) };
        let response: FetchResponse = wire.ask(11, &request).await;
        let bytes = bytes(&response.responses[0].partitions[0]);
        let header = check_crc(bytes).unwrap();
        assert_eq!((header.size, header.next_offset()), (bytes.len(), Offset(3)));
        assert!(!header.is_control() && !header.is_transactional());
        let records = RecordSet::of_batch(bytes, bytes.len()).unwrap();
        let found = records.iter().map(Result::unwrap).map(|record| (record.offset, record.key));
        assert_eq!(Vec::from_iter(found), [(Offset(from - 1), None)]);
    }
    assert_eq!(bytes(&ask(wire, &at(0, 1 << 20)).await).len(), HEADER_BYTES);

    append(wire, 3, "re", 1).await;
    let response: FetchResponse = wire.ask(11, &at(0, 1 << 20)).await;
    assert_eq!(offsets(&response.responses[0].partitions[0]), [3, 4]);
}

async fn ask_error(wire: &mut Wire) -> i16 {
    let response: FetchResponse = wire.ask(VERSION, &at(0, 1)).await;
    response.responses[0].partitions[0].error_code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_committed_gets_its_aborted_transactions_and_reaches_the_stable_offset() {
    let node = TestNode::start(KEEP).await;
    let wire = &mut node.connect().await;
    create(wire, "t", 1).await;
    append(wire, 0, "meteeameet", 1).await;
    let committed = |from, max_bytes| FetchRequest { isolation_level: 1, ..at(from, max_bytes) };
    for (max_bytes, expected) in [(1, &[2][..]), (1 << 20, &[2, 5, 8])] {
        let data = ask(wire, &committed(0, max_bytes)).await;
        assert_eq!((offsets(&data).as_slice(), data.last_stable_offset), (expected, 9));
        let aborted = data.aborted_transactions.unwrap();
        assert_eq!(Vec::from_iter(aborted.iter().map(|transaction| transaction.first_offset)), [2]);
    }
    assert_eq!(offsets(&ask(wire, &committed(6, 1)).await), [8]);
    assert_eq!(offsets(&ask(wire, &at(6, 1)).await), [9]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_passes_segments_that_compaction_has_emptied() {
    let node = TestNode::start("log.cleaner.backoff.ms=10\n").await;
    let wire = &mut node.connect().await;
    create_with(wire, "t", &[("segment.bytes", "1048576"), ("retention.ms", "-1")]).await;
    // One key, and two batches in a segment.
    for _ in 0..9 {
        append_bytes(wire, -1, &batch('r', 0, 500_000)).await;
    }
    alter(wire, false, &[(2, "t", &[("cleanup.policy", 0, Some("compact"))])]).await;
    loop {
        let data = ask(wire, &at(0, 1)).await;
        assert_ne!(bytes(&data).len(), HEADER_BYTES, "only an empty batch");
        if offsets(&data) == [7] {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let stored = FetchRequest { replica_id: -2, ..at(0, 1) };
    assert_eq!(bytes(&ask(wire, &stored).await).len(), HEADER_BYTES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_with_gaps_stays_whole_while_its_client_stalls() {
    let node = TestNode::start(KEEP).await;
    let wire = &mut node.connect().await;
    create(wire, "t", 1).await;
    // These records are more than the sockets' buffers take.
    for round in 0..10 {
        append(wire, 7 * round, "ereerre", 700_000).await;
    }
    let whole = ask(wire, &fetch(1)).await;
    assert_eq!(offsets(&whole).len(), 31);
    let memory = &node.broker.node().budgets.records;
    let mut stalled = node.connect().await;
    let sent = stalled.send(VERSION, &fetch(1)).await;
    until(|| stalled.has_answer_begun()).await;
    until(|| memory.used() == 0).await;
    assert!(bytes(&receive(&mut stalled, sent).await) == bytes(&whole));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_search_for_records_is_bounded_for_a_whole_request() {
    let node = TestNode::start(KEEP).await;
    let wire = &mut node.connect().await;
    create(wire, "t", 1).await;
    append(wire, 0, "reer", 1).await;
    // Each entry but the first takes one read that finds only an empty batch.
    let mut request = at(0, 100);
    let entries = MAX_SKIPPED_BYTES / MIN_SKIPPED_BYTES + 10;
    let entry = at(1, 100).topics.remove(0).partitions.remove(0);
    request.topics[0].partitions.resize(entries + 1, entry);
    let response: FetchResponse = wire.ask(VERSION, &request).await;
    let answers = Vec::from_iter(response.responses[0].partitions[1..].iter().map(offsets));
    let (served, postponed) = answers.split_at(entries - 11);
    assert!(served.iter().all(|offsets| offsets == &[3]));
    assert!(postponed.iter().all(Vec::is_empty));
}
