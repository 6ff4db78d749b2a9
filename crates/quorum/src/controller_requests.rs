//! What nodes ask the active controller to decide, wherever that is.
//!
//! A request is a message of `control.proto`. The node that asks sends it again until a controller has
//! answered; where the controller runs on that very node, the message does not leave it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_metadata::decide::{self, Claim, DamagedReplica, IsrRequest, PartitionState};
use millrace_metadata::{ControllerRegistration, Decision, Image, Refusal};
use millrace_model::{
    BrokerEpoch, DamageKind, DirectoryId, ErrorCode, ImageVersion, LeaderEpoch, PartitionEpoch,
    PartitionId, limits,
};
use millrace_rpc::proto::control as wire;
use millrace_rpc::proto::control::control_client::ControlClient;
use millrace_rpc::tonic::{Code, Response, Status};
use millrace_rpc::{ChannelPurpose, PeerChannel, PeerIdentity};
use tokio::time::Instant;

use crate::control_wire::{self, decode_code, decode_partition, decode_uuid, encode_uuid};
use crate::controller::Priority;
use crate::describe::{self, QuorumDescription};
use crate::error::{ControllerRequestError, ForwardError};
use crate::options::Forwarded;
use crate::quorum_status::QuorumStatus;
use crate::wire::Malformed;
use crate::{Quorum, QuorumInner};

/// How long a node's own request to the controller may take, retries included.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Largest request of a client that fits a message to the controller, beside the client's identity.
const MAX_FORWARDED_BYTES: usize = limits::MAX_PEER_MESSAGE_BYTES - 1024 * 1024;

/// How long to wait before the next attempt.
const RETRY_INTERVAL: Duration = Duration::from_millis(15);

/// A request that may be done twice is also retried if the connection broke before the answer.
const IDEMPOTENT: &[Code] = &[Code::Aborted, Code::Unavailable];

pub(crate) type Client = ControlClient<PeerChannel>;

pub(crate) type Decide<T> = Box<dyn FnMut(&Image) -> Decision<Result<T, Refusal>> + Send>;

/// A message that the active controller answers by a decision.
pub(crate) trait ControllerRequest: Clone + Send + Sync + 'static {
    /// The message that answers the request.
    type Reply: Default + Send + 'static;

    /// Whether the request goes before those of clients.
    const PRIORITY: Priority = Priority::Urgent;

    /// The decision that the node `from` asks for.
    fn decision(self, from: PeerIdentity) -> Result<Decide<Self::Reply>, Status>;

    /// Sends the request to the controller on another node.
    fn send(
        self,
        client: &mut Client,
    ) -> impl Future<Output = Result<Response<Self::Reply>, Status>> + Send;

    /// The fields that every reply has: the version of the image that holds what was done, and why
    /// the whole request was refused.
    fn outcome(reply: &mut Self::Reply) -> (&mut u64, &mut Option<wire::Refused>);
}

/// The items of [`ControllerRequest`] that follow from the method in `control.proto`.
macro_rules! grpc_method {
    ($method:ident -> $reply:ident) => {
        type Reply = wire::$reply;

        async fn send(self, client: &mut Client) -> Result<Response<wire::$reply>, Status> {
            client.$method(self).await
        }

        fn outcome(reply: &mut wire::$reply) -> (&mut u64, &mut Option<wire::Refused>) {
            (&mut reply.version, &mut reply.refused)
        }
    };
}

impl ControllerRequest for wire::AlterPartitionsRequest {
    grpc_method!(alter_partitions -> AlterPartitionsReply);

    fn decision(self, from: PeerIdentity) -> Result<Decide<Self::Reply>, Status> {
        let request = control_wire::decode_isr_request(from.node, &self)?;
        Ok(Box::new(move |image| {
            decide::alter_partitions(image, &request).map(|granted| {
                let outcomes = granted?.iter().map(control_wire::encode_isr_outcome).collect();
                Ok(wire::AlterPartitionsReply { outcomes, ..Default::default() })
            })
        }))
    }
}

