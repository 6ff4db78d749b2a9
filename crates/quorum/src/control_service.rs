//! What other nodes ask of this one, apart from Raft itself.

use std::sync::Arc;

use futures::StreamExt;
use millrace_rpc::PeerIdentity;
use millrace_rpc::proto::control as wire;
use millrace_rpc::proto::control::control_server::Control;
use millrace_rpc::proto::raft;
use millrace_rpc::tonic::{Request, Response, Status, Streaming, async_trait};

use crate::controller_requests::ControllerRequest;
use crate::membership::MembershipChange;
use crate::session_server::{self, Messages};
use crate::types::RaftId;
use crate::wire::{Malformed, decode_id, decode_place, encode_id, encode_place};
use crate::{Quorum, QuorumInner, control_wire, describe, own_voter};

type Reply<T> = Result<Response<T>, Status>;

pub(crate) struct ControlService(pub(crate) Arc<QuorumInner>);

impl ControlService {
    async fn answer<R: ControllerRequest>(&self, request: Request<R>) -> Reply<R::Reply> {
        let from = PeerIdentity::of(&request)?;
        self.0.answer(request.into_inner(), from).await.map(Response::new)
    }

    fn check_active(&self) -> Result<(), Status> {
        if self.0.is_active() { Ok(()) } else { Err(self.0.member.not_controller().into()) }
    }
}

fn caller<T>(request: &Request<T>) -> Result<RaftId, Status> {
    PeerIdentity::of(request).map(|peer| RaftId { node: peer.node, directory: peer.directory })
}

#[async_trait]
impl Control for ControlService {
    async fn hello(&self, request: Request<wire::HelloRequest>) -> Reply<wire::HelloReply> {
        let inner = &self.0;
        let status = inner.member.status.borrow().clone();
        let peers = &inner.member.peers;
        let from = caller(&request)?;
        let announced = decode_place(request.get_ref().place.as_ref()).ok();
        let searches = announced.is_some();
        if let Some(place) = announced
            && status.membership.voter_ids().any(|voter| voter == from)
            && peers.address(from.node).as_ref() != Some(&place)
        {
            peers.announced.send_modify(|announced| _ = announced.insert(from, place));
        }
        if let Some(applied) = &request.get_ref().applied
            && status.membership.get_node(&from).is_some()
        {
            inner.member.standing.note_applied_elsewhere(crate::wire::decode_log_id(applied));
        }
        let members = status.membership.nodes().filter(|_| searches);
        let is_live = status.leads().is_some() || peers.liveness.live_leader() == status.leader;
        let with_place = |id: RaftId| {
            let place = status.membership.get_node(&id)?;
            Some(raft::Member { id: Some(encode_id(&id)), node: Some(encode_place(place)) })
        };
        let leader = status.leader.filter(|_| is_live).and_then(with_place);
        let voters = status.membership.voter_ids().filter(|_| searches).filter_map(with_place);
        // A node that has set its metadata aside must not help to form a new quorum.
        let is_behind = inner.member.standing.has_lost_metadata();
        Ok(Response::new(wire::HelloReply {
            id: Some(encode_id(&peers.me)),
            empty: inner.log.is_empty() && !is_behind,
            pristine: inner.log.is_pristine() && !is_behind,
            leader,
            term: status.term,
            incarnation: control_wire::encode_uuid(inner.identity().incarnation.0),
            can_become_voter: inner.member.options.is_controller,
            place: searches.then(|| encode_place(&inner.member.options.place)),
            members: members.map(|(id, _)| encode_id(id)).collect(),
            voters: voters.collect(),
            is_behind,
            is_unformed: inner.log.is_unformed() && !is_behind,
            voter_count: peers.voter_count.get().encode(),
        }))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Reply<wire::JoinReply> {
        let from = caller(&request)?;
        let request = request.into_inner();
        let id = request.id.as_ref().ok_or(Malformed("join"))?;
        let id = decode_id(id)?;
        let place = decode_place(request.place.as_ref())?;
        if id != from {
            return Err(Status::invalid_argument("a node joins for itself only"));
        }
        let change = MembershipChange::begin(&self.0).await?;
        if let Some((other, at)) = change.find_duplicate(id).await {
            return Err(Status::already_exists(format!(
                "node.id {} is in use by the node at {at} with the metadata directory {}; this node \
                 at {place} has the directory {}. Give one of them another node.id",
                id.node, other.directory, id.directory
            )));
        }
        change.admit(id, place, request.voter).await.map_err(Status::unavailable)?;
        Ok(Response::new(wire::JoinReply {}))
    }

    async fn update_voter(
        &self,
        request: Request<wire::UpdateVoterRequest>,
    ) -> Reply<wire::UpdateVoterReply> {
        let quorum = Quorum(self.0.clone());
        let from = caller(&request)?;
        own_voter::answer(&quorum, from, request.get_ref()).await.map(Response::new)
    }

    type SessionStream = Messages<wire::SessionDown>;

    async fn session(
        &self,
        request: Request<Streaming<wire::SessionUp>>,
    ) -> Reply<Self::SessionStream> {
        let peer = PeerIdentity::of(&request)?;
        self.check_active()?;
        session_server::serve(&self.0, peer, request.into_inner().boxed()).map(Response::new)
    }

    async fn forward(&self, request: Request<wire::ForwardRequest>) -> Reply<wire::ForwardReply> {
        let request = control_wire::decode_forwarded(request.into_inner())?;
        self.check_active()?;
        self.0.answer_forwarded(request).await.map(Response::new)
    }

    async fn alter_partitions(
        &self,
        request: Request<wire::AlterPartitionsRequest>,
    ) -> Reply<wire::AlterPartitionsReply> {
        self.answer(request).await
    }

    async fn allocate_producer_ids(
        &self,
        request: Request<wire::AllocateProducerIdsRequest>,
    ) -> Reply<wire::AllocateProducerIdsReply> {
        self.answer(request).await
    }

    async fn assign_directories(
        &self,
        request: Request<wire::AssignDirectoriesRequest>,
    ) -> Reply<wire::AssignDirectoriesReply> {
        self.answer(request).await
    }

    async fn replicas_damaged(
        &self,
        request: Request<wire::ReplicasDamagedRequest>,
    ) -> Reply<wire::ReplicasDamagedReply> {
        self.answer(request).await
    }

    async fn claim_leaderships(
        &self,
        request: Request<wire::ClaimLeadershipsRequest>,
    ) -> Reply<wire::ClaimLeadershipsReply> {
        self.answer(request).await
    }

    async fn change_tier(
        &self,
        request: Request<wire::ChangeTierRequest>,
    ) -> Reply<wire::ChangeTierReply> {
        self.answer(request).await
    }

    async fn report_erasure(
        &self,
        request: Request<wire::ReportErasureRequest>,
    ) -> Reply<wire::ReportErasureReply> {
        self.answer(request).await
    }

    async fn register_controller(
        &self,
        request: Request<wire::ControllerRegistration>,
    ) -> Reply<wire::RegisterControllerReply> {
        self.answer(request).await
    }

    async fn describe(&self, _: Request<wire::DescribeRequest>) -> Reply<wire::DescribeReply> {
        let described = describe::local(&self.0).ok_or_else(|| self.0.member.not_controller())?;
        Ok(Response::new(described))
    }
}
