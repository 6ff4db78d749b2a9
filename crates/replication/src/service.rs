//! The gRPC service that other brokers call.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::log_limited;
use millrace_model::{BrokerEpoch, BrokerId, LeaderEpoch, limits};
use millrace_rpc::proto::replication as proto;
use millrace_rpc::proto::replication::replication_server::SERVICE_NAME;
use millrace_rpc::tonic::Status;
use millrace_rpc::{IncomingCall, IncomingMessages, OutgoingMessages, Routes, StreamingService};

use crate::core::message::{MessageToFollower, Refusal, RefusalReason, StreamId};
use crate::follower_stream::FollowerStream;
use crate::replica::{Actions, succession};
use crate::shards::MAX_LANES;
use crate::shared::ReplicationContext;
use crate::shared::dormancy::rows;
use crate::{probes, remote_high_watermarks, wire};

/// How long a follower may take to send its first message on a call.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The services to serve.
pub(crate) fn routes(shared: &Arc<ReplicationContext>) -> Routes {
    millrace_rpc::streaming_routes(Service(shared.clone()))
}

#[derive(Clone)]
struct Service(Arc<ReplicationContext>);

/// Reads the first message of a call, which identifies the stream.
async fn read_hello(call: &mut IncomingCall) -> Result<proto::Hello, Status> {
    let first = call.messages.next::<proto::FollowerMessage>();
    let first = tokio::time::timeout(HELLO_TIMEOUT, first).await;
    let first = first.map_err(|_| Status::deadline_exceeded("no hello in time"))??;
    let hello = first.and_then(|message| message.hello);
    hello.ok_or_else(|| Status::invalid_argument("the call began without hello"))
}

/// Limits the time that a call with a single request may take to send it.
async fn in_time(
    answer: impl Future<Output = Result<OutgoingMessages, Status>>,
) -> Result<OutgoingMessages, Status> {
    let answer = tokio::time::timeout(HELLO_TIMEOUT, answer).await;
    answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no question in time")))
}

impl StreamingService for Service {
    const SERVICE: &'static str = SERVICE_NAME;
    const MAX_MESSAGE_BYTES: usize = limits::MAX_PEER_MESSAGE_BYTES;
    /// Tells a follower of 0.5.0 that this leader takes `Lane` calls, and asks for the `CatchUp` call when it needs it.
    const REVISION: u32 = 2;

    async fn answer(self, call: IncomingCall) -> Result<OutgoingMessages, Status> {
        match call.method.as_str() {
            "Follow" => self.follow(call).await,
            "Lane" => self.lane(call).await,
            "CatchUp" => self.catch_up(call).await,
            probes::METHOD => {
                let stopping = self.0.stopping.clone();
                Ok(self.0.probe_calls.accept(call.peer.node, call.messages, stopping))
            }
            remote_high_watermarks::METHOD => {
                in_time(remote_high_watermarks::answer(&self.0, call.messages)).await
            }
            succession::METHOD => in_time(succession::answer(&self.0, call.messages)).await,
            rows::METHOD => in_time(rows::answer(&self.0, call.peer.node, call.messages)).await,
            other => Err(Status::unimplemented(format!("there is no call {other}"))),
        }
    }
}

impl Service {
    async fn follow(&self, mut call: IncomingCall) -> Result<OutgoingMessages, Status> {
        let hello = read_hello(&mut call).await?;
        let lanes = (hello.further_lanes as usize).saturating_add(1);
        if lanes > MAX_LANES {
            return Err(Status::invalid_argument(format!("more than {MAX_LANES} lanes")));
        }
        let id = StreamId(hello.stream);
        let broker_epoch = BrokerEpoch(hello.broker_epoch);
        let stream = FollowerStream::new(
            &self.0,
            call.peer.node,
            broker_epoch,
            id,
            lanes,
            hello.unreported_bytes,
        );
        if self.0.stopping.is_cancelled() || !self.0.open_follower_stream(&stream) {
            return Err(Status::aborted("a newer stream of this broker is open"));
        }
        tracing::debug!(follower = %stream.peer, stream = ?id, lanes, "a follower broker has opened its stream");
        Ok(self.serve_lane(stream, 0, call.messages))
    }

    async fn lane(&self, mut call: IncomingCall) -> Result<OutgoingMessages, Status> {
        let hello = read_hello(&mut call).await?;
        let stream = self.stream_of(call.peer.node, hello)?;
        let lane = hello.lane as usize;
        if !stream.claim_lane(lane) {
            return Err(Status::invalid_argument(format!("the stream has no free lane {lane}")));
        }
        Ok(self.serve_lane(stream, lane, call.messages))
    }

