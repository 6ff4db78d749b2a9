//! A broker's session with the active controller, on the broker's side.
//!
//! One task finds the controller, registers, and sends heartbeats: one each interval, and one at once
//! when the broker has acted on a new image. If the stream ends or the controller changes, the task opens a new stream.
//! The broker keeps its epoch.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{StreamExt, poll_fn};
use millrace_metadata::decide::{LogList, LogsByDirectory, Registration};
use millrace_metadata::{DegradedDirectories, DirectoryMarks, Refusal};
use millrace_model::liveness::Timeouts;
use millrace_model::sickness::{HealthVerdict, Measurements};
use millrace_model::{BrokerEpoch, DirectoryId, ErrorCode, ImageVersion, Planted};
use millrace_rpc::ChannelPurpose;
use millrace_rpc::proto::control::control_client::ControlClient;
use millrace_rpc::proto::control::session_down::Message as Down;
use millrace_rpc::proto::control::session_up::Message as Up;
use millrace_rpc::proto::control::{Heartbeat, SessionDown, SessionUp};
use millrace_rpc::tonic::Status;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use crate::control_wire::{self, encode_uuid};
use crate::health_wire;
use crate::liveness::longest_heartbeat_gap;
use crate::member::Member;
use crate::session_server::{self, Messages, STREAM_DEPTH};
use crate::types::RaftId;
use crate::wire::decode_millis;
use crate::{Quorum, QuorumInner};

/// Least time between two heartbeats.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(15);

/// How long to wait before the next attempt to open a stream, with jitter.
const RETRY_DELAY_MS: std::ops::Range<u64> = 10..40;

/// This broker's state in the controller's last reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerStatus {
    /// The epoch of the registration, once there is one.
    pub epoch: Option<BrokerEpoch>,
    /// Not unfenced yet, or fenced since.
    pub fenced: bool,
    /// The controlled shutdown is done: this broker leads nothing any more.
    pub should_stop: bool,
    /// Why the controller refused the registration, until it accepts it.
    pub refused: Option<Refusal>,
}

/// What the controller last said about this broker's speed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerHealth {
    /// The controller's verdict.
    pub verdict: HealthVerdict,
    /// The number of hand-overs that the controller has asked for. A confirmation counts only for the latest one.
    pub request: u64,
}

/// Gives what a heartbeat reports about the broker's speed; `None` if the broker does not isolate sick brokers.
pub type Measure = Box<dyn Fn() -> Option<Measurements> + Send + Sync>;

/// A broker's session; ends when it is dropped.
pub struct ControllerSession {
    member: Member,
    state: watch::Receiver<BrokerStatus>,
    /// The next heartbeat, but for the version of the image.
    heartbeat: watch::Sender<Heartbeat>,
    health: watch::Receiver<BrokerHealth>,
    /// The latest request for a hand-over that the broker is prepared for.
    prepared_for: watch::Sender<u64>,
    _ends_task: oneshot::Sender<()>,
}

impl Quorum {
    /// Registers this broker and keeps its session with the active controller. The registration's
    /// incarnation must be that of the channels' identity.
    ///
    /// `reconciled` is the version of the newest image that the broker's replicas follow. Only that image
    /// counts: for fresh metadata, for unfencing, and for the hand-over of another broker that stops.
    /// `list_logs` is called if the controller asks for the [`LogList`].
    pub fn start_session(
        &self,
        registration: Registration,
        reconciled: watch::Receiver<Option<ImageVersion>>,
        list_logs: Box<dyn Fn() -> LogsByDirectory + Send + Sync>,
        measure: Measure,
    ) -> ControllerSession {
        let inner = self.0.clone();
        let member = self.0.member.clone();
        member.peers.liveness.begin_session();
        let interval = member.options.heartbeat_interval;
        let interval_ms = u32::try_from(interval.as_millis()).unwrap_or(u32::MAX);
        let (heartbeat, next) = watch::channel(Heartbeat { interval_ms, ..Heartbeat::default() });
        let (status, state) = watch::channel(BrokerStatus { fenced: true, ..Default::default() });
        let (verdicts, health) = watch::channel(BrokerHealth::default());
        let (prepared_for, confirmations) = watch::channel(0);
        let (_ends_task, dropped) = oneshot::channel();
        let began = member.host.clock.now();
        let task = SessionTask {
            inner,
            reconciled,
            registration,
            list_logs,
            measure,
            heartbeat: next,
            health: verdicts,
            prepared_for: confirmations,
            status,
            began,
        };
        member.spawn("broker session", async move {
            tokio::select! {
                biased;
                _ = dropped => {}
                () = task.run() => {}
            }
        });
        ControllerSession { member, state, heartbeat, health, prepared_for, _ends_task }
    }
}

