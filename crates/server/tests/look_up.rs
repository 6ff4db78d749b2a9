//! LookUpKey over a socket, and how extension APIs are announced.

use bytes::Bytes;
use millrace_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence, Timestamp};
use millrace_protocol::api::ApiKey;
use millrace_protocol::batch::{BatchBuilder, BatchOptions, RecordHeader};
use millrace_protocol::messages::{
    api_versions_request::ApiVersionsRequest,
    api_versions_response::ApiVersionsResponse,
    look_up_key_request::{LookUpKeyRequest, LookUpPartition},
    look_up_key_response::{LookUpKeyResponse, LookUpResult},
    produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData},
    produce_response::ProduceResponse,
};
use millrace_protocol::report::{self, ExtensionApi};

use crate::fetching::until;
use crate::groups::code;
use crate::metrics::{HTTP, expect};
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::{create, create_with};
use crate::transaction_coordinator::producer::NAME;
use crate::{quotas, records, transaction_coordinator};

const INDEXED: &[(&str, &str)] = &[("millrace.key.index", "true")];

async fn send(wire: &mut Wire, topic: &str, id: Option<&str>, batch: BatchBuilder) {
    let batch = batch.build().unwrap();
    let partition_data = vec![PartitionProduceData { records: Some(&batch), ..Default::default() }];
    let request = ProduceRequest {
        transactional_id: id,
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![TopicProduceData { name: topic, partition_data, ..Default::default() }],
        ..Default::default()
    };
    let answer: ProduceResponse = wire.ask(11, &request).await;
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0, "{answer:?}");
}

/// Appends keys and values to partition 0, in one batch.
pub async fn write(wire: &mut Wire, topic: &str, records: &[(&str, Option<&str>)]) {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    let headers = [RecordHeader { key: b"unit", value: Some(b"W") }];
    for (key, value) in records {
        batch.push(Timestamp(1_000), Some(key.as_bytes()), value.map(str::as_bytes), &headers);
    }
    send(wire, topic, None, batch).await;
}

/// A request for the newest record of a key in partition 0.
pub fn newest(topic: &str, key: &'static str) -> LookUpKeyRequest {
    let partitions = vec![LookUpPartition::new(0, -1)];
    LookUpKeyRequest { topic: topic.to_owned(), key: key.into(), partitions, ..Default::default() }
}

pub async fn ask(wire: &mut Wire, request: &LookUpKeyRequest) -> LookUpResult {
    wire.ask::<_, LookUpKeyResponse>(0, request).await.partitions.remove(0)
}

pub fn offsets(result: &LookUpResult) -> Vec<i64> {
    assert_eq!(result.error_code, 0);
    result.records.iter().map(|record| record.offset).collect()
}

#[tokio::test]
async fn only_a_client_that_asks_learns_of_extension_apis() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    let mut request = ApiVersionsRequest {
        client_software_name: "a".to_owned(),
        client_software_version: "1".to_owned(),
        ..Default::default()
    };
    let stock: ApiVersionsResponse = wire.ask(3, &request).await;
    assert!(stock.unknown_tagged_fields.is_empty());
    assert!(stock.api_keys.iter().all(|api| api.api_key < 1_000));
    request.unknown_tagged_fields = report::question();
    let own: ApiVersionsResponse = wire.ask(3, &request).await;
    assert_eq!(own.api_keys, stock.api_keys);
    let announced: Vec<ExtensionApi> = report::read(&own.unknown_tagged_fields).unwrap();
    let keys = Vec::from_iter(announced.iter().map(|api| api.api_key));
    assert_eq!(keys, Vec::from_iter(ApiKey::EXTENSIONS.iter().map(|key| key.code())));
}

#[tokio::test]
async fn pages_go_both_ways_with_and_without_an_index() {
    let node = TestNode::start(HTTP).await;
    let mut wire = node.connect().await;
    for (topic, settings) in [("plain", &[][..]), ("indexed", INDEXED)] {
        create_with(&mut wire, topic, settings).await;
        write(&mut wire, topic, &[("a", Some("1")), ("b", Some("2")), ("a", Some("3"))]).await;
        write(&mut wire, topic, &[("a", Some("4")), ("b", None), ("", Some("5"))]).await;
        let found = ask(&mut wire, &newest(topic, "a")).await;
        assert_eq!((offsets(&found), found.cursor, found.is_complete), (vec![3], 3, false));
        let record = &found.records[0];
        assert_eq!((record.timestamp, &record.value), (1_000, &Some(Bytes::from("4"))));
        assert_eq!(record.headers[0].name, "unit");
        assert_eq!(ask(&mut wire, &newest(topic, "b")).await.records[0].value, None);
        assert_eq!(offsets(&ask(&mut wire, &newest(topic, "")).await), [5]);
        let absent = ask(&mut wire, &newest(topic, "c")).await;
        assert!(absent.is_complete && offsets(&absent).is_empty());
        for (oldest_first, max_records, cursor, expected) in [
            (true, 2, -1, vec![0, 2]),
            (true, 2, 3, vec![3]),
            (true, i32::MAX, i64::MAX, vec![]),
            (false, 5, 3, vec![2, 0]),
            (false, i32::MIN, i64::MAX, vec![3]),
            (false, 1, i64::MIN, vec![3]),
        ] {
            let partitions = vec![LookUpPartition::new(0, cursor)];
            let request =
                LookUpKeyRequest { oldest_first, max_records, partitions, ..newest(topic, "a") };
            assert_eq!(offsets(&ask(&mut wire, &request).await), expected, "{request:?}");
        }
        assert_eq!(records::delete(&mut wire, 2, topic, 1).await, (0, 1));
        let all = LookUpKeyRequest { max_records: 9, ..newest(topic, "a") };
        assert_eq!(offsets(&ask(&mut wire, &all).await), [3, 2]);
    }
    let missing =
        LookUpKeyRequest { partitions: vec![LookUpPartition::new(-7, -1)], ..newest("plain", "a") };
    for request in [missing, newest("unknown", "a")] {
        assert_eq!(
            code(ask(&mut wire, &request).await.error_code),
            ErrorCode::UnknownTopicOrPartition
        );
    }
    expect(&node, "requests_total{api='LookUpKey'} 24").await;
}

