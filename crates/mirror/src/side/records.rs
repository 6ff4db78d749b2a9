//! Fetches, and appends at stated offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_client::{BrokerNode, ClientError};
use millrace_protocol::batch::{batches, restored};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::{AbortedTransaction, PartitionData};
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};

use super::{LedPartition, Side};
use crate::error::{Error, Result};
use crate::limits::{MAX_THROTTLE, READ_WAIT_MS, THROTTLED_READS};

/// The replica id of a consumer.
pub const CONSUMER: i32 = -1;
/// The replica id with which a client sees a log as it is stored.
pub const INSPECTOR: i32 = -2;
/// The newest version of Fetch and Produce that names topics.
pub const LAST_VERSION_WITH_NAMES: i16 = 12;
/// The newest version of Fetch that has the replica id in its own field.
const LAST_VERSION_WITH_REPLICA_ID: i16 = 14;

/// The batches of one partition in an answer. The last may be cut off.
pub struct Fetched {
    pub batches: Bytes,
    pub aborted: Vec<AbortedTransaction>,
}

impl Fetched {
    /// The offset behind the last whole batch; 0 without one.
    pub fn end(&self) -> Result<i64> {
        let last = batches(&self.batches).map_while(|batch| batch.ok()).last();
        Ok(last.map(|batch| batch.header()).transpose()?.map_or(0, |last| last.next_offset().get()))
    }
}

impl From<PartitionData> for Fetched {
    fn from(data: PartitionData) -> Fetched {
        let batches = data.records.and_then(|records| records.as_bytes().cloned());
        Fetched {
            batches: batches.unwrap_or_default(),
            aborted: data.aborted_transactions.unwrap_or_default(),
        }
    }
}

/// The newest version of Fetch for a place. With a topic id it never reaches a topic that was made anew.
pub fn fetch_version(place: &LedPartition) -> i16 {
    if place.id.0.is_zero() { LAST_VERSION_WITH_NAMES } else { LAST_VERSION_WITH_REPLICA_ID }
}

/// Asks for each place from its offset on.
pub fn fetch_topics<'a>(
    wanted: &[(&'a LedPartition, i64)],
    partition_max_bytes: i32,
) -> Vec<FetchTopic<'a>> {
    let topics = wanted.chunk_by(|one, next| one.0.topic == next.0.topic).map(|run| {
        let partitions = run.iter().map(|(place, offset)| FetchPartition {
            partition: place.index,
            current_leader_epoch: place.epoch,
            fetch_offset: *offset,
            partition_max_bytes,
            ..Default::default()
        });
        let first = run[0].0;
        FetchTopic {
            topic: &first.topic,
            topic_id: first.id.0,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    topics.collect()
}

impl Side {
    /// At least one batch from an offset on, with `read_committed`.
    pub fn read<'a>(
        &'a self,
        place: &'a LedPartition,
        from: i64,
        replica_id: i32,
        max_bytes: i32,
    ) -> BoxFuture<'a, Result<Fetched>> {
        Box::pin(async move {
            let request = FetchRequest {
                replica_id,
                max_wait_ms: READ_WAIT_MS,
                min_bytes: 1,
                isolation_level: 1,
                topics: fetch_topics(&[(place, from)], max_bytes),
                ..Default::default()
            };
            let doing = format!("read {place}");
            let mut answer =
                self.call(&doing, &place.leader, &request, fetch_version(place)).await?;
            // A command that compares many partitions would begin anew after each empty answer.
            for _ in 0..THROTTLED_READS {
                if answer.throttle_time_ms <= 0 || !answer.responses.is_empty() {
                    break;
                }
                let pause = Duration::from_millis(answer.throttle_time_ms.unsigned_abs().into());
                tokio::time::sleep(pause.min(MAX_THROTTLE)).await;
                answer = self.call(&doing, &place.leader, &request, fetch_version(place)).await?;
            }
            self.check(&doing, answer.error_code)?;
            let data = answer
                .responses
                .pop()
                .and_then(|mut topic| topic.partitions.pop())
                .unwrap_or_default();
            self.check(&doing, data.error_code)?;
            Some(Fetched::from(data)).filter(|fetched| !fetched.batches.is_empty()).ok_or_else(
                || {
                    Error::not_yet(format!(
                        "{place} {} has returned no batch at offset {from} yet",
                        self.label
                    ))
                },
            )
        })
    }

    /// Appends batches at the offsets that they state, and waits until they are committed.
    pub async fn append(&self, place: &LedPartition, acks: i16, batches: &[u8]) -> Result<()> {
        self.append_all(&place.leader, acks, &[(place, batches)]).await?.remove(0)
    }

    /// Like [`Side::append`] for partitions of one leader. The results have their order.
    pub fn append_all<'a>(
        &'a self,
        leader: &'a BrokerNode,
        acks: i16,
        parts: &'a [(&'a LedPartition, &'a [u8])],
    ) -> BoxFuture<'a, Result<Vec<Result<()>>>> {
        let topics = parts.chunk_by(|one, next| one.0.id == next.0.id).map(|run| {
            let partitions = run.iter().map(|(place, batches)| PartitionProduceData {
                index: place.index,
                records: Some(*batches),
                ..Default::default()
            });
            TopicProduceData {
                name: &run[0].0.topic,
                topic_id: run[0].0.id.0,
                partition_data: partitions.collect(),
                ..Default::default()
            }
        });
        let timeout_ms =
            i32::try_from(self.client.request_timeout().as_millis() / 2).unwrap_or(i32::MAX);
        let request =
            ProduceRequest { acks, timeout_ms, topic_data: topics.collect(), ..Default::default() };
        Box::pin(async move {
            let answer = self.call("append records", leader, &request, i16::MAX).await?;
            if !answer.unknown_tagged_fields.iter().any(|(tag, _)| tag == restored::RESPONSE_TAG) {
                let BrokerNode { id, host, port, .. } = leader;
                return Err(Error::refusal(format!(
                    "broker {id} at {host}:{port} does not support mirrors; all brokers of the \
                     target need this version of Millrace"
                )));
            }
            let mut outcomes = BTreeMap::new();
            for topic in answer.responses {
                for one in topic.partition_responses {
                    outcomes.insert(
                        (topic.topic_id, one.index),
                        ClientError::check(one.error_code, one.error_message),
                    );
                }
            }
            let results = parts.iter().map(|(place, _)| {
                let outcome = outcomes
                    .remove(&(place.id.0, place.index))
                    .ok_or_else(|| self.no_answer(place))?;
                outcome.map_err(|error| self.failed(format_args!("append to {place}"), &error))
            });
            Ok(results.collect())
        })
    }
}
