//! Checks the batches of topics with validation against the schema registry (SCHEMA-17 to SCHEMA-20).
//!
//! The request blocks its connection meanwhile, so the order of appends stays.

use std::sync::atomic::Ordering;

use bytes::BytesMut;
use millrace_host::log_limited;
use millrace_model::limits::MAX_LOGGED_CLIENT_ID_CHARS;
use millrace_model::{ErrorCode, Operation, PartitionId, Planted, ResourceKind};
use millrace_protocol::batch::{BatchHeader, RecordSet, RecordValidationError, check_crc};
use millrace_protocol::compression::output_limit;
use millrace_replication::Replica;
use millrace_schemas::limits::{
    INLINE_CHECK_BYTES, INLINE_CHECK_TIME, INLINE_CONTENT_BYTES, LEADER_WAIT, LEAST_PRODUCE_WAIT,
    MAX_CHECK_TIME, MAX_CHECKED_BATCH_BYTES,
};
use millrace_schemas::validation::{BatchCheck, Halt, Turn};
use tokio::time::Instant;

use super::append::find_topic;
use super::long_checks::work_for;
use super::request::{ProduceBatches, SchemaVerdict};
use crate::api::Context;
use crate::api::common::errors::PartitionError;

/// Gives a verdict to each batch that needs one, and that the client may write here.
pub async fn check_all(context: &Context, produce: &mut ProduceBatches, deadline: Instant) {
    let image = context.image();
    let clock = &context.node.host.clock;
    let now = clock.now();
    let deadline = deadline.clamp(now + LEAST_PRODUCE_WAIT, now + LEADER_WAIT);
    let mut work: usize = 0;
    let mut turn_began = now;
    for sent in &mut produce.topics {
        let Some(topic) = find_topic(context, &image, sent) else { continue };
        let name = topic.name.as_str();
        for partition in &mut sent.partitions {
            let id = PartitionId { topic: topic.id, index: partition.index };
            let replica = context.node.broker().replicas.get(id).filter(|replica| replica.serves());
            let Some(log) = replica.as_ref().and_then(|replica| replica.open_log()) else {
                continue;
            };
            let Ok(header) = BatchHeader::parse(&partition.batches) else { continue };
            let checks = log.settings().schema_checks;
            if !checks.is_on()
                || is_repeated(log.remembered_batch(&header).is_some())
                || context.lacks(Operation::Write, ResourceKind::Topic, name)
            {
                continue;
            }
            if work > INLINE_CHECK_BYTES || clock.now() > turn_began + INLINE_CHECK_TIME {
                work = 0;
                tokio::task::yield_now().await;
                turn_began = clock.now();
            }
            work = work.saturating_add(work_for(&partition.batches, None));
            let checked =
                check(context, BatchCheck::new(name, checks), &mut partition.batches, deadline)
                    .await;
            partition.schemas = match checked {
                Ok(()) => SchemaVerdict::Passed,
                Err(error) => {
                    // Some clients show their application only the error's code.
                    let client = context.caller.client_id.as_deref().unwrap_or_default();
                    let why = error.message.as_deref().unwrap_or_default();
                    let client = &client[..client.floor_char_boundary(MAX_LOGGED_CLIENT_ID_CHARS)];
                    log_limited!(info, name, topic = name, ?client, ?why, "refused a batch");
                    SchemaVerdict::Refused(Box::new(error))
                }
            };
        }
    }
}

/// Whether a batch may go to the replica. `is_remembered` says that the log has its sequences, and appends nothing.
///
/// # Errors
/// The verdict; or a retriable error if the batch needs one and has none.
pub fn admit(
    verdict: &SchemaVerdict,
    replica: &Replica,
    is_remembered: bool,
) -> Result<(), PartitionError> {
    let is_unchecked_topic =
        || replica.open_log().is_none_or(|log| !log.settings().schema_checks.is_on());
    match verdict {
        SchemaVerdict::Passed => Ok(()),
        _ if is_repeated(is_remembered) => Ok(()),
        SchemaVerdict::Refused(error) => Err(PartitionError::clone(error)),
        SchemaVerdict::Open if is_unchecked_topic() => Ok(()),
        // The replica did not serve as leader when the request was checked.
        SchemaVerdict::Open => Err(ErrorCode::NotLeaderOrFollower.into()),
    }
}

