//! Writes the records of one request, and waits for all of them.

use std::sync::Arc;

use axum::http::StatusCode;
use millrace_client::{ClientError, ClusterClient, ProducerRecord, SendResult, TopicMetadata};
use millrace_host::Mutex;
use millrace_model::ErrorCode;
use tokio::sync::oneshot;

use super::error::{Error, Result};
use super::limits::{MAX_SINGLE_RECORDS, TOPIC_CREATION_WAIT};
use crate::session::{Session, Writer};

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

/// Makes the record with a number.
pub type Records<'a> = &'a (dyn Fn(usize) -> ProducerRecord + Sync);

/// The outcome of each of `count` records. Success means that all in-sync replicas have it.
///
/// A rejected batch may hold records of other requests, and it fails the batches behind it. So
/// rejected records are sent once more by a producer of their own, and only that outcome counts.
pub async fn write(
    session: &Session,
    topic: &str,
    count: usize,
    records: Records<'_>,
) -> Vec<SendResult> {
    let shared = session.writer();
    let mut outcomes = write_by(&shared, topic, count, records).await;
    let error = |place: usize| outcomes[place].as_ref().err().map(|error| &**error);
    let rejected =
        Vec::from_iter((0..count).filter(|place| error(*place).is_some_and(is_rejection)));
    if !rejected.is_empty() && !shared.has_timed_out() {
        let status = error(rejected[0]).map(|error| Error::from(error).status);
        let is_batch_too_large = status == Some(StatusCode::PAYLOAD_TOO_LARGE);
        let goes_singly = is_batch_too_large && rejected.len() <= MAX_SINGLE_RECORDS;
        let writer =
            if goes_singly { session.writer_with_batches_of(1) } else { session.own_writer() };
        let again = |number: usize| records(rejected[number]);
        let second = write_by(&writer, topic, rejected.len(), &again).await;
        for (place, outcome) in rejected.into_iter().zip(second) {
            outcomes[place] = outcome;
        }
    }
    outcomes
}

/// Whether a broker has refused a batch for its records or its order. After any other failure the
/// batch may be in the log.
///
/// Millrace answers NOT_LEADER_OR_FOLLOWER behind a refused batch. For any other reason a producer
/// repeats the batch until its time is over, which the caller must rule out.
fn is_rejection(error: &ClientError) -> bool {
    let status = Error::from(error).status;
    matches!(status, StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE)
        || matches!(
            error.code(),
            Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::NotLeaderOrFollower)
        )
}

async fn write_by(
    writer: &Writer,
    topic: &str,
    count: usize,
    records: Records<'_>,
) -> Vec<SendResult> {
    let (complete, completed) = oneshot::channel();
    let outcomes = Outcomes { list: Mutex::new(vec![None; count]), complete: Some(complete) };
    let outcomes = Arc::new(outcomes);
    let mut refusal = None;
    for place in 0..count {
        let shared = outcomes.clone();
        let note = move |outcome| shared.list.lock()[place] = Some(outcome);
        if let Err(error) = writer.send(topic, records(place), note).await {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_certainly_not_written_is_sent_again() {
        for (code, is_sent_again) in [
            (ErrorCode::InvalidRecord, true),
            (ErrorCode::MessageTooLarge, true),
            (ErrorCode::OutOfOrderSequenceNumber, true),
            (ErrorCode::TopicAuthorizationFailed, false),
            (ErrorCode::RequestTimedOut, false),
            (ErrorCode::NotEnoughReplicasAfterAppend, false),
            (ErrorCode::NotLeaderOrFollower, true),
        ] {
            let error = ClientError::Broker { code, message: None };
            assert_eq!(is_rejection(&error), is_sent_again, "{code:?}");
        }
    }
}
