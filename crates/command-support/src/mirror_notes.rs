//! Reads the notes that the processes of a mirror keep in a compacted topic (MIRROR-10). Keys are
//! text, and values are JSON. This file has the notes that `doctor` and the console show.

mod findings;
mod groups;
mod risks;
mod topics;

use std::collections::BTreeMap;
use std::ops::Bound;

use futures::future::BoxFuture;
use millrace_client::{ClientError, ClusterClient};
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{ErrorCode, Offset, Timestamp, TopicId};
use millrace_protocol::batch::{BatchError, batches};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::findings::{BusyTopic, Finding, GroupRow, Level, READINESS, Readiness};
pub use self::groups::{GROUP_TIMES, GROUPS, GroupStatus, GroupTimes};
pub use self::risks::{RISKS, RISKS_ASSESSED, Risk};
pub use self::topics::{ShownState, TOPICS, TopicNote};

/// The topic of a mirror's notes has this before the mirror's name.
pub const TOPIC_PREFIX: &str = millrace_model::topic_names::MIRROR_NOTES_PREFIX;
/// The key of a [`ProcessNote`] has this before the id of the process.
pub const PROCESSES: &str = "process/";
/// The key of a [`PartitionNote`] has this before `TOPIC-ID/INDEX`.
pub const PARTITIONS: &str = "partition/";
/// The key of the note with the errors of the manager's last round.
pub const PROBLEMS: &str = "problems";
/// The offsets that a failover leaves to records which it does not know of.
pub const FAILOVER_GAP: i64 = 1_000_000_000;

/// The bytes of one fetch.
const FETCH_BYTES: usize = 1 << 20;
/// The most bytes of keys and values that a reader keeps. A partition takes about 300.
const MAX_BYTES: usize = 64 << 20;

/// What a partition of a mirror does, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It has what the source had a moment ago.
    Following,
    /// It is behind, and is being copied.
    #[default]
    Copying,
    /// An error holds it up, and a process tries again.
    Waiting,
    /// No process copies it.
    Unattended,
    /// The source has another history, so it is never copied again (MIRROR-6).
    Stopped,
}

/// What the process that copies a partition knows of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionNote {
    /// What the partition does.
    pub state: State,
    /// Why it waits or has stopped.
    pub problem: String,
    /// Whether it may lack a tombstone (MIRROR-8).
    pub is_stale: bool,
    /// The end of the mirror's log.
    pub end: i64,
    /// The source's log start offset.
    pub source_start: i64,
    /// The source's high watermark.
    pub source_end: i64,
    /// When a process last saw the source's high watermark rise; 0 if none has.
    pub source_grew_ms: i64,
    /// The source's leader epoch of the last copied batch, and the offset behind that batch.
    pub source_epoch: Option<(i32, i64)>,
    /// How many offsets the source deleted before they were copied.
    pub skipped: i64,
    /// The source has lost committed records before this offset.
    pub source_loss: Option<i64>,
    /// The mirror has all that the source had at this time. At first, when the copy began.
    pub caught_up_ms: i64,
    /// When a process first wrote the note. The lag counts from then until the source has answered.
    pub first_noted_ms: i64,
    /// Whether the first copy is complete.
    pub was_caught_up: bool,
    /// A process writes the note anew before this time.
    pub expires_ms: i64,
}

/// The sign of life of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessNote {
    /// The process writes the note anew before this time.
    pub expires_ms: i64,
}

/// The notes of a topic's partitions, taken together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TopicStatus {
    /// The name of the mirror.
    pub mirror: String,
    /// The worst state of a partition.
    pub state: State,
    /// The problem of a partition in that state.
    pub problem: String,
    /// Whether a partition may lack a tombstone.
    pub is_stale: bool,
    /// The offsets that the source was last known to be ahead.
    pub lag_records: i64,
    /// The longest time since a partition was caught up.
    pub lag_ms: i64,
    /// How many offsets the source deleted before they were copied.
    pub skipped: i64,
    /// The partitions that have lost committed records at the source, each with an offset after the loss.
    pub source_losses: Vec<(String, i64)>,
    /// When the source last received a record, if a process has seen that.
    pub last_record_ms: Option<i64>,
}

/// The newest value of each note of one mirror.
#[derive(Debug)]
pub struct Notes {
    mirror: String,
    end: Offset,
    values: BTreeMap<String, Vec<u8>>,
    bytes: usize,
}

impl State {
    /// The state in one word.
    pub fn name(self) -> &'static str {
        ["following", "copying", "waiting", "unattended", "stopped"][self as usize]
    }
}

impl PartitionNote {
    /// The note's key. It has the id of the topic here, so a topic that is made anew has no notes.
    pub fn key(topic: TopicId, index: i32) -> String {
        format!("{PARTITIONS}{}/{index}", topic.0)
    }

    /// The offsets that the source was last known to be ahead.
    pub fn lag_records(&self) -> i64 {
        self.source_end.saturating_sub(self.end.max(self.source_start)).max(0)
    }

    /// The time since the partition was caught up; 0 while it follows, and before its first note.
    pub fn lag_ms(&self, now: Timestamp) -> i64 {
        let since = if self.caught_up_ms > 0 { self.caught_up_ms } else { self.first_noted_ms };
        let is_behind = self.state != State::Following && since > 0;
        if is_behind { now.get().saturating_sub(since).max(0) } else { 0 }
    }
}

