//! Fetch (key 1), versions 4 to 18.
//!
//! The answer waits until `min_bytes` are there, something went wrong, or `max_wait_ms` are over.
//! It does not wait if a log has more records than one read returns.
//! Appends and a moved high watermark wake it; nothing polls. The first partition with records
//! gives at least one batch, however small the limits are, so that a client always makes progress.
//!
//! The records of all answers share the budget `records`. The more of it is in use, the
//! smaller are new answers. Clients that stop reading give it back (`connection/records`).
//!
//! A wide fetch needs room in the budget `waiting` (`common/room`). While that is short, the fetch reads once
//! and does not wait. Without any room it gets an empty answer, as beyond a quota.
//!
//! Consumers get no batches without records (`partition_reader/empty_batches`), and those count neither
//! for `min_bytes` nor for quotas. The replica id -2 gets the log as it is stored.
//!
//! - 4: last stable offset, aborted transactions (KIP-98); 5: log start offset;
//! - 7: incremental sessions (KIP-227); 9: the client's leader epoch (KIP-320); 10: zstd (KIP-110);
//! - 11: the client's rack, preferred read replica, reads from followers (KIP-392);
//! - 12: flexible, last fetched epoch and diverging epoch (KIP-595); 13: topic ids (KIP-516);
//! - 15: replica state (KIP-903); 16: addresses of current leaders (KIP-951);
//! - 17: directory ids (KIP-853); 18: high watermark of followers (KIP-1166).
//!
//! Offsets before the local log come from the tier (`partition_reader/cold`).
//!
//! Within a session, only partitions that may have changed are read (`node/fetch_sessions`).
//!
//! Each request needs Read on all topics of its session. A client beyond its quota gets an empty
//! answer with the time to wait.
//!
//! Left out: fetches by Kafka brokers as followers (a replica id of 0 or more) are refused with
//! CLUSTER_AUTHORIZATION_FAILED: Millrace has its own replication protocol. The replica id -2 of
//! Kafka's replica verification tool is a consumer that may ask followers.

mod preferred;
mod read;
mod request;
mod response;
mod rights;

use millrace_metadata::Image;
use millrace_model::limits::{MAX_FETCH_PARTITIONS, SHORTAGE_PAUSE};
use millrace_model::{ErrorCode, Operation};
use millrace_protocol::DecodeError;
use millrace_protocol::messages::fetch_request::FetchRequest;
use millrace_protocol::messages::fetch_response::FetchResponse;

use super::{Context, PipelinedRequest, RequestError, RequestFrame, decode, timeout_from_ms};
use crate::net::connection::records::ResponseRecords;
use crate::node::fetch_sessions::{FetchPartition, Located, ReadBasis, SessionView};
use request::FetchParams;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (4, 18);

/// Reads the request; its answer may wait concurrently with other requests.
///
/// # Errors
/// If the bytes are not a valid request.
pub fn begin(context: Context, request: RequestFrame) -> Result<PipelinedRequest, RequestError> {
    let decoded: FetchRequest<'_> = decode(&request.frame[request.body_at..], context.api_version)?;
    let count: usize = decoded.topics.iter().map(|topic| topic.partitions.len()).sum();
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    if count > MAX_FETCH_PARTITIONS {
        return Err(DecodeError::CountAboveLimit { count, limit: MAX_FETCH_PARTITIONS }.into());
    }
    let params = FetchParams::of(&decoded, context.api_version);
    let correlation_id = request.correlation_id;
    Ok(PipelinedRequest::Started(Box::pin(async move {
        let (response, records) = fetch(&context, params).await.unwrap_or_else(|error| {
            (FetchResponse { error_code: error.code(), ..Default::default() }, Vec::new())
        });
        context.reply(correlation_id, &response, records)
    })))
}

/// The response, and the records that fill its holes.
async fn fetch(
    context: &Context,
    mut params: FetchParams,
) -> Result<(FetchResponse, Vec<ResponseRecords>), ErrorCode> {
    // Without ClusterAction, each partition is refused by itself, as in Kafka.
    // Before version 7 each partition is refused too, since the response has no error of its own.
    if params.replica_id >= 0
        && context.api_version >= 7
        && context.authorize_cluster(Operation::ClusterAction).await.is_ok()
    {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    let sessions = &context.node.broker().fetch_sessions;
    let now = context.node.host.clock.now();
    let image = context.image();
    let locate = |requested: &FetchPartition| {
        let id = requested.id(&image)?;
        let is_in_sync = image.partition(id)?.isr.contains(&context.node.id);
        Some(Located { id, is_in_sync })
    };
    let view = SessionView { basis: read_basis(context, &image, &params), locate: &locate };
    let requested = std::mem::take(&mut params.requested);
    let opened = sessions.open(params.session, requested, &params.forgotten, &view, now)?;
    let session = opened.context;
    let max_wait = timeout_from_ms(params.max_wait_ms);
    let room = context.room_for_fetch(opened.requested.len());
    let read::Fetched { mut results, records, throttle_time_ms } = match &room {
        Some(room) => {
            rights::wait_for_verdicts(context, &image, &opened.requested).await;
            let deadline = if room.may_wait { now + max_wait } else { now };
            let fetched = read::read_when_ready(context, &image, &params, opened, deadline).await?;
            if !room.may_wait && !fetched.has_records() {
                context.pause_for_shortage(max_wait);
            }
            fetched
        }
        None => read::Fetched {
            throttle_time_ms: context.pause_for_shortage(SHORTAGE_PAUSE),
            ..Default::default()
        },
    };
    // A session leaves out only partitions without records, so the records stay in order.
    let session_id = sessions.answer(session, &mut results, &context.account.sessions, now)?;
    let response = response::respond(context, session_id, results);
    Ok((FetchResponse { throttle_time_ms, ..response }, records))
}

/// What the request's reads depend on. `None` with a policy service, whose verdicts end by time.
fn read_basis(context: &Context, image: &Image, params: &FetchParams) -> Option<ReadBasis> {
    (!context.node.authorizer.is_remote()).then(|| ReadBasis {
        image: image.version(),
        client: (context.caller.principal.clone(), context.caller.address),
        replica_id: params.replica_id,
        read_committed: params.read_committed,
        rack: params.rack.clone(),
    })
}
