//! Requests to the leader of one partition. They name the topic by its id, so they never reach a
//! topic that was made anew.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use millrace_client::{ClientError, ClusterClient, Connection, Refresh};
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{ErrorCode, TopicId};
use millrace_protocol::batch::{BatchHeader, batches, restored};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};

use crate::limits::FETCH_WAIT_MS;
use crate::retry::{self, Stall, retry};

/// The replica id with which a client gets the log as it is stored, empty batches included.
const DEBUGGING_CONSUMER_ID: i32 = -2;

/// The newest version of Fetch that has the replica id in its own field.
const FETCH_VERSION: i16 = 14;

/// The first version of Fetch that has the epoch of the last batch. Kafka has it from 2.7 on.
const FETCH_VERSION_WITH_EPOCH: i16 = 12;

/// The broker that leads a partition at the time of each request.
#[derive(Clone, Copy)]
pub struct Leader<'a> {
    pub cluster: &'a ClusterClient,
    pub topic: &'a str,
    pub id: TopicId,
    pub index: i32,
}

impl fmt::Display for Leader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

impl Leader<'_> {
    /// The log start offset.
    pub async fn start(&self) -> Result<i64, ClientError> {
        self.offset(EARLIEST).await
    }

    /// The high watermark.
    pub async fn end(&self) -> Result<i64, ClientError> {
        self.offset(LATEST).await
    }

    async fn offset(&self, which: i64) -> Result<i64, ClientError> {
        Ok(Box::pin(self.cluster.list_offset(self.topic, self.index, which)).await?.get())
    }

    /// The header of the batch that holds the offset before `end`, if the log still has it.
    /// The log must not end before `end`.
    pub async fn batch_before(&self, end: i64) -> Result<Option<BatchHeader>, ClientError> {
        let mut stall = Stall::default();
        loop {
            let batches = self.read(end - 1, None, 1).await?;
            if !batches.as_ref().is_some_and(Bytes::is_empty) {
                return Ok(batches.and_then(|bytes| first_header(&bytes)));
            }
            if !stall.pause(self.cluster).await {
                let message = Some(format!("the leader returned no batch at offset {}", end - 1));
                return Err(ClientError::Broker { code: ErrorCode::RequestTimedOut, message });
            }
        }
    }

    /// Like [`Leader::fetch`], for an offset before the log's end. The leader may wait a moment for
    /// records from its tier, and sends none if they are late.
    pub async fn read(
        &self,
        from: i64,
        last_epoch: Option<i32>,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, ClientError> {
        self.fetch_within(FETCH_WAIT_MS, from, last_epoch, max_bytes).await
    }

    /// Batches from an offset on; the last may be cut off. `None` if the log lacks the offset, or
    /// if the batch before it is not from `last_epoch` any more (KIP-320).
    pub async fn fetch(
        &self,
        from: i64,
        last_epoch: Option<i32>,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, ClientError> {
        self.fetch_within(0, from, last_epoch, max_bytes).await
    }

    async fn fetch_within(
        &self,
        max_wait_ms: i32,
        from: i64,
        last_epoch: Option<i32>,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, ClientError> {
        let wanted = FetchPartition {
            partition: self.index,
            fetch_offset: from,
            last_fetched_epoch: last_epoch.unwrap_or(-1),
            partition_max_bytes: i32::try_from(max_bytes).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let attempt = || async {
            match Box::pin(self.fetch_once(wanted.clone(), max_wait_ms)).await {
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => Ok(None),
                outcome => outcome,
            }
        };
        let policy = retry::policy(self.cluster, Refresh::Topic(self.topic));
        self.cluster.retry_with(&policy, attempt).await
    }

    async fn fetch_once(
        &self,
        mut wanted: FetchPartition,
        max_wait_ms: i32,
    ) -> Result<Option<Bytes>, ClientError> {
        let (view, connection) = self.cluster.partition_leader(self.topic, self.index).await?;
        wanted.current_leader_epoch = view.leader_epoch.get();
        if connection.version_of::<FetchRequest<'_>>(FETCH_VERSION)? < FETCH_VERSION_WITH_EPOCH {
            // With such a broker, only the end of the log and the checksum of a batch show a truncation.
            wanted.last_fetched_epoch = -1;
        }
        let topic = self.topic;
        let topic_id = self.id.0;
        let partitions = vec![wanted];
        let topics = vec![FetchTopic { topic, topic_id, partitions, ..Default::default() }];
        let request = FetchRequest {
            replica_id: DEBUGGING_CONSUMER_ID,
            max_wait_ms,
            min_bytes: 1,
            topics,
            ..Default::default()
        };
        let limit = self.cluster.request_timeout();
        loop {
            let answer = connection.call_up_to_version(&request, FETCH_VERSION, limit).await?;
            ClientError::check(answer.error_code, None)?;
            obey_quota(answer.throttle_time_ms).await;
            let found = answer.responses.first().and_then(|topic| topic.partitions.first());
            if found.is_none() && answer.throttle_time_ms > 0 {
                continue;
            }
            let found = found.ok_or_else(no_partition)?;
            ClientError::check(found.error_code, None)?;
            let batches = found.records.as_ref().and_then(|records| records.as_bytes()).cloned();
            return Ok((found.diverging_epoch.end_offset < 0).then(|| batches.unwrap_or_default()));
        }
    }

    /// Appends batches at their own offsets and waits until they are committed. It tries once.
    pub async fn append(&self, batches: &[u8]) -> Result<(), ClientError> {
        let (_, connection) = self.cluster.partition_leader(self.topic, self.index).await?;
        self.append_at(&connection, batches).await
    }

    async fn append_at(&self, broker: &Connection, batches: &[u8]) -> Result<(), ClientError> {
        let index = self.index;
        let limit = self.cluster.request_timeout();
        let data = PartitionProduceData { index, records: Some(batches), ..Default::default() };
        let request = ProduceRequest {
            acks: restored::ACKS,
            timeout_ms: i32::try_from(limit.as_millis() / 2).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: self.topic,
                topic_id: self.id.0,
                partition_data: vec![data],
                ..Default::default()
            }],
            ..Default::default()
        };
        let answer = broker.call(&request, limit).await?;
        if !answer.unknown_tagged_fields.iter().any(|(tag, _)| tag == restored::RESPONSE_TAG) {
            return Err(ClientError::Codec(format!(
                "the broker at {} cannot keep the offsets of records; upgrade it to this version \
                 of Millrace",
                broker.address()
            )));
        }
        obey_quota(answer.throttle_time_ms).await;
        let found = answer.responses.first().and_then(|topic| topic.partition_responses.first());
        let found = found.ok_or_else(no_partition)?;
        ClientError::check(found.error_code, found.error_message.clone())
    }
}

