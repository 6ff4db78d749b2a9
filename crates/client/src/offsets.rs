//! Offsets of partitions: where they begin and end, and the deletion of records before an offset.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use millrace_model::special_timestamps::{
    EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST_TIERED, MAX_TIMESTAMP,
};
use millrace_model::{BrokerId, ErrorCode, Offset, Timestamp, set_of};
use millrace_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

use crate::admin::MAX_PARTITIONS_PER_REQUEST;
use crate::{ClientError, ClusterClient, Connection, Refresh, RetryPolicy, TopicPartition};

/// How long a call that can do without a partition waits for its new leader.
pub(crate) const LEADER_CHANGE_DELAY: Duration = Duration::from_secs(1);

/// How long a broker may not know yet that a topic was created.
const NEW_TOPIC_DELAY: Duration = Duration::from_secs(1);

impl ClusterClient {
    /// The offset of a partition at a timestamp, or at one of the
    /// [`millrace_model::special_timestamps`]; -1 if no record is that new.
    pub async fn list_offset(
        &self,
        topic: &str,
        partition: i32,
        timestamp: i64,
    ) -> Result<Offset, ClientError> {
        self.list_visible_offset(topic, partition, timestamp, false).await
    }

    /// Like [`ClusterClient::list_offset`], for a consumer. With `read_committed` the log ends at
    /// the last stable offset.
    pub async fn list_visible_offset(
        &self,
        topic: &str,
        partition: i32,
        timestamp: i64,
        read_committed: bool,
    ) -> Result<Offset, ClientError> {
        let subject = format!("{topic}-{partition}");
        let policy = RetryPolicy { refresh: Refresh::Topic(topic), ..self.retry_policy(&subject) };
        let attempt = || list_offset_once(self, topic, partition, timestamp, read_committed);
        self.retry_with(&policy, attempt).await
    }

    /// The offsets of many partitions at a timestamp, with the timestamps of their records. It
    /// asks each leader for thousands at once. It uses the metadata of the last
    /// [`ClusterClient::refresh`]. A partition without a leader there, or whose leader gives no
    /// offset, is left out.
    pub async fn list_offsets(
        &self,
        partitions: &[TopicPartition],
        timestamp: i64,
        read_committed: bool,
    ) -> BTreeMap<TopicPartition, (Offset, Timestamp)> {
        let mut found = BTreeMap::new();
        for some in partitions.chunks(MAX_PARTITIONS_PER_REQUEST) {
            found.extend(self.list_some_offsets(some, timestamp, read_committed).await);
        }
        found
    }

    async fn list_some_offsets(
        &self,
        partitions: &[TopicPartition],
        timestamp: i64,
        read_committed: bool,
    ) -> BTreeMap<TopicPartition, (Offset, Timestamp)> {
        let deadline = self.host().clock.now() + LEADER_CHANGE_DELAY;
        let mut found = BTreeMap::new();
        let mut open = set_of(partitions);
        loop {
            let calls = by_leader(self, &mut open, timestamp).into_iter().map(
                |(leader, topics)| async move {
                    let isolation_level = i8::from(read_committed);
                    let request = ListOffsetsRequest {
                        replica_id: -1,
                        isolation_level,
                        topics,
                        ..Default::default()
                    };
                    self.broker(leader).await?.call(&request, self.request_timeout()).await
                },
            );
            for topic in
                join_all(calls).await.into_iter().flatten().flat_map(|answer| answer.topics)
            {
                for at in topic.partitions {
                    let key = (topic.name.clone(), at.partition_index);
                    if ClientError::check(at.error_code, None).is_ok() {
                        found.insert(key, (Offset(at.offset), Timestamp(at.timestamp)));
                    }
                }
            }
            open.retain(|key| !found.contains_key(*key));
            if open.is_empty() || self.host().clock.now() >= deadline {
                return found;
            }
            self.note_stale_metadata();
            tokio::time::sleep(LEADER_CHANGE_DELAY / 10).await;
            let mut topics = Vec::from_iter(open.iter().map(|(topic, _)| topic.as_str()));
            topics.dedup();
            // If no broker answers now, the next try fails too.
            let _ = self.refresh(Some(&topics), false).await;
        }
    }

    /// Deletes the records of a partition before `offset`, or all committed ones if that is -1. Returns the
    /// log start offset that every live replica has then.
    pub async fn delete_records(
        &self,
        topic: &str,
        partition: i32,
        offset: Offset,
    ) -> Result<Offset, ClientError> {
        let began = self.host().clock.now();
        let mut retries = self.retries();
        loop {
            let error = match delete_records_once(self, topic, partition, offset).await {
                Err(error) if error.is_retriable() => error,
                done => return done,
            };
            let limit = match error.code() {
                Some(ErrorCode::UnknownTopicOrPartition) => NEW_TOPIC_DELAY,
                Some(ErrorCode::KafkaStorageError) => return Err(error),
                _ => self.request_timeout(),
            };
            if self.host().clock.now() - began >= limit {
                return Err(error);
            }
            retries.failed(&format_args!("{topic}-{partition}"), &error);
            self.refresh_after_error(topic).await;
        }
    }

