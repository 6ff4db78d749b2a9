//! What a crashed sample adds: acknowledged records that are in the journal, but not in their segments.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, batch, wait};

use super::{MINUTE, records};

const TOPIC: &str = "journaled";
const PARTITIONS: i32 = 3;
const LAST_VALUE: &str = "only in the journal";

/// The segments of the topic, each with the size that it had before the last write.
pub struct UnsyncedSegments(Vec<(PathBuf, u64)>);

impl UnsyncedSegments {
    /// Does what a power cut may do to the files of a killed node.
    pub fn lose(self) {
        for (path, size) in self.0 {
            let segment = OpenOptions::new().write(true).open(path).expect("the segment exists");
            segment.set_len(size).expect("the folder is ours");
        }
    }
}

/// Writes to all partitions at once, so that the broker syncs its journal instead of their segments.
pub fn write(cluster: &Cluster) -> UnsyncedSegments {
    let configs = vec![("retention.ms", "-1"), ("segment.ms", "9223372036854775807")];
    let partitions = PARTITIONS;
    let new = NewTopic { name: TOPIC, assignment: vec![], partitions, replication: 1, configs };
    cluster.admin().create_topic(&new).expect("the topic is new");
    cluster.wait_in_sync(TOPIC, MINUTE);
    let data = cluster.node(1).data();
    wait::until("the journal to be used", MINUTE, || {
        append(cluster, "also in the segment");
        let is_used = count(&journal(data), "also in the segment") >= 3;
        if is_used { Ok(()) } else { Err("the segments were synced".to_owned()) }
    });
    let with_size = |path: PathBuf| {
        let size = fs::metadata(&path).expect("the segment exists").len();
        (path, size)
    };
    let unsynced = UnsyncedSegments(segments(data).map(with_size).collect());
    append(cluster, LAST_VALUE);
    assert_eq!(
        count(&journal(data), LAST_VALUE),
        3,
        "a segment was synced; write the sample again"
    );
    unsynced
}

/// All records of the topic.
pub fn describe(cluster: &Cluster) -> String {
    let text = records(cluster, TOPIC, PARTITIONS);
    assert_eq!(text.matches(LAST_VALUE).count(), 3, "{text}");
    text
}

/// Asserts that a start on the directory `data` must replay the journal to find the last records.
pub fn expect_only_in_journal(data: &Path) {
    assert_eq!(count(&journal(data), LAST_VALUE), 3);
    for segment in segments(data) {
        assert_eq!(count(&fs::read(segment).expect("the segment exists"), LAST_VALUE), 0);
    }
}

fn append(cluster: &Cluster, value: &str) {
    let partition = |index| {
        let records = batch::batch(&[value.as_bytes()]);
        PartitionProduceData::default().with_index(index).with_records(Some(records.into()))
    };
    let topic = TopicProduceData::default()
        .with_name(TopicName(TOPIC.into()))
        .with_partition_data((0..PARTITIONS).map(partition).collect());
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic]);
    let response = cluster.admin().ask(&request, 9).expect("the broker answers");
    let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    assert!(results.all(|partition| partition.error_code == 0), "{response:?}");
}

fn segments(data: &Path) -> impl Iterator<Item = PathBuf> {
    (0..PARTITIONS).map(move |index| data.join(format!("{TOPIC}-{index}/{:020}.log", 0)))
}

fn journal(data: &Path) -> Vec<u8> {
    let files = [0, 1].map(|number| fs::read(data.join(format!("millrace.journal.{number}"))));
    files.into_iter().flatten().flatten().collect()
}

fn count(bytes: &[u8], value: &str) -> usize {
    bytes.windows(value.len()).filter(|window| *window == value.as_bytes()).count()
}
