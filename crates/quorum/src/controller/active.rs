//! One term as the active controller.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use millrace_host::{ActiveClock, log_limited};
use millrace_metadata::{BatchWriter, Decision, Image, Sessions, decide};
use millrace_model::liveness::{
    LONGEST_SWEEP_GAP, PAUSE_GAP, PeerState, RAFT_HEARTBEAT_INTERVAL, SWEEP_INTERVAL, Timeouts,
};
use millrace_model::{BrokerEpoch, BrokerId};
use openraft::errors::{ClientWriteError, RaftError};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, Interval, interval_at};

use super::{ControllerEvent, ControllerTask, DecisionResult, PendingDecision, new_decision};
use crate::error::DecideError;
use crate::member::Member;
use crate::network::transfer_time;
use crate::options::Bootstrap;
use crate::types::{Applied, Proposal};
use crate::{elections, hello};

/// Sessions are checked after each event and when one may expire, but no more often than this.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_millis(10);

/// Records of one batch; what is beyond goes into the next.
const MAX_RECORDS: usize = 20_000;

/// How often leaderships are offered to brokers that are healthy again; these may not be in sync yet.
const LEADER_RETURN_INTERVAL: Duration = Duration::from_secs(1);

/// Longest wait of a decision of the controller's own.
const OWN_DECISION_TIMEOUT: Duration = Duration::from_secs(60);

/// Longest wait for a batch, beside the time for its bytes. Each caller has a timeout of its own.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

struct InFlightBatch {
    proposed_at: Instant,
    outcome: BoxFuture<'static, Result<Applied, DecideError>>,
    decisions: Vec<Box<dyn PendingDecision>>,
}

/// Why the controller probes a broker.
#[derive(Clone, Copy)]
enum Probe {
    /// The broker has no stream. If it does not answer, its session decides.
    NoStream { delay: Duration },
    /// The broker was the controller, and its silence has lasted a session at `session_end`. If it does not
    /// answer by then, it is dead.
    PreviousLeader { session_end: Instant },
}

pub(super) struct ActiveController<'a> {
    controller: &'a mut ControllerTask,
    member: Member,
    term: u64,
    /// The clock of `sessions`.
    clock: ActiveClock,
    sessions: Sessions,
    queue: VecDeque<Box<dyn PendingDecision>>,
    in_flight: Option<InFlightBatch>,
    /// The answer to the last decision to fence.
    fencing: Option<oneshot::Receiver<DecisionResult<()>>>,
    last_sweep: Instant,
    next_sweep: Instant,
    /// After a pause of this process: until when the voters have to answer again.
    majority_due_at: Instant,
    /// When leaderships were last offered to brokers that are healthy again.
    leaders_returned_at: Instant,
}

impl<'a> ActiveController<'a> {
    pub(super) fn new(controller: &'a mut ControllerTask, term: u64) -> ActiveController<'a> {
        let member = controller.member.clone();
        let now = member.host.clock.now();
        ActiveController {
            clock: ActiveClock::new(member.host.clock.clone(), LONGEST_SWEEP_GAP),
            sessions: Sessions::new(member.options.session_timeout)
                .with_times(member.options.times),
            controller,
            member,
            term,
            queue: VecDeque::new(),
            in_flight: None,
            fencing: None,
            last_sweep: now,
            next_sweep: now + SWEEP_INTERVAL,
            majority_due_at: now,
            leaders_returned_at: now,
        }
    }

    pub(super) async fn run(mut self) {
        self.start_sessions();
        self.bootstrap_cluster();
        let every = self.member.options.balance.map(|balance| balance.interval);
        let mut rebalance = every.map(|every| interval_at(self.last_sweep + every, every));
        while self.member.status.borrow_and_update().leads() == Some(self.term) {
            if self.in_flight.is_none() && !self.waits_for_majority() {
                self.propose();
            }
            let outcome =
                OptionFuture::from(self.in_flight.as_mut().map(|batch| &mut batch.outcome));
            let rebalance = OptionFuture::from(rebalance.as_mut().map(Interval::tick));
            tokio::select! {
                biased;
                changed = self.member.status.changed() => if changed.is_err() { break },
                Some(outcome) = outcome => self.finish_batch(outcome),
                () = tokio::time::sleep_until(self.next_sweep) => self.sweep(),
                Some(_) = rebalance => self.propose_rebalance(),
                event = self.controller.events.recv() => {
                    let Some(event) = event else { break };
                    self.handle_event(event);
                    if self.member.host.clock.now() >= self.last_sweep + MIN_SWEEP_INTERVAL {
                        self.sweep();
                    }
                }
            }
        }
        self.finish_batch(Err(DecideError::Unconfirmed));
        self.refuse_queued();
    }

    fn refuse_queued(&mut self) {
        for decision in self.queue.drain(..) {
            decision.resolve(Err(self.member.not_controller()));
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
                self.fence_expired_brokers(now);
                self.return_leaders(now);
            }
            PeerState::Suspect => {}
            PeerState::Dead if self.waits_for_majority() => {}
            PeerState::Dead => self.give_way(answered_at, now),
        }
    }