/// The schema of a batch that the log has may be gone by now, and a refusal would be a lie.
fn is_repeated(is_remembered: bool) -> bool {
    if Planted::RefusesRepeatedBatch.is_here() {
        return false;
    }
    is_remembered
}

async fn check(
    context: &Context,
    mut check: BatchCheck,
    batch: &mut BytesMut,
    deadline: Instant,
) -> Result<(), PartitionError> {
    let schemas = &context.node.broker().coordinators.schemas;
    let (index, message) = loop {
        let short = (batch.len() <= INLINE_CHECK_BYTES)
            .then(|| RecordSet::of_batch(batch, INLINE_CHECK_BYTES));
        let clock = &context.node.host.clock;
        let turn_ends = clock.now() + INLINE_CHECK_TIME;
        let inline = short.and_then(Result::ok).map(|records| {
            let is_late = || clock.now() > turn_ends;
            let turn = Turn { is_late: &is_late, max_content_bytes: INLINE_CONTENT_BYTES };
            check.run(&records, &|id| schemas.cached(id), turn)
        });
        let outcome = match inline.filter(|outcome| *outcome != Err(Halt::Late)) {
            Some(outcome) => outcome,
            None => {
                let outcome;
                (check, outcome) = Box::pin(run_on_thread(context, check, batch)).await;
                outcome
            }
        };
        match outcome {
            Ok(()) => return Ok(()),
            Err(Halt::Refused(index, message)) => break (index, message),
            Err(Halt::Late) => {
                let why = "Schema validation of this batch takes too long; send smaller batches.";
                return Err(PartitionError::with(ErrorCode::MessageTooLarge, why.to_owned()));
            }
            Err(Halt::Needs(wanted)) => match Box::pin(schemas.fetch(&wanted, deadline)).await {
                Ok(schema) => check.supply(wanted, schema),
                Err(_) if Planted::PassesUnchecked.is_here() => return Ok(()),
                Err(why) => return Err(PartitionError::with(ErrorCode::RequestTimedOut, why)),
            },
        }
    };
    // A batch that was damaged on its way is sent again.
    check_crc(batch)
        .map_err(|why| PartitionError::with(ErrorCode::CorruptMessage, why.to_string()))?;
    schemas.refused_batches.fetch_add(1, Ordering::Relaxed);
    Err(PartitionError {
        error: ErrorCode::InvalidRecord,
        message: Some(format!(
            "Schema validation refused the record at index {index} of the batch. {message}"
        )),
        records: vec![RecordValidationError {
            index: index.try_into().unwrap_or(i32::MAX),
            message,
        }],
    })
}

/// Goes on with the check of a large batch.
async fn run_on_thread(
    context: &Context,
    mut check: BatchCheck,
    batch: &mut BytesMut,
) -> (BatchCheck, Result<(), Halt>) {
    let broker = context.node.broker();
    let permit = broker.batch_checks.clone().acquire_owned().await;
    let schemas = broker.coordinators.schemas.clone();
    let clock = context.node.host.clock.clone();
    let meter = context.meter.clone();
    let lent = std::mem::take(batch);
    let checking = context.node.host.tasks.blocking(move || {
        let _permit = permit;
        let began = clock.now();
        let is_late = || clock.now() > began + MAX_CHECK_TIME;
        let turn = Turn { is_late: &is_late, max_content_bytes: usize::MAX };
        let outcome =
            match RecordSet::of_batch(&lent, output_limit(lent.len()).min(MAX_CHECKED_BATCH_BYTES))
            {
                Ok(records) => check.run(&records, &|id| schemas.cached(id), turn),
                Err(why) => Err(Halt::Refused(
                    0,
                    format!("The batch cannot be unpacked for the check: {why}."),
                )),
            };
        meter.worked_since(began);
        (lent, check, outcome)
    });
    let (lent, check, outcome) = checking.await;
    *batch = lent;
    (check, outcome)
}
