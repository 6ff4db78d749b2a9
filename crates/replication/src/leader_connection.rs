//! The follower's end of a stream: there is one connection to each leader broker that this one
//! follows. Each lane of its stream has a socket and a task of its own.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::future::try_join_all;
use millrace_host::{Backoff, Mutex, log_limited};
use millrace_model::{BrokerEpoch, BrokerId, PartitionId, limits};
use millrace_rpc::proto::replication as proto;
use millrace_rpc::proto::replication::replication_server::SERVICE_NAME;
use millrace_rpc::tonic::Status;
use millrace_rpc::{ChannelPurpose, IncomingMessages, encode_message};
use tokio::sync::{Notify, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::core::message::{Ack, Join, MessageToLeader, Refusal, StreamId};
use crate::replica::{Replica, handle_leader_message};
use crate::shards::{MAX_LANES, lane_of};
use crate::shared::ReplicationContext;
use crate::{probes, wire};

/// The pauses before a broken stream is opened again.
const REOPENING: Backoff = Backoff::doubling(Duration::from_millis(5), Duration::from_millis(200));

/// How long opening a call may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// The follower warns after it could open no stream for this long. A leader that has crashed is
/// replaced sooner.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// The connection to a leader broker.
#[derive(Default)]
pub(crate) struct LeaderConnection {
    pub(crate) leader: BrokerId,
    pub(crate) followed: Mutex<BTreeMap<PartitionId, Weak<Replica>>>,
    /// Whether dormant replicas follow the leader. Its `Wake` needs an open stream.
    needed_by_dormant: AtomicBool,
    /// One for each lane that a stream can have.
    outboxes: [Arc<Outbox>; MAX_LANES],
    /// The lanes of the newest stream. It is set before a replica learns of that stream.
    lanes: AtomicUsize,
    /// The open stream.
    pub(crate) stream: Mutex<Option<StreamId>>,
    /// Notified when the image, the settings or the followed replicas change, to open or close the stream.
    pub(crate) needs_check: Notify,
    /// Notified when the image changes or a stream opens, to open the call for probes.
    pub(crate) may_need_probes: Notify,
}

/// What waits to be sent on one lane.
#[derive(Default)]
struct Outbox {
    pending: Mutex<PendingMessages>,
    not_empty: Notify,
}

/// Messages that wait to be sent. A newer one about a partition replaces the older.
#[derive(Default)]
struct PendingMessages {
    /// The newest stream that had a message. All messages here are for it.
    stream: StreamId,
    joins: BTreeMap<PartitionId, Join>,
    acks: BTreeMap<PartitionId, Ack>,
    refusals: BTreeMap<PartitionId, Refusal>,
}

impl PendingMessages {
    fn empty(stream: StreamId) -> PendingMessages {
        PendingMessages { stream, ..PendingMessages::default() }
    }

    /// Drops the messages of older streams. False if `stream` itself has been replaced.
    fn advance_to(&mut self, stream: StreamId) -> bool {
        if stream > self.stream {
            *self = PendingMessages::empty(stream);
        }
        stream == self.stream
    }
}

impl LeaderConnection {
    /// Makes a connection. It opens a stream once a replica follows the leader.
    pub(crate) fn start(
        shared: &Arc<ReplicationContext>,
        leader: BrokerId,
    ) -> Arc<LeaderConnection> {
        let connection = Arc::new(LeaderConnection { leader, ..LeaderConnection::default() });
        let task = ConnectionTask { shared: shared.clone(), connection: connection.clone() };
        let responding =
            shared.stopping.clone().run_until_cancelled_owned(task.clone().respond_to_probes());
        shared.host.spawn_essential(&shared.host.control, "responses to probes", responding);
        let task = shared.stopping.clone().run_until_cancelled_owned(task.run());
        shared.host.spawn_essential(&shared.host.tasks, "follower stream", task);
        connection
    }

    pub(crate) fn set_needed_by_dormant(&self, is_needed: bool) {
        if self.needed_by_dormant.swap(is_needed, Ordering::Relaxed) != is_needed {
            self.needs_check.notify_one();
        }
    }

    fn followed(&self) -> Vec<Arc<Replica>> {
        self.followed.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Queues messages at their connections, and wakes each lane once.
    pub(crate) fn send_all(messages: &[(Arc<LeaderConnection>, PartitionId, MessageToLeader)]) {
        for to_one_leader in messages.chunk_by(|one, next| Arc::ptr_eq(&one.0, &next.0)) {
            let (connection, ..) = &to_one_leader[0];
            let lanes = connection.lanes.load(Ordering::Relaxed);
            let mut has_news = [false; MAX_LANES];
            for (_, id, message) in to_one_leader {
                let lane = lane_of(*id, lanes);
                connection.outboxes[lane].queue(*id, *message);
                has_news[lane] = true;
            }
            for (outbox, _) in connection.outboxes.iter().zip(has_news).filter(|(_, news)| *news) {
                outbox.not_empty.notify_one();
            }
        }
    }
}

impl Outbox {
    fn queue(&self, id: PartitionId, message: MessageToLeader) {
        let stream = match message {
            MessageToLeader::Join(join) => join.header.stream,
            MessageToLeader::Ack(stream, _) | MessageToLeader::Refusal(stream, _) => stream,
        };
        let mut pending = self.pending.lock();
        if !pending.advance_to(stream) {
            return;
        }
        match message {
            MessageToLeader::Join(join) => {
                if pending.joins.get(&id).is_none_or(|old| old.header.round < join.header.round) {
                    pending.joins.insert(id, join);
                }
            }
            MessageToLeader::Ack(_, ack) => {
                // Threads may arrive here in another order than that of their decisions.
                let order = |ack: &Ack| (ack.epoch, ack.durable_end, ack.log_start, ack.synced);
                if pending.acks.get(&id).is_none_or(|old| order(old) <= order(&ack)) {
                    pending.acks.insert(id, ack);
                }
            }
            MessageToLeader::Refusal(_, refusal) => _ = pending.refusals.insert(id, refusal),
        }
    }

    /// Takes the messages for this stream, and drops those for older ones.
    fn take(&self, stream: StreamId) -> proto::FollowerMessage {
        let mut pending = self.pending.lock();
        if !pending.advance_to(stream) {
            // The sender of an ended stream can still be running on another thread. It must pass the
            // wake-up on, and leave the messages: nothing repeats a lost join.
            drop(pending);
            self.not_empty.notify_one();
            return proto::FollowerMessage::default();
        }
        let taken = std::mem::replace(&mut *pending, PendingMessages::empty(stream));
        drop(pending);
        let PendingMessages { joins, acks, refusals, .. } = taken;
        proto::FollowerMessage {
            joins: joins.iter().map(|(id, join)| wire::from_join(*id, join)).collect(),
            acks: acks.iter().map(|(id, ack)| wire::from_ack(*id, ack)).collect(),
            refusals: refusals.iter().map(|(id, why)| wire::from_refuse(*id, why)).collect(),
            ..Default::default()
        }
    }
}

/// How far the messages of a call have been handled.
#[derive(Default)]
struct ReceiveProgress {
    /// Bytes of the handled batches.
    bytes: AtomicU64,
    /// The value of `bytes` in the newest message to the leader.
    reported_bytes: AtomicU64,
    /// The newest `asked` that has arrived.
    asked: AtomicU64,
    changed: Notify,
}

/// Keeps a stream to the leader open while one is needed.
#[derive(Clone)]
struct ConnectionTask {
    shared: Arc<ReplicationContext>,
    connection: Arc<LeaderConnection>,
}

/// What a stream depends on. If it changes, the stream ends.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Need {
    own_epoch: BrokerEpoch,
    lanes: usize,
}

/// What the calls of an open stream share.
struct OpenStream {
    hello: proto::Hello,
    catch_up_needed: Notify,
    /// Ends all calls.
    ended: CancellationToken,
}

/// One call of an open stream.
struct OpenCall {
    inbound: IncomingMessages,
    progress: Arc<ReceiveProgress>,
    /// Handled bytes that the leader need not be told of at once.
    unreported_limit: u64,
    /// Ends the outgoing half.
    _closing: DropGuard,
}

impl ConnectionTask {
    async fn run(self) {
        let mut backoff = REOPENING;
        let mut failing_since = None;
        loop {
            let Some(need) = self.need() else {
                failing_since = None;
                self.connection.needs_check.notified().await;
                continue;
            };
            match self.serve(need).await {
                Ok(()) => {
                    backoff.reset();
                    failing_since = None;
                }
                Err(status) => {
                    let now = self.shared.host.clock.now();
                    self.log_failure(&status, now - *failing_since.get_or_insert(now));
                }
            }
            tokio::select! {
                biased;
                () = self.connection.needs_check.notified() => backoff.reset(),
                () = tokio::time::sleep(backoff.peek()) => {
                    backoff.advance();
                }
            }
        }
    }

    async fn respond_to_probes(self) {
        let is_needed = || {
            self.shared.view.read().isolates_sick_brokers && self.connection.stream.lock().is_some()
        };
        loop {
            self.connection.may_need_probes.notified().await;
            probes::respond(&self.shared.channels, self.connection.leader, is_needed).await;
        }
    }

    /// Logs why no stream could be opened. A lasting failure is a warning, once a minute for each leader.
    fn log_failure(&self, status: &Status, lasted: Duration) {
        let leader = self.connection.leader;
        tracing::debug!(%leader, %status, "cannot open a stream");
        if lasted >= WARN_AFTER {
            let channel = self.shared.channels.channel(leader, ChannelPurpose::Replication(0));
            let address = channel.address().unwrap_or_else(|| "an unknown address".to_owned());
            log_limited!(
                warn,
                leader,
                why = status.message(),
                seconds = lasted.as_secs(),
                "cannot reach broker {leader} at {address} to copy the partitions that it leads; \
                 check that it runs, its advertised.listeners, and the network"
            );
        }
    }

    /// The stream that is needed, if this broker is registered and follows a partition on the leader.
    fn need(&self) -> Option<Need> {
        let own_epoch = self.shared.view.read().own_epoch?;
        let lanes = self.shared.wanted_lanes.load(Ordering::Relaxed).clamp(1, MAX_LANES);
        let for_dormant = self.connection.needed_by_dormant.load(Ordering::Relaxed);
        let is_needed = for_dormant || !self.connection.followed.lock().is_empty();
        is_needed.then_some(Need { own_epoch, lanes })
    }

    /// Opens a stream and handles it until it ends. Returns an error if `Follow` cannot be opened.
    async fn serve(&self, need: Need) -> Result<(), Status> {
        let leader = self.connection.leader;
        let (stream, mut first, further) = self.open_stream(need).await?;
        // No sender of this stream may take messages that are meant for the next one.
        let _ending = stream.ended.clone().drop_guard();
        self.close_lanes_from(1 + further.len());
        let id = StreamId(stream.hello.stream);
        self.connection.lanes.store(1 + further.len(), Ordering::Relaxed);
        *self.connection.stream.lock() = Some(id);
        self.connection.may_need_probes.notify_one();
        for replica in self.connection.followed() {
            replica.act(|inner, log, _, fx| inner.core.attach(leader, id, log, fx));
        }
        for call in further {
            let lane = self.clone().serve_lane(call, stream.clone());
            self.shared.host.spawn_essential(&self.shared.host.tasks, "lane of a stream", lane);
        }
        let catching_up = async {
            stream.catch_up_needed.notified().await;
            let mut call = self.open_catch_up(&stream).await;
            self.receive(&mut call, &stream).await
        };
        let ended = tokio::select! {
            biased;
            () = self.no_longer_needed(need) => Ok(()),
            () = stream.ended.cancelled() => Err(Status::cancelled("a replication connection has closed")),
            ended = self.receive(&mut first, &stream) => ended,
            ended = catching_up => ended,
        };
        tracing::debug!(%leader, ?ended, "a stream to a leader has ended");
        *self.connection.stream.lock() = None;
        for replica in self.connection.followed() {
            replica.lock().core.detach(id);
        }
        Ok(())
    }

    /// Closes the connections of lanes that the stream does not have. They count against the leader's
    /// limits, and could keep out `CatchUp` and other followers.
    fn close_lanes_from(&self, first: usize) {
        for lane in first..MAX_LANES {
            self.shared.channels.release(self.connection.leader, ChannelPurpose::Replication(lane));
        }
    }

    /// Handles a further lane until it or its stream ends.
    async fn serve_lane(self, mut call: OpenCall, stream: Arc<OpenStream>) {
        let ended = stream.ended.run_until_cancelled(self.receive(&mut call, &stream)).await;
        tracing::debug!(leader = %self.connection.leader, ?ended, "a lane of a stream has ended");
        stream.ended.cancel();
    }

    /// Opens a stream with its first lane and its further ones. It has no further ones if the leader
    /// does not take their connections.
    async fn open_stream(
        &self,
        need: Need,
    ) -> Result<(Arc<OpenStream>, OpenCall, Vec<OpenCall>), Status> {
        let (stream, first) = self.open_first_lane(need).await?;
        let lanes = need.lanes;
        let further = (1..lanes).map(|lane| self.open(ChannelPurpose::Replication(lane), &stream));
        let opened = try_join_all(further).await;
        let status = match opened {
            Ok(further) => return Ok((stream, first, further)),
            Err(status) => status,
        };
        stream.ended.cancel();
        let (stream, first) = self.open_first_lane(Need { lanes: 1, ..need }).await?;
        let leader = self.connection.leader;
        log_limited!(warn, leader.to_string(), %leader, lanes, %status,
            "cannot open all connections of num.replica.fetchers to a leader, and uses one until it reconnects; raise the leader's limits of connections, or lower num.replica.fetchers");
        Ok((stream, first, Vec::new()))
    }

    async fn open_first_lane(&self, need: Need) -> Result<(Arc<OpenStream>, OpenCall), Status> {
        let hello = proto::Hello {
            broker_epoch: need.own_epoch.0,
            stream: self.shared.next_stream.fetch_add(1, Ordering::Relaxed),
            further_lanes: lane_number(need.lanes - 1),
            lane: 0,
            unreported_bytes: self.shared.settings.unreported_bytes(),
        };
        let ended = CancellationToken::new();
        let stream = Arc::new(OpenStream { hello, catch_up_needed: Notify::new(), ended });
        let first = self.open(ChannelPurpose::Replication(0), &stream).await?;
        Ok((stream, first))
    }

    /// Tries until the call is open. The replicas that are in sync go on by their lanes meanwhile.
    async fn open_catch_up(&self, stream: &OpenStream) -> OpenCall {
        let leader = self.connection.leader;
        let mut backoff = REOPENING;
        loop {
            match self.open(ChannelPurpose::CatchUp, stream).await {
                Ok(call) => return call,
                Err(status) if backoff.is_at_longest() => {
                    log_limited!(warn, leader.to_string(), %leader, %status,
                        "cannot open a further connection to a leader; replicas that lag wait for it");
                }
                Err(_) => {}
            }
            backoff.pause().await;
        }
    }

    async fn open(&self, purpose: ChannelPurpose, stream: &OpenStream) -> Result<OpenCall, Status> {
        let (method, lane) = match purpose {
            ChannelPurpose::Replication(0) => ("Follow", Some(0)),
            ChannelPurpose::Replication(lane) => ("Lane", Some(lane)),
            _ => ("CatchUp", None),
        };
        let hello = proto::Hello { lane: lane.map_or(0, lane_number), ..stream.hello };
        let progress = Arc::<ReceiveProgress>::default();
        let sender = CallSender {
            outbox: lane.map(|lane| self.connection.outboxes[lane].clone()),
            stream: StreamId(hello.stream),
            progress: progress.clone(),
            heartbeat: self.shared.settings.heartbeat(),
            controller_reachable: self.shared.link.controller_reachable(),
        };
        let first = proto::FollowerMessage { hello: Some(hello), ..Default::default() };
        let rest = futures::stream::unfold(sender, |mut sender| async {
            Some((encode_message(&sender.next().await), sender))
        });
        let closed = stream.ended.child_token();
        let _closing = closed.clone().drop_guard();
        let rest = rest.take_until(closed.cancelled_owned());
        let messages = futures::stream::iter([encode_message(&first)]).chain(rest).boxed();
        let channel = self.shared.channels.channel(self.connection.leader, purpose);
        let opening =
            channel.open(SERVICE_NAME, method, messages, limits::MAX_LEADER_MESSAGE_BYTES);
        let opened = tokio::time::timeout(OPEN_TIMEOUT, opening).await;
        let inbound = opened.map_err(|_| Status::deadline_exceeded("no response in time"))??;
        // On a lane, acknowledgements carry the number of handled bytes too.
        let unreported_limit = if lane.is_some() { hello.unreported_bytes } else { 0 };
        Ok(OpenCall { inbound, progress, unreported_limit, _closing })
    }

    /// Waits until this broker has another broker epoch, wants other lanes, or follows nothing there.
    async fn no_longer_needed(&self, need: Need) {
        loop {
            self.connection.needs_check.notified().await;
            if self.need() != Some(need) {
                // The notification keeps the run loop from pausing.
                return self.connection.needs_check.notify_one();
            }
        }
    }

    async fn receive(&self, call: &mut OpenCall, stream: &OpenStream) -> Result<(), Status> {
        let leader = self.connection.leader;
        let id = StreamId(stream.hello.stream);
        let controller_reachable = self.shared.link.controller_reachable();
        while let Some(message) = call.inbound.next::<proto::LeaderMessage>().await? {
            // A stream outlives a fence until all replicas here have followed the image. An answer
            // would tell the leader that it still leads those which already have another one (REPL-1).
            if !self.shared.link.is_fenced(leader) {
                call.progress.asked.fetch_max(message.asked, Ordering::Relaxed);
            }
            if message.needs_catch_up {
                stream.catch_up_needed.notify_one();
            }
            if !*controller_reachable.borrow() {
                // The leader may need this answer to keep serving.
                call.progress.changed.notify_one();
            }
            let bytes = handle_leader_message(&self.shared, leader, id, message).await;
            let handled = call.progress.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
            let reported = call.progress.reported_bytes.load(Ordering::Relaxed);
            if handled.saturating_sub(reported) > call.unreported_limit {
                call.progress.changed.notify_one();
            }
        }
        Err(Status::cancelled("the leader has ended it"))
    }
}

fn lane_number(lane: usize) -> u32 {
    u32::try_from(lane).expect("a stream has few lanes")
}

/// The outgoing half of one call.
struct CallSender {
    /// Where messages come from; `None` for the `CatchUp` call, which has none.
    outbox: Option<Arc<Outbox>>,
    stream: StreamId,
    progress: Arc<ReceiveProgress>,
    heartbeat: Duration,
    /// Whether a controller with a majority answers this broker.
    controller_reachable: watch::Receiver<bool>,
}

impl CallSender {
    async fn next(&mut self) -> proto::FollowerMessage {
        let mut message = if let Some(outbox) = &self.outbox {
            tokio::select! {
                biased;
                () = outbox.not_empty.notified() => {}
                () = self.progress.changed.notified() => {}
                () = keep_alive_due(&mut self.controller_reachable, self.heartbeat) => {}
            }
            outbox.take(self.stream)
        } else {
            self.progress.changed.notified().await;
            proto::FollowerMessage::default()
        };
        message.consumed_bytes = self.progress.bytes.load(Ordering::Relaxed);
        self.progress.reported_bytes.store(message.consumed_bytes, Ordering::Relaxed);
        message.answers = self.progress.asked.load(Ordering::Relaxed);
        message
    }
}

/// Waits until a keep-alive is due. Keep-alives are sent only while no controller with a majority answers
/// this broker: a leader then serves on as long as its followers answer (REPL-1).
pub(crate) async fn keep_alive_due(
    controller_reachable: &mut watch::Receiver<bool>,
    heartbeat: Duration,
) {
    // An error means that the sender is gone, and the controller cannot be reached either.
    let _ = controller_reachable.wait_for(|controller_reachable| !*controller_reachable).await;
    tokio::time::sleep(heartbeat).await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use millrace_model::{LeaderEpoch, Offset, TopicId, Uuid};

    use super::*;
    use crate::core::message::MessageHeader;

    const ID: PartitionId = PartitionId { topic: TopicId(Uuid([1; 16])), index: 0 };

    fn join(stream: u64, round: u32) -> MessageToLeader {
        let stream = StreamId(stream);
        let epoch = LeaderEpoch(1);
        MessageToLeader::Join(Join {
            header: MessageHeader { stream, broker_epoch: BrokerEpoch(1), epoch, round },
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            last_epoch: LeaderEpoch::NONE,
        })
    }

    fn take_rounds(outbox: &Outbox, stream: u64) -> Vec<u32> {
        outbox.take(StreamId(stream)).joins.iter().map(|join| join.round).collect()
    }

    #[test]
    fn the_sender_of_an_ended_stream_leaves_messages_and_wake_up_to_the_next() {
        let outbox = Outbox::default();
        outbox.queue(ID, join(2, 1));
        assert!(take_rounds(&outbox, 1).is_empty());
        assert!(outbox.not_empty.notified().now_or_never().is_some());
        assert_eq!(take_rounds(&outbox, 2), [1]);
    }

    #[test]
    fn a_message_for_an_ended_stream_is_not_sent_on_the_next() {
        let outbox = Outbox::default();
        // It comes before the first message of the next stream, and after it.
        for _ in 0..2 {
            outbox.queue(ID, join(1, 1));
            assert!(take_rounds(&outbox, 2).is_empty());
        }
    }
}
