//! One term as the active controller.

mod brokers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use millrace_host::ActiveClock;
use millrace_metadata::{Decision, Image, Sessions, decide};
use millrace_model::liveness::{LONGEST_SWEEP_GAP, PAUSE_GAP, PeerState, SWEEP_INTERVAL, Timeouts};
use millrace_model::{BrokerEpoch, BrokerId};
use openraft::errors::{ClientWriteError, RaftError};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, Interval, interval_at};

use super::round::{DecidedBatch, Queue, Queued, Round};
use super::{
    ControllerEvent, ControllerTask, DecisionResult, Priority, SessionRequest, new_decision,
};
use crate::error::DecideError;
use crate::member::Member;
use crate::network::transfer_time;
use crate::options::Bootstrap;
use crate::types::{Applied, Proposal};
use crate::{elections, hello};

/// Sessions are checked after each event and when one may expire, but no more often than this.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_millis(10);

/// How often leaderships are offered to brokers that are healthy again; these may not be in sync yet.
const LEADER_RETURN_INTERVAL: Duration = Duration::from_secs(1);

/// How often a controller on a slow node tries to give its role to another voter.
const RESIGNATION_INTERVAL: Duration = Duration::from_secs(10);

/// Longest wait of a decision of the controller's own.
const OWN_DECISION_TIMEOUT: Duration = Duration::from_secs(60);

/// Longest wait for a batch, beside the time for its bytes. Each caller has a timeout of its own.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// How a step of a round has ended.
enum RoundOutcome {
    Decided(Box<Round>, Option<DecidedBatch>),
    Written(Result<Applied, DecideError>),
}

/// Why the controller probes a broker.
#[derive(Clone, Copy)]
enum Probe {
    /// The broker has no stream. If it does not answer, its session decides.
    NoStream { delay: Duration },
    /// The broker was the controller, and its lease lasts until `session_end` at most. If it does not answer
    /// by then, it is dead.
    PreviousLeader { session_end: Instant },
}

pub(super) struct ActiveController<'a> {
    controller: &'a mut ControllerTask,
    member: Member,
    term: u64,
    /// The clock of `sessions`.
    clock: ActiveClock,
    sessions: Sessions,
    queue: Queue,
    /// The step that the running round is in.
    step: Option<BoxFuture<'static, RoundOutcome>>,
    /// The requests whose batch is proposed.
    proposed: Vec<Queued>,
    /// The brokers whose session the running round may end.
    at_stake: BTreeSet<BrokerId>,
    /// Requests of sessions that wait for the end of the round, or for the majority.
    held: Vec<SessionRequest>,
    /// The brokers for which a new process has asked to register since the urgent requests last ran out.
    registering: BTreeSet<BrokerId>,
    /// For each broker, the answer to the last decision on one of its heartbeats.
    queued_heartbeats: BTreeMap<BrokerId, oneshot::Receiver<DecisionResult<()>>>,
    /// The answers to the first decisions of this term, until they have arrived.
    bootstrapping: Vec<oneshot::Receiver<DecisionResult<()>>>,
    /// Whether this controller was elected without one of the voters, which may know newer epochs.
    must_jump: bool,
    /// The answer to the last decision to fence.
    fencing: Option<oneshot::Receiver<DecisionResult<()>>>,
    /// The answer to the last decision to rebalance: whether it has left more to do.
    rebalancing: Option<oneshot::Receiver<DecisionResult<bool>>>,
    last_sweep: Instant,
    next_sweep: Instant,
    /// After a pause of this process: until when the voters have to answer again.
    majority_due_at: Instant,
    /// When leaderships were last offered to brokers that are healthy again.
    leaders_returned_at: Instant,
    /// The earliest time at which this controller resigns, if its node is slow.
    may_resign_at: Instant,
}

