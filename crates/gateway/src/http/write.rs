//! Writes the records of one request, and waits for all of them.

use std::convert::Infallible;
use std::sync::Arc;

use axum::http::StatusCode;
use millrace_client::{ClientError, ClusterClient, ProducerRecord, SendResult, TopicMetadata};
use millrace_host::Mutex;
use millrace_model::ErrorCode;
use tokio::sync::oneshot;

use super::error::{Error, Result};
use super::limits::{MAX_SINGLE_RECORDS, REWRITE_TIME, TOPIC_CHECK_INTERVAL, TOPIC_CREATION_WAIT};
use crate::limits::PRODUCER_BATCH_BYTES;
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
/// rejected records are sent again by producers of their own, and only the last outcome counts.
pub async fn write(
    session: &Session,
    topic: &str,
    count: usize,
    records: Records<'_>,
) -> Vec<SendResult> {
    let clock = &session.client.host().clock;
    let deadline = clock.now() + REWRITE_TIME;
    let shared = session.writer();
    let mut outcomes = write_watching(session, &shared, topic, count, records).await;
    let is_rejected =
        |outcome: &SendResult| outcome.as_ref().is_err_and(|error| is_rejection(error));
    let mut rejected = Vec::from_iter((0..count).filter(|place| is_rejected(&outcomes[*place])));
    let mut writer = shared;
    let mut batch_bytes = PRODUCER_BATCH_BYTES;
    let mut is_searching = false;
    while !rejected.is_empty() && !writer.has_timed_out() && clock.now() < deadline {
        // Rounds of batches make progress. Rounds of single records find the record that is refused.
        let is_few = rejected.len() <= MAX_SINGLE_RECORDS;
        let was_too_large = is_too_large(&outcomes[rejected[0]]);
        let goes_singly = is_searching || rejected.len() == 1 || (is_few && was_too_large);
        let tried =
            if goes_singly && !is_few { &rejected[..MAX_SINGLE_RECORDS] } else { &rejected[..] };
        writer = session.writer_with_batches_of(if goes_singly { 1 } else { batch_bytes });
        let again = |number: usize| records(tried[number]);
        let latest = write_watching(session, &writer, topic, tried.len(), &again).await;
        for (place, outcome) in tried.iter().zip(latest) {
            outcomes[*place] = outcome;
        }
        let refused =
            tried.iter().copied().find(|place| goes_singly && is_rejected(&outcomes[*place]));
        rejected.retain(|place| is_rejected(&outcomes[*place]) && Some(*place) != refused);
        if let Some(refused) = refused.filter(|place| is_too_large(&outcomes[*place])) {
            let too_large = size(&records(refused));
            for place in rejected.extract_if(.., |place| size(&records(*place)) >= too_large) {
                outcomes[place] = outcomes[refused].clone();
            }
        }
        is_searching = !goes_singly || refused.is_some();
        if was_too_large && !is_searching {
            // Each record fits the topic, so their batch was too large.
            batch_bytes = batch_bytes.div_ceil(8);
        }
    }
    give_up(&mut outcomes, &rejected, writer.has_timed_out());
    outcomes
}

/// Gives the records that are `left` a retriable error, since their batch's error may be another record's.
fn give_up(outcomes: &mut [SendResult], left: &[usize], has_timed_out: bool) {
    if left.is_empty() {
        return;
    }
    let message = Some("the record was not written and can be sent again".to_owned());
    let unwritten = Arc::new(ClientError::Broker { code: ErrorCode::RequestTimedOut, message });
    for place in left {
        // A batch that was repeated until its time was over may be in the log.
        let is_uncertain =
            has_timed_out && outcomes[*place].as_ref().is_err_and(|error| error.is_retriable());
        if !is_uncertain {
            outcomes[*place] = Err(unwritten.clone());
        }
    }
}

fn is_too_large(outcome: &SendResult) -> bool {
    outcome
        .as_ref()
        .is_err_and(|error| Error::from(&**error).status == StatusCode::PAYLOAD_TOO_LARGE)
}

/// The bytes of a record in its batch, without those that every record has.
fn size(record: &ProducerRecord) -> usize {
    let with_length = |length: usize| length + (2 * length + 1).ilog2() as usize / 7 + 1;
    let values = record.headers.iter().map(|(_, value)| value).chain([&record.key, &record.value]);
    let values = values.map(|value| value.as_ref().map_or(0, |bytes| bytes.len()));
    values.chain(record.headers.iter().map(|(name, _)| name.len())).map(with_length).sum()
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

async fn write_watching(
    session: &Session,
    writer: &Writer,
    topic: &str,
    count: usize,
    records: Records<'_>,
) -> Vec<SendResult> {
    tokio::select! {
        biased;
        outcomes = Box::pin(write_by(writer, topic, count, records)) => outcomes,
        never = watch_topic(&session.client, writer, topic) => match never {},
    }
}

/// A topic that was deleted since its last look-up is treated like any missing topic: it is created,
/// or its records fail. The check sends nothing while the producer finds the topic.
async fn watch_topic(client: &ClusterClient, writer: &Writer, topic: &str) -> Infallible {
    loop {
        tokio::time::sleep(TOPIC_CHECK_INTERVAL).await;
        let found = Box::pin(check_target(client, topic, None)).await;
        if found.is_err_and(|error| {
            matches!(error.status, StatusCode::NOT_FOUND | StatusCode::FORBIDDEN)
        }) {
            writer.give_up_topic(topic);
        }
    }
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