impl ControllerRequest for wire::AllocateProducerIdsRequest {
    grpc_method!(allocate_producer_ids -> AllocateProducerIdsReply);

    fn decision(self, from: PeerIdentity) -> Result<Decide<Self::Reply>, Status> {
        let epoch = BrokerEpoch(self.broker_epoch);
        Ok(Box::new(move |image| {
            decide::allocate_producer_ids(image, from.node, epoch).map(|block| {
                let Range { start: first, end } = block?;
                let count = end - first;
                Ok(wire::AllocateProducerIdsReply { first, count, ..Default::default() })
            })
        }))
    }
}

impl ControllerRequest for wire::AssignDirectoriesRequest {
    grpc_method!(assign_directories -> AssignDirectoriesReply);

    const PRIORITY: Priority = Priority::Ordinary;

    fn decision(self, from: PeerIdentity) -> Result<Decide<Self::Reply>, Status> {
        let epoch = BrokerEpoch(self.broker_epoch);
        let assignments = self.assignments.iter().map(|assignment| {
            let id = decode_partition(&assignment.topic, assignment.partition)?;
            Ok((id, DirectoryId(decode_uuid(&assignment.directory)?)))
        });
        let assignments: Vec<_> = assignments.collect::<Result<_, Malformed>>()?;
        Ok(Box::new(move |image| {
            decide::assign_directories(image, from.node, epoch, &assignments).map(|codes| {
                let codes = encode_codes(&codes?);
                Ok(wire::AssignDirectoriesReply { codes, ..Default::default() })
            })
        }))
    }
}

impl ControllerRequest for wire::ReplicasDamagedRequest {
    grpc_method!(replicas_damaged -> ReplicasDamagedReply);

    fn decision(self, from: PeerIdentity) -> Result<Decide<Self::Reply>, Status> {
        let epoch = BrokerEpoch(self.broker_epoch);
        let damaged = self.replicas.iter().map(|damaged| {
            let id = decode_partition(&damaged.topic, damaged.partition)?;
            let leader_epoch = LeaderEpoch(damaged.leader_epoch);
            let kind = match (damaged.is_unusable, damaged.is_unproven) {
                (true, _) => DamageKind::Unusable,
                (false, true) => DamageKind::Unproven,
                (false, false) => DamageKind::Records,
            };
            Ok(DamagedReplica { id, leader_epoch, kind })
        });
        let damaged: Vec<_> = damaged.collect::<Result<_, Malformed>>()?;
        Ok(Box::new(move |image| {
            decide::replicas_damaged(image, from.node, epoch, &damaged).map(|codes| {
                let codes = encode_codes(&codes?);
                Ok(wire::ReplicasDamagedReply { codes, ..Default::default() })
            })
        }))
    }
}

impl ControllerRequest for wire::ClaimLeadershipsRequest {
    grpc_method!(claim_leaderships -> ClaimLeadershipsReply);

    fn decision(self, from: PeerIdentity) -> Result<Decide<Self::Reply>, Status> {
        let epoch = BrokerEpoch(self.broker_epoch);
        let claims = self.claims.iter().map(|claim| {
            let id = decode_partition(&claim.topic, claim.partition)?;
            Ok((id, PartitionEpoch(claim.partition_epoch)))
        });
        let claims: Vec<_> = claims.collect::<Result<_, Malformed>>()?;
        Ok(Box::new(move |image| {
            decide::claim_leaderships(image, from.node, epoch, &claims).map(|codes| {
                let codes = encode_codes(&codes?);
                Ok(wire::ClaimLeadershipsReply { codes, ..Default::default() })
            })
        }))
    }
}

impl ControllerRequest for wire::ControllerRegistration {
    grpc_method!(register_controller -> RegisterControllerReply);

    fn decision(self, from: PeerIdentity) -> Result<Decide<Self::Reply>, Status> {
        let registration = control_wire::decode_controller(from.node, self)?;
        if registration.incarnation != from.incarnation {
            return Err(Status::invalid_argument("the registration is of another incarnation"));
        }
        Ok(Box::new(move |image| {
            let registered = decide::register_controller(image, &registration);
            registered.map(|reply| reply.map(|()| wire::RegisterControllerReply::default()))
        }))
    }
}

