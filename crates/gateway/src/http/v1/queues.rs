//! `/v1/queues/G/receive` and `/ack`: a share group for callers without a share consumer. A receipt
//! names its locks to their leader, so every gateway can take it.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use millrace_client::{Lease, ShareOptions, Verdict};
use millrace_model::{BrokerId, ErrorCode, Offset, TopicId, Uuid};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::record::{Encoding, Record};
use crate::http::call::{Call, check_name, parse};
use crate::http::error::{Error, Problem, Result};
use crate::http::limits::{
    FETCH_BYTES, MAX_PAGE_RECORDS, MAX_PREPARED_QUEUES, MIN_RECEIVE_WAIT, PREPARED_LIFETIME,
};

/// Records that are locked for the caller.
#[derive(Serialize, ToSchema)]
struct Received {
    records: Vec<Record>,
    /// For the acknowledgement; null without records.
    receipt: Option<String>,
}

/// What becomes of all records of a receipt.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Acknowledgement {
    receipt: String,
    /// For the records that `except` does not name; accept by default.
    #[serde(default)]
    verdict: Outcome,
    #[serde(default)]
    except: Vec<Exception>,
}

/// A record with a verdict of its own.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Exception {
    partition: i32,
    offset: i64,
    verdict: Outcome,
}

/// A record is done (accept), is to be delivered again (release), or cannot be processed (reject).
#[derive(Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    #[default]
    Accept,
    Release,
    Reject,
}

/// A receipt before its base64: member, broker, topic id, records and gaps.
type Receipt = (String, i32, String, Vec<(i32, i64, i64)>, Vec<(i32, i64, i64)>);

/// Take records from a queue.
///
/// They are locked for the group's lock duration, and delivered again unless they are acknowledged.
#[utoipa::path(post, path = "/v1/queues/{group}/receive",
    params(
        ("group" = String, Path, description = "The share group"),
        ("topic" = String, Query),
        ("limit" = Option<u32>, Query, description = "The most records; 1 by default"),
        ("wait" = Option<u32>, Query, description = "Milliseconds to wait for a record; 1000 by default"),
        ("encoding" = Option<String>, Query, description = "text or base64"),
    ),
    responses(
        (status = 200, description = "Records, perhaps none", body = Received),
        (status = "default", description = "A failure", body = Problem, content_type = "application/problem+json"),
    ))]
pub async fn receive(mut call: Call) -> Result<Response> {
    call.allow_only("topic limit wait encoding")?;
    if !matches!(call.body().await?.trim_ascii(), b"" | b"{}" | b"null") {
        return Err(Error::invalid("A receive has no body; put its parameters into the URL."));
    }
    let encoding = Encoding::of(&call)?;
    let topic =
        call.parameter("topic").ok_or_else(|| Error::invalid("Name a topic with topic."))?;
    let options = ShareOptions {
        group: call.name("group")?,
        topic: check_name("topic", topic)?.to_owned(),
        max_wait: call.wait("wait", Duration::from_secs(1))?.max(MIN_RECEIVE_WAIT),
        min_bytes: 1,
        max_bytes: FETCH_BYTES,
        max_records: call.count("limit", 1, MAX_PAGE_RECORDS)? as i32,
        is_exact: true,
    };
    call.state.leases.admit(&call).await?;
    let place = call.state.admit_reader(&call.caller)?;
    let tasks = call.state.logins.host.tasks.clone();
    // A caller that hangs up must leave no session open at a broker.
    let taking = tasks.spawn(Box::pin(async move {
        let _place = place;
        prepare(&call, &options).await?;
        let Some((lease, hold, records)) = call.session.client.lease_records(&options).await?
        else {
            let nothing = Received { records: Vec::new(), receipt: None };
            return Ok(call.answer_with_records("application/json", &nothing));
        };
        call.state.leases.keep(&call, lease.member.clone(), hold);
        let records = records.iter().map(|record| Record::new(record, encoding)).collect();
        let received = Received { records, receipt: Some(receipt_of(lease)) };
        Ok(call.answer_with_records("application/json", &received))
    }));
    taking.await.map_err(|_| Error::new(503, "The gateway is stopping."))?
}