impl Notes {
    /// The notes of the mirror with this name, of which none is read yet.
    pub fn new(mirror: &str) -> Notes {
        Notes { mirror: mirror.to_owned(), end: Offset::ZERO, values: BTreeMap::new(), bytes: 0 }
    }

    /// The offset behind the last note that was read.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Reads the notes that are new. Without their topic there are none.
    pub fn catch_up<'a>(
        &'a mut self,
        cluster: &'a ClusterClient,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let topic = format!("{TOPIC_PREFIX}{}", self.mirror);
            match cluster.topic(&topic).await {
                Err(error)
                    if error.code() == Some(ErrorCode::UnknownTopicOrPartition)
                        && self.end == Offset::ZERO =>
                {
                    return Ok(());
                }
                found => found?,
            };
            let end = cluster.list_offset(&topic, 0, LATEST).await?;
            if end < self.end || self.end == Offset::ZERO {
                let start = cluster.list_offset(&topic, 0, EARLIEST).await?;
                *self = Notes { end: start, ..Notes::new(&self.mirror) };
            }
            let clock = &cluster.host().clock;
            let deadline = clock.now() + cluster.request_timeout();
            while self.end < end {
                let fetched = cluster.fetch_committed(&topic, 0, self.end, FETCH_BYTES).await?;
                for run in &fetched.runs {
                    self.apply(run)
                        .map_err(|error| ClientError::Codec(format!("{topic}: {error}")))?;
                    if self.bytes > MAX_BYTES {
                        let why = format!(
                            "{topic} has more than {MAX_BYTES} bytes of mirror state; split \
                             the topics among several mirrors"
                        );
                        return Err(ClientError::Codec(why));
                    }
                }
                self.end = self.end.max(fetched.offsets.end);
                if fetched.size == 0 {
                    if clock.now() >= deadline {
                        return ClientError::check(ErrorCode::RequestTimedOut.code(), Some(topic));
                    }
                    tokio::time::sleep(fetched.throttle).await;
                }
            }
            Ok(())
        })
    }

    /// Takes the next batches of the topic. It stops early if the notes are too many.
    pub fn apply(&mut self, run: &[u8]) -> Result<(), BatchError> {
        for batch in batches(run) {
            for record in batch?.records(MAX_DECOMPRESSED_BATCH_BYTES)?.iter() {
                let record = record?;
                let key = String::from_utf8_lossy(record.key.unwrap_or_default());
                self.bytes -= self.values.remove(&*key).map_or(0, |old| key.len() + old.len());
                if let Some(value) = record.value {
                    self.bytes += key.len() + value.len();
                    self.values.insert(key.into_owned(), value.to_vec());
                }
                self.end = record.offset.next();
                if self.bytes > MAX_BYTES {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The note with this key, if it has the wanted form.
    pub fn get<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_slice(self.values.get(key)?).ok()
    }

    /// The keys that begin with `prefix`, in order.
    pub fn keys<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let from = self.values.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(key, _)| key.as_str()).take_while(move |key| key.starts_with(prefix))
    }

    /// The note of a partition of the topic with this id here.
    pub fn partition(&self, topic: TopicId, index: i32) -> Option<PartitionNote> {
        self.get(&PartitionNote::key(topic, index))
    }

    /// How many processes run.
    pub fn processes(&self, now: Timestamp) -> usize {
        let notes = self.keys(PROCESSES).filter_map(|key| self.get::<ProcessNote>(key));
        notes.filter(|note| note.expires_ms >= now.get()).count()
    }

    /// The errors of the manager's last round; none if no process runs.
    pub fn problems(&self, now: Timestamp) -> Vec<String> {
        self.get(PROBLEMS).filter(|_| self.processes(now) > 0).unwrap_or_default()
    }

    /// How the topic with this id here is doing.
    pub fn status(&self, topic: TopicId, now: Timestamp) -> TopicStatus {
        let is_attended = self.processes(now) > 0;
        let prefix = format!("{PARTITIONS}{}/", topic.0);
        let mut notes = Vec::from_iter(
            self.keys(&prefix)
                .filter_map(|key| Some((&key[prefix.len()..], self.get::<PartitionNote>(key)?))),
        );
        if notes.is_empty() {
            notes.push(("0", PartitionNote { expires_ms: i64::MAX, ..PartitionNote::default() }));
        }
        let mirror = self.mirror.clone();
        let mut status = TopicStatus { mirror, state: State::Following, ..TopicStatus::default() };
        for (index, mut note) in notes {
            if !is_attended || note.expires_ms < now.get() {
                note.state = note.state.max(State::Unattended);
            }
            if note.state > status.state {
                status.state = note.state;
                status.problem = match note.state {
                    State::Waiting | State::Stopped => {
                        format!("partition {index}: {}", note.problem)
                    }
                    _ => String::new(),
                };
            }
            status.is_stale |= note.is_stale;
            status.source_losses.extend(note.source_loss.map(|offset| (index.to_string(), offset)));
            status.lag_records = status.lag_records.saturating_add(note.lag_records());
            status.lag_ms = status.lag_ms.max(note.lag_ms(now));
            let grew_ms = (note.source_grew_ms > 0).then_some(note.source_grew_ms);
            status.last_record_ms = status.last_record_ms.max(grew_ms);
            status.skipped = status.skipped.saturating_add(note.skipped);
        }
        status
    }
}
