//! AddRaftVoter (key 80), versions 0 and 1 (KIP-853); the active controller answers.
//!
//! - 1: the caller may allow an answer before the commit (KIP-1186). Millrace always answers after
//!   the commit.

use millrace_metadata::Refusal;
use millrace_model::Operation;
use millrace_protocol::messages::add_raft_voter_request::AddRaftVoterRequest;
use millrace_protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use millrace_quorum::VoterChange;

use super::Context;
use crate::api::common::voters;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Makes an observer a voter; [`millrace_quorum::Quorum::change_voters`] has the refusals.
pub async fn handle(
    context: &Context,
    request: &AddRaftVoterRequest,
) -> Result<AddRaftVoterResponse, Refusal> {
    voters::check_cluster(context, request.cluster_id.as_deref())?;
    let id = voters::voter(request.voter_id, request.voter_directory_id)?;
    let place = voters::address(
        context,
        request.listeners.iter().map(|at| (&*at.name, &*at.host, at.port)),
    )?;
    // Kafka ignores this timeout, so a client may leave it at 0.
    let timeout_ms = if request.timeout_ms > 0 { request.timeout_ms } else { voters::TIMEOUT_MS };
    voters::change(context, VoterChange::Add(id, place), timeout_ms).await?;
    context.audit_cluster_change(Operation::Alter, format_args!("added voter {id}"));
    Ok(AddRaftVoterResponse::default())
}

/// The response to a request that failed.
pub fn refuse(_request: &AddRaftVoterRequest, why: Refusal) -> AddRaftVoterResponse {
    let error_code = why.code.code();
    let error_message = why.message;
    AddRaftVoterResponse { error_code, error_message, ..Default::default() }
}
