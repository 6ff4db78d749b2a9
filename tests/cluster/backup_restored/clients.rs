//! Writes and reads with librdkafka.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::time::Duration;

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use millrace_model::ErrorCode;
use millrace_protocol::batch::restored;
use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, wait};
use millrace_tests::load::client;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Headers, Message, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, Timestamp, TopicPartitionList};

use super::MINUTE;
use super::command::{millrace, succeeds};

pub type Writer = BaseProducer;

/// A partition as a consumer sees it.
#[derive(Debug, PartialEq)]
pub struct Log {
    pub start: i64,
    pub end: i64,
    /// Offset, timestamp with its type, and a hash of key, value and headers.
    pub records: Vec<(i64, Timestamp, u64)>,
}

pub fn create(cluster: &Cluster, name: &str, partitions: i32, configs: &[(&str, &str)]) {
    let assignment = Vec::new();
    let configs = configs.to_vec();
    let topic = NewTopic { name, assignment, partitions, replication: 1, configs };
    cluster.admin().create_topic(&topic).expect("the topic is new");
    cluster.wait_in_sync(name, MINUTE);
}

/// An idempotent producer.
pub fn writer(cluster: &Cluster, transactional_id: Option<&str>) -> Writer {
    let mut settings = client(&cluster.bootstrap());
    settings.set("enable.idempotence", "true").set("compression.codec", "lz4");
    settings.set("socket.timeout.ms", "30000");
    let Some(id) = transactional_id else { return settings.create().expect("it is valid") };
    settings.set("transactional.id", id).set("transaction.timeout.ms", "600000");
    let producer: Writer = settings.create().expect("it is valid");
    producer.init_transactions(MINUTE).expect("there is a coordinator");
    producer
}

/// Sends records of seven keys with timestamps of 2001, some without a value.
pub fn send(producer: &Writer, topic: &str, partition: i32, numbers: Range<i64>) {
    producer.client().fetch_metadata(Some(topic), MINUTE).expect("the broker answers");
    for number in numbers {
        let key = format!("key-{}", number % 7);
        let value = format!("{number} of {topic}");
        let headers = OwnedHeaders::new().insert(Header { key: "origin", value: Some(&value) });
        let mut record = BaseRecord::to(topic).partition(partition).key(&key).headers(headers);
        record.payload = (number % 9 != 0).then_some(&value);
        producer.send(record.timestamp(1_000_000_000_000 + number * 10)).expect("there is room");
    }
    wait::until("the records to arrive", MINUTE, || {
        producer.poll(Duration::from_millis(5));
        if producer.in_flight_count() == 0 { Ok(()) } else { Err(topic.to_owned()) }
    });
}

/// Takes offsets of partition 0 as a restore does, in a cluster of one broker.
pub fn skip(cluster: &Cluster, topic: &'static str, offsets: Range<i64>) -> ErrorCode {
    let from = millrace_model::Offset(offsets.start);
    let to = millrace_model::Offset(offsets.end);
    let data =
        PartitionProduceData::default().with_records(Some(restored::filler(from, to).freeze()));
    let topic = TopicProduceData::default().with_name(TopicName(topic.into()));
    let request = ProduceRequest::default()
        .with_acks(restored::ACKS)
        .with_timeout_ms(60_000)
        .with_topic_data(vec![topic.with_partition_data(vec![data])]);
    let answer = cluster.admin().ask(&request, 9).expect("the broker answers");
    ErrorCode::from_code(answer.responses[0].partition_responses[0].error_code)
        .expect("it is known")
}

pub fn delete_before(cluster: &Cluster, topic: &str, offset: i64) {
    let wanted = serde_json::json!({ "topic": topic, "partition": 0, "offset": offset });
    let plan = format!(r#"{{"version": 1, "partitions": [{wanted}]}}"#);
    std::fs::write(cluster.folder().join("plan"), plan).expect("the folder is ours");
    succeeds(millrace(cluster, "records --offset-json-file plan"), "low_watermark");
}

fn consumer(cluster: &Cluster, isolation: &str) -> BaseConsumer {
    let mut settings = client(&cluster.bootstrap());
    settings.set("group.id", "readers").set("enable.auto.commit", "false");
    settings.set("isolation.level", isolation).set("check.crcs", "true");
    settings.set("enable.partition.eof", "true").set("fetch.wait.max.ms", "10");
    settings.set("socket.timeout.ms", "30000").create().expect("it is valid")
}

/// Reads partitions from their starts to their ends.
pub fn read(cluster: &Cluster, partitions: &[(&str, i32)], isolation: &str) -> Vec<Log> {
    let consumer = consumer(cluster, isolation);
    let mut logs = Vec::new();
    let mut assigned = TopicPartitionList::new();
    for &(topic, index) in partitions {
        let (start, end) = wait::until("the offsets", MINUTE, || {
            consumer.fetch_watermarks(topic, index, MINUTE).map_err(|error| error.to_string())
        });
        assigned.add_partition_offset(topic, index, Offset::Offset(start)).expect("it is valid");
        logs.push(Log { start, end, records: Vec::new() });
    }
    consumer.assign(&assigned).expect("it is valid");
    let mut ended = 0;
    let mut errors = BTreeSet::new();
    while ended < logs.len() {
        match consumer.poll(MINUTE).unwrap_or_else(|| panic!("{errors:?} after {logs:?}")) {
            Err(KafkaError::PartitionEOF(_)) => ended += 1,
            Err(error) => assert!(errors.insert(error.to_string()), "{error}"),
            Ok(record) => {
                let mut hash = DefaultHasher::new();
                (record.key(), record.payload()).hash(&mut hash);
                let headers = record.headers().expect("each record has a header");
                headers.iter().for_each(|header| (header.key, header.value).hash(&mut hash));
                let place = partitions
                    .iter()
                    .position(|partition| *partition == (record.topic(), record.partition()));
                let log = &mut logs[place.expect("it is assigned")];
                log.records.push((record.offset(), record.timestamp(), hash.finish()));
            }
        }
    }
    logs
}

pub fn commit(cluster: &Cluster, positions: &[(&str, i32, i64)]) {
    let mut offsets = TopicPartitionList::new();
    for &(topic, index, offset) in positions {
        let mut position = offsets.add_partition(topic, index);
        position.set_offset(Offset::Offset(offset)).expect("it is valid");
        position.set_metadata(format!("at {offset}"));
    }
    let consumer = consumer(cluster, "read_committed");
    wait::until("the commit", MINUTE, || {
        consumer.commit(&offsets, CommitMode::Sync).map_err(|error| error.to_string())
    });
}

/// The committed offsets with their metadata.
pub fn positions(cluster: &Cluster, partitions: &[(&str, i32)]) -> Vec<String> {
    let mut wanted = TopicPartitionList::new();
    partitions.iter().for_each(|(topic, index)| _ = wanted.add_partition(topic, *index));
    let consumer = consumer(cluster, "read_committed");
    let found = wait::until("the positions", MINUTE, || {
        consumer.committed_offsets(wanted.clone(), MINUTE).map_err(|error| error.to_string())
    });
    let committed =
        found.elements().into_iter().filter(|element| element.offset() != Offset::Invalid);
    committed
        .map(|element| format!("{} {:?} {}", element.topic(), element.offset(), element.metadata()))
        .collect()
}
