//! Writes a record under a name that every sender derives alike, so that brokers take it only once.

use millrace_model::{ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence};
use millrace_protocol::batch::{BatchBuilder, RecordHeader};
use millrace_protocol::compression::Compression;

use super::request::{batch_result, request};
use super::{ProducerOptions, ProducerRecord};
use crate::{ClientError, ClusterClient, Refresh, RetryPolicy};

/// A record that is the only batch of one epoch of an idempotent producer.
pub struct OnceRecord {
    /// The topic.
    pub topic: String,
    /// The record. It must name its partition.
    pub record: ProducerRecord,
    /// An id that brokers do not give out.
    pub producer_id: ProducerId,
    /// No sender may use it before all records of the id's earlier epochs are acknowledged.
    pub epoch: ProducerEpoch,
}

impl ClusterClient {
    /// Writes the record, unless its partition remembers it: for `producer.id.expiration.ms`. Returns its
    /// offset, new or old, or `None` if the partition knows only that this epoch or a later one was used.
    ///
    /// # Errors
    /// If the record is refused, or its outcome stays unknown. The call is safe to repeat.
    pub async fn write_once(
        &self,
        once: &OnceRecord,
        compression: Compression,
    ) -> Result<Option<Offset>, ClientError> {
        let OnceRecord { topic, record, .. } = once;
        let partition = record.partition.unwrap_or(0);
        let headers = Vec::from_iter(
            record
                .headers
                .iter()
                .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: value.as_deref() }),
        );
        let timestamp = record.timestamp.unwrap_or_else(|| self.host().clock.wall());
        let mut builder = BatchBuilder::compressed(compression);
        builder.push(timestamp, record.key.as_deref(), record.value.as_deref(), &headers);
        builder.number(once.producer_id, once.epoch, Sequence(0));
        let batch = builder.build().map_err(|error| ClientError::Codec(error.to_string()))?;
        let attempt = || async {
            let topic_id = self.topic(topic).await?.id;
            let (_, connection) = self.partition_leader(topic, partition).await?;
            let options =
                ProducerOptions { request_timeout: self.request_timeout(), ..Default::default() };
            let request = request([(topic.as_str(), topic_id, partition, &batch[..])], &options);
            let answer = connection.call(&request, options.request_timeout).await?;
            batch_result(topic, topic_id, partition, &answer)
        };
        let policy = RetryPolicy { refresh: Refresh::Topic(topic), ..self.retry_policy(topic) };
        match self.retry_with(&policy, attempt).await {
            // The second code says that the epoch has a batch, which the log can no longer compare.
            Err(ClientError::Broker {
                code: ErrorCode::InvalidProducerEpoch | ErrorCode::OutOfOrderSequenceNumber,
                ..
            }) => Ok(None),
            written => written.map(Some),
        }
    }
}