/// Checks that every live broker takes restored batches from this client. It writes nothing.
pub async fn check_brokers(cluster: &ClusterClient) -> Result<(), ClientError> {
    let id = TopicId(cluster.host().random.uuid());
    let unknown = Leader { cluster, topic: "", id, index: 0 };
    retry(cluster, || async {
        cluster.refresh(Some(&[]), false).await?;
        for node in cluster.nodes() {
            match unknown.append_at(&cluster.connect(&node).await?, &[]).await {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicId) => {}
                Err(ClientError::Broker {
                    code: code @ ErrorCode::ClusterAuthorizationFailed,
                    ..
                }) => {
                    let message = Some("this client needs Alter on the cluster".to_owned());
                    return Err(ClientError::Broker { code, message });
                }
                outcome => outcome?,
            }
        }
        Ok(())
    })
    .await
}

/// The header of the first batch, as a backup saves it.
fn first_header(bytes: &[u8]) -> Option<BatchHeader> {
    BatchHeader::parse(&batches(bytes).next()?.ok()?.in_current_format().ok()?).ok()
}

async fn obey_quota(throttle_time_ms: i32) {
    if let Ok(ms @ 1..) = u64::try_from(throttle_time_ms) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }
}

fn no_partition() -> ClientError {
    ClientError::Codec("the broker's response lacks the partition".to_owned())
}
