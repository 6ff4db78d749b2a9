//! A broker's session, on the controller's side: registration, then heartbeats.

use std::time::Duration;

use futures::stream::{BoxStream, StreamExt, poll_fn};
use millrace_metadata::decide::Heartbeat;
use millrace_metadata::{DegradedDirectories, DirectoryMarks, Refusal};
use millrace_model::liveness::{PeerState, session_timeout};
use millrace_model::{BrokerEpoch, ImageVersion};
use millrace_rpc::PeerIdentity;
use millrace_rpc::proto::control::session_down::Message as Down;
use millrace_rpc::proto::control::session_up::Message as Up;
use millrace_rpc::proto::control::{Registered, SessionDown, SessionUp};
use millrace_rpc::tonic::Status;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::control_wire::{self, decode_directories};
use crate::controller::{ControllerEvent, ControllerHandle, SessionRequest};
use crate::health_wire::{decode_measurements, encode_state};
use crate::hello::{self, Hello};
use crate::liveness::{longest_heartbeat_gap, may_have_timed_out};
use crate::member::Member;
use crate::wire::encode_millis;
use crate::{QuorumInner, clocks};

/// Messages that may wait in each direction of a stream.
pub(crate) const STREAM_DEPTH: usize = 16;

pub(crate) type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// Serves a broker's stream until it ends or this node is no longer the controller; returns the replies.
pub(crate) fn serve(
    inner: &QuorumInner,
    broker: PeerIdentity,
    requests: Messages<SessionUp>,
) -> Result<Messages<SessionDown>, Status> {
    let member = inner.member.clone();
    let controller = inner.controller.clone().ok_or_else(|| member.not_controller())?;
    let (replies, mut down) = mpsc::channel(STREAM_DEPTH);
    let mut stream = SessionStream { member, controller, broker, requests, replies };
    inner.member.host.control.spawn(async move {
        if let Err(status) = stream.run().await {
            tracing::debug!(broker = %broker.node, %status, "a broker's session stream ended");
            // The broker may be gone already.
            let _ = stream.replies.send(Err(status)).await;
        }
    });
    Ok(poll_fn(move |cx| down.poll_recv(cx)).boxed())
}

struct SessionStream {
    member: Member,
    controller: ControllerHandle,
    broker: PeerIdentity,
    requests: Messages<SessionUp>,
    replies: mpsc::Sender<Result<SessionDown, Status>>,
}

impl SessionStream {
    async fn run(&mut self) -> Result<(), Status> {
        let first = self.requests.next().await.transpose()?;
        let Some(Up::Registration(registration)) = first.and_then(|first| first.message) else {
            return Err(Status::invalid_argument("a session begins with a registration"));
        };
        let id = self.broker.node;
        let cluster_id = &self.member.peers.channels.identity().cluster_id;
        let registration = control_wire::decode_registration(id, cluster_id, registration)?;
        if registration.incarnation != self.broker.incarnation {
            return Err(Status::invalid_argument("the registration is of another incarnation"));
        }
        let (sender, answer) = oneshot::channel();
        let request = SessionRequest::Register(Box::new(registration), sender);
        let (epoch, version) =
            self.controller.ask(ControllerEvent::Session(request), answer).await?;
        let epoch = match epoch {
            Ok(epoch) => epoch,
            Err(refusal) => return self.refuse(&refusal).await,
        };
        tracing::info!(broker = %id, %epoch, "a broker registered");
        let registered = Registered { epoch: epoch.get(), version: version.get() };
        self.reply(Down::Registered(registered)).await;
        let mut active = self.controller.active.clone();
        let term = *active.borrow_and_update();
        self.controller.send(ControllerEvent::StreamOpened { id, epoch, term }).await;
        let ended = tokio::select! {
            biased;
            _ = async { active.wait_for(|now| *now != term).await.map(drop) } => {
                Err(Status::aborted("the controller has changed"))
            }
            ended = self.answer_heartbeats(epoch) => ended,
        };
        self.controller.send(ControllerEvent::StreamClosed { id, epoch, term }).await;
        ended
    }