impl<'a> ActiveController<'a> {
    pub(super) fn new(controller: &'a mut ControllerTask, term: u64) -> ActiveController<'a> {
        let member = controller.member.clone();
        let now = member.host.clock.now();
        let must_jump = controller.applied.borrow().follows_gap;
        ActiveController {
            clock: ActiveClock::new(member.host.clock.clone(), LONGEST_SWEEP_GAP),
            sessions: Sessions::new(member.options.session_timeout)
                .with_times(member.options.times),
            controller,
            member,
            term,
            queue: Queue::default(),
            step: None,
            proposed: Vec::new(),
            at_stake: BTreeSet::new(),
            held: Vec::new(),
            registering: BTreeSet::new(),
            queued_heartbeats: BTreeMap::new(),
            bootstrapping: Vec::new(),
            must_jump,
            fencing: None,
            rebalancing: None,
            last_sweep: now,
            next_sweep: now + SWEEP_INTERVAL,
            majority_due_at: now,
            leaders_returned_at: now,
            may_resign_at: now,
        }
    }

    pub(super) async fn run(mut self) {
        self.start_sessions();
        self.bootstrap_cluster();
        let every = self.member.options.balance.map(|balance| balance.interval);
        let mut rebalance = every.map(|every| interval_at(self.last_sweep + every, every));
        while self.member.status.borrow_and_update().leads() == Some(self.term) {
            if self.step.is_none() && !self.queue.is_empty() && !self.waits_for_majority() {
                self.begin_round();
            }
            let step = OptionFuture::from(self.step.as_mut());
            let rebalance = OptionFuture::from(rebalance.as_mut().map(Interval::tick));
            let rebalanced = OptionFuture::from(self.rebalancing.as_mut());
            tokio::select! {
                biased;
                changed = self.member.status.changed() => if changed.is_err() { break },
                Some(step) = step => self.finish_step(step),
                () = tokio::time::sleep_until(self.next_sweep) => self.sweep(),
                Some(_) = rebalance => self.begin_rebalance(),
                Some(answer) = rebalanced => {
                    self.rebalancing = None;
                    if let Ok(Ok((true, _))) = answer {
                        // A rebalance that has begun goes on below the percentage.
                        self.propose_rebalance(0);
                    }
                }
                event = self.controller.events.recv() => {
                    let Some(event) = event else { break };
                    self.handle_event(event);
                    if self.member.host.clock.now() >= self.last_sweep + MIN_SWEEP_INTERVAL {
                        self.sweep();
                    }
                }
            }
        }
        // A round that is still deciding drops its requests, which tells their callers that nothing was done.
        self.finish_batch(Err(DecideError::Unconfirmed));
        self.refuse_queued();
    }

    fn refuse_queued(&mut self) {
        while let Some((_, decision)) = self.queue.pop() {
            decision.resolve(Err(self.member.not_controller()));
        }
        for request in self.held.drain(..) {
            request.refuse(self.member.not_controller());
        }
    }

    /// The state of this leader's majority. If it is suspect, openraft accepts no proposal. If it is
    /// dead, another node may be the controller, so this one must not confirm any broker's session.
    fn majority(&self) -> PeerState {
        let Member { options, host, .. } = &self.member;
        let suspect_after = options.times.lease();
        let dead_after = options.session_timeout;
        self.member.majority().state(Timeouts { suspect_after, dead_after }, host.clock.now())
    }

    /// Whether the majority may be dead only because this process was paused. Requests wait until that
    /// is known.
    fn waits_for_majority(&self) -> bool {
        self.member.host.clock.now() < self.majority_due_at && self.majority() == PeerState::Dead
    }

    /// The majority is dead. The controller refuses requests, and steps aside once the voters would have
    /// held an election.
    fn give_way(&mut self, answered_at: Instant, now: Duration) {
        // The refusals close the streams of brokers.
        self.sessions.grant_grace(now);
        self.refuse_queued();
        if self.last_sweep >= answered_at + self.member.options.times.latest_election() {
            elections::step_aside(&self.member);
        }
    }

    /// Acts on the liveness of the majority and of the brokers.
    fn sweep(&mut self) {
        self.clock.beat();
        let was_paused = self.member.host.clock.now() > self.last_sweep + PAUSE_GAP;
        let now = self.clock.now();
        let answered_at = self.member.majority().confirmed_at;
        let lease = self.member.options.times.lease();
        let had_majority = self.last_sweep < answered_at + lease;
        self.last_sweep = self.member.host.clock.now();
        if was_paused {
            self.sessions.grant_grace(now);
            if had_majority {
                self.majority_due_at = self.last_sweep + lease;
            }
        }
        self.member.peers.liveness.confirm_majority(answered_at);
        self.sessions.majority_answered(now.saturating_sub(self.last_sweep - answered_at), now);
        let wait = self.sessions.next_deadline(now).map_or(SWEEP_INTERVAL, |end| end - now);
        self.next_sweep = self.last_sweep + wait.clamp(MIN_SWEEP_INTERVAL, SWEEP_INTERVAL);
        match self.majority() {
            PeerState::Alive => {
                self.repeat_failed_bootstrap();
                self.fence_expired_brokers(now);
                self.return_leaders(now);
                self.resign_if_slow();
            }
            PeerState::Suspect => {}
            PeerState::Dead if self.waits_for_majority() => {}
            PeerState::Dead => self.give_way(answered_at, now),
        }
        self.answer_held();
    }

    fn start_sessions(&mut self) {
        let image = self.member.images.borrow();
        self.sessions.activate(&image, self.clock.now());
        let unfenced = Vec::from_iter(image.brokers().filter(|broker| !broker.fenced).cloned());
        drop(image);
        let previous_leader = self.member.peers.liveness.last_leader();
        let me = self.member.peers.channels.identity();
        for broker in unfenced {
            if broker.id == me.node {
                if broker.incarnation == me.incarnation {
                    self.sessions.broker_heard();
                } else {
                    self.sessions.end(broker.id, broker.epoch);
                }
                continue;
            }
            // The broker is probed twice, since it may die after the first probe and before it
            // opens a stream.
            for delay in [Duration::ZERO, self.member.options.times.reconnect_grace()] {
                self.probe(broker.id, broker.epoch, Probe::NoStream { delay });
            }
            if previous_leader.is_some_and(|(id, _)| id.node == broker.id) {
                let session_end = self.member.peers.liveness.earlier_leases_end_at();
                self.probe(broker.id, broker.epoch, Probe::PreviousLeader { session_end });
            }
        }
    }

    fn handle_event(&mut self, event: ControllerEvent) {
        let now = self.clock.now();
        match event {
            ControllerEvent::Decide(..) | ControllerEvent::Session(_)
                if self.majority() == PeerState::Dead && !self.waits_for_majority() =>
            {
                self.controller.refuse(event);
            }
            ControllerEvent::Decide(priority, pending) => self.queue.push(priority, pending),
            ControllerEvent::Session(request) => self.receive(request),
            ControllerEvent::StreamOpened { id, epoch, term } => {
                if term == Some(self.term) {
                    self.sessions.stream_began(id, epoch, now);
                }
            }
            ControllerEvent::StreamClosed { id, epoch, term } => {
                if term == Some(self.term) && self.sessions.stream_ended(id, epoch, now) {
                    self.probe(id, epoch, Probe::NoStream { delay: Duration::ZERO });
                }
            }
            ControllerEvent::BrokerDead(id, epoch) => {
                if self.sessions.end(id, epoch) {
                    tracing::info!(broker = %id, "a broker has stopped responding: fencing it");
                    self.sweep();
                }
            }
        }
    }

    /// Finds out in another task whether the registered process still runs.
    fn probe(&self, id: BrokerId, epoch: BrokerEpoch, why: Probe) {
        let image = self.member.images.borrow();
        let registered = image.broker(id).filter(|broker| broker.epoch == epoch);
        let Some((broker, inbox)) = registered.zip(self.controller.inbox.upgrade()) else { return };
        let incarnation = broker.incarnation;
        let peers = self.member.peers.clone();
        let clock = &self.member.host.clock;
        let times = self.member.options.times;
        let (delay, limit) = match why {
            Probe::NoStream { delay } => (delay, times.reconnect_grace()),
            Probe::PreviousLeader { session_end } => {
                let limit = times.heartbeat_timeout();
                (session_end.saturating_duration_since(clock.now() + limit), limit)
            }
        };
        self.member.host.control.spawn(async move {
            tokio::time::sleep(delay).await;
            let probing = hello::probe(&peers, id, limit, |hello| hello.incarnation == incarnation);
            match (probing.await, why) {
                (PeerState::Dead, _) => {}
                // A probe can fail long before its time is over, for example without a route.
                (PeerState::Suspect, Probe::PreviousLeader { session_end }) => {
                    tokio::time::sleep_until(session_end).await;
                }
                _ => return,
            }
            // The controller task may have ended.
            let _ = inbox.send(ControllerEvent::BrokerDead(id, epoch)).await;
        });
    }

    fn fence_expired_brokers(&mut self, now: Duration) {
        self.fencing.take_if(|answer| answer.try_recv() != Err(TryRecvError::Empty));
        if self.fencing.is_some()
            || self.sessions.expired(&self.member.images.borrow(), now).is_empty()
        {
            return;
        }
        self.fencing = Some(self.queue_own_decision(Priority::Urgent, |image, sessions, now| {
            let decision = decide::fence(image, &sessions.expired(image, now));
            if !decision.reply.is_empty() {
                tracing::info!(brokers = ?decision.reply, "fencing brokers whose session has expired");
            }
            decision.map(drop)
        }));
    }

    fn return_leaders(&mut self, now: Duration) {
        let is_due = self.last_sweep >= self.leaders_returned_at + LEADER_RETURN_INTERVAL;
        if is_due && self.member.options.balance.is_some() {
            self.leaders_returned_at = self.last_sweep;
            if !self.sessions.healthy_again(now).is_empty() {
                self.queue_own_decision(Priority::Ordinary, decide::restore_leaders);
            }
        }
    }

    /// Every change of the metadata waits for the disk and the network of the active controller.
    fn resign_if_slow(&mut self) {
        let image = self.member.images.borrow().clone();
        let me = self.member.peers.me.node;
        if self.last_sweep < self.may_resign_at || !self.sessions.is_too_slow_to_control(&image, me)
        {
            return;
        }
        self.may_resign_at = self.last_sweep + RESIGNATION_INTERVAL;
        let mut voters: BTreeSet<_> = self.member.status.borrow().membership.voter_ids().collect();
        voters.retain(|voter| {
            image.broker(voter.node).is_none_or(|one| one.is_active() && !one.is_slow())
        });
        if !voters.is_empty() {
            tracing::info!("this node is slow, so another voter becomes the active controller");
            let member = self.member.clone();
            self.member
                .host
                .control
                .spawn(async move { elections::hand_over(&member, &voters).await });
        }
    }

    fn begin_rebalance(&mut self) {
        if let Some(balance) = self.member.options.balance.filter(|_| self.rebalancing.is_none()) {
            self.propose_rebalance(balance.percentage);
        }
    }

    fn propose_rebalance(&mut self, percentage: u32) {
        self.rebalancing = Some(self.queue_own_decision(Priority::Ordinary, move |image, _, _| {
            decide::balance(image, percentage)
        }));
    }

    /// The first decisions of a new controller: the cluster exists, no number is used twice, and this
    /// controller is registered.
    fn bootstrap_cluster(&mut self) {
        let bootstrap = self.member.options.bootstrap.clone();
        let random = self.member.host.random.clone();
        let cluster_id = self.member.peers.channels.identity().cluster_id.clone();
        let membership = self.member.status.borrow().membership.clone();
        let forming = self.queue_own_decision(Priority::Urgent, move |image, _, _| {
            let Bootstrap { features, settings, users, needs_secret } = &bootstrap;
            let decision = decide::bootstrap(image, &cluster_id, features, settings, users);
            if let Err(refusal) = &decision.reply {
                tracing::error!(%refusal, "the metadata log belongs to another cluster; check the cluster id and metadata.log.dir");
            }
            let is_own = decision.reply.is_ok();
            let voters = membership.voter_ids().map(|voter| voter.node).collect();
            decision.with_first_voters(voters).with_cluster_secret(image, *needs_secret && is_own, || random.uuid()).map(drop)
        });
        self.bootstrapping = vec![forming];
        if self.must_jump {
            let random = self.member.host.random.clone();
            let jumping = self.queue_own_decision(Priority::Urgent, move |image, _, _| {
                let decision = decide::jump_epochs(image, |range| random.range(range));
                if decision.reply {
                    tracing::info!("the quorum continues without one of its controllers: skipping the leader epochs and producer ids that the missing controller may have assigned");
                }
                decision.map(drop)
            });
            self.bootstrapping.push(jumping);
        }
        if let Some(registration) = self.member.options.registration.clone() {
            let registering = self.queue_own_decision(Priority::Urgent, move |image, _, _| {
                decide::register_controller(image, &registration).map(drop)
            });
            self.bootstrapping.push(registering);
        }
    }

    /// A write fails if the majority is silent for a moment, and the term may outlast that. A cluster
    /// without its first records would run without its settings, users and features.
    fn repeat_failed_bootstrap(&mut self) {
        let mut has_failed = false;
        self.bootstrapping.retain_mut(|answer| {
            let answer = answer.try_recv();
            has_failed |= matches!(answer, Ok(Err(_)) | Err(TryRecvError::Closed));
            matches!(answer, Err(TryRecvError::Empty))
        });
        if has_failed {
            self.bootstrap_cluster();
        }
    }

    fn queue_own_decision<T: Send + 'static>(
        &mut self,
        priority: Priority,
        decide: impl FnMut(&Image, &mut Sessions, Duration) -> Decision<T> + Send + 'static,
    ) -> oneshot::Receiver<DecisionResult<T>> {
        let deadline = self.member.host.clock.now() + OWN_DECISION_TIMEOUT;
        let (pending, answer) = new_decision(deadline, decide);
        self.queue.push(priority, pending);
        answer
    }

