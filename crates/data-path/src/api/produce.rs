//! Produce (key 0), versions 3 to 13.
//!
//! Batches are appended when the request starts, so the requests of a connection append in order.
//! Their responses then wait for durability concurrently. Batches are not copied: each partition's
//! part of the frame goes to its log. Large and compressed batches are checked first, on another thread
//! if that takes long. Only those are copied (`long_checks`).
//!
//! - 3: transactional ids (KIP-98); 5: log start offset; 7: zstd allowed (KIP-110);
//! - 8: errors of single records and a message (KIP-467); 9: flexible;
//! - 10: the current leader and its address with NOT_LEADER_OR_FOLLOWER (KIP-951);
//! - 11: TRANSACTION_ABORTABLE; 12: the partition is added to the transaction (KIP-890);
//! - 13: topic ids (KIP-516).
//!
//! If the image names this broker as leader and the log is still opening, the request waits
//! briefly; Kafka answers NOT_LEADER_OR_FOLLOWER. Batches of an idempotent producer are appended in
//! the order of their arrival on the connection (`sent_batches`). A batch with known sequences is
//! acknowledged only if the log has its records (`duplicates`); Kafka compares the sequences alone.
//!
//! acks=0 gets no answer; if anything failed the connection is closed, as in Kafka, so that the
//! client looks for the new leader.
//!
//! The first batch of a transaction waits for its coordinator (`transaction`). Needs Write on the
//! topic, and for transactional batches on the transactional id.
//!
//! A topic may demand that its records have registered schemas (`schemas`).
//!
//! Two values of `acks` that Kafka refuses mark the batches of a backup and of a mirror (`restore`). A
//! mirror answers all other batches with NOT_ENOUGH_REPLICAS.

mod append;
mod append_blockers;
mod duplicates;
mod long_checks;
mod request;
mod response;
mod restore;
mod schemas;
mod sent_batches;
mod transaction;

use millrace_protocol::batch::restored;
use tokio::time::Instant;

use super::{
    Context, PipelinedRequest, RequestError, RequestFrame, ResponseFuture, timeout_from_ms,
};
use crate::net::connection::Reply;
use append::{TopicOutcome, append_all, wait_all};
use append_blockers::AppendBlocker;
pub use append_blockers::wake_ahead;
use request::ProduceBatches;
pub use sent_batches::SentBatches;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (3, 13);

/// Since this version a response has tagged fields.
const FIRST_FLEXIBLE_VERSION: i16 = 9;

/// Appends the request's batches once their logs are open and have room. The response follows when
/// `acks` is satisfied.
///
/// # Errors
/// If the bytes are not a valid request.
pub fn begin(context: Context, request: RequestFrame) -> Result<PipelinedRequest, RequestError> {
    let correlation_id = request.correlation_id;
    let size = request.frame.len();
    let mut produce = ProduceBatches::split(request, context.api_version)?;
    let is_exempt = restore::is_exempt_from_quotas(&context, produce.acks);
    let throttle_time_ms = if is_exempt { 0 } else { context.meter.produced(size) };
    let deadline = context.node.host.clock.now() + timeout_from_ms(produce.timeout_ms);
    let mut blockers = append_blockers::find_blockers(&context, &mut produce);
    if blockers.is_empty()
        && !restore::is_meant(produce.acks)
        && !long_checks::unpack_within_turn(&context, &mut produce)
    {
        blockers.push(AppendBlocker::LongCheck);
    }
    let start = move |context, produce| {
        append(context, produce, correlation_id, throttle_time_ms, deadline)
    };
    if blockers.is_empty() && produce.transaction.is_none() && !restore::is_meant(produce.acks) {
        return Ok(PipelinedRequest::Started(start(context, produce)));
    }
    let held = append_blockers::hold_replicas(&context, &produce);
    let wakes = blockers.iter().any(|blocker| matches!(blocker, AppendBlocker::NotLeading(_)));
    let is_long = blockers.iter().any(|blocker| matches!(blocker, AppendBlocker::LongCheck));
    let blocked = if wakes { PipelinedRequest::Waking } else { PipelinedRequest::Blocked };
    Ok(blocked(Box::pin(async move {
        let _held = held;
        // The work for a replica that was not open is not known yet.
        let may_take_long = !blockers.is_empty();
        for blocker in blockers {
            blocker.wait(&context, deadline).await;
        }
        if restore::is_meant(produce.acks) {
            let topics = Box::pin(restore::append_all(&context, produce)).await;
            return Ok(answer(
                context,
                topics,
                restored::ACKS,
                correlation_id,
                throttle_time_ms,
                deadline,
            ));
        }
        if may_take_long {
            schemas::check_all(&context, &mut produce, deadline).await;
        }
        transaction::join(&context, &mut produce).await;
        if is_long || (may_take_long && !long_checks::fits_into_turn(&context, &mut produce)) {
            produce = long_checks::check(&context, produce).await;
        }
        Ok(start(context, produce))
    })))
}

fn append(
    context: Context,
    produce: ProduceBatches,
    correlation_id: i32,
    throttle_time_ms: i32,
    deadline: Instant,
) -> ResponseFuture {
    let acks = produce.acks;
    let topics = append_all(&context, produce);
    if acks == 0 {
        return Box::pin(async move { Ok(finish_without_response(&topics)) });
    }
    answer(context, topics, acks, correlation_id, throttle_time_ms, deadline)
}

fn answer(
    context: Context,
    mut topics: Vec<TopicOutcome>,
    acks: i16,
    correlation_id: i32,
    throttle_time_ms: i32,
    deadline: Instant,
) -> ResponseFuture {
    Box::pin(async move {
        wait_all(&context, &mut topics, acks, deadline).await;
        let mut response = response::respond(&context, topics, throttle_time_ms);
        if acks == restored::ACKS && context.api_version >= FIRST_FLEXIBLE_VERSION {
            response.unknown_tagged_fields.push(restored::RESPONSE_TAG, &[]);
        }
        context.reply(correlation_id, &response, Vec::new())
    })
}

/// Ends a request with acks=0: closes the connection if any partition failed.
fn finish_without_response(topics: &[TopicOutcome]) -> Reply {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let failed: Vec<_> = partitions.filter_map(|p| p.outcome.error()).collect();
    if failed.is_empty() {
        return Reply::Nothing;
    }
    tracing::info!(?failed, "closing a connection whose produce with acks=0 failed");
    Reply::Close
}
