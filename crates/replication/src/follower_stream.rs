//! The leader's end of a stream: there is one for each follower broker, for all partitions that it
//! follows here.
//!
//! A stream has queues of the replicas that have something to send, not a list of all replicas. So
//! the cost of a message depends on what changed, not on how many partitions the stream serves.
//! Live traffic has one queue for each lane, and the lanes are sent side by side.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millrace_host::Mutex;
use millrace_model::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId};
use millrace_rpc::proto::replication as proto;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::core::Activity;
use crate::core::message::{MessageToFollower, StreamId};
use crate::leader_connection::keep_alive_due;
use crate::replica::{NextMessage, Replica, StreamKind};
use crate::shards::lane_of;
use crate::shared::ReplicationContext;
use crate::turns::Turns;
use crate::window::Window;
use crate::wire;

/// Most advances in one message.
const MAX_ADVANCES: usize = 8192;

/// Most wakes in one message.
const MAX_WAKES: usize = 1024;

/// How many throttled replicas are checked before the sender waits again.
const MAX_THROTTLE_CHECKS: usize = 32;

/// A stream of a follower broker.
pub(crate) struct FollowerStream {
    pub(crate) peer: BrokerId,
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) id: StreamId,
    pub(crate) shared: Arc<ReplicationContext>,
    /// The queues of live traffic. The first is that of the `Follow` call.
    pub(crate) lanes: Vec<SendQueue>,
    pub(crate) catch_up: SendQueue,
    /// Whether a replica has ever been queued for `CatchUp`.
    needs_catch_up: AtomicBool,
    began: Instant,
    heard: Mutex<Option<Instant>>,
    /// Whether the follower has acknowledged records since the last tick.
    has_acknowledged: AtomicBool,
    pub(crate) closed: CancellationToken,
}

/// The queue of a stream into which a replica goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendQueueKind {
    Live,
    Advance,
    LazyAdvance,
    CatchUp,
}

/// What waits to be sent on one call of a stream.
pub(crate) struct SendQueue {
    queue: Mutex<QueuedReplicas>,
    not_empty: Notify,
    /// Whether a `Lane` call sends from this queue.
    has_call: AtomicBool,
    window: Mutex<Window>,
}

#[derive(Default)]
struct QueuedReplicas {
    batches: Turns<Arc<Replica>>,
    advances: VecDeque<Arc<Replica>>,
    /// When the advances must be sent, with or without batches. The time stays if batches take them
    /// along: each new timer may cost two system calls.
    due: Option<Instant>,
    truncates: Vec<proto::Truncate>,
    refusals: Vec<proto::Refuse>,
    /// A repeated `Wake` replaces the one that still waits.
    wakes: BTreeMap<PartitionId, LeaderEpoch>,
    throttled: ThrottledReplicas,
    /// The next message must ask the follower to open `CatchUp`.
    asks_for_catch_up: bool,
}

/// Replicas with batches that must wait for a limit.
#[derive(Default)]
struct ThrottledReplicas {
    replicas: VecDeque<Arc<Replica>>,
    /// When to check the throttled replicas again.
    retry_at: Option<Instant>,
    /// How many replicas were checked in this round and must still wait, and the earliest time at
    /// which one may send.
    checked: usize,
    earliest: Option<Instant>,
}

impl ThrottledReplicas {
    fn add(&mut self, replica: Arc<Replica>, retry_at: Instant) {
        self.replicas.push_back(replica);
        self.checked += 1;
        self.earliest = self.earliest.into_iter().chain([retry_at]).min();
        // Limits differ by partition, so other replicas may be allowed to send although this one is
        // not. Checking thousands of them each time would cost too much.
        if self.retry_at.is_none() || self.checked >= MAX_THROTTLE_CHECKS.min(self.replicas.len()) {
            self.retry_at = self.earliest.take();
            self.checked = 0;
        }
    }

    fn next(&mut self, now: Instant) -> Option<Arc<Replica>> {
        if self.retry_at.is_none_or(|retry_at| retry_at > now) {
            return None;
        }
        let next = self.replicas.pop_front();
        if next.is_none() {
            *self = ThrottledReplicas::default();
        }
        next
    }
}

impl SendQueue {
    fn new(window_sizes: RangeInclusive<u64>, now: Instant) -> SendQueue {
        SendQueue {
            queue: Mutex::default(),
            not_empty: Notify::new(),
            has_call: AtomicBool::new(false),
            window: Mutex::new(Window::new(window_sizes, now)),
        }
    }

