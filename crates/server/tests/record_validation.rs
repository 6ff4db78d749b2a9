//! What becomes of records that consumers could not read or find.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use millrace_host::Clock;
use millrace_model::{ErrorCode, Timestamp};
use millrace_protocol::batch::{BatchBuilder, TimestampType, set_max_timestamp};
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use millrace_protocol::messages::list_offsets_response::ListOffsetsResponse;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;

use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create;

/// A batch of three records, each a second later than the one before.
fn batch(compression: Compression, first: i64) -> Vec<u8> {
    let mut batch = BatchBuilder::compressed(compression);
    for n in 0..3 {
        batch.push(Timestamp(first + n * 1_000), None, Some(b"value"), &[]);
    }
    batch.build().unwrap().to_vec()
}

async fn produce(wire: &mut Wire, topic: &str, records: &[u8]) -> (i16, Option<String>) {
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![TopicProduceData {
            name: topic,
            partition_data: vec![PartitionProduceData {
                records: Some(records),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response: ProduceResponse = wire.ask(9, &request).await;
    let partition = &response.responses[0].partition_responses[0];
    (partition.error_code, partition.error_message.clone())
}

/// The first record that is not older than this: its offset and timestamp.
async fn find(wire: &mut Wire, topic: &str, timestamp: i64) -> (i64, i64) {
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: topic.to_owned(),
            partitions: vec![ListOffsetsPartition { timestamp, ..Default::default() }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response: ListOffsetsResponse = wire.ask(9, &request).await;
    let found = &response.topics[0].partitions[0];
    (found.offset, found.timestamp)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_do_not_unpack_are_refused() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    let mut records = batch(Compression::None, 1_000);
    // The attributes say gzip now; setting the timestamp writes the checksum anew.
    records[22] |= 1;
    set_max_timestamp(&mut records, TimestampType::CreateTime, Timestamp(1_000));
    let (code, message) = produce(&mut wire, "t", &records).await;
    assert_eq!(code, ErrorCode::InvalidRecord.code());
    assert!(message.unwrap().contains("gzip data is corrupt"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_by_time_finds_records_whose_header_had_no_max_timestamp() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    for (topic, compression) in [("plain", Compression::None), ("packed", Compression::Zstd)] {
        create(&mut wire, topic, 1).await;
        for (first, claimed) in [(10_000, -1), (20_000, 20_000)] {
            let mut records = batch(compression, first);
            set_max_timestamp(&mut records, TimestampType::CreateTime, Timestamp(claimed));
            assert_eq!(produce(&mut wire, topic, &records).await, (0, None));
        }
        assert_eq!(find(&mut wire, topic, 11_500).await, (2, 12_000));
        assert_eq!(find(&mut wire, topic, 22_000).await, (5, 22_000));
        assert_eq!(find(&mut wire, topic, 22_001).await, (-1, -1));
    }
}

/// Keeps what is logged.
#[derive(Clone, Default)]
pub struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl CapturedLog {
    /// Captures what this thread logs until the guard is dropped.
    pub fn of_this_thread() -> (CapturedLog, tracing::subscriber::DefaultGuard) {
        // With only one subscriber, the first thread to reach a log line decides for all whether it is written.
        static SECOND: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(tracing_subscriber::registry()));
        let log = CapturedLog::default();
        let writer = log.clone();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
        (log, tracing::subscriber::set_default(subscriber.finish()))
    }

    pub fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

impl Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The clocks of producers and broker are days apart. The test runs on one thread, so that only
/// what this node logs is captured.
#[tokio::test]
async fn a_broker_whose_clock_is_days_off_says_so_once() {
    let (log, _logging) = CapturedLog::of_this_thread();
    let node = TestNode::start("log.message.timestamp.before.max.ms=3600000").await;
    let mut wire = node.connect().await;
    create(&mut wire, "orders", 1).await;
    let now = Clock::real().wall();
    let behind = now.get() - 3 * 86_400_000;
    let ahead = now.get() + 3 * 86_400_000;
    for first in [ahead, ahead, behind, behind, ahead] {
        let (code, _) = produce(&mut wire, "orders", &batch(Compression::None, first)).await;
        assert_eq!(code, ErrorCode::InvalidTimestamp.code());
    }
    let log = log.text();
    let told: Vec<&str> = log.lines().filter(|line| line.contains("message.timestamp")).collect();
    let [line] = told[..] else {
        panic!("one line was expected: {told:#?}");
    };
    assert!(line.contains("orders") && line.contains("message.timestamp.after.max.ms"), "{line}");
    assert!(line.contains(&Timestamp(ahead).to_utc()), "{line}");
    let clocks = [now, Clock::real().wall()].map(|clock| clock.to_utc()[..13].to_owned());
    assert!(clocks.iter().any(|hour| line.contains(hour)), "{line}");
}
