//! The events, with the names and fields of Kafka's tools.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::AsFd;

use millrace_command_support::progress::Progress;
use millrace_host::Clock;
use serde::Serialize;

#[derive(Serialize)]
#[serde(tag = "name", rename_all = "snake_case")]
pub(super) enum Event<'a> {
    StartupComplete,
    ShutdownRequested,
    ShutdownComplete,
    ProducerSendSuccess(Record<'a>),
    ProducerSendError {
        topic: &'a str,
        key: Text<'a>,
        value: Text<'a>,
        exception: String,
        message: String,
    },
    ToolData {
        sent: u64,
        acked: u64,
        target_throughput: i32,
        avg_throughput: f64,
    },
    PartitionsAssigned {
        partitions: Vec<Partition<'a>>,
    },
    PartitionsRevoked {
        partitions: Vec<Partition<'a>>,
    },
    RecordData(Record<'a>),
    RecordsConsumed {
        count: usize,
        partitions: &'a [Consumed<'a>],
    },
    OffsetsCommitted {
        offsets: Vec<Position<'a>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<String>,
        success: bool,
    },
    OffsetResetStrategySet {
        #[serde(rename = "offsetResetStrategy")]
        strategy: String,
    },
    #[serde(rename = "records_consumed")]
    SharedRecordsConsumed {
        count: usize,
        partitions: Vec<Offsets<'a>>,
    },
    OffsetsAcknowledged {
        count: usize,
        partitions: [Offsets<'a>; 1],
        success: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<String>,
        #[serde(rename = "ackTypeCounts", skip_serializing_if = "Option::is_none")]
        counts: Option<BTreeMap<String, u64>>,
    },
}

/// A key or a value.
pub(super) type Text<'a> = Option<Cow<'a, str>>;

#[derive(Serialize)]
pub(super) struct Record<'a> {
    pub(super) key: Text<'a>,
    pub(super) value: Text<'a>,
    #[serde(flatten)]
    pub(super) position: Position<'a>,
}

#[derive(Serialize)]
pub(super) struct Partition<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
}

#[derive(Serialize)]
pub(super) struct Position<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

/// The records of one partition in one poll.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Consumed<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) count: usize,
    pub(super) min_offset: i64,
    pub(super) max_offset: i64,
}

/// Records of one partition of a queue, which need not follow each other.
#[derive(Serialize)]
pub(super) struct Offsets<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) count: usize,
    pub(super) offsets: Vec<i64>,
}

#[derive(Serialize)]
struct Line<'a> {
    timestamp: i64,
    #[serde(flatten)]
    event: Event<'a>,
}

impl Event<'_> {
    pub(super) fn print(self) {
        let line = Line { timestamp: Clock::real().wall().get(), event: self };
        println!("{}", serde_json::to_string(&line).expect("all keys are strings"));
    }
}

pub(super) fn text(bytes: Option<&[u8]>) -> Text<'_> {
    bytes.map(String::from_utf8_lossy)
}

/// Progress for a run whose events go to a file. On a terminal the events show it.
pub(super) fn progress(label: &str, total: Option<u64>) -> Option<Progress> {
    let output = std::io::stdout().as_fd().try_clone_to_owned().map(File::from).ok()?;
    output.metadata().ok()?.is_file().then(|| Progress::new(label, total))
}