    /// The next replica with something to send. Throttled ones come last.
    fn next(&self, shared: &ReplicationContext) -> Option<Arc<Replica>> {
        let mut queued = self.queue.lock();
        let next = queued.batches.next(shared.settings.chunk_bytes);
        next.or_else(|| queued.throttled.next(shared.host.clock.now()))
    }

    /// Adds what a replica has to send to a message, and returns the bytes of its batches.
    fn add(
        &self,
        message: &mut proto::LeaderMessage,
        replica: Arc<Replica>,
        next: NextMessage,
        now: Instant,
    ) -> usize {
        match next {
            NextMessage::Throttled(retry_at) => self.queue.lock().throttled.add(replica, retry_at),
            NextMessage::Advance(advance) => message.advances.push(advance),
            NextMessage::Batches(append, more) => {
                let bytes = append.batches.iter().map(|batch| batch.len()).sum();
                message.appends.push(append);
                self.window.lock().note_sent(bytes, now);
                let mut queued = self.queue.lock();
                queued.batches.note_sent(bytes);
                if more {
                    queued.batches.add_backlog([replica]);
                }
                return bytes;
            }
            NextMessage::Load(..) => unreachable!("batches are loaded before they are sent"),
        }
        0
    }

    /// Waits until a replica is queued, the window has room again, or something queued is due.
    async fn changed(&self) {
        let due = {
            let queued = self.queue.lock();
            let throttled = queued.throttled.retry_at.filter(|_| self.has_room());
            queued.due.into_iter().chain(throttled).min()
        };
        match due {
            Some(due) => _ = tokio::time::timeout_at(due, self.not_empty.notified()).await,
            None => self.not_empty.notified().await,
        }
    }

    /// Queues throttled replicas again, since their limits may have changed.
    pub(crate) fn release_throttled(&self) {
        let mut queued = self.queue.lock();
        let throttled = std::mem::take(&mut queued.throttled);
        if !throttled.replicas.is_empty() {
            queued.batches.add_backlog(throttled.replicas);
            drop(queued);
            self.not_empty.notify_one();
        }
    }

    fn has_room(&self) -> bool {
        self.window.lock().has_room()
    }

    /// The follower has handled so many bytes since the call began.
    pub(crate) fn consumed(&self, bytes: u64, now: Instant) {
        let mut window = self.window.lock();
        let had_room = window.has_room();
        window.note_handled(bytes, now);
        if !had_room && window.has_room() {
            self.not_empty.notify_one();
        }
    }
}

impl FollowerStream {
    /// `unreported_bytes` is that of the follower's `Hello`.
    pub(crate) fn new(
        shared: &Arc<ReplicationContext>,
        peer: BrokerId,
        broker_epoch: BrokerEpoch,
        id: StreamId,
        lanes: usize,
        unreported_bytes: u64,
    ) -> Arc<FollowerStream> {
        let began = shared.host.clock.now();
        let live = shared.settings.live_window_sizes(unreported_bytes);
        let catch_up = shared.settings.catch_up_window_bytes;
        Arc::new(FollowerStream {
            peer,
            broker_epoch,
            id,
            shared: shared.clone(),
            lanes: (0..lanes).map(|_| SendQueue::new(live.clone(), began)).collect(),
            catch_up: SendQueue::new(catch_up..=catch_up, began),
            needs_catch_up: AtomicBool::new(false),
            began,
            heard: Mutex::default(),
            has_acknowledged: AtomicBool::new(false),
            closed: CancellationToken::new(),
        })
    }

    /// Orders the streams of a follower: a stream with a larger value replaces this one.
    pub(crate) fn key(&self) -> (BrokerEpoch, StreamId) {
        (self.broker_epoch, self.id)
    }

    /// Gives a further lane to a call. False if the stream has no such lane, or another call has it:
    /// the batches of two calls would overtake each other.
    pub(crate) fn claim_lane(&self, lane: usize) -> bool {
        let further = self.lanes.get(lane).filter(|_| lane > 0);
        further.is_some_and(|queue| !queue.has_call.swap(true, Ordering::Relaxed))
    }

    /// The queue for all live messages of a partition, so that they stay in their order.
    fn lane_of(&self, id: PartitionId) -> &SendQueue {
        &self.lanes[lane_of(id, self.lanes.len())]
    }