impl ControllerSession {
    /// The epoch of this broker's registration, once it has one.
    pub fn epoch(&self) -> Option<BrokerEpoch> {
        self.state.borrow().epoch
    }

    /// This broker's state, reply after reply.
    pub fn state(&self) -> watch::Receiver<BrokerStatus> {
        self.state.clone()
    }

    /// What the controller says about this broker's speed, reply after reply.
    pub fn health(&self) -> watch::Receiver<BrokerHealth> {
        self.health.clone()
    }

    /// Tells the controller that the leaderships may move without a loss (REPL-37). `request` is that of [`BrokerHealth`].
    pub fn confirm_hand_over(&self, request: u64) {
        self.prepared_for.send_replace(request);
    }

    /// When the controller last answered; at first, when the session started.
    pub fn last_controller_contact(&self) -> Instant {
        self.member.peers.liveness.controller_confirmed_at()
    }

    /// When this broker's replicas last followed all metadata that the controller had; at first, when the session
    /// started. At that moment no other broker led this broker's partitions.
    pub fn metadata_fresh_at(&self) -> Instant {
        self.member.peers.liveness.metadata_fresh_at()
    }

    /// Whether this node has not applied an image that the controller named a session before its latest
    /// answer. Heartbeats go on meanwhile, so no fence ends such a lag.
    pub fn lags_behind(&self) -> bool {
        let overdue = self.member.peers.liveness.overdue_version();
        self.member.images.borrow().version() < overdue
    }

    /// Whether the controller answers, is not suspect, and has lately had a majority.
    pub fn controller_reachable(&self) -> watch::Receiver<bool> {
        self.member.peers.liveness.controller_reachable.subscribe()
    }

    /// Asks the controller to move this broker's leaderships; resolves when the broker may stop. The
    /// caller sets the time limit.
    pub async fn controlled_shutdown(&self) {
        self.heartbeat.send_modify(|heartbeat| heartbeat.wants_shutdown = true);
        // The task runs as long as `self` exists.
        let _ = self.state().wait_for(|state| state.should_stop).await;
    }

    /// Reports log directories that have failed.
    pub fn report_failed_directories(&self, directories: &[DirectoryId]) {
        self.heartbeat.send_modify(|Heartbeat { offline_directories: offline, .. }| {
            offline.extend(directories.iter().map(|id| encode_uuid(id.0)));
            offline.sort();
            offline.dedup();
        });
    }

    /// Reports which log directories should get no new replicas.
    pub fn report_directory_marks(&self, marks: &DirectoryMarks) {
        let encode = |ids: &[DirectoryId]| ids.iter().map(|id| encode_uuid(id.0)).collect();
        self.heartbeat.send_if_modified(|heartbeat| {
            let before = heartbeat.clone();
            heartbeat.directories_above_limit = encode(&marks.above_limit);
            heartbeat.cordoned_directories = encode(&marks.cordoned);
            *heartbeat != before
        });
    }

