//! UpdateRaftVoter (key 82), version 0 (KIP-853), on controller listeners.
//!
//! It is not forwarded: every answer names the leader. Millrace's own controllers ask for the same
//! change over gRPC, whenever the recorded address is not the one that they advertise.

use std::cmp::Ordering;

use millrace_metadata::{Refusal, feature_names};
use millrace_model::{ErrorCode, Operation};
use millrace_protocol::messages::update_raft_voter_request::UpdateRaftVoterRequest;
use millrace_protocol::messages::update_raft_voter_response::{
    CurrentLeader, UpdateRaftVoterResponse,
};
use millrace_quorum::{Quorum, VoterChange};

use super::Context;
use crate::api::common::voters;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Records a voter's address; [`Quorum::change_voters`] has the refusals.
pub async fn handle(context: &Context, request: UpdateRaftVoterRequest) -> UpdateRaftVoterResponse {
    let error = update(context, &request).await.map_or_else(|why| why.code, |()| ErrorCode::None);
    let current_leader = current_leader(&context.node.quorum);
    UpdateRaftVoterResponse { error_code: error.code(), current_leader, ..Default::default() }
}

/// The response to a caller without the right.
pub fn refuse(_request: &UpdateRaftVoterRequest, why: Refusal) -> UpdateRaftVoterResponse {
    UpdateRaftVoterResponse { error_code: why.code.code(), ..Default::default() }
}

async fn update(context: &Context, request: &UpdateRaftVoterRequest) -> Result<(), Refusal> {
    let quorum = &context.node.quorum;
    voters::check_cluster(context, request.cluster_id.as_deref())?;
    match request.current_leader_epoch.cmp(&quorum.epoch()) {
        Ordering::Less => return Err(ErrorCode::FencedLeaderEpoch.into()),
        Ordering::Greater => return Err(ErrorCode::UnknownLeaderEpoch.into()),
        Ordering::Equal if !quorum.is_active() => return Err(ErrorCode::NotLeaderOrFollower.into()),
        Ordering::Equal => {}
    }
    let id = voters::voter(request.voter_id, request.voter_directory_id)?;
    let place = voters::address(
        context,
        request.listeners.iter().map(|at| (&*at.name, &*at.host, at.port)),
    )?;
    let range = &request.kraft_version_feature;
    let level = quorum.image().feature(feature_names::KRAFT);
    if !(0..=level).contains(&range.min_supported_version) || range.max_supported_version < level {
        return Err(ErrorCode::InvalidRequest.into());
    }
    voters::change(context, VoterChange::Move(id, place.clone()), voters::TIMEOUT_MS).await?;
    let change = format_args!("set the address of voter {id} to {place}");
    context.audit_cluster_change(Operation::ClusterAction, change);
    Ok(())
}

fn current_leader(quorum: &Quorum) -> CurrentLeader {
    let leader = quorum.leader();
    let voters = quorum.voters();
    let place = leader.and_then(|id| voters.borrow().get(&id).cloned()).unwrap_or_default();
    CurrentLeader {
        leader_id: leader.map_or(-1, |id| id.get()),
        leader_epoch: quorum.epoch(),
        host: place.host,
        port: place.port.into(),
        ..Default::default()
    }
}