    /// When the newest message was sent that the follower has answered. The time at which an answer
    /// arrives does not count: a delayed answer does not prove that the follower can be reached
    /// now.
    pub(crate) fn confirmed_at(&self) -> Option<Instant> {
        *self.heard.lock()
    }

    /// The follower has answered the message that was sent `answers - 1` milliseconds after the
    /// stream began.
    pub(crate) fn note_answer(&self, answers: u64) {
        let since = answers.checked_sub(1).map(Duration::from_millis);
        let asked = since.and_then(|since| self.began.checked_add(since));
        // The number comes from a peer, so it may be wrong.
        let now = self.shared.host.clock.now();
        if let Some(asked) = asked.filter(|asked| *asked <= now) {
            let mut heard = self.heard.lock();
            *heard = (*heard).max(Some(asked));
        }
    }

    pub(crate) fn note_acknowledgement(&self) {
        self.has_acknowledged.store(true, Ordering::Relaxed);
    }

    /// What has happened on the stream. The next call reports only later acknowledgements.
    pub(crate) fn take_activity(&self) -> Activity {
        let calls = self.lanes.iter().chain([&self.catch_up]);
        Activity {
            broker: self.peer,
            broker_epoch: self.broker_epoch,
            has_acknowledged: self.has_acknowledged.swap(false, Ordering::Relaxed),
            sent_bytes: calls.map(|call| call.window.lock().sent_bytes()).sum(),
        }
    }

    /// A replica has something for this follower.
    pub(crate) fn enqueue(&self, into: SendQueueKind, replica: Arc<Replica>) {
        if self.closed.is_cancelled() {
            return;
        }
        let lane = match into {
            SendQueueKind::CatchUp => &self.lanes[0],
            _ => self.lane_of(replica.id()),
        };
        match into {
            SendQueueKind::Live => lane.queue.lock().batches.add_fresh(replica),
            SendQueueKind::CatchUp => {
                self.catch_up.queue.lock().batches.add_fresh(replica);
                self.catch_up.not_empty.notify_one();
                if self.needs_catch_up.swap(true, Ordering::Relaxed) {
                    return;
                }
                lane.queue.lock().asks_for_catch_up = true;
            }
            SendQueueKind::Advance | SendQueueKind::LazyAdvance => {
                let settings = &self.shared.settings;
                let is_lazy = into == SendQueueKind::LazyAdvance;
                let delay =
                    if is_lazy { settings.lazy_advance_delay } else { settings.advance_delay };
                let due = self.shared.host.clock.now() + delay;
                let mut queued = lane.queue.lock();
                queued.advances.push_back(replica);
                if queued.due.is_some_and(|earlier| earlier <= due) {
                    // The sender waits for that time already.
                    return;
                }
                queued.due = Some(due);
            }
        }
        lane.not_empty.notify_one();
    }

    pub(crate) fn reply(&self, id: PartitionId, reply: MessageToFollower) {
        let lane = self.lane_of(id);
        match reply {
            MessageToFollower::Truncate(to, truncate)
                if (to.broker_epoch, to.stream) == self.key() =>
            {
                lane.queue.lock().truncates.push(wire::from_truncate(id, &to, &truncate));
            }
            MessageToFollower::Refusal(stream, refusal) if stream == self.id => {
                lane.queue.lock().refusals.push(wire::from_refuse(id, &refusal));
            }
            MessageToFollower::Wake(epoch) => _ = lane.queue.lock().wakes.insert(id, epoch),
            MessageToFollower::Truncate(..) | MessageToFollower::Refusal(..) => return,
        }
        lane.not_empty.notify_one();
    }

    fn empty_message(&self) -> proto::LeaderMessage {
        let age = self.shared.host.clock.now() - self.began;
        proto::LeaderMessage {
            broker_epoch: self.broker_epoch.0,
            stream: self.id.0,
            asked: u64::try_from(age.as_millis()).unwrap_or(u64::MAX - 1) + 1,
            ..Default::default()
        }
    }

