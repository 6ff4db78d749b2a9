//! What a controller asks for itself from `kraft.version` 1 on: to become a voter
//! (`controller.quorum.auto.join.enable`), and to be called at the address that it advertises.

use std::sync::Weak;
use std::time::Duration;

use millrace_host::log_limited;
use millrace_model::ErrorCode;
use millrace_rpc::proto::control::{UpdateVoterReply, UpdateVoterRequest};
use millrace_rpc::tonic::Status;

use crate::member::Member;
use crate::types::RaftId;
use crate::voters::VoterChange;
use crate::{Quorum, QuorumInner, control_wire, wire};

/// How long one request may take.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// The time between two requests, unless the leader or the membership changes.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until openraft stops. A controller joins once in a run, so that an operator can remove it.
pub(crate) async fn run(inner: Weak<QuorumInner>, mut member: Member) {
    let mut wants_to_join = member.options.auto_join;
    while let Some(status) = member.running_status() {
        // Until the image has this run's registration, the membership may be an old one.
        let is_ready = member.is_dynamic() && is_registered(&member);
        wants_to_join &= !(is_ready && status.is_voter());
        let recorded = status.membership.get_node(&status.me);
        let has_moved = status.is_voter() && recorded != Some(&member.options.place);
        let asks = is_ready && (wants_to_join || has_moved);
        if asks {
            let Some(quorum) = inner.upgrade().map(Quorum) else { return };
            match tokio::time::timeout(REQUEST_LIMIT, ask(&quorum, wants_to_join)).await {
                Ok(Ok(UpdateVoterReply { refused: None })) => wants_to_join = false,
                Ok(Ok(UpdateVoterReply { refused: Some(refused) })) => {
                    let why = refused.message.unwrap_or_default();
                    log_limited!(warn, why, "cannot record this controller as a voter: {why}");
                }
                failed => tracing::debug!(?failed, "cannot record this controller as a voter yet"),
            }
        }
        tokio::select! {
            biased;
            changed = member.status.changed() => if changed.is_err() { return },
            Ok(()) = member.images.changed(), if !is_ready => {}
            () = tokio::time::sleep(PAUSE), if asks => {}
        }
    }
}

fn is_registered(member: &Member) -> bool {
    let me = member.peers.channels.identity();
    let image = member.images.borrow();
    image.controller(me.node).is_some_and(|known| known.incarnation == me.incarnation)
}

async fn ask(quorum: &Quorum, join: bool) -> Result<UpdateVoterReply, Status> {
    let request = UpdateVoterRequest { place: Some(wire::encode_place(quorum.address())), join };
    if quorum.is_active() {
        return answer(quorum, quorum.0.member.peers.me, &request).await;
    }
    Ok(quorum.0.controller_client().await?.update_voter(request).await?.into_inner())
}

/// Answers the controller `from`, on the active controller.
pub(crate) async fn answer(
    quorum: &Quorum,
    from: RaftId,
    request: &UpdateVoterRequest,
) -> Result<UpdateVoterReply, Status> {
    let member = &quorum.0.member;
    let place = wire::decode_place(request.place.as_ref())?;
    let change = if request.join { VoterChange::Add } else { VoterChange::Move };
    let deadline = member.host.clock.now() + REQUEST_LIMIT;
    match quorum.change_voters(change(from, place), deadline).await.err() {
        Some(why) if why.code == ErrorCode::NotController => Err(member.not_controller().into()),
        why => Ok(UpdateVoterReply { refused: why.as_ref().map(control_wire::encode_refusal) }),
    }
}