    /// Reports which log directories are low on space now, and which are slow.
    pub fn report_directory_health(&self, degraded: &DegradedDirectories) {
        let encode = |ids: &[DirectoryId]| ids.iter().map(|id| encode_uuid(id.0)).collect();
        self.heartbeat.send_if_modified(|heartbeat| {
            let before = heartbeat.clone();
            heartbeat.short_directories = encode(&degraded.low_space);
            heartbeat.slow_directories = encode(&degraded.slow_sync);
            *heartbeat != before
        });
    }
}

/// When the next heartbeat of a stream is sent. One request is in flight at a time.
struct HeartbeatTimer {
    interval: Duration,
    timeouts: Timeouts,
    last_reply_at: Instant,
    last_sent_at: Instant,
    /// When the next heartbeat is due; `None` while a request is in flight.
    next: Option<Instant>,
    /// Set if there is news for the controller: the delay between the reply and the next heartbeat.
    early: Option<Duration>,
}

impl HeartbeatTimer {
    /// The registration is in flight. The first heartbeat follows its reply at once.
    fn new(interval: Duration, timeouts: Timeouts, now: Instant) -> HeartbeatTimer {
        let early = Some(Duration::ZERO);
        HeartbeatTimer {
            interval,
            timeouts,
            last_reply_at: now,
            last_sent_at: now,
            next: None,
            early,
        }
    }

    /// The next heartbeat waits a little longer than the interval, for a Raft heartbeat to go with.
    fn note_reply(&mut self, now: Instant) {
        self.last_reply_at = now;
        self.next = Some(now + self.early.unwrap_or_else(|| longest_heartbeat_gap(self.interval)));
    }

    fn note_sent(&mut self, now: Instant) {
        self.last_sent_at = now;
        self.next = None;
        self.early = None;
    }

    fn send_early(&mut self, delay: Duration) {
        self.early.get_or_insert(MIN_HEARTBEAT_INTERVAL);
        self.next = self.next.map(|at| at.min(self.last_reply_at + delay));
    }

    /// Whether a heartbeat may be sent together with a Raft heartbeat.
    fn can_piggyback(&self, now: Instant) -> bool {
        self.next.is_some() && now >= self.last_reply_at + self.interval * 3 / 4
    }

    /// When to send, or to give the stream up. That counts from the request, so a broker that was paused
    /// between two requests keeps its stream.
    fn deadline(&self) -> Instant {
        self.next.unwrap_or(self.last_sent_at + self.timeouts.dead_after)
    }

    fn suspect_at(&self) -> Instant {
        self.last_reply_at + self.timeouts.suspect_after
    }
}

struct SessionTask {
    inner: Arc<QuorumInner>,
    reconciled: watch::Receiver<Option<ImageVersion>>,
    registration: Registration,
    list_logs: Box<dyn Fn() -> LogsByDirectory + Send + Sync>,
    measure: Measure,
    heartbeat: watch::Receiver<Heartbeat>,
    health: watch::Sender<BrokerHealth>,
    prepared_for: watch::Receiver<u64>,
    status: watch::Sender<BrokerStatus>,
    began: Instant,
}

impl SessionTask {
    async fn run(mut self) {
        let member = self.inner.member.clone();
        loop {
            if let Err(status) = self.follow_controller(&member).await {
                tracing::debug!(%status, "no session with the controller");
            }
            member.peers.liveness.set_controller_reachable(false);
            let pause = Duration::from_millis(member.host.random.range(RETRY_DELAY_MS));
            tokio::time::sleep(pause).await;
        }
    }

    /// Keeps a stream to the present controller. A new controller also ends the wait for the stream to
    /// open: it would fence a broker that waited a whole session for its predecessor.
    async fn follow_controller(&mut self, member: &Member) -> Result<(), Status> {
        let mut status = member.status.clone();
        let leader = status.borrow().leader;
        let leader = leader.ok_or_else(|| Status::unavailable("no controller is known"))?;
        tokio::select! {
            biased;
            ended = self.run_stream(member, leader) => return ended,
            _ = status.wait_for(|status| status.leader != Some(leader)) => {}
        }
        Err(Status::aborted("the controller has changed"))
    }

