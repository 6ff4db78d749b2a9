//! Writes the records of one request, and waits for all of them.

use std::sync::Arc;

use millrace_client::{ClientError, ClusterClient, ProducerRecord, SendResult, TopicMetadata};
use millrace_host::Mutex;
use millrace_model::ErrorCode;
use tokio::sync::oneshot;

use super::error::{Error, Result};
use super::limits::TOPIC_CREATION_WAIT;
use crate::session::Writer;

/// The outcomes so far. They are handed over when the last callback has ended.
struct Outcomes {
    list: Mutex<Vec<Option<SendResult>>>,
    complete: Option<oneshot::Sender<Vec<Option<SendResult>>>>,
}

impl Drop for Outcomes {
    fn drop(&mut self) {
        if let Some(complete) = self.complete.take() {
            // The caller may have hung up.
            drop(complete.send(std::mem::take(&mut *self.list.lock())));
        }
    }
}

/// Makes sure that the topic exists, and has all partitions up to `highest`. A missing topic is
/// created if the brokers and the caller's rights allow it.
pub async fn check_target(client: &ClusterClient, topic: &str, highest: Option<i32>) -> Result<()> {
    let has_partition =
        |found: &TopicMetadata| highest.is_none_or(|index| found.partition(index).is_some());
    let found = match client.topic(topic).await {
        Ok(found) if has_partition(&found) => return Ok(()),
        Err(error) if !error.is_retriable() => return Err(error.into()),
        _ => match tokio::time::timeout(TOPIC_CREATION_WAIT, client.wait_topic_ready(topic, true))
            .await
        {
            Ok(found) => found?,
            Err(_) => client.fetch_topic(topic, false).await?,
        },
    };
    match highest {
        Some(index) if !has_partition(&found) => Err(no_partition(topic, index)),
        _ => Ok(()),
    }
}

/// The error for a partition that a topic does not have.
pub fn no_partition(topic: &str, index: i32) -> Error {
    Error::new(40402, format!("The topic {topic} has no partition {index}."))
}

/// The outcome of each record, in their order. Success means that all in-sync replicas have it.
pub async fn write(
    writer: Writer,
    topic: &str,
    records: &mut (dyn ExactSizeIterator<Item = ProducerRecord> + Send),
) -> Vec<SendResult> {
    let count = records.len();
    let (complete, completed) = oneshot::channel();
    let outcomes = Outcomes { list: Mutex::new(vec![None; count]), complete: Some(complete) };
    let outcomes = Arc::new(outcomes);
    let mut refusal = None;
    for (place, record) in records.enumerate() {
        let shared = outcomes.clone();
        let note = move |outcome| shared.list.lock()[place] = Some(outcome);
        if let Err(error) = writer.send(topic, record, note).await {
            refusal = Some(error);
            break;
        }
    }
    drop(outcomes);
    let lost = ClientError::Broker { code: ErrorCode::RequestTimedOut, message: None };
    let missing = Arc::new(refusal.unwrap_or(lost));
    let list = completed.await.expect("the outcomes are sent when they are dropped");
    list.into_iter().map(|outcome| outcome.unwrap_or_else(|| Err(missing.clone()))).collect()
}
