//! What the three APIs that change voters have in common (KIP-853).

use std::sync::atomic::Ordering;

use millrace_metadata::Refusal;
use millrace_model::{BrokerId, DirectoryId, ErrorCode, NodeAddress, Uuid};
use millrace_quorum::{RaftId, VoterChange};

use crate::api::{Context, timeout_from_ms};

/// The time limit of a request without its own. It is below that of forwarding.
pub(crate) const TIMEOUT_MS: i32 = 20_000;

/// Refuses a request for another cluster. A request need not name the cluster.
pub(crate) fn check_cluster(context: &Context, given: Option<&str>) -> Result<(), Refusal> {
    match given.zip(context.node.image().cluster_id()) {
        Some((given, own)) if given != own => Err(Refusal::new(
            ErrorCode::InconsistentClusterId,
            format!("The given id \"{given}\" doesn't match the cluster id \"{own}\""),
        )),
        _ => Ok(()),
    }
}

pub(crate) fn voter(id: i32, directory: Uuid) -> Result<RaftId, Refusal> {
    if id < 0 || directory.is_zero() {
        let why = "The request needs the voter's node id and the id of its metadata directory.";
        return Err(Refusal::new(ErrorCode::InvalidRequest, why));
    }
    Ok(RaftId { node: BrokerId(id), directory: DirectoryId(directory) })
}

/// Of a voter's listeners (name, host, port), the one that controllers call.
pub(crate) fn address<'a>(
    context: &Context,
    mut listeners: impl Iterator<Item = (&'a str, &'a str, u16)>,
) -> Result<NodeAddress, Refusal> {
    let config = context.node.config();
    let wanted = config.controller_listener();
    let found = listeners.find(|(name, ..)| name.eq_ignore_ascii_case(wanted));
    found.map(|(_, host, port)| NodeAddress { host: host.to_owned(), port }).ok_or_else(|| {
        let why = format!("The request needs the voter's endpoint for the listener {wanted}.");
        Refusal::new(ErrorCode::InvalidRequest, why)
    })
}

/// Changes the voters. If another node is the active controller, a forwarded request goes there.
pub(crate) async fn change(
    context: &Context,
    change: VoterChange,
    timeout_ms: i32,
) -> Result<(), Refusal> {
    let deadline = context.node.host.clock.now() + timeout_from_ms(timeout_ms);
    match context.node.quorum.change_voters(change, deadline).await {
        Err(why) if why.code == ErrorCode::NotController => {
            if let Some(moved) = &context.moved {
                moved.store(true, Ordering::Relaxed);
            }
            Err(ErrorCode::NotLeaderOrFollower.into())
        }
        outcome => outcome,
    }
}