    /// Like [`ClusterClient::delete_records`] for partitions of one leader, in one request and
    /// without retries. Returns the result of each partition.
    pub async fn delete_records_at(
        &self,
        leader: BrokerId,
        topic: &str,
        offsets: &[(i32, Offset)],
    ) -> Result<Vec<(i32, Result<Offset, ClientError>)>, ClientError> {
        delete_through(self, &self.broker(leader).await?, topic, offsets).await
    }
}

/// What each leader is asked for. Removes the partitions that have no leader.
fn by_leader(
    cluster: &ClusterClient,
    partitions: &mut BTreeSet<&TopicPartition>,
    timestamp: i64,
) -> BTreeMap<BrokerId, Vec<ListOffsetsTopic>> {
    let mut requests: BTreeMap<BrokerId, Vec<ListOffsetsTopic>> = BTreeMap::new();
    partitions.retain(|(name, index)| {
        let topic = cluster.cached_topic(name);
        let Some(view) = topic.as_ref().and_then(|topic| topic.partition(*index)) else {
            return false;
        };
        let Some(leader) = view.leader else { return false };
        let asked = ListOffsetsPartition {
            partition_index: *index,
            current_leader_epoch: view.leader_epoch.get(),
            timestamp,
            ..Default::default()
        };
        let topics = requests.entry(leader).or_default();
        match topics.last_mut() {
            Some(last) if last.name == *name => last.partitions.push(asked),
            _ => topics.push(ListOffsetsTopic::new(name.clone(), vec![asked])),
        }
        true
    });
    requests
}

async fn list_offset_once(
    cluster: &ClusterClient,
    topic: &str,
    partition: i32,
    timestamp: i64,
    read_committed: bool,
) -> Result<Offset, ClientError> {
    let (view, connection) = cluster.partition_leader(topic, partition).await?;
    // An older broker would take a special timestamp for a time, and answer with the first offset.
    let needed = match timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => 0,
    };
    if connection.version_of::<ListOffsetsRequest>(i16::MAX)? < needed {
        return Err(ClientError::too_old(format!("offsets at the special time {timestamp}")));
    }
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: i8::from(read_committed),
        topics: vec![ListOffsetsTopic {
            name: topic.to_owned(),
            partitions: vec![ListOffsetsPartition {
                partition_index: partition,
                current_leader_epoch: view.leader_epoch.get(),
                timestamp,
                ..ListOffsetsPartition::default()
            }],
            ..ListOffsetsTopic::default()
        }],
        ..ListOffsetsRequest::default()
    };
    let answer = connection.call(&request, cluster.request_timeout()).await?;
    let found = answer.topics.first().and_then(|topic| topic.partitions.first());
    let found = found.ok_or_else(|| ClientError::of(ErrorCode::UnknownTopicOrPartition))?;
    ClientError::check(found.error_code, None)?;
    Ok(Offset(found.offset))
}

async fn delete_records_once(
    cluster: &ClusterClient,
    topic: &str,
    partition: i32,
    offset: Offset,
) -> Result<Offset, ClientError> {
    let (_, connection) = cluster.partition_leader(topic, partition).await?;
    let deleted = delete_through(cluster, &connection, topic, &[(partition, offset)]).await?.pop();
    deleted.ok_or_else(|| ClientError::Codec("the response is empty".to_owned()))?.1
}

async fn delete_through(
    cluster: &ClusterClient,
    leader: &Connection,
    topic: &str,
    offsets: &[(i32, Offset)],
) -> Result<Vec<(i32, Result<Offset, ClientError>)>, ClientError> {
    let partitions =
        offsets.iter().map(|(index, offset)| DeleteRecordsPartition::new(*index, offset.get()));
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic::new(topic.to_owned(), partitions.collect())],
        timeout_ms: i32::try_from(cluster.request_timeout().as_millis()).unwrap_or(i32::MAX),
        ..DeleteRecordsRequest::default()
    };
    let answer = leader.call(&request, cluster.request_timeout()).await?;
    let results = answer.topics.into_iter().flat_map(|topic| topic.partitions).map(|deleted| {
        let checked = ClientError::check(deleted.error_code, None);
        (deleted.partition_index, checked.map(|()| Offset(deleted.low_watermark)))
    });
    Ok(results.collect())
}