    /// Opens a stream to the active controller, which begins with the registration.
    async fn open(
        &self,
        leader: RaftId,
        mut heartbeats: mpsc::Receiver<Up>,
    ) -> Result<Messages<SessionDown>, Status> {
        let peers = &self.inner.member.peers;
        let first = Up::Registration(control_wire::encode_registration(&self.registration));
        let up = futures::stream::iter([first]).chain(poll_fn(move |cx| heartbeats.poll_recv(cx)));
        let up = up.map(|message| SessionUp { message: Some(message) });
        if leader == peers.me {
            return session_server::serve(&self.inner, self.inner.identity(), up.map(Ok).boxed());
        }
        let channel = peers.channels.channel(leader.node, ChannelPurpose::Control);
        Ok(ControlClient::new(channel).session(up).await?.into_inner().boxed())
    }

    async fn run_stream(&mut self, member: &Member, leader: RaftId) -> Result<(), Status> {
        let clock = &member.host.clock;
        let liveness = &member.peers.liveness;
        let ended = || Status::unavailable("the stream ended");
        let timed_out = || Status::deadline_exceeded("the controller does not respond");
        let interval = member.options.heartbeat_interval;
        let timeouts = liveness.session_timeouts;
        let (up, heartbeats) = mpsc::channel(STREAM_DEPTH);
        let mut sent_at = clock.now();
        let opening = tokio::time::timeout(timeouts.dead_after, self.open(leader, heartbeats));
        let mut replies = opening.await.map_err(|_| timed_out())??;
        let is_local = leader == member.peers.me;
        let mut raft_heartbeats = liveness.heartbeats.subscribe();
        let mut timer = HeartbeatTimer::new(interval, timeouts, clock.now());
        loop {
            let is_reachable = *liveness.controller_reachable.borrow();
            let mut is_due = false;
            tokio::select! {
                biased;
                reply = replies.next() => {
                    let reply = reply.ok_or_else(ended)??;
                    let majority_age = decode_millis(reply.majority_age_ms);
                    // Only a heartbeat renews the session at the controller, so only its reply renews the lease.
                    let renews_lease = matches!(reply.message, Some(Down::State(_)));
                    let version = self.handle_reply(reply)?;
                    timer.note_reply(clock.now());
                    // A local controller answers even if the node is cut off.
                    let at = if is_local { member.majority().confirmed_at } else { clock.now() };
                    // Another controller may have been elected since a majority last answered this one.
                    let newest_at = sent_at.checked_sub(majority_age).filter(|_| renews_lease);
                    liveness.confirm_controller(at, newest_at, version);
                    self.note_reconciled();
                    // Followers must begin to confirm their leaders before the lease runs out.
                    liveness.set_controller_reachable(majority_age < timeouts.dead_after / 2);
                }
                Ok(()) = self.heartbeat.changed() => timer.send_early(Duration::ZERO),
                Ok(()) = self.prepared_for.changed() => timer.send_early(Duration::ZERO),
                Ok(()) = self.reconciled.changed() => {
                    self.note_reconciled();
                    timer.send_early(MIN_HEARTBEAT_INTERVAL);
                }
                _ = raft_heartbeats.changed() => is_due = timer.can_piggyback(clock.now()),
                () = sleep_until(timer.suspect_at()), if is_reachable => {
                    liveness.set_controller_reachable(false);
                }
                () = sleep_until(timer.deadline()) => {
                    timer.next.ok_or_else(timed_out)?;
                    is_due = true;
                }
            }
            if is_due {
                let heartbeat = self.next_heartbeat();
                sent_at = clock.now();
                timer.note_sent(sent_at);
                if heartbeat.wants_shutdown {
                    timer.send_early(MIN_HEARTBEAT_INTERVAL);
                }
                up.send(Up::Heartbeat(heartbeat)).await.map_err(|_| ended())?;
            }
        }
    }

