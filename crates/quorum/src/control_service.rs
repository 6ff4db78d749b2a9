//! What other nodes ask of this one, apart from Raft itself.

use std::sync::Arc;

use futures::StreamExt;
use millrace_rpc::PeerIdentity;
use millrace_rpc::proto::control as wire;
use millrace_rpc::proto::control::control_server::Control;
use millrace_rpc::proto::raft;
use millrace_rpc::tonic::{Request, Response, Status, Streaming, async_trait};

use crate::controller_requests::ControllerRequest;
use crate::session_server::{self, Messages};
use crate::wire::{Malformed, decode_id, decode_place, encode_id, encode_place};
use crate::{QuorumInner, control_wire, describe, formation};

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

#[async_trait]
impl Control for ControlService {
    async fn hello(&self, _: Request<wire::HelloRequest>) -> Reply<wire::HelloReply> {
        let inner = &self.0;
        let status = inner.member.status.borrow().clone();
        let is_live =
            status.leads().is_some() || inner.member.peers.liveness.live_leader() == status.leader;
        let leader = status.leader.filter(|_| is_live).and_then(|id| {
            let place = status.membership.get_node(&id)?;
            Some(raft::Member { id: Some(encode_id(&id)), node: Some(encode_place(place)) })
        });
        Ok(Response::new(wire::HelloReply {
            id: Some(encode_id(&inner.member.peers.me)),
            empty: inner.log.is_empty(),
            pristine: inner.log.is_pristine(),
            leader,
            term: status.term,
            incarnation: control_wire::encode_uuid(inner.identity().incarnation.0),
        }))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Reply<wire::JoinReply> {
        let peer = PeerIdentity::of(&request)?;
        let request = request.into_inner();
        let id = request.id.as_ref().ok_or(Malformed("join"))?;
        let id = decode_id(id)?;
        let place = decode_place(request.place.as_ref())?;
        if (id.node, id.directory) != (peer.node, peer.directory) {
            return Err(Status::invalid_argument("a node joins for itself only"));
        }
        let inner = &self.0;
        // One change of the membership at a time.
        let lock = inner.membership_change.clone().lock_owned().await;
        // Until the leader is active, its membership may be one that is being changed.
        self.check_active()?;
        inner
            .member
            .status
            .borrow()
            .leads()
            .ok_or_else(|| Status::aborted("the leader has changed"))?;
        if let Some((other, at)) = formation::find_duplicate(&inner.member, id).await {
            return Err(Status::already_exists(format!(
                "node.id {} is in use by the node at {at} with the metadata directory {}; this node \
                 at {place} has the directory {}. Give one of them another node.id",
                id.node, other.directory, id.directory
            )));
        }
        inner.member.peers.learn_address(id.node, &place);
        let admitting = formation::admit(inner.member.clone(), lock, id, place, request.voter);
        admitting.await.map_err(Status::unavailable)?;
        Ok(Response::new(wire::JoinReply {}))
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