    fn serve_lane(
        &self,
        stream: Arc<FollowerStream>,
        lane: usize,
        inbound: IncomingMessages,
    ) -> OutgoingMessages {
        let receiving = receive(stream.clone(), lane, inbound);
        self.0.host.tasks.spawn(self.0.stopping.clone().run_until_cancelled_owned(receiving));
        Box::pin(futures::stream::unfold(CloseOnDrop(stream), move |stream| async move {
            Some((wire::pieces(stream.0.next_live(lane).await?), stream))
        }))
    }

    /// The open stream to which a further call belongs.
    fn stream_of(
        &self,
        follower: BrokerId,
        hello: proto::Hello,
    ) -> Result<Arc<FollowerStream>, Status> {
        let key = (BrokerEpoch(hello.broker_epoch), StreamId(hello.stream));
        let stream = self.0.follower_stream(follower).filter(|stream| stream.key() == key);
        stream.ok_or_else(|| Status::aborted("no live stream of this number"))
    }

    async fn catch_up(&self, mut call: IncomingCall) -> Result<OutgoingMessages, Status> {
        let hello = read_hello(&mut call).await?;
        let stream = self.stream_of(call.peer.node, hello)?;
        let sending = CloseOnDrop(stream.clone());
        self.0.host.tasks.spawn(async move {
            while let Ok(Some(message)) = call.messages.next::<proto::FollowerMessage>().await {
                stream.note_answer(message.answers);
                stream.catch_up.consumed(message.consumed_bytes, stream.shared.host.clock.now());
            }
            stream.closed.cancel();
        });
        Ok(Box::pin(futures::stream::unfold(sending, |stream| async {
            Some((wire::pieces(stream.0.next_catch_up().await?), stream))
        })))
    }
}

/// Ends the stream when one of its calls ends.
struct CloseOnDrop(Arc<FollowerStream>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.shared.close_follower_stream(&self.0);
    }
}

async fn receive(stream: Arc<FollowerStream>, lane: usize, mut inbound: IncomingMessages) {
    if lane == 0 {
        wake_followers(&stream.shared);
    }
    let ended = loop {
        tokio::select! {
            biased;
            () = stream.closed.cancelled() => break None,
            message = inbound.next() => match message {
                Ok(Some(message)) => handle_message(&stream, lane, message),
                ended => break ended.err(),
            },
        }
    };
    tracing::debug!(follower = %stream.peer, ?ended, "a follower broker's stream has ended");
    stream.shared.close_follower_stream(&stream);
}

/// The replicas that fell asleep on a follower broker do not join by its new stream (REPL-19).
fn wake_followers(shared: &Arc<ReplicationContext>) {
    let mut actions = Actions::default();
    for replica in shared.replicas() {
        replica.wake_followers(&replica.lock(), &mut actions);
    }
    actions.run(shared);
}

fn handle_message(stream: &Arc<FollowerStream>, lane: usize, message: proto::FollowerMessage) {
    let shared = &stream.shared;
    stream.note_answer(message.answers);
    stream.lanes[lane].consumed(message.consumed_bytes, shared.host.clock.now());
    let mut actions = Actions::default();
    if !message.acks.is_empty() {
        stream.note_acknowledgement();
    }
    for ack in &message.acks {
        if let Some(replica) = shared.replica_named(&ack.topic, ack.partition) {
            replica.ack(stream, wire::to_ack(ack, stream.broker_epoch), &mut actions);
        }
    }
    // Refusals come before joins: a follower refuses, and then joins again.
    for refusal in &message.refusals {
        if let Some(replica) = shared.replica_named(&refusal.topic, refusal.partition) {
            log_limited!(
                warn, replica.id(), partition = %replica.id(), follower = %stream.peer,
                "a follower cannot append and gets nothing until it joins again; see its log"
            );
            replica.handle_refusal(stream, LeaderEpoch(refusal.leader_epoch));
        }
    }
    for join in &message.joins {
        let Some(id) = wire::partition(&join.topic, join.partition) else {
            continue;
        };
        let join = wire::to_join(join, stream.id, stream.broker_epoch);
        if let Some(replica) = shared.wake_for_join(id, join.header.epoch) {
            replica.handle_join(stream, join, &mut actions);
        } else {
            let refusal =
                Refusal { why: RefusalReason::UnknownPartition, epoch: join.header.epoch };
            stream.reply(id, MessageToFollower::Refusal(stream.id, refusal));
        }
    }
    actions.run(shared);
}