#[tokio::test]
async fn a_request_that_names_a_partition_twice_is_refused() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    create_with(&mut wire, "t", INDEXED).await;
    let partitions = Vec::from_iter([0, 1, 0].map(|index| LookUpPartition::new(index, -1)));
    let request = LookUpKeyRequest { partitions, ..newest("t", "a") };
    let answer: LookUpKeyResponse = wire.ask(0, &request).await;
    let codes = Vec::from_iter(answer.partitions.iter().map(|result| code(result.error_code)));
    assert_eq!(codes, [ErrorCode::InvalidRequest; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_and_aborted_transactions_are_not_seen() {
    let (node, mut producer) = transaction_coordinator::start("").await;
    let mut wire = node.connect().await;
    write(&mut wire, NAME, &[("a", Some("plain"))]).await;
    for (sequence, commit, expected) in [(0, false, 0), (1, true, 3)] {
        assert_eq!(producer.add(3, NAME, &[0]).await, [ErrorCode::None]);
        let mut batch =
            BatchBuilder::new(BatchOptions { transactional: true, ..Default::default() });
        batch.number(ProducerId(producer.id), ProducerEpoch(producer.epoch), Sequence(sequence));
        batch.push(Timestamp(1_000), Some(b"a"), Some(b"in a transaction"), &[]);
        send(&mut producer.wire, NAME, Some(NAME), batch).await;
        assert_eq!(offsets(&ask(&mut wire, &newest(NAME, "a")).await), [0]);
        assert_eq!(producer.end(3, commit).await, ErrorCode::None);
        producer.wait_for(if commit { "CompleteCommit" } else { "CompleteAbort" }).await;
        let found = ask(&mut wire, &newest(NAME, "a")).await;
        assert_eq!(found.last_stable_offset, i64::from(3 + 2 * sequence));
        assert_eq!(offsets(&found), [expected]);
    }
}

#[tokio::test]
async fn a_scan_counts_for_the_fetch_quota_and_stops_at_it() {
    let node = TestNode::start("quota.window.num=1\nquota.window.size.seconds=100\n").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    let value = "x".repeat(500_000);
    for _ in 0..6 {
        write(&mut wire, "t", &[("other", Some(&value))]).await;
    }
    quotas::set(&node, &[("client-id", Some("wire"))], "consumer_byte_rate", 1_000.0).await;
    let request = newest("t", "a");
    let first = loop {
        let answer: LookUpKeyResponse = wire.ask(0, &request).await;
        if !answer.partitions[0].is_complete {
            break answer;
        }
    };
    assert!(
        first.throttle_time_ms > 0 && (1..6).contains(&first.partitions[0].cursor),
        "{first:?}"
    );
    let second: LookUpKeyResponse = node.connect().await.ask(0, &request).await;
    assert!(second.throttle_time_ms > 0);
    assert_eq!((second.partitions[0].scanned_bytes, second.partitions[0].cursor), (0, -1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_look_up_in_records_wakes_an_indexed_replica() {
    let node = TestNode::start("millrace.replica.idle.ms=20\n").await;
    let mut wire = node.connect().await;
    create_with(&mut wire, "t", INDEXED).await;
    create_with(&mut wire, "empty", INDEXED).await;
    write(&mut wire, "t", &[("a", Some("1"))]).await;
    until(|| node.broker.node().broker().replicas.counts().dormant == 2).await;
    let node = node.restart().await;
    let mut wire = node.connect().await;
    let replicas = &node.broker.node().broker().replicas;
    let wakes = || replicas.metrics().wakes.load(std::sync::atomic::Ordering::Relaxed);
    let empty = ask(&mut wire, &newest("empty", "a")).await;
    assert!(empty.is_complete && offsets(&empty).is_empty());
    assert_eq!(wakes(), 0);
    assert_eq!(offsets(&ask(&mut wire, &newest("t", "a")).await), [0]);
    assert_eq!(wakes(), 1);
    until(|| replicas.counts().dormant == 2).await;
}