fn encode_codes(codes: &[ErrorCode]) -> Vec<i32> {
    codes.iter().map(|code| (*code as i16).into()).collect()
}

fn unavailable<T>(why: impl ToString) -> Result<T, ControllerRequestError> {
    Err(ControllerRequestError::Unavailable(why.to_string()))
}

fn no_controller() -> Status {
    Status::aborted("no controller is active")
}

impl QuorumInner {
    /// A client of the active controller on another node.
    pub(crate) async fn controller_client(&self) -> Result<Client, Status> {
        let leader = self.member.other_leader().ok_or_else(no_controller)?;
        let channel = self.member.peers.channels.channel(leader, ChannelPurpose::Control);
        channel.connect().await.map_err(|_| no_controller())?;
        let limit = limits::MAX_PEER_MESSAGE_BYTES;
        Ok(Client::new(channel).max_decoding_message_size(limit).max_encoding_message_size(limit))
    }

    /// Repeats `attempt` while it fails with one of the codes `retried`. Returns `Aborted` at `deadline`.
    async fn retry<T, F: Future<Output = Result<T, Status>>>(
        &self,
        deadline: Instant,
        retried: &[Code],
        attempt: impl Fn() -> F,
    ) -> Result<T, Status> {
        let mut status = self.member.status.clone();
        let asking = async {
            loop {
                match attempt().await {
                    Err(error) if retried.contains(&error.code()) => status.mark_unchanged(),
                    ended => return ended,
                }
                // Once openraft has stopped here, no controller will be found any more.
                if let Ok(Err(_)) = tokio::time::timeout(RETRY_INTERVAL, status.changed()).await {
                    return Err(no_controller());
                }
            }
        };
        tokio::time::timeout_at(deadline, asking).await.map_err(|_| no_controller())?
    }

    /// Whether this node's image reaches `version` before `deadline`.
    async fn reaches(&self, version: u64, deadline: Instant) -> bool {
        let mut images = self.images();
        let reaching = images.wait_for(|image| image.version() >= ImageVersion(version));
        matches!(tokio::time::timeout_at(deadline, reaching).await, Ok(Ok(_)))
    }

    /// Answers a client's request on the active controller.
    pub(crate) async fn answer_forwarded(
        &self,
        request: Forwarded,
    ) -> Result<wire::ForwardReply, Status> {
        let handler = self.member.options.forward.clone();
        let answering = async move { handler.handle(request).await };
        let answer = self.member.host.metadata.run(answering).await;
        let (body, version) = answer.map_err(|error| control_wire::forward_error_status(&error))?;
        Ok(wire::ForwardReply { body, version: version.get() })
    }

    /// Decides what a node asked for, if this node is the active controller.
    pub(crate) async fn answer<R: ControllerRequest>(
        &self,
        request: R,
        from: PeerIdentity,
    ) -> Result<R::Reply, Status> {
        let mut decide = request.decision(from)?;
        let deadline = self.member.host.clock.now() + REQUEST_TIMEOUT;
        let (answer, at) =
            self.decide(R::PRIORITY, deadline, move |image, _, _| decide(image)).await?;
        let mut reply = R::Reply::default();
        let refused = answer.map(|answer| reply = answer).err();
        let (version, refusal) = R::outcome(&mut reply);
        *version = at.get();
        *refusal = refused.as_ref().map(control_wire::encode_refusal);
        Ok(reply)
    }