    fn next_heartbeat(&mut self) -> Heartbeat {
        let BrokerHealth { verdict, request } = *self.health.borrow();
        let is_prepared = verdict.hands_over && *self.prepared_for.borrow_and_update() == request;
        let reported = self.heartbeat.borrow_and_update().clone();
        let version = self.reconciled.borrow_and_update().unwrap_or_default().get();
        Heartbeat {
            version,
            wall_clock_ms: self.inner.member.host.clock.wall().get(),
            measurements: (self.measure)().as_ref().map(health_wire::encode_measurements),
            is_unprepared: !is_prepared,
            ..reported
        }
    }

    fn note_reconciled(&self) {
        let Member { images, peers, .. } = &self.inner.member;
        peers.liveness.note_image(if Planted::FreshBeforeReconciled.is_here() {
            images.borrow().version()
        } else {
            self.reconciled.borrow().unwrap_or_default()
        });
    }

    /// Returns the version of the controller's image at the time of the reply.
    fn handle_reply(&mut self, reply: SessionDown) -> Result<ImageVersion, Status> {
        match reply.message.ok_or_else(|| Status::invalid_argument("an empty message"))? {
            Down::Registered(registered) => {
                let epoch = Some(BrokerEpoch(registered.epoch));
                *self.inner.own_epoch.lock() = epoch;
                self.registration.logs = LogList::OnRequest;
                self.status.send_modify(|status| (status.epoch, status.refused) = (epoch, None));
                Ok(ImageVersion(registered.version))
            }
            Down::State(state) => {
                self.inner.member.peers.clocks.note_answer(state.second_clock_ms, self.began);
                self.status.send_if_modified(|status| {
                    let before = status.clone();
                    status.fenced = state.fenced;
                    status.should_stop |= state.should_stop;
                    *status != before
                });
                let verdict = health_wire::decode_verdict(&state);
                self.health.send_if_modified(|health| {
                    health.request += u64::from(verdict.hands_over && !health.verdict.hands_over);
                    std::mem::replace(&mut health.verdict, verdict) != verdict
                });
                Ok(ImageVersion(state.version))
            }
            Down::Refused(refused) => {
                let refusal = control_wire::decode_refusal(refused);
                let error = Status::failed_precondition(refusal.to_string());
                if refusal.code == ErrorCode::LogDirNotFound {
                    self.registration.logs = LogList::Listed((self.list_logs)());
                } else {
                    self.status.send_modify(|status| status.refused = Some(refusal));
                }
                Err(error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timer(now: Instant) -> HeartbeatTimer {
        let interval = Duration::from_millis(100);
        let mut timer =
            HeartbeatTimer::new(interval, Timeouts::of_session(interval, 10 * interval), now);
        timer.note_reply(now);
        assert_eq!(timer.deadline(), now, "the first heartbeat follows the registration at once");
        timer.note_sent(now);
        timer.note_reply(now);
        timer
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_goes_with_a_raft_heartbeat_or_a_little_later() {
        let now = Instant::now();
        let after = |ms| now + Duration::from_millis(ms);
        let mut timer = timer(now);
        assert!(!timer.can_piggyback(after(20)), "the last one has just left");
        assert!(timer.can_piggyback(after(90)));
        assert_eq!(timer.deadline(), after(125));
        timer.note_sent(after(125));
        assert!(!timer.can_piggyback(after(200)), "one at a time");
        assert_eq!(timer.deadline(), after(1125), "the controller is given up");
        assert_eq!(timer.suspect_at(), after(250));
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_does_not_wait_for_the_next_heartbeat() {
        let now = Instant::now();
        let mut timer = timer(now);
        timer.send_early(MIN_HEARTBEAT_INTERVAL);
        assert_eq!(timer.deadline(), now + MIN_HEARTBEAT_INTERVAL);
        timer.send_early(Duration::ZERO);
        assert_eq!(timer.deadline(), now);
    }
}
