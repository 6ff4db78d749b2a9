//! A batch with sequences that the log knows is acknowledged only if the log has its records.

use millrace_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence, Timestamp};
use millrace_protocol::batch::BatchBuilder;
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;

use crate::groups::code;
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create_with;

const OUT_OF_ORDER: Result<i64, ErrorCode> = Err(ErrorCode::OutOfOrderSequenceNumber);

/// Topics that store a batch as it comes, with another time, and with another codec.
const TOPICS: [(&str, &[(&str, &str)]); 3] = [
    ("plain", &[]),
    ("stamped", &[("message.timestamp.type", "LogAppendTime")]),
    ("packed", &[("compression.type", "zstd")]),
];

/// The producer epoch, sequence, timestamp and value of a batch with one record.
type Sent<'a> = (i16, i32, i64, &'a str);

async fn produce(wire: &mut Wire, topic: &str, sent: Sent<'_>) -> Result<i64, ErrorCode> {
    let (epoch, sequence, time, value) = sent;
    let mut batch = BatchBuilder::compressed(Compression::None);
    batch.push(Timestamp(time), None, Some(value.as_bytes()), &[]);
    batch.number(ProducerId(7), ProducerEpoch(epoch), Sequence(sequence));
    let batch = batch.build().unwrap();
    let partition_data = vec![PartitionProduceData { records: Some(&batch), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: topic, partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    let response: ProduceResponse = wire.ask(12, &request).await;
    let partition = &response.responses[0].partition_responses[0];
    match code(partition.error_code) {
        ErrorCode::None => Ok(partition.base_offset),
        error => Err(error),
    }
}

/// A node whose topics have `count` batches with the value "old", numbered from `first`.
async fn start(first: i32, count: i32) -> (TestNode, Wire) {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    for (topic, settings) in TOPICS {
        create_with(&mut wire, topic, settings).await;
        for place in 0..count {
            let sent = (0, Sequence(first).plus(place).get(), 1_000, "old");
            assert_eq!(produce(&mut wire, topic, sent).await, Ok(place.into()));
        }
    }
    (node, wire)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_records_with_used_sequences_are_out_of_order() {
    let (_node, mut wire) = start(0, 20).await;
    for (topic, _) in TOPICS {
        // Downwards, since a batch behind a refused one is deferred.
        for sequence in (0..20).rev() {
            let answer = produce(&mut wire, topic, (0, sequence, 1_000, "new")).await;
            assert_eq!(answer, OUT_OF_ORDER, "{topic} {sequence}");
        }
        assert_eq!(produce(&mut wire, topic, (1, 0, 1_000, "new")).await, Ok(20));
        let fenced = produce(&mut wire, topic, (0, 19, 1_000, "old")).await;
        assert_eq!(fenced, Err(ErrorCode::InvalidProducerEpoch));
        let of_old_epoch = produce(&mut wire, topic, (1, 10, 1_000, "old")).await;
        assert!(of_old_epoch.is_err(), "{topic}: {of_old_epoch:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_fifteen_batches_get_their_offsets_again() {
    let (_node, mut wire) = start(0, 20).await;
    for (topic, _) in TOPICS {
        assert_eq!(produce(&mut wire, topic, (0, 4, 1_000, "old")).await, OUT_OF_ORDER);
        for sequence in 5..21 {
            let answer = produce(&mut wire, topic, (0, sequence, 1_000, "old")).await;
            assert_eq!(answer, Ok(sequence.into()), "{topic}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_another_thread_has_compressed_is_compared_too() {
    let (_node, mut wire) = start(0, 0).await;
    for (word, expected) in [("old", Ok(0)), ("old", Ok(0)), ("new", OUT_OF_ORDER)] {
        let value = word.repeat(100_000);
        assert_eq!(produce(&mut wire, "packed", (0, 0, 1_000, &value)).await, expected);
    }
}

/// KafkaJS gives the records of a retry new timestamps.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_may_differ_only_where_kafka_acknowledges_the_batch() {
    let (_node, mut wire) = start(0, 6).await;
    for (topic, _) in TOPICS {
        assert_eq!(produce(&mut wire, topic, (0, 0, 2_000, "old")).await, OUT_OF_ORDER, "{topic}");
        assert_eq!(produce(&mut wire, topic, (0, 1, 2_000, "old")).await, Ok(1), "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_compared_across_a_wrap_around_and_a_restart() {
    let (node, wire) = start(i32::MAX - 1, 4).await;
    drop(wire);
    let node = node.restart().await;
    for (topic, _) in TOPICS {
        for (offset, sequence) in (0..).zip([i32::MAX - 1, i32::MAX, 0, 1]) {
            let wire = &mut node.connect().await;
            let other = produce(wire, topic, (0, sequence, 1_000, "new")).await;
            assert_eq!(other, OUT_OF_ORDER, "{topic} {sequence}");
            assert_eq!(produce(wire, topic, (0, sequence, 1_000, "old")).await, Ok(offset));
        }
    }
}
