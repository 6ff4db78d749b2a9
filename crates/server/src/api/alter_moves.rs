//! AlterMoves (key 10006), version 0; Millrace's own. The active controller answers.
//!
//! `protocol/src/moves.rs` has the numbers of the actions. Each may be repeated.
//!
//! - Start takes the `Title` and the `Moves` of a plan from DescribeMoves, and a random `JobId`. If a job with that title
//!   is running, it gets the `Throttle` and the `Batch` instead, and the response has its id.
//! - Cancel ends the job with `JobId`, or any running job if that is zero.

use std::sync::Arc;

use millrace_metadata::decide::{NewJob, cancel_job, pause_balancer, start_job};
use millrace_metadata::{Pace, Refusal};
use millrace_model::{BrokerId, DirectoryId, ErrorCode, Operation, PartitionId, TopicId};
use millrace_placement::Move;
use millrace_protocol::messages::alter_moves_request::{AlterMovesRequest, WantedMove};
use millrace_protocol::messages::alter_moves_response::AlterMovesResponse;
use millrace_protocol::moves::action;

use super::{Context, broker_ids, decide};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

const TIMEOUT_MS: i32 = 30_000;

/// A title has room for the name of a topic, or for the ids of some hundred brokers.
const MAX_TITLE_BYTES: usize = 2_000;

/// Takes the action.
pub async fn handle(
    context: &Context,
    request: &AlterMovesRequest,
) -> Result<AlterMovesResponse, Refusal> {
    let now = context.node.host.clock.wall();
    let mut job_id = request.job_id;
    let change = match request.action {
        action::START => {
            let new = new_job(request)?;
            job_id =
                decide(context, TIMEOUT_MS, move |image| start_job(image, &new, now)).await??;
            format!("started the {} with {} move(s)", request.title, request.moves.len())
        }
        action::CANCEL => {
            let id = Some(job_id).filter(|id| !id.is_zero());
            decide(context, TIMEOUT_MS, move |image| cancel_job(image, id, now)).await??;
            "cancelled the running job".to_owned()
        }
        action::PAUSE | action::RESUME => {
            let is_paused = request.action == action::PAUSE;
            decide(context, TIMEOUT_MS, move |image| pause_balancer(image, is_paused, now))
                .await??;
            format!("{} the balancer", if is_paused { "paused" } else { "resumed" })
        }
        other => {
            return Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!("There is no action {other}."),
            ));
        }
    };
    context.audit_cluster_change(Operation::Alter, change);
    Ok(AlterMovesResponse { error_message: None, job_id, ..Default::default() })
}

/// The response to a request that failed.
pub fn refuse(_request: &AlterMovesRequest, why: Refusal) -> AlterMovesResponse {
    let error_code = why.code.code();
    AlterMovesResponse { error_code, error_message: why.message, ..Default::default() }
}

fn new_job(request: &AlterMovesRequest) -> Result<NewJob, Refusal> {
    let title = &request.title;
    if title.is_empty() || title.len() > MAX_TITLE_BYTES || title.contains(char::is_control) {
        let why = format!("The title of a job must be one line of 1 to {MAX_TITLE_BYTES} bytes.");
        return Err(Refusal::new(ErrorCode::InvalidRequest, why));
    }
    let planned = |wanted: &WantedMove| {
        let places = wanted.directories.iter();
        Arc::new(Move {
            partition: PartitionId {
                topic: TopicId(wanted.topic_id),
                index: wanted.partition_index,
            },
            from: broker_ids(&wanted.before),
            to: broker_ids(&wanted.after),
            directories: places
                .map(|one| (BrokerId(one.broker_id), DirectoryId(one.directory_id)))
                .collect(),
            bytes: wanted.bytes.try_into().unwrap_or(0),
            is_urgent: wanted.is_urgent,
        })
    };
    let throttle = u64::try_from(request.throttle).ok().filter(|rate| *rate > 0);
    let batch = u16::try_from(request.batch).ok().filter(|count| *count > 0);
    Ok(NewJob {
        id: request.job_id,
        title: title.clone(),
        pace: Pace { throttle, batch },
        moves: request.moves.iter().map(planned).collect(),
        ..NewJob::default()
    })
}
