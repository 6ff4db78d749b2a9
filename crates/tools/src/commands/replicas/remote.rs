//! The logs of a partition on its brokers. Requests have the replica id -2, which followers serve
//! too. Fetches name the topic by its id, so they never reach a topic that was made anew.

use std::time::{Duration, Instant};

use bytes::Bytes;
use millrace_client::{ClientError, ClusterClient, Connection};
use millrace_command_support::progress::Progress;
use millrace_model::special_timestamps::{EARLIEST, EARLIEST_LOCAL, LATEST};
use millrace_model::{BrokerId, ErrorCode, TopicId};
use millrace_protocol::batch::{self, BatchError};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

use super::limits::{EMPTY_ANSWERS, FETCH_BYTES, PAUSE};
use super::merge::{Batch, Logs, Unreadable};

/// The replica id with which a client may read from followers.
const DEBUGGING_CONSUMER_ID: i32 = -2;

/// The newest version of Fetch that has the replica id in its own field.
const FETCH_VERSION: i16 = 14;

/// Some replicas of one partition.
pub struct Remote<'a> {
    pub cluster: &'a ClusterClient,
    pub topic: &'a str,
    pub id: TopicId,
    pub index: i32,
    pub brokers: &'a [BrokerId],
    /// Counts the fetched bytes.
    pub progress: &'a Progress,
}

/// One answer to a fetch.
struct Fetched {
    batches: Bytes,
    high_watermark: i64,
}

impl Logs for Remote<'_> {
    fn count(&self) -> usize {
        self.brokers.len()
    }

    async fn start(&self) -> Result<i64, Unreadable> {
        // All replicas share the records of a tier, so those need no comparison.
        self.offset_of_leader(EARLIEST_LOCAL).await
    }

    async fn end(&self) -> Result<i64, Unreadable> {
        self.offset_of_leader(LATEST).await
    }

    async fn start_of(&self, place: usize) -> Result<i64, Unreadable> {
        self.offset_of(place, EARLIEST).await
    }

    async fn read(&self, place: usize, mut from: i64, goal: i64) -> Result<Vec<Batch>, Unreadable> {
        let began = Instant::now();
        let mut empty_answers = 0;
        while from < goal && empty_answers < EMPTY_ANSWERS {
            let asked = self.cluster.retry(self.topic, || self.fetch(self.brokers[place], from));
            let hindrance = match Box::pin(asked).await {
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    let start = self.start_of(place).await?;
                    if start > from {
                        from = start;
                        continue;
                    }
                    Some(format!("its log ends before offset {from}"))
                }
                Err(error) => return Err(at(place, &format_args!("at offset {from}: {error}"))),
                Ok(fetched) => {
                    let batches = fetched.committed(from).map_err(|error| at(place, &error))?;
                    if !batches.is_empty() {
                        return Ok(batches);
                    }
                    let reached = fetched.high_watermark;
                    if reached < goal {
                        Some(format!("it is stuck at offset {reached}, before {goal}"))
                    } else {
                        let is_cold = from < self.offset_of(place, EARLIEST_LOCAL).await?;
                        is_cold
                            .then(|| format!("it cannot read offset {from} from its object store"))
                    }
                }
            };
            match hindrance {
                None => empty_answers += 1,
                Some(_) if began.elapsed() < self.cluster.request_timeout() => {}
                Some(why) => return Err(at(place, &why)),
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(Vec::new())
    }
}

impl Remote<'_> {
    async fn offset_of_leader(&self, which: i64) -> Result<i64, Unreadable> {
        match Box::pin(self.cluster.list_offset(self.topic, self.index, which)).await {
            Ok(offset) => Ok(offset.get()),
            Err(error) => {
                Err(Unreadable { place: None, why: format!("its leader fails: {error}") })
            }
        }
    }

    async fn offset_of(&self, place: usize, which: i64) -> Result<i64, Unreadable> {
        let asked = self.cluster.retry(self.topic, || self.ask_offset(self.brokers[place], which));
        Box::pin(asked).await.map_err(|error| at(place, &error))
    }

    async fn connect(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        if self.cluster.nodes().iter().all(|node| node.id != broker) {
            self.cluster.refresh(Some(&[]), false).await?;
        }
        self.cluster.broker(broker).await
    }

    async fn ask_offset(&self, broker: BrokerId, which: i64) -> Result<i64, ClientError> {
        let wanted = ListOffsetsPartition {
            partition_index: self.index,
            timestamp: which,
            ..Default::default()
        };
        let request = ListOffsetsRequest {
            replica_id: DEBUGGING_CONSUMER_ID,
            topics: vec![ListOffsetsTopic::new(self.topic.to_owned(), vec![wanted])],
            ..Default::default()
        };
        let connection = self.connect(broker).await?;
        let answer = connection.call(&request, self.cluster.request_timeout()).await?;
        let found = answer.topics.first().and_then(|topic| topic.partitions.first());
        let found = found.ok_or_else(no_partition)?;
        ClientError::check(found.error_code, None).map(|()| found.offset)
    }

    async fn fetch(&self, broker: BrokerId, from: i64) -> Result<Fetched, ClientError> {
        let partitions = vec![FetchPartition {
            partition: self.index,
            fetch_offset: from,
            partition_max_bytes: FETCH_BYTES,
            ..Default::default()
        }];
        let topic = self.topic;
        let topic_id = self.id.0;
        let request = FetchRequest {
            replica_id: DEBUGGING_CONSUMER_ID,
            topics: vec![FetchTopic { topic, topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };
        let connection = self.connect(broker).await?;
        let limit = self.cluster.request_timeout();
        loop {
            let answer = connection.call_up_to_version(&request, FETCH_VERSION, limit).await?;
            ClientError::check(answer.error_code, None)?;
            let found = answer.responses.first().and_then(|topic| topic.partitions.first());
            if let Ok(ms @ 1..) = u64::try_from(answer.throttle_time_ms) {
                tokio::time::sleep(Duration::from_millis(ms)).await;
                if found.is_none() {
                    continue;
                }
            }
            let found = found.ok_or_else(no_partition)?;
            ClientError::check(found.error_code, None)?;
            let batches = found.records.as_ref().and_then(|records| records.as_bytes());
            let batches = batches.cloned().unwrap_or_default();
            self.progress.advance(batches.len() as u64);
            return Ok(Fetched { batches, high_watermark: found.high_watermark });
        }
    }
}

impl Fetched {
    /// The whole batches from an offset on that the replica knows to be committed.
    fn committed(&self, from: i64) -> Result<Vec<Batch>, BatchError> {
        let mut batches = Vec::new();
        for found in batch::batches(&self.batches) {
            let bytes = found?.bytes;
            let header = batch::check_crc(bytes)?;
            if (from + 1..=self.high_watermark).contains(&header.next_offset().get()) {
                batches.push(Batch { header, bytes: self.batches.slice_ref(bytes) });
            }
        }
        Ok(batches)
    }
}

fn at(place: usize, why: &dyn std::fmt::Display) -> Unreadable {
    Unreadable { place: Some(place), why: why.to_string() }
}

fn no_partition() -> ClientError {
    ClientError::Codec("the broker's response lacks the partition".to_owned())
}
