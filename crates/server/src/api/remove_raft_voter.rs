//! RemoveRaftVoter (key 81), version 0 (KIP-853); the active controller answers.
//!
//! If the active controller is the voter to remove, it hands over first, and its successor answers.

use millrace_metadata::Refusal;
use millrace_model::Operation;
use millrace_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use millrace_protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;
use millrace_quorum::VoterChange;

use super::Context;
use crate::api::common::voters;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Makes a voter an observer; [`millrace_quorum::Quorum::change_voters`] has the refusals.
pub async fn handle(
    context: &Context,
    request: &RemoveRaftVoterRequest,
) -> Result<RemoveRaftVoterResponse, Refusal> {
    voters::check_cluster(context, request.cluster_id.as_deref())?;
    let id = voters::voter(request.voter_id, request.voter_directory_id)?;
    voters::change(context, VoterChange::Remove(id), voters::TIMEOUT_MS).await?;
    context.audit_cluster_change(Operation::Alter, format_args!("removed voter {id}"));
    Ok(RemoveRaftVoterResponse::default())
}

/// The response to a request that failed.
pub fn refuse(_request: &RemoveRaftVoterRequest, why: Refusal) -> RemoveRaftVoterResponse {
    let error_code = why.code.code();
    let error_message = why.message;
    RemoveRaftVoterResponse { error_code, error_message, ..Default::default() }
}
