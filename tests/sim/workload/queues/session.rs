//! A share consumer's sessions with the leaders of one topic.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::{ClientError, ClusterClient};
use millrace_model::{BrokerId, ErrorCode, Uuid};
use millrace_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};
use millrace_protocol::messages::share_fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
};
use millrace_protocol::messages::share_fetch_response::PartitionData;

use super::{ANSWER, GROWN};
use crate::book::queues::Exchange;
use crate::workload::Client;

/// Kafka's acknowledge types.
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// One member's connections and sessions. Dropping it closes the connections.
pub struct Sessions {
    pub client: Client,
    pub cluster: ClusterClient,
    pub group: &'static str,
    pub topic: &'static str,
    pub member: String,
    /// The epoch of the next request to each broker with a session.
    epochs: BTreeMap<BrokerId, i32>,
}

impl Sessions {
    /// A member with a new id.
    pub fn new(client: &Client, group: &'static str, topic: &'static str) -> Sessions {
        let mut book = client.book.open();
        book.members += 1;
        let member = format!("{group}-{}", book.members);
        drop(book);
        let cluster = client.cluster(&member);
        Sessions { client: client.clone(), cluster, group, topic, member, epochs: BTreeMap::new() }
    }

    /// Fetches one partition from its leader, and forgets the others there.
    pub async fn fetch(
        &mut self,
        index: i32,
        max_records: i32,
        is_exact: bool,
    ) -> Result<(Exchange, PartitionData), ClientError> {
        let topic = self.cluster.topic(self.topic).await?;
        let Some(leader) = topic.partition(index).and_then(|partition| partition.leader) else {
            return self.fail(ErrorCode::LeaderNotAvailable.code()).await;
        };
        let epoch = self.epochs.remove(&leader).unwrap_or(0);
        let partitions = vec![FetchPartition { partition_index: index, ..Default::default() }];
        let others = (0..GROWN).filter(|other| *other != index).collect();
        let request = ShareFetchRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.member.clone()),
            share_session_epoch: epoch,
            max_wait_ms: if max_records > 0 { 30 } else { 0 },
            max_records,
            share_acquire_mode: is_exact.into(),
            topics: vec![FetchTopic::new(topic.id.0, partitions)],
            forgotten_topics_data: vec![ForgottenTopic::new(topic.id.0, others)],
            ..Default::default()
        };
        let asked = self.client.book.open().queues.now;
        let answer = async { self.cluster.broker(leader).await?.call(&request, ANSWER).await };
        let mut answer = match answer.await {
            Ok(answer) => answer,
            Err(error) => return self.refresh().await.and(Err(error)),
        };
        if !self.goes_on(leader, epoch, answer.error_code)? {
            return Ok((self.exchange(leader, asked), PartitionData::default()));
        }
        let data =
            answer.responses.pop().map(|mut topic| topic.partitions.remove(0)).unwrap_or_default();
        if data.error_code != 0 {
            return self.fail(data.error_code).await;
        }
        Ok((self.exchange(leader, asked), data))
    }

    /// Sends a verdict for each offset to the broker of an earlier exchange. Returns the new exchange
    /// if the broker has confirmed the verdicts.
    pub async fn acknowledge(
        &mut self,
        broker: i32,
        index: i32,
        verdicts: &[(i64, i8)],
    ) -> Result<Option<Exchange>, ClientError> {
        let leader = BrokerId(broker);
        let topic: Uuid = self.cluster.topic(self.topic).await?.id.0;
        let Some(epoch) = self.epochs.remove(&leader) else { return Ok(None) };
        let batches =
            verdicts.chunk_by(|one, next| one.0 + 1 == next.0).map(|run| AcknowledgementBatch {
                first_offset: run[0].0,
                last_offset: run[run.len() - 1].0,
                acknowledge_types: run.iter().map(|(_, verdict)| *verdict).collect(),
                ..Default::default()
            });
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.member.clone()),
            share_session_epoch: epoch,
            is_renew_ack: verdicts.iter().any(|(_, verdict)| *verdict == RENEW),
            topics: vec![AcknowledgeTopic::new(
                topic,
                vec![AcknowledgePartition::new(index, batches.collect())],
            )],
            ..Default::default()
        };
        let asked = self.client.book.open().queues.now;
        let answer = self.cluster.broker(leader).await?.call(&request, ANSWER).await?;
        if !self.goes_on(leader, epoch, answer.error_code)? {
            return Ok(None);
        }
        let error = answer.responses[0].partitions[0].error_code;
        // The lock has ended. After a change of leader the offsets may lie behind the new window.
        if [ErrorCode::InvalidRecordState, ErrorCode::InvalidRequest]
            .map(ErrorCode::code)
            .contains(&error)
        {
            return Ok(None);
        }
        if error != 0 {
            return self.fail(error).await;
        }
        Ok(Some(self.exchange(leader, asked)))
    }

    /// Whether the session goes on after an answer. It ends with its connection, and a late request of
    /// an earlier connection may replace it.
    fn goes_on(&mut self, broker: BrokerId, epoch: i32, error: i16) -> Result<bool, ClientError> {
        let lost = [ErrorCode::ShareSessionNotFound, ErrorCode::InvalidShareSessionEpoch];
        if lost.map(ErrorCode::code).contains(&error) {
            return Ok(false);
        }
        ClientError::check(error, None)?;
        self.epochs.insert(broker, epoch + 1);
        Ok(true)
    }

    fn exchange(&self, broker: BrokerId, asked: Duration) -> Exchange {
        Exchange { broker: broker.get(), asked, answered: self.client.book.open().queues.now }
    }

    async fn refresh(&self) -> Result<(), ClientError> {
        self.cluster.fetch_topic(self.topic, false).await.map(drop)
    }

    /// Looks the leaders up again, and returns the error.
    async fn fail<T>(&self, error: i16) -> Result<T, ClientError> {
        self.refresh().await?;
        Err(ClientError::check(error, None).expect_err("the code is that of an error"))
    }
}