    /// Has the active controller answer a request, wherever it is.
    pub(crate) async fn ask<R: ControllerRequest>(
        &self,
        request: R,
    ) -> Result<R::Reply, ControllerRequestError> {
        let attempt = || async {
            if self.is_active() {
                return self.answer(request.clone(), self.identity()).await;
            }
            let sending = async {
                Ok(request.clone().send(&mut self.controller_client().await?).await?.into_inner())
            };
            // A controller that hangs never responds, so its successor is asked as soon as there is one.
            let mut status = self.member.status.clone();
            let asked = status.borrow().leader;
            let replaced = async move {
                let has_successor =
                    |now: &QuorumStatus| now.leader.is_some() && now.leader != asked;
                status.wait_for(has_successor).await.map(drop)
            };
            tokio::select! {
                biased;
                reply = sending => reply,
                Ok(()) = replaced => Err(no_controller()),
            }
        };
        let deadline = self.member.host.clock.now() + REQUEST_TIMEOUT;
        let mut reply = self
            .retry(deadline, IDEMPOTENT, attempt)
            .await
            .or_else(|error| unavailable(error.message()))?;
        match R::outcome(&mut reply).1.take().map(control_wire::decode_refusal) {
            Some(refusal) => Err(ControllerRequestError::Refused(refusal)),
            None => Ok(reply),
        }
    }

    /// Registers this controller; returns once this node's image holds the registration.
    pub(crate) async fn register_controller(
        &self,
        registration: &ControllerRegistration,
    ) -> Result<(), ControllerRequestError> {
        let reply = self.ask(control_wire::encode_controller(registration)).await?;
        let deadline = self.member.host.clock.now() + REQUEST_TIMEOUT;
        let reached = self.reaches(reply.version, deadline).await;
        if reached { Ok(()) } else { unavailable("this node lags behind") }
    }
}

impl Quorum {
    /// Has the active controller answer a client's request, wherever it is, and returns once this
    /// node's image holds what was done.
    ///
    /// # Errors
    /// [`ForwardError::NoController`] if no controller answered before the deadline.
    pub async fn forward(&self, request: Forwarded) -> Result<Bytes, ForwardError> {
        if request.body.len() > MAX_FORWARDED_BYTES {
            return Err(ForwardError::TooLarge(request.body.len()));
        }
        let deadline = self.0.member.host.clock.now() + Duration::from_millis(request.deadline_ms);
        let attempt = || async {
            if self.is_active() {
                return self.0.answer_forwarded(request.clone()).await;
            }
            let mut client = self.0.controller_client().await?;
            Ok(client.forward(control_wire::encode_forwarded(&request)).await?.into_inner())
        };
        let reply = self.0.retry(deadline, &[Code::Aborted], attempt).await;
        let reply = reply.map_err(|error| match error.code() {
            Code::Aborted => ForwardError::NoController,
            Code::Unimplemented => ForwardError::Unsupported(error.message().to_owned()),
            _ => ForwardError::Unconfirmed(error.to_string()),
        })?;
        if !self.0.reaches(reply.version, deadline).await {
            return Err(ForwardError::Unconfirmed("this node lags behind".to_owned()));
        }
        Ok(reply.body)
    }

    /// The state of the quorum, as its leader sees it.
    ///
    /// # Errors
    /// If no leader answers.
    pub async fn describe(&self) -> Result<QuorumDescription, ControllerRequestError> {
        let attempt = || async {
            if let Some(reply) = describe::local(&self.0) {
                return Ok(reply);
            }
            let mut client = self.0.controller_client().await?;
            Ok(client.describe(wire::DescribeRequest {}).await?.into_inner())
        };
        let deadline = self.0.member.host.clock.now() + REQUEST_TIMEOUT;
        let reply = self.0.retry(deadline, IDEMPOTENT, attempt).await;
        describe::decode(reply.or_else(|error| unavailable(error.message()))?).or_else(unavailable)
    }

    /// This broker's image, once it holds all that the active controller had applied at the call.
    ///
    /// # Errors
    /// If no controller answers, or this node lags behind.
    pub async fn newest_image(&self) -> Result<Arc<Image>, ControllerRequestError> {
        // The reply to every request names the controller's image. This one changes nothing, and every release knows it.
        let request = wire::AssignDirectoriesRequest {
            broker_epoch: self.own_epoch()?,
            assignments: Vec::new(),
        };
        let reply = self.0.ask(request).await?;
        let deadline = self.0.member.host.clock.now() + REQUEST_TIMEOUT;
        let reached = self.0.reaches(reply.version, deadline).await;
        if reached { Ok(self.image()) } else { unavailable("this node lags behind") }
    }