/// Acknowledge the records of a receipt.
///
/// A receipt can be used once, at any gateway of the cluster.
#[utoipa::path(post, path = "/v1/queues/{group}/ack",
    params(("group" = String, Path, description = "The share group")),
    request_body = Acknowledgement,
    responses(
        (status = 204, description = "The verdicts are stored"),
        (status = "default", description = "A failure; 409 if the locks have ended", body = Problem, content_type = "application/problem+json"),
    ))]
pub async fn acknowledge(mut call: Call) -> Result<StatusCode> {
    call.allow_only("")?;
    let group = call.name("group")?;
    let Acknowledgement { receipt, verdict, except } = parse(&call.body().await?)?;
    let malformed = || Error::invalid("The receipt is malformed; pass it as it was given.");
    let lease = lease_of(&receipt).ok_or_else(malformed)?;
    let mut exceptions = BTreeMap::new();
    for Exception { partition, offset, verdict } in except {
        let mut runs = lease.records.iter();
        if !runs.any(|run| run.0 == partition && (run.1..=run.2).contains(&offset)) {
            let message = format!("The receipt has no offset {offset} of partition {partition}.");
            return Err(Error::invalid(message));
        }
        exceptions.insert((partition, Offset(offset)), verdict.into());
    }
    let client = &call.session.client;
    let settled = Box::pin(client.settle_lease(&group, &lease, verdict.into(), &exceptions)).await;
    settled.map_err(|error| match error.code() {
        Some(
            ErrorCode::ShareSessionNotFound
            | ErrorCode::InvalidRecordState
            | ErrorCode::NotLeaderOrFollower,
        ) => Error::new(409, "The receipt is used, or its locks have ended."),
        _ => error.into(),
    })?;
    call.state.leases.forget(&lease.member);
    Ok(StatusCode::NO_CONTENT)
}

/// Lets the group's coordinator create the state of the topic's partitions, unless it just has.
async fn prepare(call: &Call, options: &ShareOptions) -> Result<()> {
    let ShareOptions { group, topic, .. } = options;
    let key = [call.caller.principal.as_str().to_owned(), group.clone(), topic.clone()];
    let now = call.state.now();
    let prepared = &call.state.prepared_queues;
    if prepared.lock().get(&key).is_some_and(|at| now - *at < PREPARED_LIFETIME) {
        return Ok(());
    }
    call.session.client.fetch_topic(topic, false).await?;
    Box::pin(call.session.client.prepare_queue(options)).await?;
    let mut prepared = prepared.lock();
    if prepared.len() >= MAX_PREPARED_QUEUES {
        prepared.clear();
    }
    prepared.insert(key, now);
    Ok(())
}

fn receipt_of(lease: Lease) -> String {
    let Lease { member, broker, topic_id, records, gaps } = lease;
    let receipt: Receipt = (member, broker.get(), topic_id.0.to_string(), records, gaps);
    BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(&receipt).expect("a receipt has no map"))
}

fn lease_of(receipt: &str) -> Option<Lease> {
    let text = BASE64_URL_SAFE_NO_PAD.decode(receipt).ok()?;
    let (member, broker, topic_id, records, gaps): Receipt = serde_json::from_slice(&text).ok()?;
    member.parse::<Uuid>().ok().filter(|_| records.len() <= MAX_PAGE_RECORDS)?;
    let topic_id = TopicId(topic_id.parse().ok()?);
    Some(Lease { member, broker: BrokerId(broker), topic_id, records, gaps })
}

impl From<Outcome> for Verdict {
    fn from(outcome: Outcome) -> Verdict {
        match outcome {
            Outcome::Accept => Verdict::Accept,
            Outcome::Release => Verdict::Release,
            Outcome::Reject => Verdict::Reject,
        }
    }
}