    fn start_sessions(&mut self) {
        let image = self.controller.image();
        self.sessions.activate(&image, self.clock.now());
        let previous_leader = self.member.peers.liveness.last_leader();
        let me = self.member.peers.channels.identity();
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            if broker.id == me.node {
                if broker.incarnation != me.incarnation {
                    self.sessions.end(broker.id, broker.epoch);
                }
                continue;
            }
            // The broker is probed twice, since it may die after the first probe and before it
            // opens a stream.
            for delay in [Duration::ZERO, self.member.options.times.reconnect_grace()] {
                self.probe(broker.id, broker.epoch, Probe::NoStream { delay });
            }
            if let Some((_, contact)) = previous_leader.filter(|(id, _)| id.node == broker.id) {
                let session_end = contact.expires_at(self.member.options.session_timeout);
                self.probe(broker.id, broker.epoch, Probe::PreviousLeader { session_end });
            }
        }
    }

    fn handle_event(&mut self, event: ControllerEvent) {
        let now = self.clock.now();
        match event {
            ControllerEvent::Decide(_) | ControllerEvent::Heartbeat(..)
                if self.majority() == PeerState::Dead && !self.waits_for_majority() =>
            {
                self.controller.refuse(event);
            }
            ControllerEvent::Decide(pending) => self.queue.push_back(pending),
            ControllerEvent::Heartbeat(beat, pending) => {
                let image = self.controller.image();
                if image.broker(beat.id).is_some_and(|broker| broker.epoch == beat.epoch) {
                    // A heartbeat counts from its arrival, however long the decision takes.
                    self.sessions.confirm(beat.id, beat.epoch, beat.image_version, now);
                }
                self.queue.push_back(pending);
            }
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
                    tracing::info!(broker = %id, "a broker does not answer any more: fencing it");
                    self.sweep();
                }
            }
        }
    }

    /// Finds out in another task whether the registered process still runs.
    fn probe(&self, id: BrokerId, epoch: BrokerEpoch, why: Probe) {
        let image = self.controller.image();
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
            if let (PeerState::Dead, _) | (PeerState::Suspect, Probe::PreviousLeader { .. }) =
                (probing.await, why)
            {
                // The controller task may have ended.
                let _ = inbox.send(ControllerEvent::BrokerDead(id, epoch)).await;
            }
        });
    }

    fn fence_expired_brokers(&mut self, now: Duration) {
        self.fencing.take_if(|answer| answer.try_recv() != Err(TryRecvError::Empty));
        if self.fencing.is_some() || self.sessions.expired(&self.controller.image(), now).is_empty()
        {
            return;
        }
        self.fencing = Some(self.queue_own_decision(|image, sessions, now| {
            let decision = decide::fence(image, &sessions.expired(image, now));
            if !decision.reply.is_empty() {
                tracing::info!(brokers = ?decision.reply, "fencing brokers whose session is over");
            }
            decision.map(drop)
        }));
    }

    fn return_leaders(&mut self, now: Duration) {
        let is_due = self.last_sweep >= self.leaders_returned_at + LEADER_RETURN_INTERVAL;
        if is_due && self.member.options.balance.is_some() {
            self.leaders_returned_at = self.last_sweep;
            if !self.sessions.healthy_again(now).is_empty() {
                self.queue_own_decision(decide::restore_leaders);
            }
        }
    }

    fn propose_rebalance(&mut self) {
        if let Some(rebalance) = self.member.options.balance {
            self.queue_own_decision(move |image, _, _| {
                decide::balance(image, rebalance.percentage).map(drop)
            });
        }
    }

    /// The first decisions of a new controller: the cluster exists, and this controller is registered.
    fn bootstrap_cluster(&mut self) {
        let bootstrap = self.member.options.bootstrap.clone();
        let random = self.member.host.random.clone();
        let cluster_id = self.member.peers.channels.identity().cluster_id.clone();
        let membership = self.member.status.borrow().membership.clone();
        self.queue_own_decision(move |image, _, _| {
            let Bootstrap { features, settings, users } = &bootstrap;
            let decision = decide::bootstrap(image, &cluster_id, features, settings, users);
            if let Err(refusal) = &decision.reply {
                tracing::error!(%refusal, "the metadata log belongs to another cluster; check the cluster id and metadata.log.dir");
            }
            let voters = membership.voter_ids().map(|voter| voter.node).collect();
            decision.with_first_voters(voters).with_decoy_key(image, || random.uuid()).map(drop)
        });
        if let Some(registration) = self.member.options.registration.clone() {
            self.queue_own_decision(move |image, _, _| {
                decide::register_controller(image, &registration).map(drop)
            });
        }
    }

    fn queue_own_decision(
        &mut self,
        decide: impl FnMut(&Image, &mut Sessions, Duration) -> Decision<()> + Send + 'static,
    ) -> oneshot::Receiver<DecisionResult<()>> {
        let deadline = self.member.host.clock.now() + OWN_DECISION_TIMEOUT;
        let (pending, answer) = new_decision(deadline, decide);
        self.queue.push_back(pending);
        answer
    }

    /// Decides what has queued up and proposes it as one batch.
    fn propose(&mut self) {
        let base = self.controller.image();
        let mut image = Arc::clone(&base);
        let mut batch = BatchWriter::new(base.version());
        let mut decisions = Vec::new();
        let now = self.clock.now();
        let instant = self.member.host.clock.now();
        while batch.record_count() < MAX_RECORDS
            && let Some(mut pending) = self.queue.pop_front()
        {
            if pending.deadline() <= instant {
                pending.resolve(Err(DecideError::TimedOut));
                continue;
            }
            let records = pending.decide(&image, &mut self.sessions, now);
            if !records.is_empty() {
                let next = match image.speculate(&records) {
                    Ok(next) => next,
                    Err(error) => {
                        log_limited!(error, self.term, %error, "a decision does not fit the image it saw");
                        pending.resolve(Err(DecideError::Invalid(error.to_string())));
                        continue;
                    }
                };
                if let Err(error) = batch.add(&records) {
                    if batch.record_count() > 0 {
                        // The request may fit the next batch, and is decided again for that batch.
                        self.queue.push_front(pending);
                        break;
                    }
                    log_limited!(warn, self.term, %error, "refused a change of the metadata that is too large");
                    pending.resolve(Err(DecideError::TooLarge(error)));
                    continue;
                }
                image = Arc::new(next);
            }
            decisions.push(pending);
        }
        if batch.record_count() == 0 {
            for decision in decisions {
                decision.resolve(Ok(base.version()));
            }
            return;
        }
        let batch = batch.finish();
        let limit = WRITE_TIMEOUT + transfer_time(batch.len());
        let member = self.member.clone();
        let outcome = async move {
            renew_lease_if_slow(&member, instant).await;
            write(member, Proposal(batch), limit).await
        };
        self.in_flight =
            Some(InFlightBatch { proposed_at: instant, outcome: Box::pin(outcome), decisions });
    }

    fn finish_batch(&mut self, outcome: Result<Applied, DecideError>) {
        let Some(InFlightBatch { proposed_at, decisions, .. }) = self.in_flight.take() else {
            return;
        };
        if self.member.host.clock.now() > proposed_at + self.member.options.session_timeout / 2 {
            // A broker sends no heartbeat while its last one waits behind the batch.
            self.sessions.grant_grace(self.clock.now());
        }
        if let Ok(Applied { accepted: false, .. }) = outcome {
            // The image had changed. These requests are decided again, before those that came later.
            decisions.into_iter().rev().for_each(|decision| self.queue.push_front(decision));
        } else {
            let version = outcome.map(|applied| applied.version);
            decisions.into_iter().for_each(|decision| decision.resolve(version.clone()));
        }
    }
}

/// No heartbeat leaves while the controller decides. If the lease ran out meanwhile, openraft would refuse
/// the batch, and again after each retry. So a slow batch waits for the majority's next answer.
async fn renew_lease_if_slow(member: &Member, began: Instant) {
    let clock = &member.host.clock;
    let times = member.options.times;
    let ended = clock.now();
    while ended > began + RAFT_HEARTBEAT_INTERVAL
        && member.majority().confirmed_at < ended
        && clock.now() < ended + times.lease()
    {
        tokio::time::sleep(MIN_SWEEP_INTERVAL).await;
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
