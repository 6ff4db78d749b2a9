//! The follower's end of a stream: there is one connection to each leader broker that this one
//! follows.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use millrace_host::{Mutex, log_limited};
use millrace_model::{BrokerEpoch, BrokerId, PartitionId, limits};
use millrace_rpc::proto::replication as proto;
use millrace_rpc::proto::replication::replication_server::SERVICE_NAME;
use millrace_rpc::tonic::Status;
use millrace_rpc::{ChannelPurpose, IncomingMessages, encode_message};
use tokio::sync::{Notify, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::core::message::{Ack, Join, MessageToLeader, Refusal, StreamId};
use crate::replica::{Replica, handle_leader_message};
use crate::shared::ReplicationContext;
use crate::wire;

/// The delay before a broken stream is opened again. It doubles with each failure.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// How long opening a call may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// On the `Follow` call, acknowledgements carry the number of handled bytes. A message of its own
/// does so only after one part in so many of the leader's window.
const WINDOW_PARTS: u64 = 8;

/// The connection to a leader broker.
#[derive(Default)]
pub(crate) struct LeaderConnection {
    pub(crate) leader: BrokerId,
    pub(crate) followed: Mutex<BTreeMap<PartitionId, Weak<Replica>>>,
    /// Whether dormant replicas follow the leader. Its `Wake` needs an open stream.
    needed_by_dormant: AtomicBool,
    pending: Mutex<PendingMessages>,
    not_empty: Notify,
    /// The open stream.
    pub(crate) stream: Mutex<Option<StreamId>>,
    /// Notified when the image or the followed replicas change, to open or close the stream.
    pub(crate) needs_check: Notify,
}

/// Messages that wait to be sent. A newer one about a partition replaces the older.
#[derive(Default)]
struct PendingMessages {
    joins: BTreeMap<PartitionId, Join>,
    acks: BTreeMap<PartitionId, (StreamId, Ack)>,
    refusals: BTreeMap<PartitionId, (StreamId, Refusal)>,
}

impl LeaderConnection {
    /// Makes a connection. It opens a stream once a replica follows the leader.
    pub(crate) fn start(
        shared: &Arc<ReplicationContext>,
        leader: BrokerId,
    ) -> Arc<LeaderConnection> {
        let connection = Arc::new(LeaderConnection { leader, ..LeaderConnection::default() });
        let task = ConnectionTask { shared: shared.clone(), connection: connection.clone() };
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

    /// Queues messages at their connections, and wakes each connection once.
    pub(crate) fn send_all(messages: &[(Arc<LeaderConnection>, PartitionId, MessageToLeader)]) {
        for to_one_leader in messages.chunk_by(|one, next| Arc::ptr_eq(&one.0, &next.0)) {
            let (connection, ..) = &to_one_leader[0];
            for (_, id, message) in to_one_leader {
                connection.queue(*id, *message);
            }
            connection.not_empty.notify_one();
        }
    }

    fn queue(&self, id: PartitionId, message: MessageToLeader) {
        let mut pending = self.pending.lock();
        match message {
            MessageToLeader::Join(join) => {
                if pending.joins.get(&id).is_none_or(|old| old.header.round < join.header.round) {
                    pending.joins.insert(id, join);
                }
            }
            MessageToLeader::Ack(stream, ack) => {
                // Threads may arrive here in another order than that of their decisions.
                let order =
                    |(stream, ack): (_, Ack)| (stream, ack.epoch, ack.durable_end, ack.synced);
                if pending.acks.get(&id).is_none_or(|old| order(*old) <= order((stream, ack))) {
                    pending.acks.insert(id, (stream, ack));
                }
            }
            MessageToLeader::Refusal(stream, refuse) => {
                pending.refusals.insert(id, (stream, refuse));
            }
        }
    }

    /// Takes the messages for this stream, and drops those for older ones.
    fn take(&self, stream: StreamId) -> proto::FollowerMessage {
        let pending = std::mem::take(&mut *self.pending.lock());
        let joins = pending.joins.iter().filter(|(_, join)| join.header.stream == stream);
        let acks = pending.acks.iter().filter(|(_, (sent_on, _))| *sent_on == stream);
        let refusals = pending.refusals.iter().filter(|(_, (sent_on, _))| *sent_on == stream);
        proto::FollowerMessage {
            joins: joins.map(|(id, join)| wire::from_join(*id, join)).collect(),
            acks: acks.map(|(id, (_, ack))| wire::from_ack(*id, ack)).collect(),
            refusals: refusals.map(|(id, (_, refuse))| wire::from_refuse(*id, refuse)).collect(),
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
struct ConnectionTask {
    shared: Arc<ReplicationContext>,
    connection: Arc<LeaderConnection>,
}

/// One of the two calls of an open stream.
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
        let mut pause = FIRST_PAUSE;
        loop {
            let Some(own_epoch) = self.needed_in() else {
                self.connection.needs_check.notified().await;
                continue;
            };
            match self.serve(own_epoch).await {
                Ok(()) => pause = FIRST_PAUSE,
                Err(status) => {
                    tracing::debug!(leader = %self.connection.leader, %status, "cannot open a stream");
                }
            }
            tokio::select! {
                biased;
                () = self.connection.needs_check.notified() => pause = FIRST_PAUSE,
                () = tokio::time::sleep(pause) => pause = (pause * 2).min(LONGEST_PAUSE),
            }
        }
    }

    /// This broker's epoch, if it is registered and follows a partition on the leader.
    fn needed_in(&self) -> Option<BrokerEpoch> {
        let own_epoch = self.shared.view.read().own_epoch;
        let for_dormant = self.connection.needed_by_dormant.load(Ordering::Relaxed);
        own_epoch.filter(|_| for_dormant || !self.connection.followed.lock().is_empty())
    }

    /// Opens a stream and handles it until it ends. Returns an error if `Follow` cannot be opened.
    async fn serve(&self, own_epoch: BrokerEpoch) -> Result<(), Status> {
        let leader = self.connection.leader;
        let stream = StreamId(self.shared.next_stream.fetch_add(1, Ordering::Relaxed));
        let hello = proto::Hello { broker_epoch: own_epoch.0, stream: stream.0 };
        let mut live = self.open(ChannelPurpose::Replication, hello).await?;
        let catch_up_needed = Notify::new();
        if live.inbound.revision() < wire::ASKS_FOR_CATCH_UP {
            catch_up_needed.notify_one();
        }
        *self.connection.stream.lock() = Some(stream);
        for replica in self.connection.followed() {
            replica.act(|inner, log, _, fx| inner.core.attach(leader, stream, log, fx));
        }
        let catching_up = async {
            catch_up_needed.notified().await;
            let mut call = self.open_catch_up(hello).await;
            self.receive(&mut call, stream, &catch_up_needed).await
        };
        let ended = tokio::select! {
            biased;
            () = self.no_longer_needed(own_epoch) => Ok(()),
            ended = self.receive(&mut live, stream, &catch_up_needed) => ended,
            ended = catching_up => ended,
        };
        tracing::debug!(%leader, ?ended, "a stream to a leader has ended");
        *self.connection.stream.lock() = None;
        for replica in self.connection.followed() {
            replica.lock().core.detach(stream);
        }
        Ok(())
    }

    /// Tries until the call is open. The replicas that are in sync go on by the other call meanwhile.
    async fn open_catch_up(&self, hello: proto::Hello) -> OpenCall {
        let leader = self.connection.leader;
        let mut pause = FIRST_PAUSE;
        loop {
            match self.open(ChannelPurpose::CatchUp, hello).await {
                Ok(call) => return call,
                Err(status) if pause == LONGEST_PAUSE => {
                    log_limited!(warn, leader.to_string(), %leader, %status,
                        "cannot open a further connection to a leader; replicas that lag wait for it");
                }
                Err(_) => {}
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    async fn open(&self, purpose: ChannelPurpose, hello: proto::Hello) -> Result<OpenCall, Status> {
        let is_live = purpose == ChannelPurpose::Replication;
        let progress = Arc::<ReceiveProgress>::default();
        let sender = CallSender {
            connection: is_live.then(|| self.connection.clone()),
            stream: StreamId(hello.stream),
            progress: progress.clone(),
            heartbeat: self.shared.settings.heartbeat(),
            controller_reachable: self.shared.link.controller_reachable(),
        };
        let first = proto::FollowerMessage { hello: Some(hello), ..Default::default() };
        let rest = futures::stream::unfold(sender, |mut sender| async {
            Some((encode_message(&sender.next().await), sender))
        });
        let closed = CancellationToken::new();
        let _closing = closed.clone().drop_guard();
        let rest = rest.take_until(closed.cancelled_owned());
        let messages = futures::stream::iter([encode_message(&first)]).chain(rest).boxed();
        let method = if is_live { "Follow" } else { "CatchUp" };
        let channel = self.shared.channels.channel(self.connection.leader, purpose);
        let opening =
            channel.open(SERVICE_NAME, method, messages, limits::MAX_LEADER_MESSAGE_BYTES);
        let opened = tokio::time::timeout(OPEN_TIMEOUT, opening).await;
        let inbound = opened.map_err(|_| Status::deadline_exceeded("no answer in time"))??;
        let window_part = self.shared.settings.live_window_bytes / WINDOW_PARTS;
        let unreported_limit = if is_live { window_part } else { 0 };
        Ok(OpenCall { inbound, progress, unreported_limit, _closing })
    }

    /// Waits until this broker has another broker epoch, or follows nothing there any more.
    async fn no_longer_needed(&self, own_epoch: BrokerEpoch) {
        loop {
            self.connection.needs_check.notified().await;
            if self.needed_in() != Some(own_epoch) {
                // The notification keeps the run loop from pausing.
                return self.connection.needs_check.notify_one();
            }
        }
    }

    async fn receive(
        &self,
        call: &mut OpenCall,
        stream: StreamId,
        catch_up_needed: &Notify,
    ) -> Result<(), Status> {
        let leader = self.connection.leader;
        let controller_reachable = self.shared.link.controller_reachable();
        while let Some(message) = call.inbound.next::<proto::LeaderMessage>().await? {
            call.progress.asked.fetch_max(message.asked, Ordering::Relaxed);
            if message.needs_catch_up {
                catch_up_needed.notify_one();
            }
            if !*controller_reachable.borrow() {
                // The leader may need this answer to keep serving.
                call.progress.changed.notify_one();
            }
            let bytes = handle_leader_message(&self.shared, leader, stream, message).await;
            let handled = call.progress.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
            let reported = call.progress.reported_bytes.load(Ordering::Relaxed);
            if handled.saturating_sub(reported) > call.unreported_limit {
                call.progress.changed.notify_one();
            }
        }
        Err(Status::cancelled("the leader has ended it"))
    }
}

/// The outgoing half of one call.
struct CallSender {
    /// Where messages come from; `None` for the `CatchUp` call, which has none.
    connection: Option<Arc<LeaderConnection>>,
    stream: StreamId,
    progress: Arc<ReceiveProgress>,
    heartbeat: Duration,
    /// Whether the controller answers this broker.
    controller_reachable: watch::Receiver<bool>,
}

impl CallSender {
    async fn next(&mut self) -> proto::FollowerMessage {
        let mut message = if let Some(connection) = &self.connection {
            tokio::select! {
                biased;
                () = connection.not_empty.notified() => {}
                () = self.progress.changed.notified() => {}
                () = keep_alive_due(&mut self.controller_reachable, self.heartbeat) => {}
            }
            connection.take(self.stream)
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

/// Waits until a keep-alive is due. Keep-alives are sent only while the controller does not answer
/// this broker: a leader then serves on as long as its followers answer (rule 1).
pub(crate) async fn keep_alive_due(
    controller_reachable: &mut watch::Receiver<bool>,
    heartbeat: Duration,
) {
    // An error means that the sender is gone, and the controller cannot be reached either.
    let _ = controller_reachable.wait_for(|controller_reachable| !*controller_reachable).await;
    tokio::time::sleep(heartbeat).await;
}