    /// The next message of a lane; `None` when the stream has ended.
    pub(crate) async fn next_live(self: &Arc<Self>, lane: usize) -> Option<proto::LeaderMessage> {
        let lane = &self.lanes[lane];
        let mut controller_reachable = self.shared.link.controller_reachable();
        let heartbeat = self.shared.settings.heartbeat();
        loop {
            if self.closed.is_cancelled() {
                return None;
            }
            let message = self.gather(lane);
            if !is_empty(&message) {
                return Some(message);
            }
            tokio::select! {
                biased;
                () = self.closed.cancelled() => return None,
                () = lane.changed() => {}
                () = keep_alive_due(&mut controller_reachable, heartbeat) => return Some(self.empty_message()),
            }
        }
    }

    /// Fills a message: each partition in turn adds a share, until the message is large enough.
    fn gather(self: &Arc<Self>, lane: &SendQueue) -> proto::LeaderMessage {
        let mut message = self.empty_message();
        {
            let mut queued = lane.queue.lock();
            message.needs_catch_up = std::mem::take(&mut queued.asks_for_catch_up);
            message.truncates = std::mem::take(&mut queued.truncates);
            message.refusals = std::mem::take(&mut queued.refusals);
            let wakes = std::iter::from_fn(|| queued.wakes.pop_first()).take(MAX_WAKES);
            message.wakes = wakes.map(|(id, epoch)| wire::wake(id, epoch)).collect();
        }
        let mut bytes = 0;
        while bytes < self.shared.settings.message_bytes
            && message.advances.len() < MAX_ADVANCES
            && lane.has_room()
            && let Some(replica) = lane.next(&self.shared)
        {
            bytes += self.add(lane, &mut message, replica);
        }
        self.gather_advances(lane, &mut message);
        message
    }

    fn add(
        self: &Arc<Self>,
        lane: &SendQueue,
        message: &mut proto::LeaderMessage,
        replica: Arc<Replica>,
    ) -> usize {
        let next = replica.next_message(self, StreamKind::Live);
        next.map_or(0, |next| lane.add(message, replica, next, self.shared.host.clock.now()))
    }

    /// Adds new high watermarks, if there are batches to send them with or they are due.
    fn gather_advances(self: &Arc<Self>, lane: &SendQueue, message: &mut proto::LeaderMessage) {
        let mut queued = lane.queue.lock();
        let is_due = queued.due.take_if(|due| *due <= self.shared.host.clock.now()).is_some();
        if is_empty(message) && !is_due {
            return;
        }
        let taken = std::mem::take(&mut queued.advances);
        drop(queued);
        for replica in taken {
            // Batches must wait for their turn and for the window.
            if replica.lock().core.leave_advance_to_batches(self.peer) {
                continue;
            }
            if message.advances.len() < MAX_ADVANCES {
                self.add(lane, message, replica);
            } else {
                self.enqueue(SendQueueKind::Advance, replica);
            }
        }
    }

    /// The next message of the `CatchUp` call: batches of one partition, read from the disk.
    pub(crate) async fn next_catch_up(self: &Arc<Self>) -> Option<proto::LeaderMessage> {
        while !self.closed.is_cancelled() {
            let replica =
                if self.catch_up.has_room() { self.catch_up.next(&self.shared) } else { None };
            let Some(replica) = replica else {
                self.closed.run_until_cancelled(self.catch_up.changed()).await;
                continue;
            };
            let mut message = self.empty_message();
            let mut next = replica.next_message(self, StreamKind::CatchUp);
            if let Some(NextMessage::Load(plan, outgoing)) = next {
                let loaded = plan.load_verified(&self.shared.host.tasks).await;
                next = replica.loaded(self, &outgoing, loaded);
            }
            let Some(next) = next else {
                continue;
            };
            self.catch_up.add(&mut message, replica, next, self.shared.host.clock.now());
            if !is_empty(&message) {
                return Some(message);
            }
        }
        None
    }
}

fn is_empty(message: &proto::LeaderMessage) -> bool {
    !message.needs_catch_up
        && message.appends.is_empty()
        && message.advances.is_empty()
        && message.truncates.is_empty()
        && message.refusals.is_empty()
        && message.wakes.is_empty()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_sender_is_woken_when_a_full_window_gets_room() {
        let queue = SendQueue::new(100..=100, Instant::now());
        queue.window.lock().note_sent(150, Instant::now());
        let woken = [50, 51, 150].map(|bytes| {
            queue.consumed(bytes, Instant::now());
            queue.not_empty.notified().now_or_never().is_some()
        });
        assert_eq!(woken, [false, true, false]);
    }
}