    /// Hands what has queued up to the metadata thread.
    fn begin_round(&mut self) {
        let now = self.clock.now();
        self.at_stake = self.sessions_at_stake(now);
        let queue = std::mem::take(&mut self.queue);
        let mut round = Box::new(Round { queue, sessions: self.sessions.clone(), now });
        let member = self.member.clone();
        let deciding = self.member.host.metadata.run(async move {
            let batch = round.decide(&member).await;
            RoundOutcome::Decided(round, batch)
        });
        self.step = Some(deciding.boxed());
    }

    fn finish_step(&mut self, step: RoundOutcome) {
        self.step = None;
        match step {
            RoundOutcome::Decided(round, batch) => {
                self.sessions.adopt(&round.sessions);
                self.queue.prepend(round.queue);
                if let Some(DecidedBatch { records, decisions }) = batch {
                    let limit = WRITE_TIMEOUT + transfer_time(records.len());
                    let writing = write(self.member.clone(), Proposal(records), limit);
                    self.step = Some(writing.map(RoundOutcome::Written).boxed());
                    self.proposed = decisions;
                    return;
                }
            }
            RoundOutcome::Written(outcome) => self.finish_batch(outcome),
        }
        if !self.queue.has_urgent() {
            self.registering.clear();
        }
        self.at_stake.clear();
        self.answer_held();
    }

    fn finish_batch(&mut self, outcome: Result<Applied, DecideError>) {
        let decisions = std::mem::take(&mut self.proposed);
        if let Ok(Applied { accepted: false, .. }) = outcome {
            // The image had changed. These requests are decided again, before those that came later.
            for (priority, pending) in decisions.into_iter().rev() {
                self.queue.push_front(priority, pending);
            }
        } else {
            // This frees the requests, which may be large.
            let version = outcome.map(|applied| applied.version);
            self.member.host.metadata.spawn(async move {
                decisions.into_iter().for_each(|(_, decision)| decision.resolve(version.clone()));
            });
        }
    }
}

async fn write(member: Member, batch: Proposal, limit: Duration) -> Result<Applied, DecideError> {
    match tokio::time::timeout(limit, member.raft.client_write(batch)).await {
        Ok(Ok(response)) => Ok(response.data),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
            Err(member.not_controller())
        }
        Ok(Err(_)) | Err(_) => Err(DecideError::Unconfirmed),
    }
}