    /// Asks the controller for changes of ISRs; the answers are in the order of the request.
    ///
    /// # Errors
    /// [`ControllerRequestError::Unavailable`] where it is not known whether anything was done.
    pub async fn alter_partitions(
        &self,
        request: IsrRequest,
    ) -> Result<Vec<Result<PartitionState, ErrorCode>>, ControllerRequestError> {
        let reply = self.0.ask(control_wire::encode_isr_request(&request)).await?;
        Ok(reply.outcomes.into_iter().map(control_wire::decode_isr_outcome).collect())
    }

    /// Tells the controller in which directories this broker put its replicas.
    ///
    /// # Errors
    /// As [`Quorum::alter_partitions`].
    pub async fn assign_directories(
        &self,
        assignments: Vec<(PartitionId, DirectoryId)>,
    ) -> Result<Vec<ErrorCode>, ControllerRequestError> {
        let assignments = assignments
            .iter()
            .map(|(id, directory)| control_wire::encode_assignment(*id, *directory));
        let request = wire::AssignDirectoriesRequest {
            broker_epoch: self.own_epoch()?,
            assignments: assignments.collect(),
        };
        Ok(self.0.ask(request).await?.codes.into_iter().map(decode_code).collect())
    }

    /// Tells the controller which replicas of this broker are damaged, each in the leadership that
    /// this broker knows; see [`millrace_metadata::decide::replicas_damaged`] for the answers.
    ///
    /// # Errors
    /// As [`Quorum::alter_partitions`].
    pub async fn replicas_damaged(
        &self,
        damaged: Vec<DamagedReplica>,
    ) -> Result<Vec<ErrorCode>, ControllerRequestError> {
        let replicas = damaged.iter().map(|replica| wire::DamagedReplica {
            topic: encode_uuid(replica.id.topic.0),
            partition: replica.id.index,
            leader_epoch: replica.leader_epoch.get(),
            is_unusable: replica.kind == DamageKind::Unusable,
            is_unproven: replica.kind == DamageKind::Unproven,
        });
        let request = wire::ReplicasDamagedRequest {
            broker_epoch: self.own_epoch()?,
            replicas: replicas.collect(),
        };
        Ok(self.0.ask(request).await?.codes.into_iter().map(decode_code).collect())
    }

    /// Claims leaderships for this broker; see [`millrace_metadata::decide::claim_leaderships`] for the
    /// answers.
    ///
    /// # Errors
    /// As [`Quorum::alter_partitions`].
    pub async fn claim_leaderships(
        &self,
        claims: Vec<Claim>,
    ) -> Result<Vec<ErrorCode>, ControllerRequestError> {
        let claims = claims.iter().map(|(id, partition_epoch)| wire::LeadershipClaim {
            topic: encode_uuid(id.topic.0),
            partition: id.index,
            partition_epoch: partition_epoch.get(),
        });
        let request = wire::ClaimLeadershipsRequest {
            broker_epoch: self.own_epoch()?,
            claims: claims.collect(),
        };
        Ok(self.0.ask(request).await?.codes.into_iter().map(decode_code).collect())
    }

    /// A block of producer ids for this broker, which must have a session.
    ///
    /// # Errors
    /// As [`Quorum::alter_partitions`].
    pub async fn allocate_producer_ids(&self) -> Result<Range<i64>, ControllerRequestError> {
        let request = wire::AllocateProducerIdsRequest { broker_epoch: self.own_epoch()? };
        let reply = self.0.ask(request).await?;
        Ok(reply.first..reply.first + reply.count)
    }

    fn own_epoch(&self) -> Result<i64, ControllerRequestError> {
        let epoch = self.0.own_epoch.lock().map(BrokerEpoch::get);
        epoch.map_or_else(|| unavailable("this broker is not registered"), Ok)
    }
}