    async fn answer_heartbeats(&mut self, epoch: BrokerEpoch) -> Result<(), Status> {
        let mut interval = Duration::ZERO;
        let mut heard_at = self.member.host.clock.now();
        while let Some(request) = self.next_request(interval, heard_at).await.transpose()? {
            heard_at = self.member.host.clock.now();
            let Some(Up::Heartbeat(beat)) = request.message else {
                return Err(Status::invalid_argument("a session registers once"));
            };
            self.member.peers.clocks.note_heartbeat(self.broker.node, beat.wall_clock_ms);
            let beat = Heartbeat {
                id: self.broker.node,
                epoch,
                image_version: ImageVersion(beat.version),
                interval: Duration::from_millis(beat.interval_ms.into()),
                wants_fence: beat.wants_fence,
                wants_shutdown: beat.wants_shutdown,
                offline_directories: decode_directories(&beat.offline_directories)?,
                degraded: DegradedDirectories {
                    low_space: decode_directories(&beat.short_directories)?,
                    slow_sync: decode_directories(&beat.slow_directories)?,
                },
                marks: DirectoryMarks {
                    above_limit: decode_directories(&beat.directories_above_limit)?,
                    cordoned: decode_directories(&beat.cordoned_directories)?,
                },
                measurements: beat.measurements.as_ref().map(decode_measurements).transpose()?,
                is_unprepared: beat.is_unprepared,
            };
            interval = beat.interval;
            let (sender, answer) = oneshot::channel();
            let event = ControllerEvent::Session(SessionRequest::Heartbeat(Box::new(beat), sender));
            let (reply, version) = self.controller.ask(event, answer).await?;
            let Member { peers, images, .. } = &self.member;
            let second_clock =
                clocks::encode(peers.clocks.second_time(self.broker.node, &images.borrow()));
            match reply.map(|reply| encode_state(reply, version, second_clock)) {
                Ok(state) => self.reply(Down::State(state)).await,
                Err(refusal) => return self.refuse(&refusal).await,
            }
        }
        Ok(())
    }

    /// The next message of a broker whose heartbeats have this `interval`. The end of a stream shortens the
    /// session. If either side may have closed it only for silence, the end is reported later.
    async fn next_request(
        &mut self,
        interval: Duration,
        silent_since: Instant,
    ) -> Option<Result<SessionUp, Status>> {
        let request = self.requests.next().await;
        // The broker counts its silence from the reply before its last heartbeat.
        let silence = self.member.host.clock.now() - silent_since + longest_heartbeat_gap(interval);
        if !matches!(request, Some(Ok(_))) && may_have_timed_out(silence) {
            let end = silent_since + session_timeout(self.member.options.session_timeout, interval);
            let _ = tokio::time::timeout_at(end, process_ends(&self.member, self.broker)).await;
        }
        request
    }

    /// Sends the last reply of the stream.
    async fn refuse(&mut self, refusal: &Refusal) -> Result<(), Status> {
        self.reply(Down::Refused(control_wire::encode_refusal(refusal))).await;
        Ok(())
    }

    async fn reply(&mut self, message: Down) {
        let answered_at = self.member.majority().confirmed_at;
        let age = self.member.host.clock.now().saturating_duration_since(answered_at);
        let reply = SessionDown { message: Some(message), majority_age_ms: encode_millis(age) };
        // If the broker is gone, its requests end too.
        let _ = self.replies.send(Ok(reply)).await;
    }
}

/// Waits until the broker's process is known to have ended.
async fn process_ends(member: &Member, broker: PeerIdentity) {
    let limit = member.options.times.reconnect_grace();
    let is_same = |hello: &Hello| hello.incarnation == broker.incarnation;
    while hello::probe(&member.peers, broker.node, limit, is_same).await != PeerState::Dead {
        tokio::time::sleep(limit).await;
    }
}
